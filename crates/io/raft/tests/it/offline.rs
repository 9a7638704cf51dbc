//! Tests the conversion of logs while their nodes are stopped.

use acp_io_raft::{OfflineLog, Options, ProposeError};
use tokio::time::timeout;

use crate::group::{Group, LEASE, lock, uid};

fn plain(options: Options) -> Options {
    Options { propose_limit: LEASE * 5, ..options }
}

/// Turns the commands of a stopped node into upper case. Returns the commands of its tail.
fn convert(group: &Group, node: u64) -> Vec<Vec<u8>> {
    let log = OfflineLog::open(&group.place(node), uid(node)).expect("opened").expect("a log");
    let stored = |command: Vec<u8>| [&(command.len() as u64).to_le_bytes()[..], &command.to_ascii_uppercase()].concat();
    let image: Vec<u8> = log.image().iter().copied().chain(log.committed().into_iter().flat_map(stored)).collect();
    let tail = log.tail();
    log.replace(&image, tail.iter().map(|command| command.to_ascii_uppercase()).collect()).expect("replaced");
    tail
}

/// Returns a stopped group in which only node 1 has the last command.
async fn stopped_with_a_tail(seed: u64) -> Group {
    let group = Group::of(seed, 3, plain).await;
    group.node(1).propose(b"acknowledged".to_vec()).await.expect("written");
    group.isolate(1, &[2, 3], true);
    let (leader, stop) = (group.node(1), async {
        group.stop(2).await;
        group.stop(3).await;
    });
    let (lonely, ()) = tokio::join!(leader.propose(b"lonely".to_vec()), stop);
    assert!(matches!(lonely, Err(ProposeError::Unknown(_))), "{lonely:?}");
    group.stop(1).await;
    group.calm();
    assert_eq!(convert(&group, 1), [b"lonely"]);
    group
}

fn applied(group: &Group, node: u64) -> Vec<String> {
    lock(&group.applied[&node]).iter().map(|command| String::from_utf8_lossy(command).into_owned()).collect()
}

#[tokio::test]
async fn an_election_drops_a_converted_command_that_no_majority_has() {
    let mut group = stopped_with_a_tail(90).await;
    for node in [2, 3] {
        convert(&group, node);
        group.start(node).await;
    }
    group.write("later").await;
    group.start(1).await;
    group.check(&[1, 2, 3]).await;
    assert_eq!(applied(&group, 1), ["ACKNOWLEDGED", "later", "the last one"]);
    group.end().await;
}

#[tokio::test]
async fn converted_voters_ignore_the_others_and_commit_the_tail_of_their_leader() {
    let mut group = stopped_with_a_tail(91).await;
    group.start(1).await;
    group.start(2).await;
    assert!(timeout(LEASE * 4, group.leader(&[1, 2])).await.is_err(), "node 2 is not converted yet");
    group.stop(2).await;
    convert(&group, 2);
    group.start(2).await;
    assert_eq!(group.leader(&[1, 2]).await, 1);
    convert(&group, 3);
    group.start(3).await;
    group.check(&[1, 2, 3]).await;
    assert_eq!(applied(&group, 3), ["ACKNOWLEDGED", "LONELY", "the last one"]);
    group.end().await;
}
