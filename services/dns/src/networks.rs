//! Writes the names of each network to a file, from which the monitors of its containers answer. They need no zone.
//!
//! A file is named after the ID of its network. Its lines are `NAME ADDRESS` in lower case, the system's own name first.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::Uid;
use acp_io_rpc::{Change, Client, Mirror};
use acp_wire_model::{
    Kind, Object,
    prefix::Prefix,
    system::{NicSpec, SystemSpec, SystemState, SystemStatus},
};
use tokio::time::{Instant, sleep_until};

/// Name of the directory with the files, in the state directory.
pub(crate) const DIRECTORY: &str = "networks";

/// Time for which changes are collected. It is far shorter than the start of a container.
const GATHER: Duration = Duration::from_millis(50);

/// Pause before a failed write is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The part of an object that names depend on.
#[derive(Clone, Debug, PartialEq)]
enum Entry {
    /// A network with its IPv6 subnet.
    Network(Option<Prefix>),
    /// A system with the names that it has in all its networks. Only this node's systems are known to be off.
    System { names: Vec<String>, nics: Vec<NicSpec>, is_off: bool },
}

impl Entry {
    fn read(object: &Object) -> Option<Self> {
        if object.kind == Kind::Network {
            return Some(Self::Network(
                object.spec["address6"].as_str().and_then(|text| Prefix::of_bridge6(text).ok()),
            ));
        }
        let spec: SystemSpec = object.spec_as().ok()?;
        let state = object.status_as::<SystemStatus>().map(|status| status.state);
        Some(Self::System {
            names: [object.name.clone()]
                .into_iter()
                .chain(spec.container.hostname.map(|name| name.to_string()))
                .collect(),
            nics: spec.nics.0.into_values().collect(),
            is_off: matches!(state, Some(SystemState::Creating | SystemState::Stopped | SystemState::Failed)),
        })
    }
}

/// Keeps the files up to date. Never returns.
pub(crate) async fn keep(client: Client, directory: PathBuf) {
    let mut mirror = Mirror::new(client, vec![Kind::Network, Kind::System]).with_uids().brief();
    let (mut entries, mut due) = (BTreeMap::new(), None);
    loop {
        tokio::select! {
            change = mirror.next() => {
                let is_new = match change {
                    Change::Put(object) => {
                        Entry::read(&object).is_some_and(|entry| entries.insert(object.uid, entry.clone()) != Some(entry))
                    }
                    Change::Ended(object) | Change::Missing(object) => entries.remove(&object.uid).is_some(),
                    Change::Whole => true,
                };
                due = due.or_else(|| (is_new && mirror.is_whole()).then(|| Instant::now() + GATHER));
            }
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                due = write(&directory, &tables(&entries)).err().map(|error| {
                    tracing::warn!(%error, "cannot write the names of the networks");
                    Instant::now() + RETRY_PAUSE
                });
            }
        }
    }
}

/// Returns the files by their names. A system that is off keeps a name only if no running one has it.
fn tables(entries: &BTreeMap<Uid, Entry>) -> BTreeMap<String, String> {
    let mut lines: BTreeMap<Uid, Vec<(String, IpAddr, bool)>> = BTreeMap::new();
    for entry in entries.values() {
        let Entry::System { names, nics, is_off } = entry else { continue };
        for nic in nics {
            let Some(network) = nic.network.as_ref().and_then(|network| network.as_str().parse().ok()) else {
                continue;
            };
            let Some(Entry::Network(subnet6)) = entries.get(&network) else { continue };
            let addresses =
                [nic.address.as_deref().and_then(|text| text.parse().ok()), nic.address6(*subnet6).map(IpAddr::V6)];
            for name in names.iter().map(String::as_str).chain(nic.aliases.iter().map(|alias| alias.as_str())) {
                let own = addresses.into_iter().flatten().map(|address| (name.to_ascii_lowercase(), address, *is_off));
                lines.entry(network).or_default().extend(own);
            }
        }
    }
    let table = |lines: &[(String, IpAddr, bool)]| {
        let running: BTreeSet<&String> = lines.iter().filter(|(.., is_off)| !is_off).map(|(name, ..)| name).collect();
        let mut seen = BTreeSet::new();
        let kept = lines
            .iter()
            .filter(|(name, address, is_off)| !(*is_off && running.contains(name)) && seen.insert((name, address)));
        kept.map(|(name, address, _is_off)| format!("{name} {address}\n")).collect::<Vec<_>>().concat()
    };
    lines.iter().map(|(network, lines)| (network.to_string(), table(lines))).collect()
}

fn write(directory: &Path, tables: &BTreeMap<String, String>) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o711))?;
    for (name, table) in tables {
        acp_io_state_file::publish(&directory.join(name), table.as_bytes())?;
    }
    let mut old =
        fs::read_dir(directory)?.flatten().filter(|file| !tables.contains_key(&*file.file_name().to_string_lossy()));
    old.try_for_each(|file| fs::remove_file(file.path()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_alias_belongs_to_one_network_and_prefers_running_systems() {
        let [front, back] = [1, 2].map(Uid::from_u128);
        let system = |name: &str, network: Uid, address: &str, is_off| {
            let nic = json!({ "network": network, "address": address, "aliases": ["_App.v2", name] });
            Entry::System {
                names: vec![name.to_owned()],
                nics: vec![serde_json::from_value(nic).expect("valid")],
                is_off,
            }
        };
        let entries = [
            Entry::Network(None),
            Entry::Network(None),
            system("a", front, "10.0.0.2", false),
            system("b", front, "10.0.0.3", true),
            system("c", front, "10.0.0.4", false),
            system("d", back, "10.1.0.2", true),
        ];
        let tables = tables(&(1..).map(Uid::from_u128).zip(entries).collect());
        assert_eq!(
            tables[&front.to_string()],
            "a 10.0.0.2\n_app.v2 10.0.0.2\nb 10.0.0.3\nc 10.0.0.4\n_app.v2 10.0.0.4\n"
        );
        assert_eq!(tables[&back.to_string()], "d 10.1.0.2\n_app.v2 10.1.0.2\n");
    }
}
