//! Addresses from the DHCP server of a physical network. BusyBox's `udhcpc` runs beside the container, so the image needs no client.

use std::{
    fs,
    io::{self, BufRead as _, BufReader},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Stdio},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use acp_wire_model::{container::Link, host_name::HostName};

use crate::{children, error::or_not, links};

/// Script that `udhcpc` runs for each event. It prints one line.
const SCRIPT: &str = "/mnt/lease";
const SCRIPT_TEXT: &str = "#!/bin/sh\necho \"$1,$ip,$mask,$router,$dns,$domain $search\"\n";

/// Time for which a start waits for leases. `dnsmasq` tests a new address for 3 s. Later, the program starts without.
const LEASE_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Clients {
    host_name: String,
    /// Links that have a client, and whether each has got its first lease.
    links: Vec<(String, bool)>,
}

static CLIENTS: Mutex<Clients> = Mutex::new(Clients { host_name: String::new(), links: Vec::new() });
static CHANGED: Condvar = Condvar::new();

fn clients() -> MutexGuard<'static, Clients> {
    CLIENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sets the name that the server gets to know.
pub(crate) fn set_host_name(host_name: String) {
    clients().host_name = host_name;
}

/// Starts the client of a link, unless it has one. It keeps trying, and renews its lease.
pub(crate) fn start(link: &Link) -> io::Result<()> {
    let mut known = clients();
    if known.links.iter().any(|(name, _has_lease)| *name == link.name) {
        return Ok(());
    } else if !Path::new("/usr/bin/busybox").exists() && !Path::new("/bin/busybox").exists() {
        return Err(io::Error::other(
            "BusyBox is not installed on this node: apt install busybox, or give a fixed address",
        ));
    } else if known.links.is_empty() {
        fs::write(SCRIPT, SCRIPT_TEXT).and_then(|()| fs::set_permissions(SCRIPT, fs::Permissions::from_mode(0o755)))?;
    }
    let mut command = Command::new("busybox");
    command.args(["udhcpc", "-f", "-T2", "-A5", "-Osearch", "-s", SCRIPT, "-i", &link.name]);
    command.arg(format!("-xhostname:{}", known.host_name)).stdout(Stdio::piped()).stderr(Stdio::null());
    let (events, link) = (children::spawn(&mut command)?.stdout.take(), link.clone());
    known.links.push((link.name.clone(), false));
    thread::Builder::new()
        .spawn(move || events.map(|events| follow(&link, BufReader::new(events).lines().map_while(Result::ok))))
        .map(drop)
}

/// Waits for the first leases. Returns the links that have none.
pub(crate) fn wait() -> Vec<String> {
    let is_waiting = |known: &mut Clients| known.links.iter().any(|(_name, has_lease)| !has_lease);
    let known = CHANGED.wait_timeout_while(clients(), LEASE_WAIT, is_waiting).unwrap_or_else(PoisonError::into_inner).0;
    known.links.iter().filter(|(_name, has_lease)| !has_lease).map(|(name, _has_lease)| name.clone()).collect()
}

fn follow(link: &Link, events: impl Iterator<Item = String>) {
    let mut present: Option<Link> = None;
    for event in events {
        let new = lease(link, &event);
        if new == present || (new.is_none() && !event.starts_with("deconfig,")) {
            continue;
        }
        let old = present.take().and_then(|old| old.address);
        if let Some(old) = old.filter(|old| new.as_ref().is_none_or(|new| new.address.as_ref() != Some(old))) {
            or_not(links::ip(&format!("address delete {old} dev {}\n", link.name)));
        }
        if let Some(Err(problem)) = new.as_ref().map(links::set) {
            eprintln!("{problem}");
        }
        present = new;
        clients()
            .links
            .iter_mut()
            .filter(|(name, _)| *name == link.name)
            .for_each(|(_name, has_lease)| *has_lease = true);
        CHANGED.notify_all();
    }
}

/// Parses a line of the script. Any host on the network may have chosen its values.
fn lease(link: &Link, event: &str) -> Option<Link> {
    let ["bound" | "renew", address, length, routers, servers, domains] = event.splitn(6, ',').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let addresses = |text: &str| {
        text.split_whitespace().filter_map(|word| Some(word.parse::<Ipv4Addr>().ok()?.to_string())).collect::<Vec<_>>()
    };
    let length = length.parse().ok().filter(|length| (1..=32).contains(length)).unwrap_or(24_u8);
    let mut search: Vec<String> =
        domains.split_whitespace().filter_map(|word| Some(word.parse::<HostName>().ok()?.to_string())).collect();
    search.dedup();
    Some(Link {
        name: link.name.clone(),
        address: Some(format!("{}/{length}", address.parse::<Ipv4Addr>().ok()?)),
        gateway: addresses(routers).into_iter().next().filter(|_| link.uses_dhcp_gateway),
        name_servers: addresses(servers),
        search,
        ..Link::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_values_of_a_lease_are_used() {
        let link = Link { name: "eth0".to_owned(), uses_dhcp: true, uses_dhcp_gateway: true, ..Link::default() };
        let found = lease(&link, "bound,10.0.0.5,16,10.0.0.1 10.0.0.2,10.0.0.3 x,lan lan a;b").expect("valid");
        assert_eq!((found.address.as_deref(), found.gateway.as_deref()), (Some("10.0.0.5/16"), Some("10.0.0.1")));
        assert_eq!(
            (found.name_servers, found.search, found.uses_dhcp),
            (vec!["10.0.0.3".to_owned()], vec!["lan".to_owned()], false)
        );
        let second = Link { uses_dhcp_gateway: false, ..link.clone() };
        assert_eq!(lease(&second, "renew,10.0.0.5,16,10.0.0.1,, ").expect("valid").gateway, None);
        for event in ["deconfig,,,,, ", "leasefail,,,,, ", "bound,10.0.0.5 dev lo,24,,, ", "bound"] {
            assert_eq!(lease(&link, event), None, "{event}");
        }
    }
}
