//! Tests of the mark of the state directory, and of the migration from format 1.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io::Write as _,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use acp_dev_wait::{seen, wait_for};
use acp_io_time_series::{Sample, SeriesQuery, Store};
use rustix::{
    mount::{MountFlags, UnmountFlags, mount, unmount},
    process::Signal,
};

use crate::harness::{LIMIT, Node, signal, status};

const OWNER: u32 = 61_005;
const SYSTEM: &str = "hypervisor/systems/a.json";
const OLD_ASSIGNMENT: &str = r#"{"configured":"n1","name":"n1","withheld":[],"version":1}"#;

/// Files of a node of format 1, with one for each kind of change.
const OLD: [(&str, &str); 11] = [
    ("framework/node.json", OLD_ASSIGNMENT),
    (SYSTEM, r#"{"name":"web","spec":{"node":"n1","firmware":"uefi"},"power":"on","is_start_unreported":false}"#),
    ("hypervisor/accelerator.json", r#"{"kvm":false}"#),
    ("network/uplinks.cards", r#"{"cards":{"eth1":"02:00:00:00:00:01"}}"#),
    ("telemetry/progress.json", r#"{"pipelines":{"a":{"taken":8}}}"#),
    ("telemetry/queue/0", "message"),
    ("agent/member.json", "{}"),
    ("storage/pools/7/volumes/web.qcow2", "disk"),
    ("storage/prepared/7", ""),
    ("backup/uploads/box", "upload"),
    ("containers/images/1f-2e-3d/image.json", "{}"),
];

/// Content, owner and mode of files, by their paths.
type Files = BTreeMap<PathBuf, (String, u32, u32)>;

/// Returns the files below a directory, except for the counter of the framework's starts.
fn files(root: &Path) -> Files {
    let mut found = all_files(root);
    found.retain(|path, _| !path.ends_with("incarnation"));
    found
}

fn all_files(root: &Path) -> Files {
    let (mut all, mut pending) = (Files::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let found = fs::metadata(&path).expect("it exists");
        if found.is_dir() {
            pending.extend(fs::read_dir(&path).expect("readable").map(|entry| entry.expect("readable").path()));
        } else {
            let content = String::from_utf8_lossy(&fs::read(&path).expect("readable")).into_owned();
            all.insert(
                path.strip_prefix(root).expect("below").to_owned(),
                (content, found.uid(), found.mode() & 0o777),
            );
        }
    }
    all
}

fn put(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().expect("a directory")).and_then(|()| fs::write(path, content)).expect("written");
}

fn store_format_1(node: &Node) {
    for (name, content) in OLD {
        let path = node.path("state").join(name);
        put(&path, content);
        fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("ours");
        if !name.starts_with("framework") {
            path.ancestors().take(2).try_for_each(|path| chown(path, Some(OWNER), Some(OWNER))).expect("root");
        }
    }
    put(&node.path("etc/images.toml"), "# ours\n[a]\nabout = 'x'\n");
}

fn old_node() -> Node {
    let node = Node::create();
    store_format_1(&node);
    node
}

/// Starts and stops the node, and returns its state and its catalogue.
async fn run(node: &mut Node) -> (Files, String) {
    node.boot_after_crash().await;
    assert_eq!(node.shut_down(), Some(0));
    (files(&node.path("state")), fs::read_to_string(node.path("etc/images.toml")).unwrap_or_default())
}

/// Checks that a start ends with this status and this text, and changes nothing.
fn assert_refused(node: &mut Node, status: i32, text: &str) {
    let before = all_files(&node.path("state"));
    node.launch();
    assert_eq!(node.wait_end(), Some(status));
    let said = fs::read_to_string(node.path("framework.out")).expect("written");
    assert!(said.contains(text), "{said}");
    assert_eq!(all_files(&node.path("state")), before);
}

fn arm(node: &Node, point: &str, action: &str) {
    put(&node.path("run/failpoints").join(point), action);
}

fn kill_at(node: &mut Node, point: &str, hit: usize) {
    arm(node, point, &format!("kill {hit}"));
    node.launch();
    assert_eq!(node.wait_end(), None, "{point}");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn format_1_is_converted_with_its_owners_and_kept_without_its_disks() {
    let mut node = old_node();
    let contact = UNIX_EPOCH + Duration::from_secs(1_000_000);
    fs::File::open(node.path("state/agent/member.json")).and_then(|file| file.set_modified(contact)).expect("ours");
    let mut before = files(&node.path("state"));
    let (after, catalogue) = run(&mut node).await;
    let file = |path: &str| after.get(Path::new(path)).map(|(content, owner, mode)| (content.as_str(), *owner, *mode));
    assert_eq!(file("format"), Some(("3\n", 0, 0o600)));
    assert!(matches!(file(SYSTEM), Some((text, OWNER, 0o640)) if text.contains(r#""vm":{"firmware":"uefi""#)));
    assert!(matches!(file("network/uplinks.json"), Some((text, OWNER, 0o600)) if text.contains("eth1")));
    assert_eq!(file("telemetry/progress.json"), Some((r#"{"pipelines":{"a":{"accepted":8}}}"#, OWNER, 0o640)));
    assert_eq!(file("storage/pools/7/volumes/web.qcow2"), Some(("disk", OWNER, 0o640)));
    assert_eq!(file("storage/prepared/7"), Some(("format 1\n", OWNER, 0o640)));
    assert_eq!(file("telemetry/queue/0"), Some(("message", OWNER, 0o640)));
    for gone in ["hypervisor/accelerator.json", "backup/uploads", "containers/images/1f-2e-3d", "migration"] {
        assert!(!node.path("state").join(gone).exists(), "{gone}");
    }
    assert_eq!(catalogue, "# ours\n[a]\ndescription = 'x'\n");

    before.retain(|path, _| !path.starts_with("storage/pools") && !path.starts_with("containers"));
    before.insert("etc/images.toml".into(), ("# ours\n[a]\nabout = 'x'\n".to_owned(), 0, 0o600));
    assert_eq!(files(&node.path("state/format-1")), before);
    let found = |path: &str| fs::metadata(node.path("state").join(path)).expect(path);
    assert_eq!((found("format-1").uid(), found("format-1").mode() & 0o777), (0, 0o700));
    for member in ["agent/member.json", "format-1/agent/member.json"] {
        assert_eq!(found(member).modified().ok(), Some(contact), "this time is the last contact with a quorum");
    }
    assert_eq!(run(&mut node).await.0, after, "the second start has changed something");
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_kill_at_any_step_loses_nothing() {
    let mut node = old_node();
    arm(&node, "trace", "");
    let expected = run(&mut node).await;
    let mut hits = BTreeMap::<String, usize>::new();
    let trace = fs::read_to_string(node.path("run/failpoints/trace")).expect("written");
    for point in trace.lines().filter(|point| point.starts_with("framework.migration.")) {
        *hits.entry(point.to_owned()).or_default() += 1;
    }
    assert!(hits.len() >= 13, "{hits:?}");
    for (point, count) in hits {
        // The copies have many entries, which are all alike.
        let is_tested = |hit: &usize| !point.ends_with("entry-copied") || [1, count].contains(hit);
        for hit in (1..=count).filter(is_tested) {
            let mut node = old_node();
            kill_at(&mut node, &point, hit);
            assert_eq!(run(&mut node).await, expected, "{point} {hit}");
        }
    }
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn changes_by_the_old_version_after_an_interruption_are_not_lost() {
    let changed = OLD[1].1.replace("web", "renamed");
    let mut node = old_node();
    kill_at(&mut node, "framework.migration.converted", 1);
    put(&node.path("state").join(SYSTEM), &changed);
    assert!(run(&mut node).await.0[Path::new(SYSTEM)].0.contains("renamed"));

    let mut node = old_node();
    kill_at(&mut node, "framework.migration.committed", 1);
    put(&node.path("state").join(SYSTEM), &changed);
    assert_refused(&mut node, 78, "a.json has changed since it was interrupted");
    fs::remove_dir_all(node.path("state/migration")).expect("the remedy");
    assert!(run(&mut node).await.0[Path::new(SYSTEM)].0.contains("renamed"));
}

/// A small file system in place of the state directory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(node: &Node) -> Self {
        let path = node.path("state");
        fs::create_dir(&path).expect("new");
        mount("state", &path, "tmpfs", MountFlags::empty(), c"size=8m").expect("root");
        Self(path)
    }

    fn fill(&self) {
        let mut file = fs::File::create(self.0.join("filler")).expect("new");
        while file.write_all(&[0; 4096]).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.join("filler")).expect("ours");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(unmount(&self.0, UnmountFlags::DETACH).map_err(std::io::Error::from));
    }
}

/// Fills the disk when the migration has reached this failpoint.
fn fill_at(node: &mut Node, disk: &SmallDisk, point: &str) {
    arm(node, point, "stop");
    let pid = node.launch();
    wait_for("the failpoint", LIMIT, || seen(status(pid, "State"), |state| state.starts_with('T'))).expect(point);
    disk.fill();
    signal(pid, Signal::CONT);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_full_disk_loses_nothing() {
    let expected = run(&mut old_node()).await;
    let mut node = Node::create();
    let disk = SmallDisk::mount(&node);
    store_format_1(&node);
    let before = files(&disk.0);
    disk.fill();
    assert_refused(&mut node, 75, "MiB are free");
    disk.free();
    for point in ["framework.migration.begun", "framework.migration.copied", "framework.migration.converted"] {
        fill_at(&mut node, &disk, point);
        assert_eq!(node.wait_end(), Some(75), "{point}");
        disk.free();
        assert_eq!(files(&disk.0), before, "{point}");
    }
    // After the commit point, the installation needs no space.
    arm(&node, "framework.migration.marked", "kill");
    fill_at(&mut node, &disk, "framework.migration.committed");
    assert_eq!(node.wait_end(), None);
    disk.free();
    assert_eq!(run(&mut node).await, expected);
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_new_node_and_format_2_only_get_the_mark() {
    let mut node = Node::create();
    assert_eq!(run(&mut node).await.0[Path::new("format")].0, "3\n");
    fs::remove_file(node.path("state/format")).expect("written");
    put(&node.path("state/framework/node.json"), &OLD_ASSIGNMENT.replace("withheld", "disabled_units"));
    put(&node.path("state/hypervisor/accelerator.json"), "{}");
    let before = files(&node.path("state"));
    let (mut after, _catalogue) = run(&mut node).await;
    assert!(after.remove(Path::new("format")).is_some());
    assert_eq!(after, before);
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn newer_damaged_and_unknown_data_is_refused_unchanged() {
    let unknown = OLD[1].1.replace("firmware", "colour");
    for (path, content, text) in [
        ("format", "4\n", "has format 4, and this version of ACP reads formats 1 to 3"),
        ("format", "", "format is damaged"),
        (SYSTEM, &unknown, "system web: that format has no field"),
        (SYSTEM, &OLD[1].1[..20], "a.json cannot be converted from format 1: it is damaged"),
        ("network/uplinks.cards", "", "uplinks.cards cannot be converted from format 1: it is damaged"),
        ("network/uplinks/lan.json", "[]", "lan.json cannot be converted from format 1: it is damaged"),
    ] {
        let mut node = old_node();
        put(&node.path("state").join(path), content);
        assert_refused(&mut node, 78, text);
    }
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn format_1_is_refused_until_its_units_have_ended() {
    let mut node = Node::start().await;
    node.crash();
    fs::remove_file(node.path("state/format")).expect("written");
    store_format_1(&node);
    assert_refused(&mut node, 78, "units of the old version run (cluster, hypervisor, network, storage)");
    node.kill_processes();
    assert!(run(&mut node).await.0.contains_key(Path::new("format-1/framework/units/cluster.json")));
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn the_history_of_a_pool_continues_under_its_new_name() {
    let mut node = old_node();
    let (path, now) = (node.path("state/monitor/series.sqlite"), 1_000_000);
    put(&path, "");
    let objects = ["pool@node", "source"];
    let samples = objects.map(|object| Sample { object: object.into(), values: vec![("promised_bytes".into(), 8.0)] });
    Store::open(&path).and_then(|mut store| store.write(now, &samples)).expect("written");
    run(&mut node).await;
    let store = Store::open(&path).expect("it opens");
    for (object, field) in objects.into_iter().zip(["provisioned_bytes", "promised_bytes"]) {
        let query = SeriesQuery { object: object.into(), fields: Vec::new(), from: now, to: now + 10, points: 1 };
        let (name, points) = store.read(&query, now + 10).expect("readable").expect("known").fields.remove(0);
        assert_eq!((name.as_str(), points[0][0].map(f64::round)), (field, Some(8.0)));
    }
}
