//! Tests of the web interface with Debian's Chromium, controlled by Playwright. The user's actions are in
//! `web/*.py`; this file provides the nodes.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
    process::{Command, Stdio},
};

use acp_dev_fixtures::python;
use acp_dev_testkit::Layout;
use anyhow::{Context as _, Result, bail, ensure};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::json;

use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::World,
};

cases! {
    gate {
        a_new_user_opens_a_console_makes_a_change_and_undoes_it: first_run;
    }
    slow {
        deleted_systems_and_volumes_come_back: trash;
        ended_sessions_are_reported_and_input_is_kept: ends;
        slow_and_interrupted_connections_lose_nothing: slow_connections;
        a_join_request_is_approved: join;
        daily_work_needs_no_command_line: day;
        both_sides_of_a_partition_show_their_state: sides;
        axe_finds_nothing_on_any_page_dialog_or_menu: axe;
        daily_tasks_take_few_clicks: few_clicks;
        a_new_user_signs_in_and_approves_a_device: account;
    }
    alone {
        pages_stay_fast_with_twenty_thousand_systems: many;
    }
}

/// First use of a new node.
fn first_run(world: &World) -> Result<()> {
    on_node("first_run", world.node.layout(), &[]).map(drop)
}

/// Protection, the recycle bin, and the Undo button.
fn trash(world: &World) -> Result<()> {
    on_node("trash", world.node.layout(), &[]).map(drop)
}

/// Enforcement of scopes; a server, a key and a certificate that end while a user types.
fn ends(world: &World) -> Result<()> {
    let (layout, expired) = (world.node.layout(), world.scratch("expired")?);
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2020, 2, 1));
    let (certificate, key) = (expired.join("certificate.pem"), expired.join("key.pem"));
    fs::write(&certificate, params.self_signed(&pair)?.pem())?;
    fs::write(&key, pair.serialize_pem())?;
    let config = format!("certificate = {certificate:?}\nkey = {key:?}\n");
    let own = layout.state().join("webapi/certificate.pem");
    let more = [
        ("TEST_CONFIG", layout.etc().display().to_string()),
        ("TEST_CERTIFICATE", own.display().to_string()),
        ("TEST_EXPIRED", config),
    ];
    on_node("ends", layout, &more).map(drop)
}

/// Connections that are slow, fail silently, or are lost.
fn slow_connections(world: &World) -> Result<()> {
    on_node("slow", world.node.layout(), &[]).map(drop)
}

/// A simulated API with 20,000 systems and their changes. Prints the measurements.
fn many(world: &World) -> Result<()> {
    on_node("many", world.node.layout(), &[]).map(|figures| println!("{figures}"))
}

fn join(cluster: &Cluster) -> Result<()> {
    in_cluster("join", cluster)?;
    cluster.wait_united()
}

fn account(cluster: &Cluster) -> Result<()> {
    in_cluster("account", cluster)
}

fn day(cluster: &Cluster) -> Result<()> {
    in_cluster("day", cluster)
}

fn few_clicks(cluster: &Cluster) -> Result<()> {
    in_cluster("few_clicks", cluster)
}

fn sides(cluster: &Cluster) -> Result<()> {
    in_cluster("sides", cluster)
}

fn axe(cluster: &Cluster) -> Result<()> {
    cluster.guest()?;
    in_cluster("axe", cluster)
}

/// Runs a flow in a node's network, with the browser there.
fn on_node(name: &str, layout: &Layout, more: &[(&str, String)]) -> Result<String> {
    let mut flow = flow(name, layout.bin())?;
    flow.env("ACP_RUN_DIR", layout.run()).envs(more.iter().cloned());
    play(
        flow,
        |command| layout.namespace().run(|| command.spawn().context("cannot run Python")),
        |asked| bail!("{asked}: there is no lab"),
    )
}

/// Runs a flow with browsers in the networks of several nodes.
fn in_cluster(name: &str, cluster: &Cluster) -> Result<()> {
    let about = |at: NodeId| {
        let layout = cluster.layout(at);
        (at.name().to_owned(), json!({ "run": layout.run(), "net": layout.namespace().path() }))
    };
    let nodes: serde_json::Map<_, _> = NodeId::ALL.into_iter().map(about).collect();
    let mut flow = flow(name, &cluster.bin())?;
    flow.env("ACP_RUN_DIR", cluster.layout(NodeId::N1).run())
        .env("TEST_NODES", serde_json::Value::from(nodes).to_string())
        .env("TEST_ADDRESS", cluster.member(NodeId::N1).address().to_string());
    play(
        flow,
        |command| command.spawn().context("cannot run Python"),
        |asked| match asked.split_once(' ') {
            Some(("cut", groups)) => cluster.cut(groups),
            _ if asked == "heal" => cluster.heal(),
            _ => bail!("{asked}: unknown request"),
        },
    )
    .map(drop)
}

/// Returns the command of a flow, with `acpctl` in its path and a file for the screenshot of a failed page.
fn flow(name: &str, bin: &Path) -> Result<Command> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths([bin.to_owned()].into_iter().chain(std::env::split_paths(&path)))?;
    let mut flow = Command::new(python::interpreter()?);
    flow.arg(here.join("web").join(name).with_extension("py"))
        .env("PATH", path)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("TEST_KEPT", here.join("../../target/e2e/web").join(name))
        .env("NO_COLOR", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(flow)
}

/// Runs a flow to its end. `act` executes its requests, which are lines like `> cut n1|n2`. Returns the rest of its
/// output, which contains the reason for a failure.
fn play(
    mut flow: Command,
    start: impl FnOnce(&mut Command) -> Result<std::process::Child>,
    act: impl Fn(&str) -> Result<()>,
) -> Result<String> {
    let mut child = start(&mut flow)?;
    let mut answers = child.stdin.take().context("it has an input")?;
    let mut said = String::new();
    for line in BufReader::new(child.stdout.take().context("it has an output")?).lines() {
        let line = line?;
        match line.strip_prefix("> ") {
            Some(asked) => {
                act(asked)?;
                answers.write_all(b"\n")?;
            }
            None => said.extend([&line, "\n"]),
        }
    }
    child.stderr.take().context("it has an error output")?.read_to_string(&mut said)?;
    ensure!(child.wait()?.success(), "{said}");
    Ok(said)
}
