//! Mirrors in the log: the entries `SetMirror` and `PromoteMirror`, and the pool that each mirror has (ADR 0052).
//!
//! **Invariant**: a pool with the driver `mirror` exists exactly while a system has it in its runtime state. Its nodes are the node
//! and the partner of that system.

use std::{collections::BTreeSet, sync::Arc};

use acp_base::{Code, Name, Uid};
use acp_core_storage::mirror::{MirrorRecord, MirrorState, status::MirroredSystem};
use acp_wire_model::{
    Kind,
    mirror::{MOUNT_POINTS, MirrorPhase, SystemMirror},
    notes::Notes,
    repository::LOST_COPY,
    system::SystemSpec,
};
use serde_json::json;

use super::{Effect, EntryEffects, Record, State};
use crate::{Refusal, Spec, admit::mirror::local_pool};

impl Record {
    /// Returns the object as a system with a mirror, if it is one.
    pub fn mirrored(&self) -> Option<MirroredSystem> {
        let (Spec::System(spec), Some(mirror)) = (&self.spec, &self.runtime.mirror) else { return None };
        Some(MirroredSystem { name: self.known_name().clone(), spec: spec.clone(), mirror: mirror.clone() })
    }

    /// Returns the local pool in which the mirror of this system is stored, or would be.
    pub fn mirror_place(&self) -> Option<&Name> {
        let Spec::System(spec) = &self.spec else { return None };
        self.runtime.mirror.as_ref().map(|mirror| &mirror.local_pool).or(local_pool(spec))
    }

    fn with_mirror(&self, mirror: Option<SystemMirror>) -> Self {
        let mut new = self.clone();
        new.runtime.mirror = mirror;
        new
    }
}

impl State {
    pub(super) fn set_mirror(
        &mut self,
        system: Uid,
        node: Uid,
        version: u64,
        phase: MirrorPhase,
    ) -> Result<EntryEffects, Refusal> {
        let (old, mirror) = self.mirror_of(system)?;
        let set = MirrorRecord::of(&mirror).after_set(version, node, MirrorState::of(phase, node));
        let version = set.map_err(|error| Refusal::new(Code::Conflict, error.to_string()))?.version;
        if phase == MirrorPhase::New || (phase == MirrorPhase::Both && mirror.partner.is_none()) {
            return Err(Refusal::invalid("the mirror cannot be in this phase"));
        }
        let is_forced = mirror.is_forced && phase != MirrorPhase::Both;
        let new = old.with_mirror(Some(SystemMirror { version, is_forced, ..self.in_phase(mirror, phase) }));
        Ok(self.put_changed(old, new))
    }

    pub(super) fn promote_mirror(&mut self, system: Uid, node: Uid, version: u64) -> Result<EntryEffects, Refusal> {
        let ((old, mirror), lease) = (self.mirror_of(system)?, self.lease(system));
        if mirror.version != version || mirror.phase == MirrorPhase::New {
            return Err(Refusal::new(Code::Conflict, "the mirror has changed in the meantime, or is still empty"));
        }
        if node != mirror.owner {
            if let Some(holder) = lease.and_then(|lease| lease.holder) {
                return Err(Refusal::new(
                    Code::Conflict,
                    format!("{} still has the lease: try again", self.describe(holder)),
                ));
            }
            self.insert(old.with_mirror(Some(SystemMirror { phase: MirrorPhase::Both, ..mirror.clone() })));
            let moved =
                self.move_system(system, (mirror.owner, node), old.version, lease.map(|lease| lease.term), None, false);
            moved.inspect_err(|_refusal| drop(self.insert(Record::clone(&old))))?;
        }
        let (moved, mirror) = self.mirror_of(system)?;
        let mirror =
            SystemMirror { version: mirror.version + 1, is_forced: true, ..self.in_phase(mirror, MirrorPhase::Sole) };
        Ok(EntryEffects::one(Effect::Put, self.insert(moved.with_mirror(Some(mirror)))))
    }

    /// Stops trusting what the log says about mirrors, because a recovery may have lost its last entries. No copy counts for a
    /// failover until the two have met again.
    pub(super) fn doubt_mirrors(&mut self) -> EntryEffects {
        let doubted = |record: &Arc<Record>| {
            let mirror = record.runtime.mirror.clone()?;
            let phase = if mirror.phase == MirrorPhase::New { MirrorPhase::New } else { MirrorPhase::Resync };
            Some(record.with_mirror(Some(SystemMirror {
                version: mirror.version + 1,
                is_forced: true,
                ..self.in_phase(mirror, phase)
            })))
        };
        let all: Vec<Record> = self.all_objects(Kind::System).filter_map(doubted).collect();
        EntryEffects { changes: all.into_iter().map(|record| (Effect::Put, self.insert(record))).collect() }
    }

    /// Refuses to remove a node together with a system whose other copy would be deleted.
    pub(super) fn check_no_mirror_on(&self, node: &Name) -> Result<(), Refusal> {
        let mut systems = self.all_objects(Kind::System).filter(|system| system.nodes.is_only(node));
        match systems.find_map(|system| system.mirrored()) {
            Some(MirroredSystem { name, spec: SystemSpec { partner: Some(partner), floating: true, .. }, .. }) => {
                Err(Refusal::precondition(format!(
                    "system {name} is on {node}, and has a copy on {partner}; to keep it: acpctl system move {name} {partner}, or if \
                     {node} is lost: acpctl mirror promote {partner}/{name}"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Creates, changes and deletes the mirrors of the systems that an entry has changed.
    pub(super) fn follow_mirrors(&mut self, mut effects: EntryEffects) -> EntryEffects {
        let mut pools = Vec::new();
        for (effect, record) in effects.changes.iter_mut().filter(|(_effect, record)| record.kind == Kind::System) {
            let before = record.runtime.mirror.as_ref().map(|mirror| mirror.uid);
            if let Some(new) =
                self.with_fitting_mirror(record).filter(|new| *effect != Effect::Delete && *new != **record)
            {
                (*effect, *record) = (Effect::Put, self.insert(new));
            }
            match record.runtime.mirror.as_ref().filter(|_| *effect != Effect::Delete) {
                Some(mirror) => pools.extend(self.put_mirror_pool(mirror).map(|pool| (Effect::Put, pool))),
                None => {
                    let pool = before.and_then(|pool| self.get(pool).cloned());
                    pools.extend(pool.inspect(|pool| self.remove(pool)).map(|pool| (Effect::Delete, pool)));
                }
            }
            // Admission derives `floating` and `partner` from the previous state, so it needs a second pass.
            if *effect != Effect::Delete
                && (before.is_some() || record.runtime.mirror.is_some())
                && let Some(old) = self.get(record.uid).cloned()
                && let Ok(new) = self.admitted(&super::judge::Request::change(&old, None), |state| {
                    state.updated(Kind::System, old.uid, &json!({}), None, None).map(|(_old, new)| new)
                })
                && new.value != old.value
            {
                (*effect, *record) = (Effect::Put, self.insert(Record { version: self.header.index, ..new }));
            }
        }
        effects.changes.extend(pools);
        effects
    }

    fn with_fitting_mirror(&self, record: &Record) -> Option<Record> {
        let Spec::System(spec) = &record.spec else { return None };
        let node = |name: &Name| self.find(Kind::Node, name.as_str()).map(|node| node.uid);
        let partner = spec.partner.as_ref().and_then(node);
        let Some(mirror) = record.runtime.mirror.clone() else {
            let local_pool = local_pool(spec).filter(|_| spec.wants_mirror())?.clone();
            return Some(record.with_mirror(Some(self.new_mirror(
                record.uid,
                local_pool,
                node(&spec.node)?,
                partner,
            )?)));
        };
        let mut places = spec.disks.0.values().flat_map(|disk| disk.places()).chain(record.runtime.stale_volumes(spec));
        if !spec.wants_mirror() && !places.any(|(pool, _volume)| *pool == mirror.pool) {
            return Some(record.with_mirror(None));
        }
        let phase = if mirror.phase == MirrorPhase::Both { MirrorPhase::Resync } else { mirror.phase };
        (partner != mirror.partner).then(|| {
            record.with_mirror(Some(SystemMirror {
                partner,
                version: mirror.version + 1,
                ..self.in_phase(mirror, phase)
            }))
        })
    }

    fn new_mirror(&self, system: Uid, local_pool: Name, owner: Uid, partner: Option<Uid>) -> Option<SystemMirror> {
        let taken: BTreeSet<u32> =
            self.all_objects(Kind::System).filter_map(|one| Some(one.runtime.mirror.as_ref()?.number)).collect();
        let number = (1..).find(|number| !taken.contains(number))?;
        let names =
            (1..).map_while(|attempt| format!("{}mirror-{number}", "x".repeat(attempt - 1)).parse::<Name>().ok());
        let pool = names.into_iter().find(|name| self.find(Kind::Pool, name.as_str()).is_none())?;
        // A writer can choose the ID of a system, so the derived one may be taken.
        let uids = (0..)
            .map(|attempt: u128| Uid::from_u128(system.as_u128() ^ u128::from(self.header.index) ^ (attempt << 40)));
        let uid = uids.into_iter().find(|uid| self.get(*uid).is_none() && !self.header.tombstones.contains(uid))?;
        let (phase, since_ms) = (MirrorPhase::New, self.header.time.0);
        Some(SystemMirror {
            uid,
            pool,
            local_pool,
            number,
            owner,
            partner,
            phase,
            version: 1,
            since_ms,
            is_handed_over: false,
            is_forced: false,
        })
    }

    /// Returns the pool of a mirror if it is new or its nodes have changed.
    fn put_mirror_pool(&mut self, mirror: &SystemMirror) -> Option<Arc<Record>> {
        let nodes = [mirror.owner].into_iter().chain(mirror.partner).filter_map(|node| Some(&self.get(node)?.name));
        let source = format!("{MOUNT_POINTS}/{}/acp", mirror.number);
        let spec = json!({ "driver": "mirror", "nodes": nodes.collect::<BTreeSet<_>>(), "source": source });
        let spec = Spec::read(Kind::Pool, &spec).ok()?;
        let pool = Record::new(Kind::Pool, mirror.pool.clone(), mirror.uid, self.header.index, spec.to_value(), spec);
        match self.get(mirror.uid) {
            Some(old) if old.nodes == pool.nodes => None,
            old => {
                Some(self.insert(Record { runtime: old.map(|old| old.runtime.clone()).unwrap_or_default(), ..pool }))
            }
        }
    }

    /// Turns all systems with two copies into pinned ones, and deletes their mirrors.
    pub(super) fn remove_mirrors(&mut self) -> Vec<String> {
        let all: Vec<_> = self
            .all_objects(Kind::System)
            .filter_map(|record| Some((Arc::clone(record), record.mirrored()?)))
            .collect();
        let mut changes = Vec::new();
        for (record, MirroredSystem { name, spec, mirror }) in all {
            let was_wanted = spec.wants_mirror();
            let mut new =
                record.changed(self.header.index, |old| *old = Spec::System(spec.without_mirror(Some(&mirror))));
            (new.runtime.mirror, new.runtime.created_volumes, new.runtime.stale_copies) = Default::default();
            let has_room = Notes::of(&new.value).tags.0.len() < crate::limits::TAGS_MAX;
            let tag = (LOST_COPY, (was_wanted && has_room).then(String::new));
            self.insert(if tag.1.is_some() { super::site::with_tags(new, &[tag]) } else { new });
            self.get(mirror.uid).cloned().inspect(|pool| self.remove(pool));
            changes.extend(was_wanted.then(|| {
                format!(
                    "system {name} has one copy, and gets the second one after its recovery if another host can take it"
                )
            }));
        }
        changes
    }

    fn mirror_of(&self, system: Uid) -> Result<(Arc<Record>, SystemMirror), Refusal> {
        let record = self.living(Kind::System, system)?;
        let missing = || Refusal::precondition(format!("{} has no mirror", self.describe(system)));
        Ok((Arc::clone(record), record.runtime.mirror.clone().ok_or_else(missing)?))
    }

    fn in_phase(&self, mirror: SystemMirror, phase: MirrorPhase) -> SystemMirror {
        let is_change = (mirror.phase == MirrorPhase::Both) != (phase == MirrorPhase::Both);
        SystemMirror {
            phase,
            since_ms: if is_change { self.header.time.0 } else { mirror.since_ms },
            is_handed_over: false,
            ..mirror
        }
    }
}
