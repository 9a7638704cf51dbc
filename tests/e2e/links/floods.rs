//! S3: an agent is flooded with connections and requests. Its memory use is limited, and others are served.

use std::{
    collections::VecDeque,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{process, varlink::Conversation, wait_for};
use acp_io_node_link::{Class, limits};
use anyhow::{Context as _, Result, ensure};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with};
use serde_json::json;

use super::{
    frames::Frames,
    peer::{AgentAddress, Peer, converse, inside, opening},
    traffic::Traffic,
};
use crate::fixtures::{
    cluster::{AGENT_PORT, Cluster, NodeId, answer, granted},
    world::LIMIT,
};

cases! {
    slow {
        slow_senders_time_out: slow_senders;
        a_flood_of_headers_or_streams_closes_its_link: streams;
        conversations_beyond_the_limit_are_refused: conversations;
        a_peer_that_stops_reading_uses_limited_memory: deaf_peer;
    }
    alone {
        ten_thousand_half_open_connections_block_no_client: half_open;
    }
}

/// Number of connections that are opened without sending anything.
const HALF_OPEN: usize = 10_000;
/// Number of them that this test keeps open at once. The agent accepts far fewer.
const HELD: usize = 700;
/// Maximum growth of a daemon by a flood, in bytes: buffers of 256 handshakes, and memory that the allocator keeps.
const GROWTH_BYTES_MAX: u64 = 32 << 20;
/// Maximum duration of 99 % of the calls during a flood, on a loaded machine.
const P99_MAX: Duration = Duration::from_millis(400);
/// Maximum number of attempts of a member until its handshake succeeds during the flood.
const DIALS_MAX: usize = 20;
/// Number of conversations that are opened and cancelled immediately.
const RESETS: u32 = 20_000;
/// Number of frames in an endless header block.
const HEADER_FRAMES: usize = 4_000;

/// Runs a flood together with calls, and checks its effect on n1's agent.
fn survive(cluster: &Cluster, flood: impl FnOnce() -> Result<()>) -> Result<()> {
    let agent = cluster.unit(NodeId::N1, "agent")?;
    let before = process::pss_bytes(agent.pid)?;
    let traffic = Traffic::new(cluster, NodeId::N2, NodeId::N1);
    let ((), tally) = traffic.beside(|| {
        flood()?;
        traffic.wait_answers(50)
    })?;
    tally.is_unharmed().context("calls beside the flood")?;
    ensure!(tally.p99() <= P99_MAX, "99 in 100 calls beside the flood took up to {:?}", tally.p99());
    ensure!(cluster.unit(NodeId::N1, "agent")? == agent, "the agent was replaced meanwhile");
    let after = process::pss_bytes(agent.pid)?;
    ensure!(after.saturating_sub(before) <= GROWTH_BYTES_MAX, "the agent has grown from {before} to {after} bytes");
    Ok(())
}

fn half_open(cluster: &Cluster) -> Result<()> {
    let (peer, door) = (Peer::with_files_of(cluster.member(NodeId::N3))?, AgentAddress::of(cluster, NodeId::N1)?);
    survive(cluster, || {
        thread::scope(|scope| {
            let flood = scope.spawn(|| cluster.layout(NodeId::N1).namespace().run(flood));
            let mut dialled = 0;
            while !flood.is_finished() {
                dial_through(cluster, &peer, &door)?;
                dialled += 1;
            }
            ensure!(dialled > 0, "the flood was over before a member dialled");
            flood.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

/// Opens all connections, and closes the oldest ones for it.
fn flood() -> Result<()> {
    let mut held = VecDeque::new();
    (0..HALF_OPEN).try_for_each(|number| {
        if held.len() == HELD {
            held.pop_front();
        }
        held.push_back(connect_from(number)?);
        Ok(())
    })
}

/// Connects to n1 from one of thousands of loopback addresses, because a limit per address would stop a single one.
fn connect_from(number: usize) -> Result<TcpStream> {
    let address = u32::from(Ipv4Addr::new(127, 1, 0, 1)) + u32::try_from(number)? % 5_000;
    let from = SocketAddr::from((Ipv4Addr::from(address), 0));
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &from)?;
    connect(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, AGENT_PORT)))?;
    Ok(TcpStream::from(socket))
}

/// A member's handshake eventually succeeds during the flood, because new connections displace the oldest ones.
fn dial_through(cluster: &Cluster, peer: &Peer, door: &AgentAddress) -> Result<()> {
    inside(cluster, NodeId::N3, async || {
        for _try in 0..DIALS_MAX {
            let Ok(link) = peer.link(door, Class::Calls).await else { continue };
            if let Ok(Ok(_conversation)) = converse(&link, &opening("agent", json!({}))).await {
                return Ok(());
            }
        }
        anyhow::bail!("a member was kept out {DIALS_MAX} times")
    })
}

/// Clients that send their first message one byte at a time. The agent has one time limit for the whole handshake.
fn slow_senders(cluster: &Cluster) -> Result<()> {
    // TLS handshake record that announces more bytes than are sent.
    const HELLO: [u8; 9] = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc];
    const SENDERS: usize = 100;
    survive(cluster, || {
        let started = Instant::now();
        let connect_all = || (0..SENDERS).map(connect_from).collect::<Result<Vec<TcpStream>>>();
        let mut senders = cluster.layout(NodeId::N1).namespace().run(connect_all)?;
        senders.iter().try_for_each(|sender| sender.set_nonblocking(true))?;
        let mut sent = HELLO.into_iter().chain(std::iter::repeat(0));
        let limit = limits::HANDSHAKE_LIMIT + Duration::from_secs(2);
        wait_for("slow senders to be hung up on", limit, || {
            let byte = [sent.next().unwrap_or_default()];
            senders.retain_mut(|sender| sender.write_all(&byte).is_ok() && !is_closed(sender));
            if senders.is_empty() { Ok(()) } else { Err(format!("{} connections are still open", senders.len())) }
        })?;
        ensure!(started.elapsed() >= limits::HANDSHAKE_LIMIT / 2, "they were hung up on before their time");
        Ok(())
    })
}

fn is_closed(sender: &mut TcpStream) -> bool {
    match sender.read(&mut [0; 64]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
    }
}

fn streams(cluster: &Cluster) -> Result<()> {
    let (peer, door) = (Peer::with_files_of(cluster.member(NodeId::N3))?, AgentAddress::of(cluster, NodeId::N1)?);
    let opening = r#"{"service":"agent","context":{}}"#;
    survive(cluster, || {
        inside(cluster, NodeId::N3, async || {
            let mut frames = Frames::begin(peer.dial(&door, Class::Calls).await?).await?;
            for number in 0..RESETS {
                let stream = 2 * number + 1;
                let sent = frames.open(stream, opening).await;
                if sent.is_err() || frames.reset(stream).await.is_err() {
                    break;
                }
            }
            frames.wait_end(LIMIT).await.context("a flood of openings that are taken back")?;
            let mut frames = Frames::begin(peer.dial(&door, Class::Calls).await?).await?;
            frames.begin_block(1, opening).await?;
            for _frame in 0..HEADER_FRAMES {
                if frames.go_on(1).await.is_err() {
                    break;
                }
            }
            frames.wait_end(LIMIT).await.context("a flood of headers")
        })
    })
}

/// More conversations than a link allows, through n2's own agent. The surplus ones are refused with an error message.
fn conversations(cluster: &Cluster) -> Result<()> {
    let many = usize::try_from(limits::CONVERSATIONS_MAX)?;
    let asked = json!({ "service": "cluster", "node": "n1", "key": cluster.root_key(NodeId::N2)? });
    let mut open: Vec<Conversation> = Vec::new();
    let mut refused = None;
    for number in 0..4 * many {
        match cluster.ask_to_open(NodeId::N2, &asked)? {
            Ok(conversation) => open.push(conversation),
            Err(full) => {
                ensure!(full.code == "ResourceExhausted", "number {number} was refused with {full:?}");
                ensure!(full.retry == "later", "the error does not say that it is temporary: {full:?}");
                refused = Some(full);
                break;
            }
        }
    }
    ensure!(open.len() >= 200, "only {} conversations could be opened", open.len());
    ensure!(refused.is_some(), "{} connections were opened without reaching the limit", open.len());
    for conversation in &mut open {
        granted(answer(conversation.call("acp.cluster.GetStatus", json!({}))?))?;
    }
    drop(open);
    wait_for("conversations to be had again", LIMIT, || match cluster.open(NodeId::N2, NodeId::N1, "cluster") {
        Ok(mut conversation) => {
            conversation.call("acp.cluster.GetStatus", json!({})).map_err(|error| format!("{error:#}"))
        }
        Err(error) => Err(format!("{error:#}")),
    })
    .map(drop)
}

/// Unread streams of one gigabyte each, together with calls on the same link.
fn deaf_peer(cluster: &Cluster) -> Result<()> {
    const DEAF: usize = 64;
    let measure = json!({ "send_bytes": 0, "receive_bytes": 1_u64 << 30 });
    let message = json!({ "method": "acp.agent.Measure", "parameters": measure, "upgrade": true });
    let deaf = |bulk: bool| -> Result<Conversation> {
        let asked = json!({ "service": "agent", "node": "n1", "key": cluster.root_key(NodeId::N2)?, "bulk": bulk });
        let opened = cluster.ask_to_open(NodeId::N2, &asked)?;
        let mut conversation = opened.map_err(|refused| anyhow::anyhow!("{refused:?}"))?;
        conversation.send(&message)?;
        Ok(conversation)
    };
    let near = cluster.unit(NodeId::N2, "agent")?;
    let before = process::pss_bytes(near.pid)?;
    survive(cluster, || {
        let held = (0..DEAF).map(|number| deaf(number % 8 == 0)).collect::<Result<Vec<_>>>()?;
        let mut last = cluster.open(NodeId::N2, NodeId::N1, "cluster")?;
        for _call in 0..20 {
            granted(answer(last.call("acp.cluster.GetStatus", json!({}))?))
                .context("beside streams that stand still")?;
        }
        drop(held);
        Ok(())
    })?;
    let after = process::pss_bytes(near.pid)?;
    ensure!(
        after.saturating_sub(before) <= 2 * GROWTH_BYTES_MAX,
        "n2's agent has grown from {before} to {after} bytes"
    );
    Ok(())
}
