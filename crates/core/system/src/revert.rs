//! Names the snapshot that keeps the state before a revert.

use acp_base::Name;
use acp_wire_api::hypervisor::{BEFORE_REVERT, REVERTS_MAX};

/// Returns the possible names. A revert takes the first one that no snapshot of its system has.
pub fn kept_state_names() -> impl Iterator<Item = Name> {
    let numbered = (2..=REVERTS_MAX).map(|number| format!("{BEFORE_REVERT}-{number}"));
    [BEFORE_REVERT.to_owned()].into_iter().chain(numbered).filter_map(|name| name.parse().ok())
}
