//! The network between the nodes.

use std::process::{Command, Stdio};

use acp_dev_testkit::namespace::Namespace;
use anyhow::{Context as _, Result, bail};

use crate::member::{Member, gateway};

/// Name of the link that connects a node with the others.
pub(crate) const LINK: &str = "lab0";
/// For nodes in a virtual machine: the machine's tap in the node's namespace, and the bridge that connects it with the
/// link.
pub(crate) const TAP: &str = "machine";
const JOINT: &str = "joint";

/// Creates the namespace of the fabric with a bridge for each domain.
pub(crate) fn ensure(fabric: &Namespace, domains: u8) -> Result<()> {
    fabric.ensure()?;
    fabric.run(|| {
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("cannot let the fabric route")?;
        let links = acp_dev_testkit::namespace::links_here()?;
        for domain in 1..=domains {
            let bridge = bridge(domain);
            if !links.contains(&bridge) {
                ip(&["link", "add", &bridge, "type", "bridge", "mcast_snooping", "0"])?;
                ip(&["address", "add", &format!("{}/24", gateway(domain)), "dev", &bridge])?;
                ip(&["link", "set", &bridge, "up"])?;
            }
        }
        Ok(())
    })
}

fn bridge(domain: u8) -> String {
    format!("domain{domain}")
}

/// Connects a node with its domain, if necessary. For a node in a virtual machine, the address is configured inside the
/// machine.
pub(crate) fn connect(fabric: &Namespace, member: &Member, has_machine: bool) -> Result<()> {
    let own = member.layout.namespace();
    own.ensure()?;
    if own.links()?.iter().any(|link| link == LINK) {
        return Ok(());
    }
    let port = member.name.to_string();
    // The kernel destroys a removed namespace only when its last socket has closed. Until then, the node's previous port
    // keeps the name. The port may also vanish between the two calls, and a port that stays fails the next command.
    if fabric.links()?.contains(&port) {
        drop(fabric.run(|| ip(&["link", "delete", &port])));
    }
    let fabric_path = fabric.path().display().to_string();
    own.run(|| {
        ip(&["link", "add", LINK, "type", "veth", "peer", "name", &port, "netns", &fabric_path])?;
        if has_machine {
            ip(&["link", "add", JOINT, "type", "bridge", "mcast_snooping", "0"])?;
            ip(&["tuntap", "add", "dev", TAP, "mode", "tap"])?;
            for link in [LINK, TAP] {
                ip(&["link", "set", link, "master", JOINT])?;
                ip(&["link", "set", link, "up"])?;
            }
            return ip(&["link", "set", JOINT, "up"]);
        }
        ip(&["address", "add", &format!("{}/24", member.address()), "dev", LINK])?;
        ip(&["link", "set", LINK, "up"])
    })?;
    fabric.run(|| {
        ip(&["link", "set", &port, "master", &bridge(member.domain)])?;
        ip(&["link", "set", &port, "up"])
    })?;
    if has_machine {
        return Ok(());
    }
    own.run(|| ip(&["route", "add", "10.200.0.0/16", "via", &gateway(member.domain).to_string()]))
}

fn ip(arguments: &[&str]) -> Result<()> {
    run(Command::new("ip").args(arguments), None)
}

/// Runs a network command, optionally with text on its standard input.
pub(crate) fn run(command: &mut Command, input: Option<&str>) -> Result<()> {
    let said = format!("{command:?}");
    let mut child = command
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run {said}"))?;
    if let (Some(input), Some(mut stdin)) = (input, child.stdin.take()) {
        std::io::Write::write_all(&mut stdin, input.as_bytes()).with_context(|| said.clone())?;
    }
    let out = child.wait_with_output()?;
    if out.status.success() {
        return Ok(());
    }
    bail!("{said} ended with {}: {}", out.status, String::from_utf8_lossy(&out.stderr).trim_end())
}
