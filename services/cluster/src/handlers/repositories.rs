//! Checks a change of the way to a repository.
//!
//! **Invariant**: the key and the location of a repository that a node has opened change only if the same repository opens with them.

use acp_wire_model::{
    Kind, merge,
    notes::NOTES,
    repository::{KIT_EXPORTED, RepositorySpec},
};
use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_core_cdb::Key;
use acp_io_daemon::boot_now;
use acp_wire_api::backup::{Inspect, InspectRequest};
use serde_json::Value;

use super::App;

/// Time limit for opening the repository.
const OPEN_LIMIT: Duration = Duration::from_secs(120);

impl App {
    /// Checks a patch. If it makes the kit outdated, it also removes the tag that says that one was exported.
    pub(super) async fn check_repository(&self, uid: Uid, patch: &mut Value) -> Result<(), Failure> {
        let Ok(found) = self.database.get(Kind::Repository, Key::Uid(uid)).await else { return Ok(()) };
        let mut object = found.view.to_object(boot_now());
        let before = object.spec.clone();
        merge(&mut object.spec, patch);
        let changes = |field: &str| object.spec[field] != before[field];
        if ["location", "key", "login"].into_iter().any(changes) && !before[NOTES]["tags"][KIT_EXPORTED].is_null() {
            patch[NOTES]["tags"][KIT_EXPORTED] = Value::Null;
        }
        let known: Vec<&str> = object.slots.iter().filter_map(|slot| slot.data["id"].as_str()).collect();
        // The log rejects an invalid spec.
        let Ok(RepositorySpec { location, login, key: Some(key), .. }) = object.spec_as() else { return Ok(()) };
        if !changes("key") && (!changes("location") || known.is_empty()) {
            return Ok(());
        }
        let (backup, name) = (self.maintainer.client.own("backup").deadline(OPEN_LIMIT), &object.name);
        let opened = backup.call::<Inspect>(InspectRequest { location, login, key, cluster: None, at: None }).await;
        let opened = opened.map_err(|failure| {
            failure.context(format!("repository {name} stays as it is, because {} cannot open it", self.here()))
        })?;
        if known.is_empty() || known.contains(&opened.id.as_str()) {
            return Ok(());
        }
        Err(Failure::precondition(format!(
            "that is another repository than {name}, whose backups would be lost; create a new one for it"
        )))
    }
}
