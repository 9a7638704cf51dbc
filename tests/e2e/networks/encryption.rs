//! Encrypted overlay between two nodes whose kernels support WireGuard.

use acp_dev_fixtures::packages;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    host::{Directory, Release, xtask},
    world::LIMIT,
};

cases! {
    slow {
        an_overlay_is_encrypted: is_encrypted, needs packages::DISKS;
    }
}

/// Creates a network namespace that simulates a guest behind a port of the network's bridge. It sends a word to each
/// client that connects.
const GUEST: &str = "ip netns add guest && ip link add guest0 type veth peer name eth0 netns guest && \
                     ip link set guest0 master BRIDGE up && ip -n guest address add ADDRESS/18 dev eth0 && \
                     ip -n guest link set eth0 mtu 1300 up && \
                     (setsid ip netns exec guest busybox nc -ll -p 7007 -e busybox echo here </dev/null >/dev/null 2>&1 &)";

/// Counts unencrypted packets from the node to other nodes.
const WATCH: &str = "nft 'add table inet watch; add chain inet watch out { type filter hook output priority 0; }; \
                     add rule inet watch out udp dport 4789 oifname != acpw0 counter'";

fn is_encrypted(release: &Release) -> Result<()> {
    let dir = Directory::closed("overlay")?;
    let lab = dir.0.join("acp");
    let programs = release.bin.to_str().context("the programs' path is no UTF-8")?;
    xtask(&["lab", "up", "--vm", "--nodes", "2", "--bin-dir", programs], &lab)?;
    let exec = |node: &str, line: &str| xtask(&["lab", "exec", node, "--", "sh", "-c", line], &lab);
    exec("n1", "acpctl network create span --vni 7 --address 10.64.0.1/18")?;
    let shown: serde_json::Value = serde_json::from_str(&exec("n1", "acpctl -o json network show span")?)?;
    let bridge = shown["status"]["link"].as_str().with_context(|| format!("no bridge: {shown}"))?;
    for (node, address) in [("n1", "10.64.1.1"), ("n2", "10.64.1.2")] {
        exec(node, WATCH)?;
        exec(node, &GUEST.replace("BRIDGE", bridge).replace("ADDRESS", address))?;
    }
    let ask = "ip netns exec guest busybox timeout 3 busybox nc 10.64.1.2 7007 </dev/null";
    wait_for("the guest on the other node to answer", LIMIT, || match exec("n1", ask) {
        Ok(said) if said.trim() == "here" => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    for node in ["n1", "n2"] {
        let counted = exec(node, "nft list table inet watch")?;
        ensure!(counted.contains("counter packets 0 "), "{node} has sent in the clear: {counted}");
    }
    exec("n1", "nft flush ruleset")?;
    wait_for("the ports of mirrors to be reserved again", LIMIT, || {
        exec("n1", "nft list table ip6 acp | grep skuid").map_err(|error| error.to_string())
    })?;
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}
