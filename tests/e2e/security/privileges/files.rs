//! Owner, group and mode of every file, directory and socket in the node's four directories.

use std::{
    fs,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use Owner::{Is, System};
use anyhow::{Context as _, Result, ensure};

use super::{
    AGENT, API, AUTH, BACKUP, BASE, CLUSTER, DNS, HUB, HYPERVISOR, INGRESS, MONITOR, NETWORK, NGINX, ORCHESTRATOR,
    SHIM, STORAGE, SYSTEMS, TELEMETRY, WEBAPI,
};
use crate::fixtures::world::World;

cases! {
    gate {
        every_file_has_its_owner_and_mode: every_file;
    }
}

/// Owner of a file.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Owner {
    Is(u32),
    /// User of any system.
    System,
}

impl Owner {
    fn fits(self, id: u32) -> bool {
        match self {
            Is(expected) => id == expected,
            System => id >= SYSTEMS,
        }
    }
}

/// Rule for the files at a path. The first rule with a matching pattern applies. In a pattern, `*` matches one part of
/// a path, and `**` at the end matches everything below.
struct Rule(&'static str, char, Owner, Owner, &'static [u32]);

const ROOT: Owner = Is(0);
const GROUP: Owner = Is(BASE);

/// File types are `d`, `f`, and `s` for sockets. The modes of files are those that their creators set. A closed
/// directory (0700) protects its content.
const RULES: &[Rule] = &[
    // Sockets are accessible to the group. Those of QEMU are only accessible to its system's monitor.
    Rule("run", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/storage-worker", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/storage-worker/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/backup-worker", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/backup-worker/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/backup-mount", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/backup-mount/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/storage-mount", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/storage-mount/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/host-network", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/host-network/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/share", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/share/*.sock", 's', Is(HYPERVISOR), Is(HYPERVISOR), &[0o600]),
    Rule("run/pipeline", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/pipeline/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/leases", 'd', ROOT, ROOT, &[0o711]),
    Rule("run/leases/*", 'd', System, System, &[0o700]),
    Rule("run/streams", 'd', ROOT, ROOT, &[0o711]),
    Rule("run/streams/*", 'd', System, System, &[0o700]),
    Rule("run/vmm", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/vmm/*.sock", 's', ROOT, GROUP, &[0o660]),
    Rule("run/vmm/*", 'd', ROOT, ROOT, &[0o711]),
    Rule("run/vmm/*/*.sock", 's', System, System, &[0o600]),
    // The framework identifies the senders of notifications by their processes.
    Rule("run/notify", 's', ROOT, ROOT, &[0o666, 0o777]),
    Rule("run/guard-notify", 's', ROOT, ROOT, &[0o600]),
    // Process IDs and exit statuses.
    Rule("run/units", 'd', ROOT, ROOT, &[0o755]),
    Rule("run/units/*", 'd', Is(SHIM), GROUP, &[0o755]),
    Rule("run/units/*/*", 'f', Is(SHIM), GROUP, &[0o644]),
    Rule("run/devices.json", 'f', ROOT, ROOT, &[0o644]),
    Rule("run/node.json", 'f', ROOT, ROOT, &[0o644]),
    Rule("run/framework.lock", 'f', ROOT, ROOT, &[0o644]),
    // State: each daemon has a directory that is closed to all others.
    Rule("state", 'd', ROOT, ROOT, &[0o711]),
    Rule("state/format", 'f', ROOT, ROOT, &[0o600]),
    Rule("state/framework", 'd', ROOT, ROOT, &[0o700]),
    Rule("state/framework/**", '*', ROOT, ROOT, &[]),
    Rule("state/cluster", 'd', Is(CLUSTER), Is(CLUSTER), &[0o700]),
    Rule("state/cluster/**", '*', Is(CLUSTER), Is(CLUSTER), &[]),
    Rule("state/storage", 'd', Is(STORAGE), Is(STORAGE), &[0o700]),
    Rule("state/storage/jobs/*", 'f', Is(STORAGE), Is(STORAGE), &[0o600]),
    // Guests own the files in shares. The parent directory is closed.
    Rule("state/storage/pools/*/shares/*/**", '*', System, System, &[]),
    Rule("state/storage/**", '*', Is(STORAGE), Is(STORAGE), &[]),
    Rule("state/storage-worker", 'd', Is(STORAGE), Is(STORAGE), &[0o700]),
    Rule("state/storage-worker/**", '*', Is(STORAGE), Is(STORAGE), &[]),
    // Guests that are being restored connect to sockets there.
    Rule("state/backup", 'd', Is(BACKUP), Is(BACKUP), &[0o711]),
    Rule("state/backup/**", '*', Is(BACKUP), Is(BACKUP), &[]),
    Rule("state/backup-worker", 'd', Is(BACKUP), Is(BACKUP), &[0o700]),
    Rule("state/backup-worker/**", '*', Is(BACKUP), Is(BACKUP), &[]),
    Rule("state/hypervisor", 'd', Is(HYPERVISOR), Is(HYPERVISOR), &[0o700]),
    Rule("state/hypervisor/**", '*', Is(HYPERVISOR), Is(HYPERVISOR), &[]),
    Rule("state/hub", 'd', Is(HUB), Is(HUB), &[0o700]),
    Rule("state/hub/*.key", 'f', Is(HUB), Is(HUB), &[0o600]),
    Rule("state/hub/**", '*', Is(HUB), Is(HUB), &[]),
    Rule("state/agent", 'd', Is(AGENT), Is(AGENT), &[0o700]),
    Rule("state/agent/*.key", 'f', Is(AGENT), Is(AGENT), &[0o600]),
    Rule("state/agent/**", '*', Is(AGENT), Is(AGENT), &[]),
    Rule("state/api", 'd', Is(API), Is(API), &[0o700]),
    Rule("state/api/**", '*', Is(API), Is(API), &[]),
    Rule("state/webapi", 'd', Is(WEBAPI), Is(WEBAPI), &[0o700]),
    Rule("state/webapi/*.pem", 'f', Is(WEBAPI), Is(WEBAPI), &[0o600]),
    Rule("state/webapi/**", '*', Is(WEBAPI), Is(WEBAPI), &[]),
    Rule("state/telemetry", 'd', Is(TELEMETRY), Is(TELEMETRY), &[0o700]),
    Rule("state/telemetry/**", '*', Is(TELEMETRY), Is(TELEMETRY), &[]),
    Rule("state/pipeline", 'd', ROOT, ROOT, &[0o711]),
    Rule("state/pipeline/*", 'd', System, System, &[0o700]),
    Rule("state/pipeline/*/**", '*', System, System, &[]),
    Rule("state/import", 'd', ROOT, ROOT, &[0o711]),
    Rule("state/import/*", 'd', System, System, &[0o700]),
    Rule("state/import/*/**", '*', System, System, &[]),
    Rule("state/orchestrator", 'd', Is(ORCHESTRATOR), Is(ORCHESTRATOR), &[0o700]),
    Rule("state/orchestrator/**", '*', Is(ORCHESTRATOR), Is(ORCHESTRATOR), &[]),
    Rule("state/auth", 'd', Is(AUTH), Is(AUTH), &[0o700]),
    Rule("state/auth/**", '*', Is(AUTH), Is(AUTH), &[]),
    Rule("state/monitor", 'd', Is(MONITOR), Is(MONITOR), &[0o700]),
    Rule("state/monitor/**", '*', Is(MONITOR), Is(MONITOR), &[]),
    Rule("state/root.key", 'f', ROOT, ROOT, &[0o600]),
    // The directory can be entered but not listed. dnsmasq, which has a different user, reads MAC addresses, IP
    // addresses and names of systems below it. The incarnation is the number of starts.
    Rule("state/network", 'd', Is(NETWORK), Is(NETWORK), &[0o711]),
    Rule("state/network/incarnation", 'f', Is(NETWORK), Is(NETWORK), &[0o600, 0o644]),
    Rule("state/network/dhcp", 'd', Is(NETWORK), Is(NETWORK), &[0o755]),
    Rule("state/network/dhcp/*", 'd', Is(NETWORK), Is(NETWORK), &[0o755]),
    Rule("state/network/dhcp/*/*", 'f', Is(NETWORK), Is(NETWORK), &[0o644]),
    Rule("state/network/forwarding.json", 'f', Is(NETWORK), Is(NETWORK), &[0o600]),
    Rule("state/network/protected-hosts.json", 'f', Is(NETWORK), Is(NETWORK), &[0o600]),
    Rule("state/network/tunnel.key", 'f', Is(NETWORK), Is(NETWORK), &[0o600]),
    Rule("state/network/uplinks.json", 'f', Is(NETWORK), Is(NETWORK), &[0o600]),
    Rule("state/network/has-links", 'f', Is(NETWORK), Is(NETWORK), &[0o600, 0o644]),
    Rule("state/network/jobs", 'd', Is(NETWORK), Is(NETWORK), &[0o700]),
    Rule("state/network/jobs/*", 'f', Is(NETWORK), Is(NETWORK), &[0o600]),
    // The same for the files of the DNS servers and of nginx.
    Rule("state/dns", 'd', Is(DNS), Is(DNS), &[0o711]),
    Rule("state/dns/networks", 'd', Is(DNS), Is(DNS), &[0o711]),
    Rule("state/dns/networks/*", 'f', Is(DNS), Is(DNS), &[0o644]),
    Rule("state/dns/*", 'f', Is(DNS), Is(DNS), &[0o600, 0o644]),
    Rule("state/ingress", 'd', Is(INGRESS), Is(INGRESS), &[0o711]),
    // nginx reads these files as a member of the group.
    Rule("state/ingress/certificates", 'd', Is(INGRESS), Is(INGRESS), &[0o750]),
    Rule("state/ingress/certificates/*", 'd', Is(INGRESS), Is(INGRESS), &[0o750]),
    Rule("state/ingress/certificates/*/*", 'f', Is(INGRESS), Is(INGRESS), &[0o640]),
    Rule("state/ingress/peer.key", 'f', Is(INGRESS), Is(INGRESS), &[0o640]),
    Rule("state/ingress/*", 'f', Is(INGRESS), Is(INGRESS), &[0o600, 0o644]),
    Rule("state/nginx", 'd', Is(NGINX), Is(NGINX), &[0o700]),
    Rule("state/nginx/**", '*', Is(NGINX), Is(NGINX), &[]),
    Rule("state/vmm", 'd', ROOT, ROOT, &[0o711]),
    Rule("state/vmm/*", 'd', System, System, &[0o700]),
    Rule("state/vmm/*/console.log", 'f', System, System, &[0o600]),
    Rule("state/vmm/*/**", '*', System, System, &[]),
    Rule("state/containers", 'd', ROOT, ROOT, &[0o711]),
    Rule(CONTAINERS, 'd', System, System, &[0o700]),
    // Shims write the logs, and root writes the one of the guard. The directory is closed to users outside the group.
    Rule("log", 'd', Is(SHIM), GROUP, &[0o750]),
    Rule("log/guard.log", 'f', ROOT, ROOT, &[0o640, 0o644]),
    Rule("log/framework.log", 'f', ROOT, ROOT, &[0o640, 0o644]),
    Rule("log/*", 'f', Is(SHIM), GROUP, &[0o640]),
    // The configuration contains no secrets.
    Rule("etc", 'd', ROOT, ROOT, &[0o755]),
    Rule("etc/*", 'f', ROOT, ROOT, &[0o644]),
];

/// Directories of containers and of the content of their images. Owners and modes inside are those of the images.
const CONTAINERS: &str = "state/containers/*";

/// Permissions of other users to read a file, and to enter a directory.
const OTHERS_READ: u32 = 0o004;
const OTHERS_PASS: u32 = 0o001;
const OTHERS_WRITE: u32 = 0o002;

/// Files that every user of the host can read. No other files of the state directory and no logs are readable.
const PUBLIC: &[&str] = &[
    "state/backup/incarnation",
    "state/network/dhcp",
    "state/network/incarnation",
    "state/network/has-links",
    "state/dns/",
    "state/ingress/",
];

fn every_file(world: &World) -> Result<()> {
    world.create("files")?;
    world.start_system("files")?;
    let layout = world.node.layout();
    let places = [("run", layout.run()), ("state", layout.state()), ("log", layout.log()), ("etc", layout.etc())];
    let (mut wrong, mut count) = (Vec::new(), 0);
    for (name, path) in &places {
        walk(&fs::canonicalize(path)?, Path::new(name), true, &mut count, &mut wrong)?;
    }
    ensure!(wrong.is_empty(), "{} of {count} have a wrong owner or mode:\n{}", wrong.len(), wrong.join("\n"));
    ensure!(count > RULES.len(), "only {count} files were seen");
    world.stop_system("files")?;
    world.delete("files")
}

/// Checks a path and everything below it. `is_reached` tells whether every user can enter the directory.
fn walk(path: &Path, shown: &Path, is_reached: bool, count: &mut usize, wrong: &mut Vec<String>) -> Result<()> {
    // The file was deleted in the meantime.
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    *count += 1;
    wrong.extend(
        faults(shown, &metadata, is_reached).into_iter().map(|fault| format!("    {}: {fault}", shown.display())),
    );
    if metadata.is_dir() && !fits(CONTAINERS, &shown.display().to_string()) {
        let is_reached = is_reached && metadata.mode() & OTHERS_PASS != 0;
        let entries: Vec<PathBuf> = fs::read_dir(path)?.filter_map(|entry| Some(entry.ok()?.path())).collect();
        for entry in entries {
            let name = entry.file_name().context("an entry has a name")?;
            walk(&entry, &shown.join(name), is_reached, count, wrong)?;
        }
    }
    Ok(())
}

fn faults(shown: &Path, metadata: &fs::Metadata, is_reached: bool) -> Vec<String> {
    let text = shown.display().to_string();
    let (mode, kind) = (metadata.mode() & 0o7777, kind(metadata));
    let found = format!("{kind} {}:{} {mode:04o}", metadata.uid(), metadata.gid());
    let Some(rule) = RULES.iter().find(|rule| fits(rule.0, &text)) else {
        return vec![format!("no rule matches this file ({found})")];
    };
    let Rule(pattern, of_kind, uid, gid, modes) = rule;
    let mut faults = Vec::new();
    let is_owned = uid.fits(metadata.uid()) && gid.fits(metadata.gid());
    if !is_owned || ![kind, '*'].contains(of_kind) || !(modes.is_empty() || modes.contains(&mode)) {
        faults.push(format!("{found} and not {of_kind} {uid:?}:{gid:?} {modes:?} ({pattern})"));
    }
    if mode & 0o7000 != 0 {
        faults.push(format!("{found} has bits beyond read, write, execute"));
    }
    // Every guest of a share writes to it as another user. They get it as a descriptor, and nobody else can reach it.
    let is_closed_share = fits("state/storage/pools/*/shares/*", &text) && !is_reached;
    if kind != 's' && mode & OTHERS_WRITE != 0 && !is_closed_share {
        faults.push(format!("{found} can be written by everybody"));
    }
    let is_closed_place = text.starts_with("state/") || text.starts_with("log/");
    let is_public = PUBLIC.iter().any(|public| text.starts_with(public));
    if is_closed_place && is_reached && !is_public && mode & OTHERS_READ != 0 {
        faults.push(format!("{found} can be read by everybody"));
    }
    faults
}

fn kind(metadata: &fs::Metadata) -> char {
    match metadata.file_type() {
        kind if kind.is_dir() => 'd',
        kind if kind.is_file() => 'f',
        kind if kind.is_socket() => 's',
        _ => '?',
    }
}

/// Returns whether a pattern matches a path.
fn fits(pattern: &str, path: &str) -> bool {
    if let Some(above) = pattern.strip_suffix("/**") {
        let parts = above.split('/').count();
        let head: Vec<&str> = path.split('/').take(parts).collect();
        return path.split('/').count() > parts && fits(above, &head.join("/"));
    }
    let same = |(pattern, part): (&str, &str)| match pattern.split_once('*') {
        Some((head, tail)) => part.len() >= head.len() + tail.len() && part.starts_with(head) && part.ends_with(tail),
        None => pattern == part,
    };
    pattern.split('/').count() == path.split('/').count() && pattern.split('/').zip(path.split('/')).all(same)
}
