//! A network interface with the node's own address becomes the uplink of a network, and is released later. Open
//! connections survive this, even if the helper is killed at any step.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    process::Command,
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use acp_dev_testkit::{namespace::Namespace, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    unique_name,
    world::{LIMIT, World},
};

cases! {
    gate {
        a_connection_survives_when_its_interface_becomes_an_uplink: |world: &World| taken_over(world, LIMIT);
    }
    slow {
        a_link_is_restored_if_a_neighbour_stops_responding: put_back;
        a_crash_at_any_step_keeps_the_address_of_the_node: killed;
    }
    alone {
        a_connection_pauses_only_briefly_when_its_interface_becomes_an_uplink:
            |world: &World| taken_over(world, PAUSE_MAX);
    }
}

const NETWORK: &str = "wire";
const LINK: &str = "eth7";
const NODE: &str = "198.18.7.2/24";
const ROUTER: Ipv4Addr = Ipv4Addr::new(198, 18, 7, 1);

/// Maximum pause of an open connection. Lost packets are repeated after 200 ms, and then with growing pauses.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The same if the node must first detect that the router does not answer, which takes a minute.
const TRIAL_MAX: Duration = Duration::from_secs(150);

/// The node's interface, and the router at its other end.
struct Site<'a> {
    world: &'a World,
    router: Namespace,
}

impl<'a> Site<'a> {
    fn build(world: &'a World) -> Result<Self> {
        let site = Self { world, router: Namespace::named(&unique_name("router")) };
        site.router.ensure()?;
        let router = site.router.path().to_str().context("a path of ours")?;
        site.node(&format!("ip link add {LINK} type veth peer name port netns {router}"))?;
        site.router.run(|| run(&format!("ip address add {ROUTER}/24 dev port")))?;
        site.router.run(|| run("ip link set port up"))?;
        site.node(&format!("ip address add {NODE} dev {LINK}"))?;
        site.node(&format!("ip link set {LINK} up"))?;
        site.node(&format!("ip route add default via {ROUTER} metric 77"))?;
        Ok(site)
    }

    /// Runs a command in the node's network namespace.
    fn node(&self, line: &str) -> Result<String> {
        self.world.node.layout().namespace().run(|| run(line))
    }

    /// Returns the interfaces that have the node's address and its default route.
    fn places(&self) -> Result<[Vec<String>; 2]> {
        let word = |text: &str, after: &str| {
            let words: Vec<&str> = text.split_whitespace().collect();
            words.iter().position(|word| *word == after).and_then(|at| words.get(at + 1)).map(ToString::to_string)
        };
        let addresses = self.node("ip -4 -o address show")?;
        let addresses = addresses.lines().filter(|line| line.contains(NODE));
        let routes = self.node("ip -4 route show default metric 77")?;
        Ok([
            addresses.filter_map(|line| line.split_whitespace().nth(1)).map(str::to_owned).collect(),
            routes.lines().filter_map(|line| word(line, "dev")).collect(),
        ])
    }

    fn is_on(&self, wanted: &str) -> Result<(), String> {
        let places = self.places().map_err(|error| format!("{error:#}"))?;
        let is_there = places.iter().all(|place| matches!(&place[..], [link] if link.starts_with(wanted)));
        if is_there { Ok(()) } else { Err(format!("address and route are at {places:?}")) }
    }

    fn create(&self) -> Result<acp_dev_testkit::node::CommandOutput> {
        self.world.node.acpctl(&["network", "create", NETWORK, "--uplink", LINK])
    }

    /// Deletes the network. The interface must have its original configuration.
    fn delete(&self) -> Result<()> {
        self.world.node.run(&["--yes", "network", "delete", NETWORK])?;
        wait_for("the link to be given back", LIMIT, || self.is_on(LINK))?;
        wait_for("the bridge to go", LIMIT, || match self.node(&format!("ip -o link show {LINK}")) {
            Ok(text) if !text.contains("master") => Ok(()),
            other => Err(format!("{other:?}")),
        })
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.router.remove() {
            eprintln!("the router stays: {error:#}");
        }
    }
}

fn run(line: &str) -> Result<String> {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    let output = command.args(words).output().with_context(|| format!("cannot run {line}"))?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Connection from the node to the router with continuous traffic.
struct BusyConnection {
    /// Ends the connection when dropped.
    over: mpsc::Sender<()>,
    longest: JoinHandle<Result<Duration>>,
}

impl BusyConnection {
    fn begin(site: &Site<'_>) -> Result<Self> {
        let listener = site.router.run(|| Ok(TcpListener::bind((ROUTER, 7))?))?;
        let port = listener.local_addr()?;
        let client = site.world.node.layout().namespace().run(|| Ok(TcpStream::connect(port)?))?;
        let (server, _node) = listener.accept()?;
        thread::spawn(move || echo(server));
        client.set_read_timeout(Some(TRIAL_MAX))?;
        let (over, until) = mpsc::channel();
        Ok(Self { over, longest: thread::spawn(move || longest_pause(client, &until)) })
    }

    /// Ends the connection. Returns its longest pause.
    fn end(self) -> Result<Duration> {
        drop(self.over);
        self.longest.join().map_err(|_panic| anyhow::anyhow!("the client thread has panicked"))?
    }
}

fn echo(mut stream: TcpStream) {
    let mut word = [0];
    while stream.read_exact(&mut word).and_then(|()| stream.write_all(&word)).is_ok() {}
}

fn longest_pause(mut stream: TcpStream, until: &mpsc::Receiver<()>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    while until.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout) {
        let asked = Instant::now();
        stream.write_all(b".").context("the connection broke")?;
        stream.read_exact(&mut [0]).context("the connection fell silent")?;
        longest = longest.max(asked.elapsed());
    }
    Ok(longest)
}

/// The interface is used as an uplink and released while a connection is open.
fn taken_over(world: &World, pause_max: Duration) -> Result<()> {
    let site = Site::build(world)?;
    let chat = BusyConnection::begin(&site)?;
    let said = site.create()?;
    ensure!(said.status == 0, "{said:?}");
    site.is_on("acph").map_err(anyhow::Error::msg)?;
    wait_for("the node to report the user of its link", LIMIT, || {
        let node = world.node.json(&["node", "show", "n1"]).map_err(|error| format!("{error:#}"))?;
        let links = node["stats"]["links"].as_array().cloned().unwrap_or_default();
        let link = links.iter().find(|link| link["link"] == LINK);
        if link.is_some_and(|link| link["used_by"] == "network wire" && link["carrier"] == true) {
            Ok(())
        } else {
            Err(format!("{links:?}"))
        }
    })?;
    site.delete()?;
    let longest = chat.end()?;
    ensure!(longest < pause_max, "the connection had to wait for {longest:?}");
    Ok(())
}

/// The router does not answer through the bridge. The change is reverted, and the message names the silent address.
fn put_back(world: &World) -> Result<()> {
    let site = Site::build(world)?;
    site.node("nft add table arp silence")?;
    site.node("nft add chain arp silence in { type filter hook input priority 0 ; }")?;
    site.node("nft add rule arp silence in iifname acph* drop")?;
    let chat = BusyConnection::begin(&site)?;
    let said = site.create()?;

    let sentence = format!("the change of {LINK} was rolled back: the gateway {ROUTER} does not answer");
    ensure!(said.status != 0, "{said:?}");
    wait_for("the rollback", TRIAL_MAX, || match world.node.json(&["network", "show", NETWORK]) {
        Ok(network) if network.to_string().contains(&sentence) => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    site.node("nft delete table arp silence")?;
    site.is_on(LINK).map_err(anyhow::Error::msg)?;
    chat.end()?;
    site.delete()
}

/// The helper is killed after each of its steps. A new one repeats the request.
fn killed(world: &World) -> Result<()> {
    let site = Site::build(world)?;
    let points = Failpoints::open(world.node.layout())?;
    for step in ["armed", "written", "released", "applied", "journal-written", "file-written"] {
        let (point, chat) = (format!("network.link.{step}"), BusyConnection::begin(&site)?);
        points.arm(&point, Mode::Kill, 1)?;
        site.create()?;
        ensure!(points.has_fired(&point), "{point} was not reached");
        points.disarm(&point)?;
        wait_for("the node to have its address", LIMIT, || site.is_on("acph")).with_context(|| point.clone())?;
        site.delete().and_then(|()| chat.end()).with_context(|| format!("killed after {point}"))?;
    }
    Ok(())
}
