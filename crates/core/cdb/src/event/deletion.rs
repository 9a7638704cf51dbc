//! Describes entries about protection and the recycle bin.

use acp_base::Uid;
use acp_wire_model::{
    Kind,
    deletion::{DeletionChange, VolumeKey, keep_in_words},
};

use crate::State;

impl State {
    pub(super) fn deletion_in_words(
        &self,
        kind: Kind,
        uid: Uid,
        volume: Option<&VolumeKey>,
        change: &DeletionChange,
    ) -> String {
        let name = self.name_of(uid);
        let object = volume.map_or_else(|| format!("{kind} {name}"), |volume| format!("volume {name}/{}", volume.name));
        match change {
            DeletionChange::Protect => format!("protected {object}"),
            DeletionChange::Unprotect => format!("unprotected {object}"),
            DeletionChange::Trash if self.trash_keep_ms() > 0 => format!("moved {object} to the recycle bin"),
            DeletionChange::Trash | DeletionChange::Purge { full_pool: None, .. } => format!("purged {object}"),
            DeletionChange::Purge { full_pool: Some(pool), .. } => {
                format!("purged {object} early, because pool {} is nearly full", self.name_of(*pool))
            }
            DeletionChange::Untrash { name: Some(new), .. } => format!("undeleted {object} as {new}"),
            DeletionChange::Untrash { name: None, .. } => format!("undeleted {object}"),
            DeletionChange::Forget => format!("deleted {object}"),
        }
    }
}

pub(super) fn settings_in_words(keep_ms: u64) -> String {
    match keep_ms {
        0 => "turned the recycle bin off".to_owned(),
        _ => format!("changed the recycle bin: it keeps new entries for {}", keep_in_words(keep_ms)),
    }
}
