//! S1: agents are killed, frozen and upgraded during calls, an open console and a bulk stream.

use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{node::CommandOutput, process::Identity, varlink::Conversation, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::json;

use super::{bulk::Bulk, traffic::Traffic};
use crate::fixtures::{
    cluster::{Cluster, NodeId, console_answers},
    world::LIMIT,
};

cases! {
    slow {
        upgrading_agents_interrupts_nothing: upgraded;
    }
    alone {
        killed_agents_restart_and_lost_calls_are_reported: killed;
        calls_through_a_frozen_agent_time_out: frozen;
    }
}

/// Maximum time without connection after an agent was killed. It is restarted and connects again. That takes one second
/// without other load.
const BACK_LIMIT: Duration = Duration::from_secs(30);
/// Maximum time until a stream reports the end of the agent that carried it.
const TOLD_LIMIT: Duration = Duration::from_secs(15);
/// Time limit that callers of a frozen agent set, and additional time for `acpctl` itself.
const PATIENCE: Duration = Duration::from_secs(1);
const GRACE: Duration = Duration::from_secs(2);
/// Watchdog of the released units, and maximum time until a unit that it has killed is back.
const WATCHDOG: Duration = Duration::from_secs(15);
/// Exit statuses of `acpctl` after a timeout, and if nobody answers.
const NO_ANSWER: [i32; 2] = [6, 75];
/// Data behind the end of the new build's program file.
const MARK: &[u8] = b"acp-new-build";

/// First the caller's own agent, then the remote one, then both at once.
fn killed(cluster: &Cluster) -> Result<()> {
    let guest = cluster.guest()?;
    let mut console = cluster.console(NodeId::N2)?;
    console_answers(&mut console, "before", 30)?;
    let traffic = Traffic::new(cluster, NodeId::N2, NodeId::N1);
    let ((), tally) = traffic.beside(|| {
        for victims in [&[NodeId::N2][..], &[NodeId::N1], &[NodeId::N1, NodeId::N2]] {
            let bulk = Bulk::receive(cluster, NodeId::N2, NodeId::N1)?;
            let old = victims.iter().map(|at| cluster.unit(*at, "agent")).collect::<Result<Vec<Identity>>>()?;
            let at = Instant::now();
            old.iter().try_for_each(|agent| agent.signal(Signal::KILL))?;
            bulk.wait_cut(TOLD_LIMIT).with_context(|| format!("{victims:?} were killed"))?;
            traffic.wait_answers(10)?;
            ensure!(at.elapsed() <= BACK_LIMIT, "calls were answered again {:?} after {victims:?}", at.elapsed());
            wait_for("other processes to be the agents", LIMIT, || {
                let is_new = |(at, old): (&NodeId, &Identity)| cluster.unit(*at, "agent").is_ok_and(|new| new != *old);
                if victims.iter().zip(&old).all(is_new) { Ok(()) } else { Err("they are the same") }
            })?;
        }
        console_answers(&mut console, "after", 40)
    })?;
    tally.is_honest()?;
    guest.is_unaffected(cluster)
}

/// Restart with another program: agents are drained, and clients that retry see no errors.
fn upgraded(cluster: &Cluster) -> Result<()> {
    let guest = cluster.guest()?;
    let mut console = cluster.console(NodeId::N2)?;
    let (program, kept) = (cluster.bin().join("acp-agent"), cluster.scratch("upgrade")?.join("acp-agent"));
    fs::copy(&program, &kept)?;
    let traffic = Traffic::new(cluster, NodeId::N2, NodeId::N1);
    let ((), tally) = traffic.beside(|| {
        for (build, is_marked) in [("new", true), ("old", false)] {
            install(&kept, &program, is_marked)?;
            for at in [NodeId::N1, NodeId::N2] {
                let old = cluster.unit(at, "agent")?;
                let asking = thread::scope(|scope| {
                    let asking = scope.spawn(|| cluster.acpctl(NodeId::N2, &["--node", "n1", "system", "list"]));
                    cluster.run(at, &["service", "restart", "agent"])?;
                    asking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                })?;
                ensure!(asking.status == 0, "a call beside the restart of {at:?} ended with {asking:?}");
                let new = cluster.unit(at, "agent")?;
                ensure!(new != old && has_mark(new)? == is_marked, "{at:?} does not run the {build} build");
            }
            traffic.wait_answers(10)?;
            console_answers(&mut console, build, 50)?;
        }
        Ok(())
    })?;
    tally.is_honest()?;
    guest.is_unaffected(cluster)
}

/// Installs the program with or without a mark at its end. Uses a rename, like package managers.
fn install(kept: &Path, program: &Path, is_marked: bool) -> Result<()> {
    let aside = program.with_extension("new");
    fs::copy(kept, &aside)?;
    if is_marked {
        File::options().append(true).open(&aside)?.write_all(MARK)?;
    }
    fs::rename(&aside, program).context("cannot install the agent")
}

fn has_mark(agent: Identity) -> Result<bool> {
    Ok(fs::read(format!("/proc/{}/exe", agent.pid))?.ends_with(MARK))
}

/// The remote agent is frozen until its watchdog kills it. Other calls continue.
fn frozen(cluster: &Cluster) -> Result<()> {
    let guest = cluster.guest()?;
    let bulk = Bulk::receive(cluster, NodeId::N2, NodeId::N1)?;
    let agent = cluster.unit(NodeId::N1, "agent")?;
    let others = Traffic::new(cluster, NodeId::N2, NodeId::N3);
    let ((), tally) = others.beside(|| {
        let at = Instant::now();
        agent.signal(Signal::STOP)?;
        for words in [&["system", "list"][..], &["network", "delete", "none", "--yes"], &["service", "list"]] {
            let started = Instant::now();
            let CommandOutput { status, stderr, .. } =
                cluster.acpctl(NodeId::N2, &[&["--node", "n1", "--timeout", "1s"], words].concat())?;
            ensure!(NO_ANSWER.contains(&status), "acpctl {words:?} ended with {status}: {stderr}");
            ensure!(started.elapsed() <= PATIENCE + GRACE, "acpctl {words:?} took {:?}", started.elapsed());
        }
        // Root on n1 needs no agent for n1 itself.
        cluster.run(NodeId::N1, &["system", "list"])?;
        bulk.wait_cut(WATCHDOG + BACK_LIMIT)?;
        wait_for("the frozen agent to be replaced", WATCHDOG * 2, || {
            let replaced = cluster.unit(NodeId::N1, "agent").is_ok_and(|new| new != agent);
            if replaced { Ok(()) } else { Err("it is there") }
        })?;
        let asked = json!({ "service": "cluster", "node": "n1", "key": cluster.root_key(NodeId::N2)? });
        wait_for("calls to n1 to be answered again", BACK_LIMIT * 2, || {
            match cluster.ask_to_open(NodeId::N2, &asked) {
                Ok(Ok(conversation)) => answers(conversation),
                other => Err(format!("{other:?}")),
            }
        })?;
        ensure!(at.elapsed() <= WATCHDOG * 2, "that took {:?}", at.elapsed());
        Ok(())
    })?;
    tally.is_unharmed().context("calls between the two others")?;
    guest.is_unaffected(cluster)
}

fn answers(mut conversation: Conversation) -> Result<(), String> {
    let reply = conversation.call("acp.cluster.GetStatus", json!({})).map_err(|error| format!("{error:#}"))?;
    if reply["error"].is_null() { Ok(()) } else { Err(reply.to_string()) }
}
