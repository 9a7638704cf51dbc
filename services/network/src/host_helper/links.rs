//! Applies a change of the host's links: first on trial, then for good or not at all.
//!
//! **Invariants**: nothing changes before a timer of systemd is armed, which rolls back without ACP's daemons. Until the commit,
//! the links are configured only in `/run`, so a power failure rolls back too. The commit is one atomic write of a journal.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::Duration,
};

use acp_base::sentence;
use acp_core_network::host_links::{
    Change, FileChanges, LinkFiles, Manager, NETWORKD_SETTINGS, NOTES, RESOLV_CONF, Request, TRIAL_DIRECTORY, ifupdown,
};
use acp_io_command::Command;
use acp_io_failpoint::point;
use acp_io_rpc::until;
use tokio::time::Instant;

use super::{
    inspect::{self, entries, networkd_value, text},
    rows, run,
};

/// Argument with which the timer and the boot run this program.
pub(super) const RECOVER: &str = "--recover";

/// Time after which systemd rolls a change back.
pub(crate) const ROLLBACK_AFTER: Duration = Duration::from_secs(90);

/// Name of its timer and service.
const TIMER: &str = "acp-link-rollback";

/// Directory for the lock and for the change on trial.
const DIRECTORY: &str = "/run/acp-link";
const PENDING: &str = "/run/acp-link/change.json";

/// File with the permanent files of a change, while they are being written.
const JOURNAL: &str = "/etc/systemd/network/05-acp.journal";

/// Time limit for networkd to read new files, and the pause between two checks.
const LOAD_MAX: Duration = Duration::from_secs(10);
const LOAD_PAUSE: Duration = Duration::from_millis(50);

/// Keeps the timer and the helper from changing the host at the same time.
fn lock() -> Result<File, String> {
    let locked = || -> io::Result<File> {
        fs::create_dir_all(DIRECTORY)?;
        // Other users could hold a lock on a file that they can read.
        fs::set_permissions(DIRECTORY, fs::Permissions::from_mode(0o700))?;
        let file = File::open(DIRECTORY)?;
        file.lock().map(|()| file)
    };
    locked().map_err(|error| format!("cannot lock {DIRECTORY}: {error}"))
}

/// Replaces or deletes a file durably.
fn put(path: &str, content: Option<&str>) -> Result<(), String> {
    // The files of ifupdown may have passwords, and so may the journal.
    let present = fs::metadata(path).map(|file| file.permissions().mode() & 0o777);
    let (mode, path) = (present.unwrap_or(if path == JOURNAL { 0o600 } else { 0o644 }), Path::new(path));
    let done = match content {
        Some(content) => path
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| acp_io_state_file::replace(path, content.as_bytes(), mode)),
        None if !path.exists() => Ok(()),
        None => fs::remove_file(path).and_then(|()| acp_io_state_file::sync_directory(path)),
    };
    done.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn step(name: &'static str) -> Result<(), String> {
    point(name).map_err(|injected| injected.to_string())
}

/// Runs a command whose failure changes nothing about the next steps. The checks of the service find what it has left undone.
async fn attempt(line: &str) {
    if let Err(reason) = run(line).await {
        eprintln!("{line}: {reason}");
    }
}

pub(super) async fn try_change(request: &Request) -> Result<Change, String> {
    roll_back().await?;
    let _lock = lock()?;
    let change = inspect::host().await?.change(request)?;
    if change.before == change.after {
        return Ok(change);
    }
    let program = std::env::args().next().unwrap_or_default();
    let timer = format!(
        "--quiet --collect --unit={TIMER} --timer-property=AccuracySec=1s --on-active={}",
        ROLLBACK_AFTER.as_secs()
    );
    let armed = Command::new("systemd-run").args(timer.split(' ')).args([program.as_str(), RECOVER]).run_ok().await;
    armed.map_err(|error| format!("cannot arm the rollback: {}", sentence(&error)))?;
    put(PENDING, Some(&serde_json::json!(change).to_string()))?;
    step("network.link.armed")?;
    put(&format!("/run/{}", NETWORKD_SETTINGS.0), Some(NETWORKD_SETTINGS.1))?;
    // It takes a moment to start. It leaves the links alone until their files exist.
    run("systemctl start systemd-networkd.service").await?;
    change.trial.iter().try_for_each(|(path, content)| put(path, content.as_deref()))?;
    step("network.link.written")?;
    for (link, manager) in change.after.cards_without(&change.before) {
        join_zone(link, &change.after.top(link)).await;
        release(link, manager).await?;
    }
    step("network.link.released")?;
    switch(&change.before, &change.after, &[]).await?;
    step("network.link.applied")?;
    until(Instant::now() + LOAD_MAX, LOAD_PAUSE, "networkd to load the files", || is_loaded(&change)).await?;
    for (card, _manager) in change.after.cards_without(&change.before) {
        if change.after.top(card) != *card {
            // The IPv6 routes of the previous manager outlive its addresses, and would hide those of the bridge.
            attempt(&format!("ip -6 route flush dev {card}")).await;
        }
    }
    change.resolv_conf.as_ref().map_or(Ok(()), |[_before, after]| put(RESOLV_CONF, Some(after)))?;
    Ok(change)
}

/// Checks that networkd uses the new files, and has created the links. Before that, every check would pass.
async fn is_loaded(change: &Change) -> Result<(), String> {
    let links = rows("ip -j link show").await?;
    for (name, file) in change.after.networks.iter().filter(|(name, _file)| change.links().contains(name)) {
        let link = links
            .iter()
            .find(|link| link["ifname"] == name.as_str())
            .ok_or_else(|| format!("networkd has not created {name}; the kernel may lack its module"))?;
        let master = file.get("Network", "Bond").or(file.get("Network", "Bridge"));
        let path = networkd_value(&format!("links/{}", link["ifindex"]), "NETWORK_FILE").unwrap_or_default();
        if !change.trial.contains_key(&path) {
            return Err(format!(
                "networkd does not use the new file of {name}; look for an earlier one in {TRIAL_DIRECTORY} or in /etc"
            ));
        } else if let Some(master) = master.filter(|master| link["master"] != *master) {
            return Err(format!("networkd has not made {name} a port of {master}; the kernel may lack its module"));
        }
    }
    Ok(())
}

/// Puts the new link for a card's addresses into the card's zone of firewalld.
async fn join_zone(card: &str, top: &str) {
    let Ok(zone) = run(&format!("firewall-cmd --get-zone-of-interface={card}")).await else { return };
    for scope in ["", " --permanent"] {
        attempt(&format!("firewall-cmd{scope} --zone={} --change-interface={top}", zone.trim())).await;
    }
}

/// Makes the manager of a card leave it alone, without giving up its lease.
async fn release(card: &str, manager: Manager) -> Result<(), String> {
    match manager {
        Manager::NetworkManager => run(&format!("nmcli device set {card} managed no")).await.map(drop),
        Manager::Ifupdown => {
            let of_dhcpcd = entries("/run/dhcpcd").into_iter().filter(|(name, _path)| {
                [".pid", "-4.pid", "-6.pid"].iter().any(|end| name.strip_suffix(end) == Some(card))
            });
            let of_dhclient = ["dhclient", "dhclient6"].map(|program| format!("/run/{program}.{card}.pid").into());
            for pid in
                of_dhcpcd.map(|(_name, path)| path).chain(of_dhclient).filter_map(|path| text(path).trim().parse().ok())
            {
                // The number in an old file may belong to another program by now.
                if let Some(pid) =
                    rustix::process::Pid::from_raw(pid).filter(|_| text(format!("/proc/{pid}/comm")).starts_with("dh"))
                {
                    rustix::process::kill_process(pid, rustix::process::Signal::TERM)
                        .map_err(|error| format!("cannot end the DHCP client: {error}"))?;
                }
            }
            Ok(())
        }
        Manager::Nobody | Manager::Networkd => Ok(()),
    }
}

/// Makes networkd apply the present files, and returns cards to their managers. `again` are links to configure again in any case.
async fn switch(from: &LinkFiles, to: &LinkFiles, again: &[&String]) -> Result<(), String> {
    // If a bridge is deleted first, networkd marks its card as failed, and the host has no address.
    let reloaded = run("networkctl reload").await.map(drop);
    let mut again = again.to_vec();
    for device in from.devices_without(to) {
        attempt(&format!("ip link delete {device}")).await;
        again.extend(from.networks.keys().filter(|link| from.top(link) == from.top(device)));
    }
    again.retain(|link| {
        to.networks.contains_key(*link) || from.networks.get(*link).and_then(Manager::before) == Some(Manager::Networkd)
    });
    for (card, manager) in from.cards_without(to) {
        if manager != Manager::Networkd {
            attempt(&format!("ip address flush dev {card} scope global")).await;
            // networkd has switched the kernel's own IPv6 configuration off.
            for key in ["disable_ipv6", "accept_ra", "addr_gen_mode"] {
                let path = |link: &str| format!("/proc/sys/net/ipv6/conf/{link}/{key}");
                drop(fs::write(path(card), text(path("default"))));
            }
        }
        for line in from.networks[card].all(NOTES, "Restore") {
            attempt(&format!("ip {line} dev {card}")).await;
        }
        match manager {
            Manager::Ifupdown => {
                let stanzas: String =
                    inspect::interfaces().values().map(|text| ifupdown::stanzas(text, card)).collect();
                put(&format!("{DIRECTORY}/{card}"), Some(&stanzas))?;
                // Its DHCP client must outlive this program.
                attempt(&format!("systemd-run --quiet --collect --property=KillMode=process ifup --force --interfaces={DIRECTORY}/{card} {card}")).await;
            }
            Manager::NetworkManager => attempt(&format!("nmcli device set {card} managed yes")).await,
            Manager::Nobody | Manager::Networkd => {}
        }
    }
    again.sort_unstable();
    again.dedup();
    for link in again {
        attempt(&format!("networkctl reconfigure {link}")).await;
    }
    reloaded
}

fn pending() -> Option<Change> {
    serde_json::from_str(&text(PENDING)).ok()
}

/// Completes an interrupted commit, or else undoes the change on trial.
pub(super) async fn roll_back() -> Result<(), String> {
    let _lock = lock()?;
    if Path::new(JOURNAL).exists() {
        return complete().await;
    }
    if let Some(change) = pending() {
        change.trial.keys().try_for_each(|path| put(path, None))?;
        for (link, mtu) in &change.mtus {
            attempt(&format!("ip link set mtu {mtu} dev {link}")).await;
        }
        let switched = switch(&change.after, &change.before, &Vec::from_iter(change.links())).await;
        for (card, manager) in change.before.cards_without(&change.after) {
            release(card, manager).await?;
        }
        if change.deletes_devices() {
            // For the files that have not changed, networkd 252 keeps waiting for the deleted bridge or bond.
            attempt("systemctl restart systemd-networkd.service").await;
        }
        change.resolv_conf.as_ref().map_or(Ok(()), |[before, _after]| put(RESOLV_CONF, Some(before)))?;
        // Without networkd, nothing was applied.
        drop(switched.inspect_err(|reason| eprintln!("{reason}")));
    }
    disarm().await
}

async fn disarm() -> Result<(), String> {
    put(PENDING, None)?;
    // The timer may not exist.
    drop(run(&format!("systemctl stop {TIMER}.timer")).await);
    Ok(())
}

pub(super) async fn commit() -> Result<(), String> {
    let _lock = lock()?;
    let mut change = pending().ok_or("the change was already rolled back")?;
    if !change.after.networks.is_empty() {
        run("systemctl enable systemd-networkd.service").await?;
    }
    change.commit.extend(change.resolv_conf.map(|[_before, after]| (RESOLV_CONF.to_owned(), Some(after))));
    put(JOURNAL, Some(&serde_json::json!(change.commit).to_string()))?;
    step("network.link.journal-written")?;
    complete().await
}

/// Writes the files in the journal. networkd already has their settings.
async fn complete() -> Result<(), String> {
    let files: FileChanges =
        serde_json::from_str(&text(JOURNAL)).map_err(|error| format!("cannot read {JOURNAL}: {error}"))?;
    for (path, content) in &files {
        put(path, content.as_deref())?;
        step("network.link.file-written")?;
    }
    if let Some(change) = pending() {
        change.trial.keys().try_for_each(|path| put(path, None))?;
        if files.keys().any(|path| path.starts_with("/etc/NetworkManager/")) {
            attempt("nmcli general reload conf").await;
        }
        // Otherwise networkd keeps naming the file of the trial, and the next change would not find the card's own.
        // And version 252 cannot create a device while it still has the files of a deleted one with that name.
        if change.deletes_devices()
            || change.before.cards_without(&change.after).any(|(_card, manager)| manager == Manager::Networkd)
        {
            attempt("networkctl reload").await;
        }
        disarm().await?;
    }
    put(JOURNAL, None)
}
