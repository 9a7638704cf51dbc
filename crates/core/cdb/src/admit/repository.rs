//! Validation of repositories.

use acp_wire_model::{
    repository::{Location, RepositorySpec},
    resource::Secret,
};

use super::Subject;
use crate::{limits::PATH_BYTES_MAX, refusal::Refusal, spec::Spec};

/// Minimum length of a key. Its data can be copied by everyone who has access to the repository, and then be attacked
/// for years.
const KEY_BYTES_MIN: usize = 12;

pub(super) fn admit(subject: Subject<'_>, spec: RepositorySpec) -> Result<RepositorySpec, Refusal> {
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
    match subject.old {
        Some(Spec::Repository(old)) if (&old.location, key(old)) != (&spec.location, key(&spec)) => {
            let name = subject.name.as_str();
            Err(Refusal::precondition(format!(
                "location and key of repository {name:?} cannot change, because its backups would be lost; create another one"
            )))
        }
        _ => Ok(spec),
    }
}

fn key(spec: &RepositorySpec) -> Option<&str> {
    spec.key.as_ref().map(Secret::reveal)
}
