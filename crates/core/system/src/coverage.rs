//! Coverage: the data that a backup leaves out, and the systems that a schedule cannot protect.

use acp_base::{Name, listed};
use acp_wire_model::{
    Kind, Object,
    notes::Notes,
    repository::NO_BACKUP,
    schedule::ScheduleSpec,
    share::{ShareSpec, disk_with},
    system::SystemSpec,
};

/// Maximum number of systems that a sentence names.
const NAMED_MAX: usize = 5;

/// Returns the data on the disks and in the image of a system that is not in its backups, as sentences.
pub fn omissions(spec: &SystemSpec) -> Vec<String> {
    let omitted = spec.disks.0.iter().filter(|(_name, disk)| disk.backup == Some(false));
    let disks = omitted.map(|(name, _disk)| format!("disk {name} has backup=no, so its data is not in the backup"));
    let own_files = (spec.is_container() && !spec.has_own_disk() && !spec.container.read_only)
        .then(|| "files that the container writes outside of its disks are not in the backup".to_owned());
    disks.chain(own_files).collect()
}

/// Removes `backup=no` from the disks of a container, and returns their names. A stored container can have this option, but the
/// cluster neither creates nor moves one with it.
pub fn include_container_disks(spec: &mut SystemSpec) -> Vec<Name> {
    let is_container = spec.is_container();
    let mut included = Vec::new();
    for (name, disk) in spec.disks.0.iter_mut().filter(|(_name, disk)| is_container && disk.backup == Some(false)) {
        disk.backup = None;
        included.push(name.clone());
    }
    included
}

/// The data in the shares of a system, for a backup that a person requests.
#[derive(Debug, Default, PartialEq)]
pub struct ShareCoverage<'a> {
    /// The containers whose volumes the system writes to, and then the directories that it writes to.
    pub stored: Vec<&'a Object>,
    /// Sentences about the other shares.
    pub notes: Vec<String>,
}

/// Selects what must be stored after a system. `systems` are those of its node.
pub fn share_coverage<'a>(system: &Object, shares: &'a [Object], systems: &'a [Object]) -> ShareCoverage<'a> {
    let mounts = system.spec_as::<SystemSpec>().map(|spec| spec.shares.0).unwrap_or_default();
    let mut coverage = ShareCoverage::default();
    for (name, used) in &mounts {
        let Some(share) = shares.iter().find(|share| share.name == name.as_str()) else { continue };
        let Some(spec) = share.spec_as::<ShareSpec>().ok().filter(|_spec| disk_with(system, share).is_none()) else {
            continue;
        };
        let source = if spec.volume.is_some() {
            systems.iter().find(|holder| disk_with(holder, share).is_some())
        } else {
            Some(share)
        };
        let is_excluded = |object: &Object| Notes::of(&object.spec).tags.0.keys().any(|tag| tag.as_str() == NO_BACKUP);
        let reason = match source {
            None => "no container of this node has its volume".to_owned(),
            Some(source) if is_excluded(source) => format!("{} {} has the tag {NO_BACKUP}", source.kind, source.name),
            Some(_source) if spec.read_only || !used.is_writable() => format!("{} only reads it", system.name),
            Some(source) => {
                coverage.stored.extend((!coverage.stored.contains(&source)).then_some(source));
                continue;
            }
        };
        coverage.notes.push(format!("share {name} is not in this backup: {reason}"));
    }
    // Each file that a database names is then in the backup.
    coverage.stored.sort_by_key(|object| object.kind == Kind::Share);
    coverage
}

/// Returns the other containers whose volumes the members of a stack write to, each once. `systems` are those of the cluster.
pub fn outside_holders(members: &[Object], shares: &[Object], systems: &[Object]) -> Vec<Object> {
    let mut holders: Vec<Object> = Vec::new();
    let node_of = |system: &Object| system.spec_as::<SystemSpec>().ok().map(|spec| spec.node);
    let systems: Vec<_> = systems.iter().map(|system| (node_of(system), system)).collect();
    for member in members {
        // Local pools of different nodes can have volumes of the same name.
        let home = node_of(member);
        let near = systems.iter().filter(|(node, _system)| *node == home);
        let near: Vec<Object> = near.map(|(_node, system)| Object::clone(system)).collect();
        for source in share_coverage(member, shares, &near).stored {
            if source.kind == Kind::System && members.iter().chain(&holders).all(|known| known.uid != source.uid) {
                holders.push(source.clone());
            }
        }
    }
    holders
}

/// Returns whether a schedule does something for a system.
pub fn applies_to(schedule: &ScheduleSpec, system: &SystemSpec) -> bool {
    (system.has_volumes() || schedule.backup.is_some())
        && (schedule.replicate.is_none() || !(system.is_container() || system.floating))
}

/// Returns the names and patterns of a filter that is a list of several of them.
pub fn listed_names(filter: &str) -> Vec<&str> {
    let is_list = filter.contains(',') && !filter.contains([' ', '=', '>', '<']);
    filter.split(',').filter(|name| is_list && !name.is_empty()).collect()
}

/// Explains why a schedule does nothing at all. `systems` are those of the whole cluster that match its filter.
pub fn idle_reason(name: &Name, schedule: &ScheduleSpec, systems: &[(String, SystemSpec)]) -> Option<String> {
    // It stores the configuration, and whatever is created later.
    let stores_everything = schedule.backup.is_some() && schedule.systems == "*";
    if stores_everything || systems.iter().any(|(_name, system)| applies_to(schedule, system)) {
        return None;
    }
    let reason = match systems.first() {
        None => format!("its filter {} matches no system", schedule.systems),
        Some((system, spec)) if !spec.has_volumes() => format!("{system} has no volumes"),
        Some((system, spec)) if spec.is_container() => format!("{system} is a container, which cannot have replicas"),
        Some((system, _spec)) => format!("{system} is floating, and fails over without a replica"),
    };
    Some(format!("does nothing: {reason}; to change that: acpctl schedule set {name} --systems FILTER"))
}

/// Explains which systems of a node a schedule skips, although they have data. `has_repository` says whether the node has
/// the repository of the schedule.
pub fn skip_reason(schedule: &ScheduleSpec, systems: &[(String, SystemSpec)], has_repository: bool) -> Option<String> {
    let names = |is_skipped: fn(&SystemSpec) -> bool| {
        let skipped = systems.iter().filter(|(_name, spec)| spec.has_volumes() && is_skipped(spec));
        let skipped: Vec<&String> = skipped.map(|(name, _spec)| name).collect();
        (!skipped.is_empty()).then(|| listed(&skipped, NAMED_MAX))
    };
    match (&schedule.backup, &schedule.replicate) {
        (Some(repository), _) if !has_repository => {
            let (names, node) = (names(|_spec| true)?, &systems.first()?.1.node);
            Some(format!(
                "does not back up {names}: repository {repository} is not on node {node}; to change that: acpctl repository \
                 set {repository} --nodes NODES"
            ))
        }
        (None, Some(_nodes)) => {
            let names = names(|spec| spec.is_container() && !spec.floating)?;
            Some(format!("does not replicate {names}: containers cannot have replicas; back them up instead"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn system(name: &str, mut spec: Value) -> (String, SystemSpec) {
        spec["node"] = json!("n1");
        (name.to_owned(), serde_json::from_value(spec).expect("a spec"))
    }

    #[test]
    fn a_manual_backup_includes_all_that_the_system_writes_to() {
        let object = |kind: Kind, name: &str, spec: Value| -> Object {
            let uid = acp_base::Uid::from_u128(1);
            let object = json!({ "kind": kind, "name": name, "uid": uid, "version": 1, "spec": spec });
            serde_json::from_value(object).expect("an object")
        };
        let shares = [
            ("cache", json!({ acp_wire_model::notes::NOTES: { "tags": { NO_BACKUP: "" } } })),
            ("docs", json!({})),
            ("films", json!({})),
            ("own", json!({ "pool": "default", "volume": "own" })),
            ("uploads", json!({ "pool": "default", "volume": "uploads" })),
        ];
        let shares = shares.map(|(name, spec)| object(Kind::Share, name, spec));
        let disk = |volume| json!({ "data": { "pool": "default", "volume": volume } });
        let mounts = json!({ "cache": {}, "docs": {}, "films": { "read_only": true }, "own": {}, "uploads": {} });
        let systems = [
            object(Kind::System, "web", json!({ "node": "n1", "disks": disk("own"), "shares": mounts })),
            object(Kind::System, "app", json!({ "node": "n1", "disks": disk("uploads") })),
        ];
        let ShareCoverage { stored, notes } = share_coverage(&systems[0], &shares, &systems);
        assert_eq!(stored, [&systems[1], &shares[1]]);
        let expected = [
            "share cache is not in this backup: share cache has the tag no-backup",
            "share films is not in this backup: web only reads it",
        ];
        assert_eq!(notes, expected);
    }

    #[test]
    fn a_backup_of_a_stack_includes_other_containers_whose_volumes_it_writes_to() {
        let object = |kind: Kind, number: u128, name: &str, spec: Value| -> Object {
            let uid = acp_base::Uid::from_u128(number);
            let object = json!({ "kind": kind, "name": name, "uid": uid, "version": 1, "spec": spec });
            serde_json::from_value(object).expect("an object")
        };
        let shares = [(1, "films"), (2, "own"), (3, "uploads")]
            .map(|(number, name)| object(Kind::Share, number, name, json!({ "pool": "default", "volume": name })));
        let disk = |volume: &str| json!({ "data": { "pool": "default", "volume": volume } });
        let mounts = json!({ "films": { "read_only": true }, "own": {}, "uploads": {} });
        let systems = [
            object(Kind::System, 4, "shop-web", json!({ "node": "n1", "shares": mounts })),
            object(Kind::System, 5, "shop-db", json!({ "node": "n1", "disks": disk("own"), "shares": mounts })),
            object(Kind::System, 6, "far", json!({ "node": "n2", "disks": disk("uploads") })),
            object(Kind::System, 7, "app", json!({ "node": "n1", "disks": disk("uploads") })),
            object(Kind::System, 8, "player", json!({ "node": "n1", "disks": disk("films") })),
        ];
        assert_eq!(outside_holders(&systems[..2], &shares, &systems), [systems[3].clone()]);
    }

    #[test]
    fn a_schedule_reports_why_it_is_idle_or_skips_systems() {
        let disks = json!({"data": {"pool": "default", "volume": "data"}});
        let (web, proxy) = (system("web", json!({"disks": disks})), system("proxy", json!({})));
        let app = system("app", json!({"type": "container", "disks": disks}));
        let schedule = |spec| serde_json::from_value::<ScheduleSpec>(spec).expect("a spec");
        let backup = schedule(json!({"systems": "wbe-*", "backup": "far"}));
        let replicate = schedule(json!({"systems": "*", "replicate": ["n2"]}));
        let name = "nightly".parse().expect("a name");
        let (only_app, mixed) = ([app.clone()], [app, web, proxy.clone()]);
        for (found, expected) in [
            (idle_reason(&name, &backup, &[]), "wbe-* matches no system"),
            (idle_reason(&name, &replicate, &only_app), "app is a container"),
            (skip_reason(&replicate, &mixed, true), "does not replicate app:"),
            (skip_reason(&backup, &mixed, false), "repository far is not on node n1"),
        ] {
            assert!(found.as_ref().is_some_and(|found| found.contains(expected)), "{expected}: {found:?}");
        }
        assert_eq!(idle_reason(&name, &backup, &[proxy]), None, "a system without volumes is backed up too");
        assert_eq!((idle_reason(&name, &replicate, &mixed), skip_reason(&backup, &mixed, true)), (None, None));
        assert_eq!((listed_names("web,db-*"), listed_names("name=a,b").len()), (vec!["web", "db-*"], 0));
    }
}
