//! Checks against deletions and changes that nobody meant. They run before a proposal, and are no rules of the log.

use acp_base::{Name, Uid, WallTime, listed};
use acp_core_membership::Rejection;
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::{Action, NodeVerdict},
    merge,
    notes::NOTES,
    repository::MUST_EXIST,
    share::ShareLoss,
    stack::{STACK_TAG, StackSpec},
    system::SystemSpec,
};
use serde_json::{Value, json};

use super::{Record, State};
use crate::{Refusal, Spec, admit::USERS_NAMED_MAX};

/// Kinds of the objects that a stack has.
const PARTS: [Kind; 4] = [Kind::System, Kind::Share, Kind::Network, Kind::Mapping];

const fn system(record: &Record) -> Option<&SystemSpec> {
    if let Spec::System(spec) = &record.spec { Some(spec) } else { None }
}

/// Returns the stack that an object is tagged with.
fn stack_tag(record: &Record) -> Option<&str> {
    record.value[NOTES]["tags"][STACK_TAG].as_str()
}

/// Returns whether the compose file of a stack has a container of this name.
fn is_in_file(stack: &Record, name: &Name) -> bool {
    matches!(&stack.spec, Spec::Stack(spec) if spec.images.contains_key(name.as_str()))
}

impl State {
    /// Returns why a node should not be removed: it has systems, which would be removed with it.
    pub fn stranded_by_removal(&self, node: &Name) -> Option<String> {
        let systems = self.objects(Kind::System).filter(|system| system.nodes.is_only(node) && !system.is_deleted());
        let names: Vec<&Name> = systems.map(|system| &system.name).collect();
        (!names.is_empty()).then(|| {
            format!(
                "{} would be removed with it; if the node is running, move them away: acpctl node drain {node}; if it is \
                 lost, continue from their replicas and backups: acpctl recover node {node}; to give them up, add --force",
                listed(&names, USERS_NAMED_MAX)
            )
        })
    }

    /// Checks the rename of a node.
    ///
    /// # Errors
    /// `FailedPrecondition` if a share counts as lost under the node's present name. Its systems would start without their files.
    pub fn check_node_rename(&self, node: Uid) -> Result<(), Refusal> {
        let Some(node) = self.get(node) else { return Ok(()) };
        let is_lost = |share: &&Record| matches!(ShareLoss::of(&share.value), ShareLoss::Nodes(nodes) if nodes.contains(&node.name));
        let Some(share) = self.objects(Kind::Share).map(AsRef::as_ref).find(is_lost) else { return Ok(()) };
        Err(Refusal::precondition(format!(
            "cannot rename node {0}: it has lost the files of share {1}; first restore them: acpctl backup restore \
             REPOSITORY/share/{1} --on {0}; or take {0} out of the share's tag {MUST_EXIST}",
            node.name, share.name
        )))
    }

    /// Refuses to give a system a share in a local pool whose systems are all on other nodes. A recovery does so for the system of
    /// a lost node, before it moves that system.
    pub(super) fn check_share_split(&self, action: &Action) -> Result<(), Refusal> {
        let (Action::Create { kind: Kind::System, spec, .. } | Action::Update { kind: Kind::System, patch: spec, .. }) =
            action
        else {
            return Ok(());
        };
        // The rules refuse what is invalid.
        let Some(preview) = spec.get("shares").and_then(|_shares| self.preview(action).ok()?) else { return Ok(()) };
        let Some((record, new)) = preview.after.as_deref().and_then(|record| Some((record, system(record)?))) else {
            return Ok(());
        };
        if self.find(Kind::Node, new.node.as_str()).is_none_or(|node| self.verdict(node.uid) != NodeVerdict::Online) {
            return Ok(());
        }
        let old = preview.before.as_deref().and_then(system);
        let is_added = |share: &&Name| old.is_none_or(|old| !old.shares.0.contains_key(*share));
        for share in new.shares.0.keys().filter(is_added).filter(|share| self.is_local_directory(share)) {
            let users =
                self.objects(Kind::System).filter(|other| !other.is_deleted()).filter_map(|other| system(other));
            let homes: Vec<&Name> =
                users.filter(|user| user.shares.0.contains_key(share)).map(|user| &user.node).collect();
            if let Some(home) = homes.first().filter(|_home| !homes.contains(&&new.node)) {
                return Err(Refusal::precondition(format!(
                    "system {} cannot be on {}: share {share} is in a local pool, and has just got a system on {home}; \
                     create the system there, or use a share in a shared pool",
                    record.name, new.node
                )));
            }
        }
        Ok(())
    }

    /// Returns whether a share is a directory of a pool in which each node has its own files.
    fn is_local_directory(&self, share: &Name) -> bool {
        let spec = |kind, name: &Name| self.find(kind, name.as_str()).map(|record| &record.spec);
        let Some(Spec::Share(share)) = spec(Kind::Share, share) else { return false };
        let is_local = matches!(spec(Kind::Pool, &share.pool), Some(Spec::Pool(pool)) if !pool.shared);
        is_local && share.path.is_none() && share.volume.is_none()
    }

    /// Checks an action that a user makes directly, not through a job.
    ///
    /// # Errors
    /// `Conflict` if it deletes or renames an object that a job works on, `FailedPrecondition` if it breaks a stack.
    pub fn check_direct(&self, action: &Action, now: WallTime) -> Result<(), Refusal> {
        let (uid, new_name) = match action {
            Action::Create { kind, name, spec, .. } => return self.check_membership(*kind, name, None, spec),
            Action::Update { uid, patch, .. } => {
                let Some(record) = self.get(*uid).filter(|_record| patch.get(NOTES).is_some()) else { return Ok(()) };
                let mut after = json!({ NOTES: record.value[NOTES] });
                merge(&mut after, &json!({ NOTES: patch[NOTES] }));
                return self.check_membership(record.kind, &record.name, stack_tag(record), &after);
            }
            Action::Rename { uid, name, .. } => (uid, Some(name)),
            Action::Delete { uid, .. }
            | Action::Deletion {
                uid,
                volume: None,
                change: DeletionChange::Trash | DeletionChange::Purge { .. } | DeletionChange::Untrash { .. },
                ..
            } => (uid, None),
            _ => return Ok(()),
        };
        let Some(record) = self.get(*uid).filter(|record| new_name != Some(&record.name)) else { return Ok(()) };
        self.check_no_job(*uid, now)?;
        match (&record.spec, new_name) {
            (Spec::Stack(_), Some(name)) => self.check_stack_rename(&record.name, name),
            (Spec::Stack(spec), None) => self.check_stack_is_empty(&record.name, spec),
            (_, Some(name)) => self.check_part_rename(record, name),
            (_, None) => Ok(()),
        }
    }

    /// Refuses to take an object out of a stack or to put one into it by its tag. The stack's backups would omit it, or its
    /// removal would delete it. A container that the stack's file names can get its tag back.
    fn check_membership(&self, kind: Kind, name: &Name, old: Option<&str>, spec: &Value) -> Result<(), Refusal> {
        let new = spec[NOTES]["tags"][STACK_TAG].as_str();
        if old == new || !PARTS.contains(&kind) {
            return Ok(());
        }
        let stack = |tag: Option<&str>| self.find(Kind::Stack, tag?);
        let joined = stack(new).filter(|stack| kind != Kind::System || !is_in_file(stack, name));
        stack(old).or(joined).map_or(Ok(()), |stack| {
            Err(Refusal::precondition(format!(
                "tag.{STACK_TAG}: the compose file of stack {} decides whether {kind} {name} is a part of it; change it there, \
                 and then: acpctl stack up",
                stack.name
            )))
        })
    }

    /// Refuses an object that a job works on. A job on a lost node does not count, because nobody could end it.
    fn check_no_job(&self, object: Uid, now: WallTime) -> Result<(), Refusal> {
        let job = self.members().delegations().into_iter().find(|job| {
            job.objects.contains(&object) && now.0 < job.expires_ms && self.verdict(job.node) != NodeVerdict::Down
        });
        job.map_or(Ok(()), |job| {
            let refusal = Refusal::from(Rejection::ObjectBusy { job: job.job, procedure: job.procedure });
            Err(Refusal::new(refusal.code, format!("{refusal}; to end it: acpctl job cancel {}", job.job)))
        })
    }

    fn parts_of<'a>(&'a self, stack: &'a Name) -> impl Iterator<Item = &'a Record> {
        let all = PARTS.into_iter().flat_map(|kind| self.objects(kind));
        all.map(AsRef::as_ref)
            .filter(|record: &&Record| !record.is_deleted() && stack_tag(record) == Some(stack.as_str()))
    }

    /// Refuses every name but the one that the parts of the stack are tagged with.
    fn check_stack_rename(&self, stack: &Name, name: &Name) -> Result<(), Refusal> {
        if self.parts_of(stack).next().is_none() && self.parts_of(name).next().is_some() {
            return Ok(());
        }
        Err(Refusal::precondition(format!(
            "cannot rename stack {stack}: its containers, networks and volumes are named after it"
        )))
    }

    fn check_stack_is_empty(&self, stack: &Name, spec: &StackSpec) -> Result<(), Refusal> {
        let containers = self.parts_of(stack).filter(|part| part.kind == Kind::System);
        let has_host = spec.host.as_ref().is_none_or(|host| self.find(Kind::Node, host.as_str()).is_some());
        let volumes = spec.volumes.keys().filter(|_volume| has_host).map(|volume| format!("volume {volume}"));
        let parts: Vec<String> = containers.map(|part| format!("container {}", part.name)).chain(volumes).collect();
        if parts.is_empty() {
            return Ok(());
        }
        Err(Refusal::precondition(format!(
            "cannot delete stack {stack}: it still has {}; to delete it with its data: acpctl stack down {stack} --volumes",
            listed(&parts, USERS_NAMED_MAX)
        )))
    }

    /// Refuses a name that the next `stack up` would not find. A container can get the name in the file back.
    fn check_part_rename(&self, part: &Record, name: &Name) -> Result<(), Refusal> {
        let Some(stack) = stack_tag(part).and_then(|stack| self.find(Kind::Stack, stack)) else { return Ok(()) };
        let is_part = self.parts_of(&stack.name).any(|one| one.uid == part.uid);
        if !is_part || (part.kind == Kind::System && is_in_file(stack, name) && !is_in_file(stack, &part.name)) {
            return Ok(());
        }
        Err(Refusal::precondition(format!(
            "cannot rename {} {}: the compose file of stack {} decides its name; change it there, and then: acpctl stack up",
            part.kind, part.name, stack.name
        )))
    }
}
