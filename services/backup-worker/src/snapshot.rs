//! Metadata of a backup in the file of its snapshot. Restic shows the tags, and keeps them when it copies snapshots.

use acp_wire_model::{format::Format, repository::BackupKind};
use std::{error::Error, fmt::Display, io};

use acp_base::{ByteSize, Name, Uid};
use acp_wire_api::backup::{
    BackedUpState,
    worker::{BackupEffort, StoredBackup},
};
use acp_wire_model::resource::Named;
use rustic_core::{
    OpenStatus, Repository, RusticResult, StringList,
    jiff::{Timestamp, tz::TimeZone},
    repofile::SnapshotFile,
};

use crate::error::WorkerError;

/// Tag of a backup that is not verified yet and does not count.
pub(crate) const INCOMPLETE: &str = "new";

/// Maximum number of attempts to read the snapshot files while other nodes delete some.
const READS_MAX: u32 = 10;

/// Versions from before this mark ignore it.
const FORMAT: &str = "format=";
const CLUSTER: &str = "cluster=";
const SYSTEM: &str = "system=";
const IDENTITY: &str = "identity=";
const NAME: &str = "name=";
const RESTORE_POINT: &str = "restore-point=";
const SEQUENCE: &str = "sequence=";
const SCHEDULE: &str = "schedule=";
const STACK_SNAPSHOT: &str = "stack-snapshot=";
const UNTIL: &str = "until=";
const KIND: &str = "kind=";
const GENERATION: &str = "generation=";
const RUNNING: &str = "running";
const BEFORE_RESTORE: &str = "before-restore";
const OMITTED_DISK: &str = "omitted-disk=";
const IMAGE: &str = "image=";
const UNREADABLE: &str = "unreadable=";
/// Followed by the name of a disk, a colon and its size in bytes.
const DISK: &str = "disk=";

/// Creates the file for a new backup of these disks. It is marked as incomplete.
pub(crate) fn create(node: &str, state: &BackedUpState, disks: &[(Name, u64)]) -> Option<SnapshotFile> {
    let mut tags = StringList::default();
    let mut add = |key: &str, value: &dyn Display| tags.add(format!("{key}{value}"));
    add(FORMAT, &Format::NEWEST);
    add(CLUSTER, &state.cluster);
    add(SYSTEM, &state.system);
    state.identity.iter().for_each(|identity| add(IDENTITY, identity));
    add(NAME, &state.system_name);
    add(RESTORE_POINT, &state.restore_point);
    add(SEQUENCE, &state.sequence);
    state.schedule.iter().for_each(|schedule| add(SCHEDULE, schedule));
    state.stack_snapshot.iter().for_each(|snapshot| add(STACK_SNAPSHOT, snapshot));
    state.until_ms.iter().for_each(|until| add(UNTIL, until));
    disks.iter().for_each(|(name, bytes)| add(DISK, &format_args!("{name}:{bytes}")));
    add(KIND, &state.kind.name());
    add(GENERATION, &state.generation);
    state.was_running.then(|| add(RUNNING, &""));
    state.is_before_restore.then(|| add(BEFORE_RESTORE, &""));
    state.omitted_disks.iter().for_each(|disk| add(OMITTED_DISK, disk));
    state.images.iter().for_each(|image| add(IMAGE, image));
    add(INCOMPLETE, &"");
    let time = Timestamp::from_millisecond(i64::try_from(state.taken_ms).ok()?).ok()?.to_zoned(TimeZone::UTC);
    let (label, hostname) = (state.system_name.to_string(), node.to_owned());
    Some(SnapshotFile { time, label, hostname, tags, username: "acp".to_owned(), ..SnapshotFile::default() })
}

/// Creates the final file of a verified backup.
pub(crate) fn complete(snapshot: &SnapshotFile, effort: BackupEffort, unreadable: &[String]) -> SnapshotFile {
    let mut complete = snapshot.clone();
    // A guest has chosen these names.
    let printable = |path: &String| path.replace(|c: char| c == ',' || c.is_control(), "?");
    unreadable.iter().for_each(|path| complete.tags.add(format!("{UNREADABLE}{:.200}", printable(path))));
    let mark: StringList = INCOMPLETE.parse().unwrap_or_default();
    complete.tags.remove_all(&[mark]);
    complete.description = serde_json::to_string(&effort).ok();
    complete
}

/// Reads all snapshot files. Each backup deletes its incomplete one, which may happen between the listing and the reading.
pub(crate) fn read_all(repository: &Repository<OpenStatus>) -> RusticResult<Vec<SnapshotFile>> {
    for _attempt in 1..READS_MAX {
        match repository.get_all_snapshots() {
            Err(error) if is_missing_file(&*error) => {}
            result => return result,
        }
    }
    repository.get_all_snapshots()
}

fn is_missing_file(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.any(|cause| cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound))
}

pub(crate) fn is_incomplete(snapshot: &SnapshotFile) -> bool {
    snapshot.tags.contains(INCOMPLETE)
}

/// Returns the value of the first tag with this key.
fn tag<'a>(snapshot: &'a SnapshotFile, key: &str) -> Option<&'a str> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(key))
}

/// Returns the id of the system that was backed up.
pub(crate) fn system(snapshot: &SnapshotFile) -> Option<Uid> {
    tag(snapshot, SYSTEM)?.parse().ok()
}

/// Returns the name of the system, which is also its directory. Restic drops the label when it rewrites a snapshot.
pub(crate) fn system_name(snapshot: &SnapshotFile) -> &str {
    tag(snapshot, NAME).unwrap_or(&snapshot.label)
}

/// Returns the format of a backup; `None` for format 2, which has no mark.
///
/// Format 1 has neither a mark nor a kind. Only a later format can have a kind that this version does not know.
fn format(snapshot: &SnapshotFile) -> Option<u64> {
    let mark = tag(snapshot, FORMAT).map(|number| number.parse().unwrap_or_default());
    match tag(snapshot, KIND).map(BackupKind::named) {
        None => mark.or(Some(Format::One.number().into())),
        Some(None) => mark.max(Some(u64::from(Format::NEWEST.number()) + 1)),
        Some(Some(_known)) => mark,
    }
}

/// Fails if this version cannot read the content of a backup.
pub(crate) fn check_format(snapshot: &SnapshotFile) -> Result<(), WorkerError> {
    let Some(number) = format(snapshot) else { return Ok(()) };
    let read = Format::read(number, &format_args!("backup {:.8}", snapshot.id.to_hex().as_str()));
    read.map(drop).map_err(|failure| WorkerError::Format(failure.message))
}

/// Reads the metadata of a backup. Returns `None` for snapshots that ACP has not created.
///
/// A backup of a newer format is always listed, as that of a system if its kind is unknown.
pub(crate) fn read(snapshot: &SnapshotFile) -> Option<StoredBackup> {
    let uid = |key| tag(snapshot, key)?.parse::<Uid>().ok();
    let has_mark = tag(snapshot, FORMAT).is_some_and(|number| number.parse::<u64>().is_ok());
    let is_newer = has_mark && check_format(snapshot).is_err();
    let required = |key| uid(key).or(is_newer.then_some(Uid::from_u128(0)));
    let disk = |text: &str| {
        let (name, bytes) = text.rsplit_once(':')?;
        Some((name.parse::<Name>().ok()?, ByteSize(bytes.parse().ok()?)))
    };
    let disks: Named<ByteSize> = snapshot.tags.iter().filter_map(|tag| disk(tag.strip_prefix(DISK)?)).collect();
    let all = |key: &'static str| snapshot.tags.iter().filter_map(move |tag| tag.strip_prefix(key));
    let state = BackedUpState {
        kind: tag(snapshot, KIND).and_then(BackupKind::named).unwrap_or_default(),
        generation: tag(snapshot, GENERATION).and_then(|number| number.parse().ok()).unwrap_or_default(),
        was_running: snapshot.tags.contains(RUNNING),
        is_before_restore: snapshot.tags.contains(BEFORE_RESTORE),
        omitted_disks: all(OMITTED_DISK).filter_map(|name| name.parse().ok()).collect(),
        images: all(IMAGE).filter_map(|image| image.parse().ok()).collect(),
        cluster: required(CLUSTER)?,
        system: required(SYSTEM)?,
        identity: uid(IDENTITY),
        system_name: system_name(snapshot).parse().ok().or_else(|| "unknown".parse().ok().filter(|_| is_newer))?,
        restore_point: required(RESTORE_POINT)?,
        sequence: tag(snapshot, SEQUENCE).and_then(|sequence| sequence.parse().ok()).unwrap_or_default(),
        taken_ms: u64::try_from(snapshot.time.timestamp().as_millisecond()).ok()?,
        until_ms: tag(snapshot, UNTIL).and_then(|until| until.parse().ok()),
        stack_snapshot: tag(snapshot, STACK_SNAPSHOT).and_then(|name| name.parse().ok()),
        schedule: tag(snapshot, SCHEDULE).and_then(|name| name.parse().ok()),
    };
    let statistics =
        snapshot.description.as_deref().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let (node, unreadable) = (snapshot.hostname.clone(), all(UNREADABLE).map(str::to_owned).collect());
    Some(StoredBackup {
        format: format(snapshot),
        disks,
        node,
        statistics,
        unreadable,
        ..StoredBackup::new(snapshot.id.to_hex().as_str().to_owned(), state)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_metadata_round_trips() {
        let state = BackedUpState {
            cluster: Uid::from_u128(1),
            system: Uid::from_u128(2),
            identity: Some(Uid::from_u128(4)),
            system_name: "web".parse().expect("a name"),
            restore_point: Uid::from_u128(3),
            sequence: 5,
            taken_ms: 1_766_448_000_123,
            until_ms: Some(1_766_448_000_124),
            stack_snapshot: "backup-1".parse().ok(),
            schedule: "nightly".parse().ok(),
            kind: BackupKind::Share,
            generation: 2,
            was_running: true,
            is_before_restore: true,
            omitted_disks: vec!["data".parse().expect("a name")],
            images: vec![Uid::from_u128(6)],
        };
        let disks = [("root".parse().expect("a name"), 20 << 30), ("data".parse().expect("a name"), 512)];
        let new = create("n1", &state, &disks).expect("a valid time");
        assert!(is_incomplete(&new));
        let effort = BackupEffort {
            read_bytes: ByteSize(7),
            stored_bytes: ByteSize(5),
            duration_ms: 3,
            data_bytes: ByteSize(9),
        };
        let done = complete(&new, effort, &["a,b".to_owned()]);
        assert!(!is_incomplete(&done));
        let read = read(&done).expect("ACP has created it");
        assert_eq!((read.state, read.statistics, read.format), (state, effort, Some(3)));
        assert_eq!((read.disks.0.len(), read.unreadable), (2, vec!["a?b".to_owned()]));
        assert_eq!(read.disks.0.values().next(), Some(&ByteSize(512)));
    }

    #[test]
    fn the_tags_tell_the_format() {
        let id = Uid::from_u128(1);
        let required = format!("cluster={id},system={id},restore-point={id}");
        for (tags, format, is_readable) in [
            (format!("{required},schedule={id}"), Some(1), true),
            (format!("{required},kind=share"), None, true),
            (format!("{required},kind=share,format=3"), Some(3), true),
            (format!("{required},kind=share,format=7"), Some(7), false),
            (format!("{required},kind=share,format=x"), Some(0), false),
            (format!("{required},kind=bucket"), Some(4), false),
            (format!("{required},kind=bucket,format=3"), Some(4), false),
            ("format=5".to_owned(), Some(5), false),
        ] {
            let file =
                SnapshotFile { tags: tags.parse().expect("tags"), label: "web".to_owned(), ..SnapshotFile::default() };
            assert_eq!(
                (read(&file).expect(&tags).format, check_format(&file).is_ok()),
                (format, is_readable),
                "{tags}"
            );
        }
    }

    #[test]
    fn snapshots_not_created_by_acp_are_ignored() {
        for tags in ["daily", "kind=photos", "format=tar"] {
            assert_eq!(
                read(&SnapshotFile { tags: tags.parse().expect("tags"), ..SnapshotFile::default() }),
                None,
                "{tags}"
            );
        }
    }
}
