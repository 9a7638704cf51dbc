//! Protection against deletion, and the recycle bin.
//!
//! **Invariants**: a deleted system keeps the claims on its own volumes, so no other system gets its data. Its purge is in
//! the log before any file is removed, and cannot be undone. A protected object is never in the recycle bin.

use std::sync::Arc;

use acp_base::{Code, Name, Uid};
use acp_wire_model::{
    Kind,
    deletion::{Deletion, DeletionChange, KEEP_DEFAULT_MS, KEEP_MAX_MS, reserved_name},
    format::Format,
    system::PowerIntent,
};
use serde_json::Value;

use super::{Effect, EntryEffects, Record, State, act::is_no_uid};
use crate::{
    Refusal, Spec,
    admit::{self, Subject},
};

impl Record {
    /// Whether it is a system in the recycle bin.
    pub const fn is_deleted(&self) -> bool {
        self.runtime.deleted.is_some()
    }

    /// Returns the name by which users know it, also in the recycle bin.
    pub fn known_name(&self) -> &Name {
        self.runtime.deleted.as_ref().map_or(&self.name, |deleted| &deleted.name)
    }

    /// Refuses to do something to a protected object. `deed` is the verb, like `delete`.
    pub(crate) fn check_unprotected(&self, deed: &str) -> Result<(), Refusal> {
        if !self.runtime.protected {
            return Ok(());
        }
        let (kind, name) = (self.kind, &self.name);
        let object = if kind == Kind::System { name.to_string() } else { format!("{kind}/{name}") };
        Err(Refusal::precondition(format!(
            "cannot {deed} {kind} {name}: it is protected; to allow it: acpctl unprotect {object}"
        )))
    }
}

impl State {
    /// Returns the time for which the recycle bin keeps new entries, in milliseconds; 0 if it is turned off.
    pub fn trash_keep_ms(&self) -> u64 {
        self.header.trash_keep_ms.unwrap_or(KEEP_DEFAULT_MS)
    }

    pub(super) fn set_trash_keep(&mut self, keep_ms: u64) -> Result<EntryEffects, Refusal> {
        check_keep(keep_ms)?;
        self.header.trash_keep_ms = Some(keep_ms);
        Ok(EntryEffects::none())
    }

    /// Returns an object that is not in the recycle bin.
    pub(super) fn present(&self, kind: Kind, uid: Uid) -> Result<&Arc<Record>, Refusal> {
        let record = self.living(kind, uid)?;
        if record.is_deleted() {
            let text =
                format!("{kind} {} is in the recycle bin; to get it back: acpctl undelete {uid}", record.known_name());
            return Err(Refusal::new(Code::NotFound, text));
        }
        Ok(record)
    }

    /// Stores the result of the entry `Deletion`.
    pub(super) fn apply_deletion(&mut self, old: Arc<Record>, new: Record, change: &DeletionChange) -> EntryEffects {
        let mut effects = match (old.name == new.name, old.runtime == new.runtime) {
            (true, true) => return EntryEffects::one(Effect::Unchanged, old),
            (true, false) => EntryEffects::one(Effect::Put, self.insert(new)),
            (false, _) => self.put(new),
        };
        if let DeletionChange::Purge { full_pool: Some(pool), .. } = change
            && let Ok(pool) = self.living(Kind::Pool, *pool)
        {
            let mut pool = Record::clone(pool);
            pool.runtime.purged_early_ms = Some(self.header.time.0);
            effects.changes.push((Effect::Put, self.insert(pool)));
        }
        effects
    }

    /// Returns an object after a change of its protection or of its place in the recycle bin.
    pub(super) fn after_deletion(&self, old: &Record, change: &DeletionChange, by: &str) -> Result<Record, Refusal> {
        let (kind, mut new) = (old.kind, old.clone());
        match change {
            DeletionChange::Protect | DeletionChange::Unprotect
                if !kind.is_created_by_tools() && kind != Kind::Image =>
            {
                return Err(Refusal::invalid(format!("{} cannot be protected", kind.one())));
            }
            DeletionChange::Protect | DeletionChange::Unprotect => {
                self.present(kind, old.uid)?;
                new.runtime.protected = *change == DeletionChange::Protect;
            }
            _ if kind != Kind::System => {
                return Err(Refusal::invalid("the recycle bin only holds systems and volumes"));
            }
            DeletionChange::Forget => return Err(Refusal::invalid("only the record of a volume can be forgotten")),
            DeletionChange::Untrash { name, reassign } => {
                let new = self.untrashed(old, name.as_ref(), *reassign);
                let new = new.map_err(|refusal| {
                    self.without_foreign_names(kind, name.as_ref().unwrap_or(old.known_name()), refusal)
                })?;
                return self.check_quota(Some(old), &new).map(|()| new);
            }
            DeletionChange::Trash | DeletionChange::Purge { .. } => {
                old.check_unprotected("delete")?;
                // A later system with this name would inherit the grant.
                if let Some(grant) = self
                    .claims()
                    .users(kind, &old.name)
                    .filter_map(|uid| self.get(uid))
                    .find(|one| one.kind == Kind::Grant)
                {
                    let (name, grant) = (&old.name, &grant.name);
                    return Err(Refusal::precondition(format!(
                        "cannot delete system {name}: an admin has to remove it from grant {grant}"
                    )));
                }
                new.runtime.deleted = Some(self.deletion(old.runtime.deleted.as_ref(), &old.name, change, by)?);
                if !old.is_deleted() {
                    new.name = reserved_name(old.uid);
                    new.runtime.power =
                        new.runtime.power.map(|power| self.in_epoch(power.after_request(PowerIntent::Off)));
                }
            }
        }
        Ok(new)
    }

    /// Returns the deletion of a system or a volume after `Trash` or `Purge`.
    pub(super) fn deletion(
        &self,
        old: Option<&Deletion>,
        name: &Name,
        change: &DeletionChange,
        by: &str,
    ) -> Result<Deletion, Refusal> {
        let (now_ms, keep_ms) = (self.header.time.0, self.trash_keep_ms());
        let deletion = match (old, change) {
            (Some(old), _) => old.clone(),
            (None, DeletionChange::Purge { is_from_bin: true, .. }) => return Err(not_deleted(name)),
            (None, _) => Deletion {
                name: name.clone(),
                at_ms: now_ms,
                by: by.to_owned(),
                until_ms: now_ms.saturating_add(keep_ms),
                is_purging: keep_ms == 0,
            },
        };
        let begins = matches!(change, DeletionChange::Purge { .. }) && !deletion.is_purging;
        Ok(if begins { Deletion { until_ms: now_ms, is_purging: true, ..deletion } } else { deletion })
    }

    /// Returns a system that is taken out of the recycle bin. It passes admission again.
    fn untrashed(&self, old: &Record, name: Option<&Name>, reassign: bool) -> Result<Record, Refusal> {
        let known = &check_untrash(old.runtime.deleted.as_ref(), &old.name)?.name;
        let name = name.unwrap_or(known);
        is_no_uid(name)?;
        self.check_move(old, name)?;
        let mut conflicts = Vec::new();
        let resolved = old.changed(old.version, |spec| {
            if let Spec::System(spec) = spec {
                conflicts = admit::conflicts::resolve(self, (old.uid, name), spec);
                // Admission refuses a container with `backup=no`, and nobody can change one in the bin. A node of format 2
                // would still refuse the entry.
                if spec.is_container() && Format::of_level(self.feature_level()) > Format::Two {
                    for disk in spec.disks.0.values_mut() {
                        disk.backup.take_if(|is_included| !*is_included);
                    }
                }
            }
        });
        conflicts.retain(|_| !reassign);
        let mut options = if conflicts.is_empty() { String::new() } else { " --reassign".to_owned() };
        if self.objects.named(Kind::System, name).is_some() {
            conflicts.insert(0, format!("another system is named {name}"));
            options.insert_str(0, " --as NEW");
        }
        if !conflicts.is_empty() {
            let (all, uid) = (conflicts.join("; "), old.uid);
            let text =
                format!("cannot undelete system {known}: {all}; to resolve this: acpctl undelete {uid}{options}");
            return Err(Refusal::new(Code::AlreadyExists, text));
        }
        let subject = Subject { uid: old.uid, name, old: Some(&resolved.spec) };
        let admitted = admit::admit(self, subject, resolved.spec.clone());
        let admitted = admitted.map_err(|refusal| refusal.at(format!("cannot undelete system {known}")))?;
        let mut new = resolved.changed(old.version, |spec| *spec = admitted);
        (new.name, new.runtime.deleted) = (name.clone(), None);
        Ok(new)
    }

    /// Returns a deleted system that a node brings from another log. Its networks and addresses may be gone, so it is only
    /// admitted when it is undeleted. The next entry gives it its deletion.
    pub(super) fn created_in_bin(&self, uid: Uid, value: Value) -> Result<Record, Refusal> {
        let (name, spec) = (reserved_name(uid), self.read(Kind::System, &value)?);
        let mut record = Record::new(Kind::System, name.clone(), uid, self.index(), value, spec);
        let (at_ms, by) = (self.header.time.0, String::new());
        record.runtime.deleted =
            Some(Deletion { name, at_ms, by, until_ms: at_ms.saturating_add(KEEP_DEFAULT_MS), is_purging: false });
        admit::deleted(self, &record).map(|()| record)
    }
}

/// Checks the time for which the recycle bin keeps its entries.
///
/// # Errors
/// `InvalidArgument` with the limit.
pub fn check_keep(keep_ms: u64) -> Result<(), Refusal> {
    if keep_ms > KEEP_MAX_MS { Err(Refusal::invalid("keep: the maximum is 365 days")) } else { Ok(()) }
}

/// Returns the deletion of a system or a volume if it can still be undone.
pub(super) fn check_untrash<'a>(deleted: Option<&'a Deletion>, name: &Name) -> Result<&'a Deletion, Refusal> {
    match deleted {
        None => Err(not_deleted(name)),
        Some(deleted) if deleted.is_purging => {
            Err(Refusal::precondition(format!("cannot undelete {}: it is being purged", deleted.name)))
        }
        Some(deleted) => Ok(deleted),
    }
}

fn not_deleted(name: &Name) -> Refusal {
    Refusal::precondition(format!("{name} is not in the recycle bin; see: acpctl trash list"))
}
