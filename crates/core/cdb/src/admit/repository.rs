//! Validation of repositories.

use acp_wire_model::{
    repository::{Location, RepositorySpec},
    resource::Secret,
};

use crate::{limits::PATH_BYTES_MAX, refusal::Refusal};

/// Minimum length of a key. Its data can be copied by everyone who has access to the repository, and then be attacked
/// for years.
const KEY_BYTES_MIN: usize = 12;

/// Lowest limit of the bandwidth. With less, a pack would need more time than servers allow.
const BANDWIDTH_BYTES_MIN: u64 = 64 << 10;

/// The cluster service checks that a new location or key opens the same repository.
pub(super) fn admit(spec: RepositorySpec) -> Result<RepositorySpec, Refusal> {
    if spec.location.len() > PATH_BYTES_MAX {
        return Err(Refusal::invalid(format!("location: it is longer than {PATH_BYTES_MAX} bytes")));
    }
    let location: Location = spec.location.parse().map_err(|reason| Refusal::invalid(format!("location: {reason}")))?;
    let login = spec.login.as_ref().map(Secret::reveal);
    location.check_login(login).map_err(|reason| Refusal::invalid(format!("login: {reason}")))?;
    let length = spec.key.as_ref().map_or(0, |key| key.reveal().len());
    if length < KEY_BYTES_MIN {
        return Err(Refusal::invalid(format!("key: it has {length} characters; it needs at least {KEY_BYTES_MIN}")));
    }
    if spec.immutable_s.is_some() && !matches!(location, Location::S3(_)) {
        return Err(Refusal::invalid(
            "immutable_s: only an s3 bucket with Object Lock can keep backups from being destroyed",
        ));
    }
    check_bandwidth(spec.bandwidth_bytes, spec.bandwidth_hours.as_deref()).map(|()| spec)
}

/// Checks the limit of a repository or a schedule.
pub(super) fn check_bandwidth(limit: Option<acp_base::ByteSize>, hours: Option<&str>) -> Result<(), Refusal> {
    let text = match (limit, hours) {
        (Some(limit), _) if limit.0 < BANDWIDTH_BYTES_MIN => "bandwidth_bytes: give at least 64 KiB",
        (None, Some(_)) => "bandwidth_hours: give the limit too, with --bandwidth",
        (_, Some(hours)) if acp_wire_model::schedule::hours_of_day(hours).is_none() => {
            "bandwidth_hours: write them like 07:00-19:00"
        }
        _ => return Ok(()),
    };
    Err(Refusal::invalid(text))
}
