//! Tests the conversion on real stores.

use std::time::Duration;

use acp_base::{Code, EpochId, WallTime};
use acp_io_daemon::Tasks;
use acp_io_log_store::Row;
use acp_io_raft::{Machine, Options, Raft, Transport, Unreachable};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
};
use serde_json::{Value, json};

use super::*;

const NODE: Uid = Uid::from_u128(2);

/// A hub of format 1 that only stores commands.
struct OldHub;

impl Machine for OldHub {
    type Answer = ();

    fn apply(&mut self, _command: &[u8]) {}

    fn image(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        Box::new(|| rmp_serde::to_vec(&(1, Bytes(&[]), Hash::ZERO, [0; 0])).unwrap())
    }

    fn restore(&mut self, _image: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

impl Transport for OldHub {
    async fn call(&self, _to: Uid, _frame: Vec<u8>, _limit: Duration) -> Result<Vec<u8>, Unreachable> {
        std::future::pending().await
    }
}

struct Bytes<'a>(&'a [u8]);

impl serde::Serialize for Bytes<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Returns the log of a node with these systems. Without a ruling, its entries have the same bytes in all formats.
fn rows(systems: impl Iterator<Item = String>) -> Vec<Row> {
    rows_with_pool(json!({}), systems)
}

fn rows_with_pool(pool: Value, systems: impl Iterator<Item = String>) -> Vec<Row> {
    let system = json!({ "node": "n1", "firmware": "uefi", "disks": { "root": { "size_bytes": 1 << 30 } }, "nics": { "lan": {} } });
    let objects: [(Kind, String, Value); 2] =
        [(Kind::Pool, "default".into(), pool), (Kind::Network, "lan".into(), json!({ "address": "10.0.0.1/16" }))];
    let objects = objects.into_iter().chain(systems.map(|name| (Kind::System, name, system.clone()))).zip(10..);
    let creations = objects.map(|((kind, name, spec), uid)| Action::Create {
        kind,
        name: name.parse().unwrap(),
        uid: Uid::from_u128(uid),
        spec,
    });
    let genesis = Action::Genesis { cluster: Uid::from_u128(1), node: NODE, node_name: "n1".parse().unwrap() };
    let (epoch, mut hash) = (EpochId { number: 1, id: Uid::from_u128(3) }, [0; 32]);
    let rows = [genesis].into_iter().chain(creations).zip(1..).map(|(action, index)| {
        let (actor, request) = ("root".to_owned(), String::new());
        let bytes =
            acp_core_cdb::encode(&Entry { index, epoch, time: WallTime(index), actor, request, action, ruling: None });
        hash = chain(&hash, &bytes);
        Row { index, hash, time_ms: index, bytes, refused: None }
    });
    rows.collect()
}

/// Writes a state directory whose hub has all rows, and whose replica has the first `stored` ones.
#[tokio::main(flavor = "current_thread")]
async fn write(rows: &[Row], stored: usize) -> tempfile::TempDir {
    let state = tempfile::tempdir().unwrap();
    let (store, _empty) = Store::open(&state.path().join("cluster"), chain).unwrap();
    store.append(rows[..stored].to_vec()).await.unwrap();
    let hub = state.path().join("hub");
    let raft = Raft::open(Options::new(&hub, NODE), OldHub, OldHub, &Tasks::default()).await.unwrap();
    acp_io_state_file::write(&hub.join("hub.json"), 1, &json!({ "node": NODE })).unwrap();
    raft.found(None).await.unwrap();
    for batch in rows.chunks(500) {
        let entries: Vec<_> = batch.iter().map(|row| Bytes(&row.bytes)).collect();
        raft.propose(rmp_serde::to_vec(&(batch[0].index, entries)).unwrap()).await.unwrap();
    }
    raft.shutdown().await;
    state
}

/// Returns the states of the replica and of the hub, neither of which may have entries left.
fn read(state: &Path) -> [State; 2] {
    let (_store, recovered) = Store::open(&state.join("cluster"), chain).unwrap();
    let snapshot = recovered.snapshot.unwrap();
    let hub = OfflineLog::open(&state.join("hub"), NODE).unwrap().unwrap();
    assert!(snapshot.at == recovered.last && hub.committed().is_empty() && hub.tail().is_empty());
    let (_layout, image, ..): (u32, &[u8], Hash, [u8; 0]) = rmp_serde::from_slice(hub.image()).unwrap();
    [&snapshot.bytes, image].map(|bytes| State::restore(bytes).unwrap())
}

#[test]
fn a_pool_on_a_san_or_on_rbd_is_refused_with_the_step() {
    for (driver, source) in [("lvm", "wwn-0x6001405a"), ("rbd", "disks")] {
        let rows = rows_with_pool(json!({ "driver": driver, "source": source, "nodes": ["n1"] }), std::iter::empty());
        let refusal = convert(write(&rows, rows.len()).path()).expect_err(driver);
        assert_eq!(refusal.code, Code::FailedPrecondition);
        assert!(refusal.message.contains("pool default") && refusal.message.contains("move its disks"), "{refusal}");
    }
}

#[test]
fn the_hub_keeps_entries_that_the_replica_had_not_stored() {
    let rows = rows(["web", "web", "db", "db"].into_iter().map(str::to_owned));
    let state = write(&rows, 5);
    convert(state.path()).unwrap();
    let [replica, hub] = read(state.path());
    assert_eq!((replica.index(), replica.hash().bytes(), replica.count(Kind::System)), (5, rows[4].hash, 1));
    assert_eq!((hub.index(), hub.hash().bytes(), hub.count(Kind::System)), (7, rows[6].hash, 2));
    let db = &hub.find(Kind::System, "db").unwrap().value;
    assert_eq!((&db["vm"]["firmware"], &db["nics"]["lan"]["address"]), (&json!("uefi"), &json!("10.0.0.3")));
    convert(state.path()).unwrap();
    assert!(read(state.path()) == [replica, hub], "a second run changes nothing");
}

#[test]
fn the_stored_entries_are_archived_once() {
    let rows = rows(["web", "web", "db"].into_iter().map(str::to_owned));
    let state = write(&rows, rows.len());
    let archived = || fs::read_to_string(state.path().join("cluster/events.jsonl")).unwrap();
    convert(state.path()).unwrap();
    let text = archived();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&lines[0]["first"], &lines[0]["last"], lines.len()), (&json!(1), &json!(6), 7));
    let texts: Vec<_> = lines[4..].iter().map(|event| &event["summary"]["text"]).collect();
    assert_eq!(texts, ["created system web", "tried to create system web", "created system db"]);
    assert_eq!((&lines[6]["entry"]["actor"], &lines[6]["entry"]["time"]), (&json!("root"), &json!(6)));
    convert(state.path()).unwrap();
    assert_eq!(archived(), text);
}

#[test]
fn a_damaged_store_needs_an_operator() {
    for file in ["cluster/cdb.sqlite", "hub/raft.sqlite"] {
        let state = write(&rows(std::iter::empty()), 3);
        let mut bytes = fs::read(state.path().join(file)).unwrap();
        let at = bytes.windows(8).position(|text| text == b"10.0.0.1").unwrap();
        bytes[at] = b'2';
        fs::write(state.path().join(file), bytes).unwrap();
        let failure = convert(state.path()).unwrap_err();
        assert_eq!(failure.code, Code::FailedPrecondition, "{failure}");
    }
}

mod alone {
    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    /// Returns the least processor time of three migrations, in seconds. Neither store has a snapshot, which is the worst case.
    fn seconds(systems: usize) -> f64 {
        let now = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        let rows = rows((0..systems).map(|number| format!("s{number}")));
        let runs = (0..3).map(|_run| {
            let (state, began) = (write(&rows, rows.len()), now());
            convert(state.path()).unwrap();
            let took = now() - began;
            assert_eq!(read(state.path()).map(|state| state.count(Kind::System)), [systems; 2]);
            took
        });
        runs.min().unwrap().as_secs_f64()
    }

    #[test]
    #[ignore = "measures time; run `cargo xtask test --all`"]
    fn ten_times_as_many_systems_take_at_most_twelve_times_as_long() {
        let (few, many) = (seconds(1_000), seconds(10_000));
        println!("1,000 systems: {few:.2} s; 10,000 systems: {many:.2} s; ratio {:.1}", many / few);
        assert!(many <= 12.0 * few);
    }
}
