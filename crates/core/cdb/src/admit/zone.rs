//! Validation of zones.

use std::{collections::BTreeSet, net::IpAddr};

use acp_base::Name;
use acp_wire_model::zone::ZoneSpec;

use crate::{limits::RECORDS_MAX, refusal::Refusal};

/// Checks that host names are unique and that each target is an address or a system. Stores addresses in canonical
/// form.
pub(super) fn admit(mut spec: ZoneSpec) -> Result<ZoneSpec, Refusal> {
    let count = spec.records.0.len();
    if count > RECORDS_MAX {
        return Err(Refusal::invalid(format!("records has {count} entries; a zone can have at most {RECORDS_MAX}")));
    }
    let mut labels = BTreeSet::new();
    for (name, record) in &mut spec.records.0 {
        let refuse = |reason: String| Err(Refusal::invalid(reason).at(format!("records.{name}")));
        if !labels.insert(name.host_name()) {
            return refuse(format!("another record already has the host name {}", name.host_name()));
        }
        match record.to.parse::<IpAddr>() {
            Ok(address) => record.to = address.to_string(),
            Err(_no_address) if record.to.parse::<Name>().is_ok() => {}
            Err(_no_address) => {
                return refuse(format!("to: {:?} is neither an address nor the name of a system", record.to));
            }
        }
    }
    Ok(spec)
}
