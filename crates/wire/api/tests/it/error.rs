//! Tests the conversion between failures and Varlink errors.

use acp_base::{Code, Failure};
use acp_wire_api::error::{error_name, parameters, to_failure};

#[test]
fn a_failure_round_trips() {
    for code in Code::ALL {
        let failure = Failure::new(code, "why").changed(acp_base::Change::Partial).busy_with("leave");
        assert_eq!(to_failure(&error_name(code), &parameters(&failure)), failure);
    }
}
