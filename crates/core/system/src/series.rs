//! Series: the backups of one system of one cluster. Decides which series a name means.
//!
//! **Invariants**: without `--from`, a name never means the backups of another cluster. The order of backups never depends
//! on a clock.

pub mod restore;

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Failure, Name, Uid, WallTime};
use acp_wire_api::backup::worker::StoredBackup;
use acp_wire_model::repository::{BackupKind, CLOCK_TOLERANCE_MS};

/// Minimum number of characters that select a cluster by a part of its id.
const CLUSTER_CHARS_MIN: usize = 4;

/// The backups of one system of one cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Id of the other cluster that has made them; absent: they belong to this cluster.
    pub from: Option<Uid>,
    /// Type of the data.
    pub kind: BackupKind,
    /// Identity of the system.
    pub system: Uid,
    /// Name of the system in the last backup.
    pub name: Name,
    /// The backups, in the order in which they were made. There is at least one.
    pub backups: Vec<StoredBackup>,
}

/// Returns the key by which backups are ordered. The time only orders backups that two nodes have made at once.
pub const fn order(backup: &StoredBackup) -> (u64, u64) {
    (backup.state.sequence, backup.state.taken_ms)
}

/// Returns the sequence number for a new backup of a system. `all` contains the backups of the whole repository, so that
/// the number also orders systems that had the same name one after the other.
pub fn next_sequence(all: &[StoredBackup], cluster: Uid, system: Uid) -> u64 {
    let own = all.iter().filter(|backup| backup.state.cluster == cluster || backup.state.system == system);
    own.map(|backup| backup.state.sequence).max().unwrap_or_default().saturating_add(1)
}

/// The cluster that looks at a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Its ID.
    pub cluster: Uid,
    /// Number of recoveries of its site.
    pub generation: u64,
    /// Clusters whose backups count as its own. Its own ID stands for all its other sites.
    pub adopted: Vec<Uid>,
}

impl Owner {
    /// Returns the generation of new backups. A site that has adopted its successor continues that one's, so that a recovery,
    /// which takes the highest, finds its backups.
    pub fn generation_in(&self, all: &[StoredBackup]) -> u64 {
        let adopted =
            all.iter().filter(|backup| backup.state.cluster == self.cluster && self.adopted.contains(&self.cluster));
        adopted.map(|backup| backup.state.generation).fold(self.generation, u64::max)
    }

    /// Returns whether the cluster was recovered elsewhere, and has stored backups since.
    pub fn is_superseded(&self, all: &[StoredBackup]) -> bool {
        let is_later =
            |backup: &StoredBackup| backup.state.cluster == self.cluster && backup.state.generation > self.generation;
        !self.adopted.contains(&self.cluster) && all.iter().any(is_later)
    }
}

/// Joins the series that several nodes have for the same share.
pub fn join_nodes(all: impl IntoIterator<Item = Series>) -> Vec<Series> {
    let mut joined = BTreeMap::<_, Series>::new();
    for series in all {
        let system = series
            .backups
            .first()
            .filter(|_| series.kind == BackupKind::Share)
            .map_or(series.system, |first| first.state.system);
        let mut series = Series { system, ..series };
        if let Some(other) = joined.remove(&(series.from, system)) {
            series.backups.extend(other.backups);
            series.backups.sort_by_key(order);
        }
        joined.insert((series.from, system), series);
    }
    let mut joined: Vec<Series> = joined.into_values().collect();
    joined.sort_by_key(|series| series.backups.last().map(order));
    joined
}

/// Groups the backups of a repository, the series with the last backup at the end. `exists` says whether this cluster has
/// a system with an id.
///
/// A node that joins or leaves a cluster keeps the ids of its systems. The backups that such a system had before its first
/// one in this cluster belong to this cluster, too. A system that was restored from another cluster has only the same
/// identity, so the backups of that cluster stay foreign. So do those that an old site makes after its successor has begun.
pub fn group(mut all: Vec<StoredBackup>, owner: &Owner, exists: impl Fn(Uid) -> bool) -> Vec<Series> {
    let cluster = owner.cluster;
    // Sequence numbers of different clusters cannot be compared.
    all.sort_by_key(|backup| {
        (backup.state.cluster == cluster || !owner.adopted.contains(&backup.state.cluster), order(backup))
    });
    let (mut first_own, mut first_of_site) = (BTreeMap::new(), BTreeMap::new());
    for backup in all.iter().filter(|backup| backup.state.cluster == cluster) {
        first_own.entry(backup.state.system).or_insert_with(|| order(backup));
        first_of_site.entry(backup.state.generation).or_insert(backup.state.sequence);
    }
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for backup in all {
        let system = backup.state.system;
        let is_adopted = first_own.get(&system).map_or_else(|| exists(system), |first| order(&backup) < *first);
        let (state, sites) = (&backup.state, ..=owner.generation);
        let is_replaced = |(site, first): (&u64, &u64)| *site > state.generation && *first <= state.sequence;
        let is_of_other_site = state.generation > owner.generation || first_of_site.range(sites).any(is_replaced);
        let is_foreign = if state.cluster == cluster { is_of_other_site } else { !is_adopted };
        let from = Some(state.cluster).filter(|from| is_foreign && !owner.adopted.contains(from));
        groups.entry((from, backup.state.identity())).or_default().push(backup);
    }
    let series = groups.into_iter().filter_map(|((from, system), backups)| {
        let last = &backups.last()?.state;
        Some(Series { from, kind: last.kind, system, name: last.system_name.clone(), backups })
    });
    let mut series: Vec<Series> = series.collect();
    series.sort_by_key(|series| series.backups.last().map(order));
    series
}

/// Returns the cluster whose id begins or ends with a text.
///
/// # Errors
/// `NotFound` or `InvalidArgument` with the candidates, unless exactly one cluster fits.
pub fn find_cluster(clusters: &BTreeSet<Uid>, text: &str) -> Result<Uid, Failure> {
    let fits = |cluster: &&Uid| {
        let id = cluster.to_string();
        text.len() >= CLUSTER_CHARS_MIN && (id.starts_with(text) || id.ends_with(text))
    };
    let known = clusters.iter().map(Uid::to_string).collect::<Vec<_>>().join(", ");
    match clusters.iter().filter(fits).collect::<Vec<_>>()[..] {
        [cluster] => Ok(*cluster),
        [] if clusters.is_empty() => Err(Failure::not_found("from: the repository has no backups of other clusters")),
        [] => {
            Err(Failure::not_found(format!("from: the repository has backups of these other clusters only: {known}")))
        }
        _ => Err(Failure::invalid(format!("from: {text} fits several clusters; give one of these ids: {known}"))),
    }
}

/// The name of a system in a request.
#[derive(Clone, Copy, Debug)]
pub struct SeriesName<'a> {
    /// The repository, for messages.
    pub repository: &'a Name,
    /// Type of the object.
    pub kind: BackupKind,
    /// Name or id of the object.
    pub system: &'a Name,
    /// The other cluster, as the user has written it.
    pub from: Option<&'a str>,
}

/// Returns the identity of the system that a name means, and its backups. `systems` has the names of this cluster's systems
/// by their identities.
///
/// # Errors
/// `NotFound` if the name means no backups, although the user may expect some. The message says where they are.
pub fn select(
    all: &[Series],
    systems: &BTreeMap<Uid, Name>,
    wanted: SeriesName<'_>,
) -> Result<(Uid, Vec<StoredBackup>), Failure> {
    let SeriesName { repository, kind, system, from } = wanted;
    let noun = kind.name();
    let is_meant = |uid: Uid, name: &Name| name == system || system.as_str().parse().is_ok_and(|id: Uid| id == uid);
    let named = |from: Option<Uid>| {
        all.iter().filter(move |one| one.kind == kind && one.from == from && is_meant(one.system, &one.name))
    };
    let found = |series: &Series| (series.system, series.backups.clone());
    let clusters: BTreeSet<Uid> = all.iter().filter_map(|series| series.from).collect();
    if let Some(text) = from {
        let cluster = find_cluster(&clusters, text)?;
        let missing = || format!("repository {repository} has no backup of a {noun} {system} of cluster {cluster}");
        return named(Some(cluster)).next_back().map(found).ok_or_else(|| Failure::not_found(missing()));
    }
    let present = systems.iter().find(|(uid, name)| is_meant(**uid, name)).map(|(uid, _name)| *uid);
    if let Some(series) = all.iter().find(|series| series.from.is_none() && Some(series.system) == present) {
        return Ok(found(series));
    }
    let deleted = named(None).rfind(|series| !systems.contains_key(&series.system));
    let renamed = named(None).find_map(|series| systems.get(&series.system));
    let others = clusters.iter().filter(|cluster| named(Some(**cluster)).next().is_some());
    let others: Vec<String> = others.map(|cluster| format!("--from {cluster}")).collect();
    Err(Failure::not_found(match (present, deleted, renamed) {
        (None, Some(series), _) => return Ok(found(series)),
        (Some(_), Some(Series { system: earlier, .. }), _) => format!(
            "the present {noun} {system} has no backups yet; those of an earlier {noun} with this name are in \
             {repository}/{0}: acpctl backup restore {repository}/{0} --as NAME",
            kind.path(earlier)
        ),
        (None, None, Some(name)) => {
            format!("{noun} {system} is called {name} now; its backups are {repository}/{}", kind.path(name))
        }
        _ if !others.is_empty() => format!(
            "repository {repository} has no backup of a {noun} {system} of this cluster; for those of another cluster, add {}",
            others.join(" or ")
        ),
        (Some(uid), None, _) => return Ok((uid, Vec::new())),
        (None, None, None) => format!("repository {repository} has no backup of a {noun} {system}"),
    }))
}

/// Sets the warning of each backup whose time contradicts the clock, or the order in which the backups were made.
pub fn mark_wrong_times(backups: &mut [StoredBackup], now: WallTime) {
    let mut earliest_later = u64::MAX;
    for backup in backups.iter_mut().rev() {
        let taken_ms = backup.state.taken_ms;
        if taken_ms > now.0.saturating_add(CLOCK_TOLERANCE_MS) {
            "its time is in the future: a clock was wrong".clone_into(&mut backup.warning);
        } else if taken_ms > earliest_later.saturating_add(CLOCK_TOLERANCE_MS) {
            "a later backup has an earlier time: a clock was wrong".clone_into(&mut backup.warning);
        }
        earliest_later = earliest_later.min(taken_ms);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const OWN: Uid = Uid::from_u128(0xaaaa);
    const OTHER: Uid = Uid::from_u128(0xbbbb);

    fn backup(cluster: Uid, system: u128, sequence: u64, hour: u64) -> StoredBackup {
        let state = json!({
            "cluster": cluster, "system": Uid::from_u128(system), "system_name": "db", "restore_point": OWN,
            "sequence": sequence, "taken_ms": hour * HOUR_MS,
        });
        serde_json::from_value(json!({"id": format!("{system}.{sequence}"), "state": state, "disks": {}}))
            .expect("a backup")
    }

    fn owner(generation: u64) -> Owner {
        Owner { cluster: OWN, generation, adopted: Vec::new() }
    }

    #[test]
    fn an_old_site_and_its_successor_leave_the_later_backups_of_each_other_alone() {
        let mut all = vec![backup(OWN, 1, 1, 1), backup(OWN, 1, 2, 2), backup(OWN, 1, 3, 3), backup(OTHER, 1, 9, 0)];
        (all[1].state.generation, all[3].state.identity, all[3].state.system) = (1, Some(Uid::from_u128(1)), OTHER);
        let own = |owner: &Owner| {
            let series = group(all.clone(), owner, |_system| false).into_iter().filter(|series| series.from.is_none());
            series.flat_map(|series| series.backups).map(|backup| backup.id).collect::<Vec<_>>().join(" ")
        };
        assert_eq!((own(&owner(0)).as_str(), owner(0).is_superseded(&all)), ("1.1 1.3", true));
        assert_eq!((own(&owner(1)).as_str(), owner(1).is_superseded(&all)), ("1.1 1.2", false));
        let adopting = Owner { adopted: vec![OWN, OTHER], ..owner(0) };
        assert_eq!((own(&adopting).as_str(), adopting.is_superseded(&all)), ("1.9 1.1 1.2 1.3", false));
        assert_eq!((owner(0).generation_in(&all), adopting.generation_in(&all)), (0, 1));
    }

    /// Returns the ids of the backups that `db` means in a cluster with these systems.
    fn meant(all: &[StoredBackup], systems: &[(u128, &str)], from: Option<&str>) -> Result<String, String> {
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let systems: BTreeMap<_, _> = systems.iter().map(|(uid, text)| (Uid::from_u128(*uid), name(text))).collect();
        let series = group(all.to_vec(), &owner(0), |system| systems.contains_key(&system));
        let found = select(
            &series,
            &systems,
            SeriesName { repository: &name("nas"), kind: BackupKind::System, system: &name("db"), from },
        );
        let (_system, backups) = found.map_err(|failure| failure.message)?;
        Ok(backups.into_iter().map(|backup| backup.id).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_name_resolves_to_the_system_of_this_cluster_by_default() {
        let all = [backup(OWN, 1, 1, 1), backup(OTHER, 2, 9, 2)];
        assert_eq!(meant(&all, &[(1, "db")], None).as_deref(), Ok("1.1"));
        assert_eq!(meant(&all, &[], None).as_deref(), Ok("1.1"));
        assert_eq!(meant(&all, &[(1, "db")], Some("bbbb")).as_deref(), Ok("2.9"));
        for systems in [&[][..], &[(3, "db")]] {
            assert!(meant(&all[1..], systems, None).is_err_and(|text| text.ends_with(&format!("--from {OTHER}"))));
        }
        for wrong in ["", "b", "aaaa"] {
            assert!(meant(&all, &[], Some(wrong)).is_err_and(|text| text.ends_with(&OTHER.to_string())), "{wrong}");
        }
        let three = [backup(OTHER, 2, 1, 1), backup(Uid::from_u128(0xc_bbbb), 3, 1, 1)];
        assert!(meant(&three, &[], Some("bbbb")).is_err_and(|text| text.contains("fits several")));
    }

    #[test]
    fn the_former_name_of_a_system_does_not_resolve_to_its_backups() {
        let said = meant(&[backup(OWN, 1, 1, 1)], &[(1, "ledger")], None).expect_err("it was renamed");
        assert!(said.ends_with("nas/ledger"), "{said}");
    }

    #[test]
    fn a_system_keeps_its_backups_when_its_node_joins() {
        let all = [backup(OTHER, 1, 1, 1), backup(OWN, 1, 2, 2), backup(OTHER, 1, 3, 3)];
        assert_eq!(meant(&all[..1], &[(1, "db")], None).as_deref(), Ok("1.1"));
        assert_eq!(meant(&all, &[(1, "db")], None).as_deref(), Ok("1.1 1.2"), "it has left again for the third");
    }

    #[test]
    fn a_restored_system_continues_its_own_series_and_adopts_no_foreign_one() {
        let mut restored = backup(OWN, 2, 2, 2);
        restored.state.identity = Some(Uid::from_u128(1));
        for (cluster, lengths) in [(OWN, vec![(None, 2)]), (OTHER, vec![(Some(OTHER), 1), (None, 1)])] {
            let series =
                group(vec![backup(cluster, 1, 1, 1), restored.clone()], &owner(0), |id| id == Uid::from_u128(2));
            assert_eq!(series.iter().map(|one| (one.from, one.backups.len())).collect::<Vec<_>>(), lengths);
        }
    }

    #[test]
    fn backups_are_ordered_without_the_clock() {
        let mut all = [backup(OWN, 1, 1, 1), backup(OWN, 1, 2, 27), backup(OWN, 1, 3, 3), backup(OWN, 2, 4, 2)];
        assert_eq!(meant(&all, &[(1, "db")], None).as_deref(), Ok("1.1 1.2 1.3"));
        assert_eq!(meant(&all, &[], None).as_deref(), Ok("2.4"), "the system that had the name last");
        assert_eq!(next_sequence(&all, OWN, Uid::from_u128(1)), 5);
        for (hour, warning) in [(30, "a later backup"), (4, "its time is in the future")] {
            mark_wrong_times(&mut all[..3], WallTime(hour * HOUR_MS));
            assert!(all[1].warning.starts_with(warning) && all[0].warning.is_empty() && all[2].warning.is_empty());
        }
    }
}
