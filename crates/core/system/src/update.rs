//! Decides when an update of containers may be undone: by its job after a failure, or later by a rollback.
//!
//! **Invariant**: a job only reverts data that no client could reach, and only starts old programs on old data.

use std::fmt;

use acp_base::{Failure, Name};
use acp_wire_model::{
    Object,
    runtime::Rollback,
    share::{ShareSpec, disk_with},
    system::SystemSpec,
};
use serde::{Deserialize, Serialize};

/// Maximum number of updates in a row that can be rolled back while none of them has worked. Each keeps a snapshot.
const ROLLBACKS_MAX: usize = 3;

/// Beginning of the names of the snapshots with writes that a job has reverted, although other systems may rely on them.
pub const FAILED_UPDATE: &str = "failed-update";

/// Returns whether a snapshot has such a name, as [`free_snapshot`] chooses it.
pub fn is_of_failed_update(snapshot: &str) -> bool {
    let is_number = |rest: &str| rest.strip_prefix('-').is_some_and(|number| number.parse::<u32>().is_ok());
    snapshot.strip_prefix(FAILED_UPDATE).is_some_and(|rest| rest.is_empty() || is_number(rest))
}

/// Returns whether a container can open connections during its trial, for example to take a job from a queue and
/// acknowledge it. They stay allowed, because many programs need a database or DNS to pass their health check.
pub fn can_reach_others(spec: &SystemSpec) -> bool {
    !spec.nics.0.is_empty() || spec.container.network_of.is_some()
}

/// The object of an update.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// One container.
    System(Name),
    /// All containers of a stack.
    Stack(Name),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::System(name) => write!(f, "system {name}"),
            Self::Stack(name) => write!(f, "stack {name}"),
        }
    }
}

impl Target {
    /// Returns the command with this verb, like `acpctl stack start shop`.
    pub fn command(&self, verb: &str) -> String {
        match self {
            Self::System(name) => format!("acpctl system {verb} {name}"),
            Self::Stack(name) => format!("acpctl stack {verb} {name}"),
        }
    }

    /// Returns the command that restores a snapshot.
    pub fn restore_command(&self, snapshot: &impl fmt::Display) -> String {
        match self {
            Self::System(name) => format!("acpctl snapshot restore {name} {snapshot}"),
            Self::Stack(name) => format!("acpctl snapshot restore stack/{name} {snapshot}"),
        }
    }
}

/// Lists the effects of a container that reverting the disks of the `updated` containers does not take back, as phrases.
pub fn lasting_effects(
    (name, spec): (&Name, &SystemSpec),
    updated: &[&Object],
    systems: &[Object],
    shares: &[Object],
) -> Vec<String> {
    let is_written = |share: &&Object| {
        let used = spec.shares.0.iter().find(|(name, _used)| name.as_str() == share.name);
        used.is_some_and(|(_name, used)| used.mounts().iter().any(|mount| !mount.read_only))
            && !share.spec_as::<ShareSpec>().is_ok_and(|share| share.read_only)
    };
    let lacks_snapshot = |share: &&Object| updated.iter().all(|holder| disk_with(holder, share).is_none());
    let written = shares.iter().filter(is_written).filter(lacks_snapshot);
    let mut effects: Vec<String> = written.map(|share| format!("changed the files of share {}", share.name)).collect();
    if !spec.has_own_disk() {
        effects.push(format!("changed the volumes that the image of {name} declares, which are on no disk"));
    }
    // No filter separates containers that have the same network interfaces.
    let owner = spec.container.network_of.as_ref().unwrap_or(name);
    let is_neighbour = |other: &&Object| {
        let network_of = other.spec_as::<SystemSpec>().ok().and_then(|other| other.container.network_of);
        (other.name == owner.as_str() || network_of.as_ref() == Some(owner))
            && updated.iter().all(|member| member.uid != other.uid)
    };
    let neighbours = systems.iter().filter(is_neighbour);
    effects.extend(neighbours.map(|other| format!("answered clients through the network of {}", other.name)));
    effects
}

/// A container after a failed update.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Whether it may have run with the image and the data that the job has given it.
    pub has_run: bool,
    /// Whether it has been closed to clients since before its snapshot.
    pub is_closed: bool,
    /// See [`lasting_effects`].
    pub lasting_effects: &'a [String],
}

/// Lists the reasons why a job must not put the previous images and disks back by itself, as phrases.
pub fn reasons_to_keep<'a>(containers: &[Candidate<'a>]) -> Vec<&'a str> {
    let mut reasons = Vec::new();
    for container in containers.iter().filter(|container| container.has_run) {
        reasons.extend(container.lasting_effects.iter().map(String::as_str));
        reasons.extend((!container.is_closed).then_some("answered clients"));
    }
    reasons.sort_unstable();
    reasons.dedup();
    reasons
}

/// Returns the first of the names `STEM`, `STEM-2`, `STEM-3`... that is not taken.
pub fn free_snapshot(stem: &str, taken: &[&str]) -> String {
    let numbered = (2..=taken.len() + 1).map(|number| format!("{stem}-{number}"));
    [stem.to_owned()].into_iter().chain(numbered).find(|name| !taken.contains(&name.as_str())).unwrap_or_default()
}

/// Splits the rollbacks of a container after an update into those to delete and those to keep. The earlier ones stay until a
/// new image has worked.
pub fn split_obsolete(rollbacks: &[Rollback], has_worked: bool) -> (&[Rollback], &[Rollback]) {
    rollbacks.split_at(count_obsolete(rollbacks.len(), has_worked))
}

/// Returns the rollbacks of a container that its next update deletes if it succeeds.
pub fn obsolete_after_next(rollbacks: &[Rollback], is_tried: bool) -> &[Rollback] {
    &rollbacks[..count_obsolete(rollbacks.len() + 1, is_tried)]
}

const fn count_obsolete(rollbacks: usize, has_worked: bool) -> usize {
    rollbacks.saturating_sub(if has_worked { 1 } else { ROLLBACKS_MAX })
}

/// Returns for each container of the target the rollback of their last update.
///
/// # Errors
/// `FailedPrecondition` unless that update was the last change of all of them. Its data would also lack everything that was
/// written between the update and the later change.
pub fn last_update<'a>(target: &Target, containers: &[&'a Object]) -> Result<Vec<&'a Rollback>, Failure> {
    let refuse = |reason: String| Err(Failure::precondition(format!("cannot roll back {target}: {reason}")));
    let all: Vec<_> = containers.iter().filter_map(|container| container.runtime.rollbacks.last()).collect();
    let Some(newest) = all.iter().max_by_key(|rollback| rollback.taken_ms) else {
        return match containers.iter().find_map(|one| Some((&one.name, one.runtime.previous_image.as_ref()?))) {
            Some((name, image)) => refuse(format!(
                "an earlier version of ACP has updated it, and has not recorded later changes; for the data from before \
                 that update: {}; for the image of a container: acpctl system update {name} --image {image}",
                target.restore_command(&"before-update")
            )),
            None => Err(Failure::precondition(format!("{target} has no update that could be undone"))),
        };
    };
    let (time, restore) = (acp_base::WallTime(newest.taken_ms), target.restore_command(&newest.snapshot));
    let is_current = |container: &&&Object| {
        container.runtime.rollbacks.last().is_some_and(|own| own.job == newest.job && !own.is_outdated)
    };
    let is_whole = usize::try_from(newest.containers) == Ok(containers.len());
    let change = match (containers.iter().find(|container| !is_current(container)), target) {
        (None, _) if is_whole => return Ok(all),
        (_, Target::System(_)) if !is_whole => {
            return refuse(
                "it was updated with its stack; to roll back all of it: acpctl stack update STACK --rollback".into(),
            );
        }
        (_, Target::Stack(_)) if newest.containers == 1 && !is_whole => {
            let alone = containers.iter().find(|container| container.runtime.rollbacks.last() == Some(newest));
            let name = alone.map(|container| container.name.as_str()).unwrap_or_default();
            return refuse(format!(
                "only {name} was updated on {time}; to undo that: acpctl system update {name} --rollback"
            ));
        }
        (Some(changed), _) => format!("{} was changed", changed.name),
        (None, _) => "a container was removed".to_owned(),
    };
    refuse(format!(
        "{change} after the update of {time}, so a rollback would also discard data from before that change; change it back \
         instead, which keeps the data; to return to the data of that time anyway: {restore}"
    ))
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_wire_model::Kind;
    use serde_json::{Value, json};

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn object(kind: Kind, name: &str, spec: Value) -> Object {
        let uid = Uid::from_u128(name.bytes().map(u128::from).sum());
        Object { kind, name: name.to_owned(), uid, version: 1, spec, runtime: Default::default(), slots: Vec::new() }
    }

    fn container(name: &str, more: Value) -> Object {
        let own = json!({ "pool": "default", "volume": format!("{name}-own"), "mount": "/" });
        let mut spec = json!({ "node": "n1", "type": "container", "disks": { "own": own } });
        acp_wire_model::merge(&mut spec, &more);
        object(Kind::System, name, spec)
    }

    fn rollback(job: u64, containers: u32) -> Rollback {
        let (image, snapshot) = (Uid::from_u128(9), name("before-update"));
        Rollback { job: Uid::from_u128(job.into()), image, snapshot, taken_ms: job, containers, is_outdated: false }
    }

    fn updated(name: &str, rollback: Option<Rollback>) -> Object {
        let mut object = container(name, json!({}));
        object.runtime.rollbacks.extend(rollback);
        object
    }

    #[test]
    fn the_rollbacks_that_an_update_deletes_are_known_before_it() {
        let all = [1, 2, 3, 4].map(|job| rollback(job, 1));
        for is_tried in [false, true] {
            for count in 0..all.len() {
                let (deleted, _kept) = split_obsolete(&all[..=count], is_tried);
                assert_eq!(obsolete_after_next(&all[..count], is_tried), deleted, "{count} {is_tried}");
            }
        }
        assert_eq!(obsolete_after_next(&all[..1], true), &all[..1]);
    }

    #[test]
    fn effects_last_where_no_snapshot_and_no_filter_reaches() {
        let shares = [
            object(Kind::Share, "files", json!({})),
            object(Kind::Share, "rows", json!({ "pool": "default", "volume": "db-own" })),
        ];
        for (more, is_with_db, expected) in [
            (json!({}), false, ""),
            (json!({ "shares": { "files": { "mount": "/f" } } }), true, "share files"),
            (json!({ "shares": { "files": { "mount": "/f", "read_only": true } } }), false, ""),
            (json!({ "shares": { "rows": { "mount": "/r" } } }), true, ""),
            (json!({ "shares": { "rows": { "mount": "/r" } } }), false, "share rows"),
            (json!({ "disks": { "own": null } }), false, "on no disk"),
            (json!({ "container": { "network_of": "db" } }), true, ""),
            (json!({ "container": { "network_of": "db" } }), false, "network of db"),
        ] {
            let systems = [container("web", more.clone()), container("db", json!({}))];
            let updated = Vec::from_iter(&systems[..=usize::from(is_with_db)]);
            let spec = systems[0].spec_as().expect("a spec");
            let found = lasting_effects((&name("web"), &spec), &updated, &systems, &shares).join("; ");
            assert!(found.ends_with(expected) && found.is_empty() == expected.is_empty(), "{more}: {found}");
        }
    }

    #[test]
    fn a_job_reverts_only_what_no_client_and_no_share_has_seen() {
        let share = ["changed the files of share files".to_owned()];
        let reasons = |has_run, is_closed, lasting_effects| {
            let untouched = Candidate { has_run: true, is_closed: true, lasting_effects: &[] };
            reasons_to_keep(&[untouched, Candidate { has_run, is_closed, lasting_effects }])
        };
        assert!(reasons(true, true, &[]).is_empty() && reasons(false, false, &share).is_empty());
        assert_eq!(reasons(true, false, &[]), ["answered clients"]);
        assert_eq!(reasons(true, true, &share), share);
    }

    #[test]
    fn a_container_with_any_network_can_reach_others() {
        for (more, expected) in [
            (json!({}), false),
            (json!({ "nics": { "lan": {} } }), true),
            (json!({ "container": { "network_of": "db" } }), true),
        ] {
            assert_eq!(
                can_reach_others(&container("web", more.clone()).spec_as().expect("a spec")),
                expected,
                "{more}"
            );
        }
    }

    #[test]
    fn an_earlier_rollback_stays_until_a_new_image_has_worked() {
        assert_eq!(free_snapshot("before-update", &["other"]), "before-update");
        assert_eq!(free_snapshot("before-update", &["before-update-2", "before-update"]), "before-update-3");
        let all = [1, 2, 3, 4].map(|job| rollback(job, 1));
        assert_eq!(split_obsolete(&all[..2], false), (&[][..], &all[..2]));
        assert_eq!(split_obsolete(&all, false), (&all[..1], &all[1..]));
        assert_eq!(split_obsolete(&all, true), (&all[..3], &all[3..]));
    }

    #[test]
    fn a_rollback_never_reaches_behind_a_later_change() {
        let (stack, system) = (Target::Stack(name("shop")), Target::System(name("db")));
        let db = updated("db", Some(rollback(1, 2)));
        assert_eq!(last_update(&stack, &[&db, &updated("web", Some(rollback(1, 2)))]).map(|all| all.len()), Ok(2));
        let outdated = |containers| Some(Rollback { is_outdated: true, ..rollback(1, containers) });
        let mut earlier = updated("db", None);
        earlier.runtime.previous_image = Some(name("box"));
        for (target, containers, expected) in [
            (&stack, vec![db.clone(), updated("web", outdated(2))], "web was changed after the update"),
            (&stack, vec![db.clone(), updated("new", None)], "snapshot restore stack/shop before-update"),
            (&stack, vec![db.clone(), updated("web", Some(rollback(2, 1)))], "only web was updated"),
            (&stack, vec![db.clone()], "a container was removed"),
            (&system, vec![db], "updated with its stack"),
            (&system, vec![updated("db", outdated(1))], "db was changed after the update"),
            (&system, vec![updated("db", None)], "no update that could be undone"),
            (&system, vec![earlier], "system update db --image box"),
        ] {
            let refusal = last_update(target, &Vec::from_iter(&containers)).expect_err(expected);
            assert!(refusal.message.contains(expected), "{refusal}");
        }
    }
}
