//! The state of format 1, and the effect of each kind of entry on it.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{EpochId, Uid, WallTime};
use acp_core_cdb::Hash;
use acp_wire_model::{account::Account, entry::NodeVerdict};
use serde::{Deserialize, Serialize};

use super::{
    entry::{Action, Entry, decode, has_ruling},
    entry_error,
    json::ensure,
    leases::{FailoverSwitch, Lease},
    members,
    objects::{Object, Objects},
    rules::is_line,
};
use crate::MigrationError;

/// The only feature level of format 1.
const LEVEL: u32 = 1;

/// Maximum number of objects, and of the IDs of one epoch.
const OBJECTS_MAX: usize = 100_000;
const UIDS_MAX: usize = 1_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Identity {
    pub(super) cluster: Uid,
    node: Uid,
    node_name: String,
    epoch: EpochId,
}

/// All parts of the state except the objects. Format 2 stores them in the same way, apart from the members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Header {
    pub(super) identity: Option<Identity>,
    pub(super) index: u64,
    pub(super) hash: Hash,
    pub(super) time: WallTime,
    pub(super) level: u32,
    #[serde(deserialize_with = "members::convert")]
    pub(super) members: acp_core_membership::State,
    pub(super) leases: BTreeMap<Uid, Lease>,
    pub(super) last_term: u64,
    /// For each system that was moved: the version with which it left its previous node.
    #[serde(default)]
    pub(super) left: BTreeMap<Uid, u64>,
    #[serde(default)]
    pub(super) arming: FailoverSwitch,
    #[serde(default)]
    pub(super) accounts: BTreeMap<Uid, Account>,
    /// Members without a verdict are online.
    pub(super) verdicts: BTreeMap<Uid, NodeVerdict>,
    tombstones: BTreeSet<Uid>,
    /// Tombstones of objects that were removed with their node, and can come back.
    pub(super) departed: BTreeSet<Uid>,
}

/// The state of format 1 after some entry. Its methods return `None` if they refuse an entry, and then change nothing.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub(super) header: Header,
    pub(super) objects: Objects,
}

impl Replay {
    /// Applies the next entry, and returns whether it is accepted. `is_refused` is set if a replica has noted its refusal.
    pub(super) fn apply(&mut self, bytes: &[u8], is_refused: bool) -> Result<bool, MigrationError> {
        let index = self.header.index + 1;
        if has_ruling(bytes) {
            return Err(entry_error(index, "a later version has added it; restore a backup of the cluster"));
        }
        let entry: Entry = decode(bytes).map_err(|error| entry_error(index, format!("it is damaged ({error})")))?;
        let is_next = match &self.header.identity {
            Some(identity) => identity.epoch == entry.epoch,
            None => matches!(entry.action, Action::Genesis { .. }),
        };
        if entry.index != index || !is_next {
            return Err(entry_error(index, "it does not continue the entries before it"));
        }
        if matches!(entry.action, Action::FeatureLevel { level } if level > LEVEL) {
            return Err(entry_error(index, "that format has no such feature level"));
        }
        (self.header.index, self.header.hash, self.header.time) = (index, self.header.hash.link(bytes), entry.time);
        Ok(!is_refused && self.with_accounts(entry).is_some())
    }

    pub(super) fn act(&mut self, Entry { epoch, action, .. }: Entry) -> Option<()> {
        let needs_level = matches!(
            action,
            Action::Verdict { .. }
                | Action::Note { .. }
                | Action::Move(_)
                | Action::Arming { .. }
                | Action::Account { .. }
        );
        ensure(!needs_level || self.header.level == LEVEL)?;
        match action {
            Action::Genesis { cluster, node, node_name } => {
                ensure(self.header.identity.is_none())?;
                self.header.identity = Some(Identity { cluster, node, node_name: node_name.to_string(), epoch });
                self.add_node(node, node_name.as_str());
            }
            Action::Create { kind, name, uid, spec } => self.create(kind, name, uid, spec)?,
            Action::Update { kind, uid, patch, if_version } => self.update(&kind, uid, &patch, if_version)?,
            Action::Rename { kind, uid, name } => self.rename(&kind, uid, &name)?,
            Action::Delete { kind, uid } => self.delete(&kind, uid)?,
            Action::Membership { command } => self.command(command)?,
            Action::Lease { system, act } => self.change_lease(system, &act)?,
            Action::Move(order) => self.move_system(&order)?,
            Action::Arming { act } => self.arm(&act)?,
            Action::Horizon { epoch, reason } => self.begin_epoch(epoch, &reason)?,
            Action::FeatureLevel { level } => {
                ensure(level > self.header.level)?;
                self.header.level = level;
            }
            Action::Verdict { node, standing, evidence, .. } => self.judge(node, standing, &evidence)?,
            Action::Account { user, change } => self.change_account(user, change)?,
            Action::Note { kind, uid, text } => ensure(is_line(&text) && self.objects.living(&kind, uid).is_some())?,
        }
        Some(())
    }

    fn begin_epoch(&mut self, epoch: EpochId, reason: &str) -> Option<()> {
        let identity = self.header.identity.as_mut()?;
        ensure(is_line(reason) && epoch.number > identity.epoch.number)?;
        identity.epoch = epoch;
        self.header.tombstones.clear();
        self.header.departed.clear();
        self.header.members.epoch_changed();
        Some(())
    }

    fn judge(&mut self, node: Uid, verdict: NodeVerdict, evidence: &str) -> Option<()> {
        let before = self.header.verdicts.get(&node).copied().unwrap_or(NodeVerdict::Online);
        ensure(is_line(evidence) && self.header.members.members().contains_key(&node) && before != verdict)?;
        match verdict {
            NodeVerdict::Online => self.header.verdicts.remove(&node),
            verdict => self.header.verdicts.insert(node, verdict),
        };
        Some(())
    }

    /// Whether the ID belongs to an object, or to a deleted one that cannot come back.
    pub(super) fn is_used(&self, uid: Uid) -> bool {
        self.objects.get(uid).is_some()
            || (self.header.tombstones.contains(&uid) && !self.header.departed.contains(&uid))
    }

    pub(super) fn has_room(&self) -> bool {
        let count = self.objects.all().len();
        count < OBJECTS_MAX && count + self.header.tombstones.len() < UIDS_MAX
    }

    pub(super) fn insert(&mut self, object: Object) {
        self.header.tombstones.remove(&object.uid);
        self.header.departed.remove(&object.uid);
        self.objects.insert(object);
    }

    pub(super) fn remove(&mut self, uid: Uid) {
        self.objects.remove(uid);
        self.header.leases.remove(&uid);
        self.header.left.remove(&uid);
        self.header.verdicts.remove(&uid);
        self.header.tombstones.insert(uid);
    }
}
