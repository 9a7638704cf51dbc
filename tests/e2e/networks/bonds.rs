//! VLAN on a bond of two cables, one of which fails.

use std::time::Duration;

use acp_dev_fixtures::packages;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    host::{Directory, Release, xtask},
    world::LIMIT,
};

cases! {
    alone {
        a_vlan_keeps_working_when_a_cable_is_pulled: a_vlan_over_two_cables, needs packages::DISKS;
    }
}

/// Simulated site: a switch with two cables to the node, an untagged network and VLAN 40.
const SITE: &str = "ip netns add site && ip -n site link add switch type bridge && ip -n site link set switch up && \
                    for n in 7 8; do ip link add eth$n type veth peer name port$n netns site && \
                    ip -n site link set port$n master switch up && ip link set eth$n up || exit 1; done && \
                    ip -n site link add link switch name tagged type vlan id 40 && ip -n site link set tagged up && \
                    ip -n site address add 10.41.0.1/24 dev switch && ip -n site address add 10.40.0.1/24 dev tagged";

/// Configures the switch to use both cables as a bond.
const SWITCH: &str = "ip -n site link add partner type bond mode 802.3ad miimon 100 && for n in 7 8; do \
                      ip -n site link set port$n nomaster down && ip -n site link set port$n master partner || exit 1; done && \
                      ip -n site link set partner up && ip -n site address add 10.42.0.1/24 dev partner";

/// Simulated guest: a network namespace behind a port of a network's bridge.
const GUEST: &str = "ip netns add NAME && ip link add NAME0 type veth peer name eth0 netns NAME && \
                     ip link set NAME0 master BRIDGE up && ip -n NAME address add ADDRESS/24 dev eth0 && \
                     ip -n NAME link set eth0 up";

/// Makes the guest on the untagged network a router for the one in the VLAN.
const ROUTER: &str = "ip -n open link add link eth0 name tagged type vlan id 40 && ip -n open link set tagged up && \
                      ip -n open address add 10.40.0.9/24 dev tagged && ip -n inner route add 10.41.0.0/24 via 10.40.0.9 && \
                      ip netns exec open sysctl -q net.ipv4.ip_forward=1";

/// Time limit for the job that resets a link. Its checks alone may take a minute.
const RELEASE_LIMIT: Duration = Duration::from_secs(150);

fn a_vlan_over_two_cables(release: &Release) -> Result<()> {
    let dir = Directory::closed("wires")?;
    let lab = dir.0.join("acp");
    let programs = release.bin.to_str().context("the programs' path is no UTF-8")?;
    xtask(&["lab", "up", "--vm", "--nodes", "1", "--bin-dir", programs], &lab)?;
    let exec = |line: &str| xtask(&["lab", "exec", "n1", "--", "sh", "-c", line], &lab);
    exec(SITE)?;
    exec("acpctl network create wire --uplink eth7+eth8 && acpctl network create dmz --trunk wire --vlan 40")?;
    for (network, name, address) in [("wire", "open", "10.41.0.2"), ("dmz", "inner", "10.40.0.2")] {
        exec(&GUEST.replace("NAME", name).replace("BRIDGE", &bridge(&exec, network)?).replace("ADDRESS", address))?;
    }
    let reaches = |guest: &str, address: &str| {
        exec(&format!("ip netns exec {guest} busybox ping -c 1 -W 2 {address}")).map_err(|error| format!("{error:#}"))
    };
    let all = || {
        wait_for("guests to reach their wires", LIMIT, || {
            reaches("open", "10.41.0.1")?;
            reaches("inner", "10.40.0.1").map(drop)
        })
    };
    all()?;
    exec("ip -n open address add 10.40.0.3/24 dev eth0")?;
    ensure!(reaches("open", "10.40.0.1").is_err(), "untagged traffic reaches the VLAN");
    exec("ip -n open address del 10.40.0.3/24 dev eth0")?;
    // A router with interfaces in both networks: the guest in the VLAN reaches the untagged network through it.
    exec(ROUTER)?;
    wait_for("the router to lead from the VLAN to the wire", LIMIT, || reaches("inner", "10.41.0.1").map(drop))?;
    for cable in ["port7", "port8"] {
        exec(&format!("ip -n site link set {cable} down"))?;
        all().with_context(|| format!("without {cable}"))?;
        exec(&format!("ip -n site link set {cable} up"))?;
    }
    exec("acpctl --yes network delete dmz && acpctl --yes network delete wire")?;
    wait_until_released(&exec)?;
    by_agreement(&exec)?;
    for_the_host(&exec)?;
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}

/// Waits until the bond is gone and its job has ended. The loop runs in the machine, where each login takes much of its processor.
fn wait_until_released(exec: &dyn Fn(&str) -> Result<String>) -> Result<()> {
    let is_busy = "[ -e /sys/class/net/acpo0 ] || acpctl job list | grep -q ' running '";
    let wait = format!("timeout {} sh -c \"while {is_busy}; do sleep 2; done\"", RELEASE_LIMIT.as_secs());
    exec(&format!("{wait} || {{ acpctl job list >&2; exit 1; }}")).map(drop).context("the cables were not given back")
}

/// Returns the bridge interface of a network.
fn bridge(exec: &dyn Fn(&str) -> Result<String>, network: &str) -> Result<String> {
    let shown: serde_json::Value = serde_json::from_str(&exec(&format!("acpctl -o json network show {network}"))?)?;
    Ok(shown["status"]["link"].as_str().with_context(|| format!("no bridge: {shown}"))?.to_owned())
}

/// Both cables form a bond with LACP, with a switch that supports it.
fn by_agreement(exec: &dyn Fn(&str) -> Result<String>) -> Result<()> {
    exec(SWITCH)?;
    exec("acpctl network create wire --uplink eth7+eth8 --bond lacp")?;
    let bridge = bridge(exec, "wire")?;
    exec(&format!("ip -n open address add 10.42.0.2/24 dev eth0 && ip link set open0 master {bridge}"))?;
    wait_for("the switch's other side to be reached", LIMIT, || {
        let agreed = "grep -q 'Number of ports: 2' /proc/net/bonding/acp* && ip netns exec open busybox ping -c 1 -W 2 10.42.0.1";
        exec(agreed).map(drop).map_err(|error| format!("{error:#}"))
    })?;
    exec("acpctl --yes network delete wire").map(drop)
}

/// The host itself gets a bond with large packets, and a VLAN on it.
fn for_the_host(exec: &dyn Fn(&str) -> Result<String>) -> Result<()> {
    let eventually = |line: &str| wait_for(line, LIMIT, || exec(line).map(drop).map_err(|error| format!("{error:#}")));
    wait_until_released(exec)?;
    exec(
        "ip -n site link set partner mtu 9000 && ip -n site link add link partner name storage up type vlan id 41 && \
         ip -n site address add 10.43.0.1/24 dev storage",
    )?;
    // Without a gateway, the removal of any address would need a confirmation.
    exec(
        "ip link add eth9 up type veth peer name port9 netns site && ip -n site link set port9 master switch up && \
         ip address add 10.41.0.8/24 dev eth9 && ip route replace default via 10.41.0.1",
    )?;
    exec("acpctl node link set n1 eth7+eth8 --bond lacp --address 10.42.0.9/24 --mtu 9000")?;
    eventually("ip netns exec site ping -c 1 -W 2 -M do -s 8972 10.42.0.9")?;
    exec("acpctl node link set n1 acpo0.41 --address 10.43.0.9/24")?;
    eventually("ip netns exec site ping -c 1 -W 2 10.43.0.9")?;
    exec("acpctl node link reset n1 acpo0.41 && acpctl node link reset n1 eth7+eth8")?;
    wait_until_released(exec)
}
