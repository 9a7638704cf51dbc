//! Reads the links of the host, and the files of the programs that manage them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use acp_core_network::{
    Mac,
    host_links::{
        Host, HostLink, LiveState, Manager, NOTES, PERMANENT_DIRECTORY, PREFIX, RESOLV_CONF, TRIAL_DIRECTORY, UnitFile,
        client_id_of_duid, duid_of_dhclient, ifupdown,
    },
};
use serde_json::Value;

use super::{rows, run};

/// Returns the content of a file, or nothing if it cannot be read.
pub(super) fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Lists a directory in the order of the names. A missing one is empty.
pub(super) fn entries(directory: impl AsRef<Path>) -> BTreeMap<String, PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path()))).collect()
}

/// Returns a value from a state file of networkd, like `links/2`.
pub(super) fn networkd_value(file: &str, key: &str) -> Option<String> {
    let text = text(Path::new("/run/systemd/netif").join(file));
    text.lines().find_map(|line| Some(line.strip_prefix(key)?.strip_prefix('=')?.to_owned()))
}

pub(super) async fn host() -> Result<Host, String> {
    let mut routes = rows("ip -j -4 route show table all").await?;
    routes.extend(rows("ip -j -6 route show table all").await?);
    let has_resolved = Path::new("/run/systemd/resolve/io.systemd.Resolve").exists();
    let mut host =
        Host { interfaces: interfaces(), resolv_conf: (!has_resolved).then(|| text(RESOLV_CONF)), ..Host::default() };
    for shown in rows("ip -j -d address show").await? {
        let name = shown["ifname"].as_str().unwrap_or_default();
        let mut link = link(name, &shown, &routes);
        find_manager(&host, name, &shown["ifindex"], &mut link).await;
        if has_resolved && !link.live.addresses.is_empty() {
            // It prints `Link 2 (eth0): 192.0.2.1`.
            let values = async |verb: &str| {
                let output = run(&format!("resolvectl {verb} {}", shown["ifindex"])).await.unwrap_or_default();
                output
                    .split_once("):")
                    .into_iter()
                    .flat_map(|(_link, values)| values.split_whitespace())
                    .map(str::to_owned)
                    .collect::<Vec<_>>()
            };
            link.live.dns = values("dns").await.iter().filter_map(|server| server.parse().ok()).collect();
            link.live.domains = values("domain").await;
        }
        host.links.insert(name.to_owned(), link);
    }
    read_own_files(&mut host);
    Ok(host)
}

fn link(name: &str, shown: &Value, routes: &[Value]) -> HostLink {
    let word = |value: &Value| value.as_str().map(str::to_owned);
    let (kind, directory) =
        (word(&shown["linkinfo"]["info_kind"]).unwrap_or_default(), Path::new("/sys/class/net").join(name));
    let mac = word(&shown["address"]).filter(|_| shown["link_type"] == "ether").unwrap_or_default();
    let is_permanent = text(directory.join("addr_assign_type")).trim() == "0";
    let has_hop =
        |route: &Value| route["nexthops"].as_array().is_some_and(|hops| hops.iter().any(|hop| hop["dev"] == name));
    let features = [
        (directory.join("wireless").exists(), "Wi-Fi"),
        (Path::new("/run/wpa_supplicant").join(name).exists(), "802.1X"),
        (routes.iter().any(has_hop), "a multipath route"),
    ];
    HostLink {
        permanent_mac: word(&shown["permaddr"])
            .or_else(|| is_permanent.then(|| mac.clone()))
            .filter(|_| kind.is_empty()),
        master: word(&shown["master"]),
        live: LiveState {
            mtu: shown["mtu"].as_u64().and_then(|mtu| mtu.try_into().ok()).unwrap_or_default(),
            addresses: shown["addr_info"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|address| address["scope"] == "global")
                .cloned()
                .collect(),
            routes: routes.iter().filter(|route| route["dev"] == name).cloned().collect(),
            ..LiveState::default()
        },
        unsupported: features.into_iter().find(|(is_used, _name)| *is_used).map(|(_is_used, name)| name.to_owned()),
        kind,
        mac,
        ..HostLink::default()
    }
}

async fn find_manager(host: &Host, name: &str, index: &Value, link: &mut HostLink) {
    let stanzas: String = host.interfaces.values().map(|text| ifupdown::stanzas(text, name)).collect();
    // After a rollback, networkd may still name ACP's file.
    let file = networkd_value(&format!("links/{index}"), "NETWORK_FILE").filter(|path| Path::new(path).exists());
    if let Some(path) = file {
        (link.manager, link.source) = (Manager::Networkd, source(&path).filter(|_| !path.contains("-acp-")));
        link.live.client_id = hex_bytes(&networkd_value(&format!("leases/{index}"), "CLIENTID").unwrap_or_default());
    } else if text(format!("/run/NetworkManager/devices/{index}")).contains("managed=true") {
        link.manager = Manager::NetworkManager;
        let get = async |field: &str| {
            run(&format!("nmcli --get-values {field} device show {name}")).await.unwrap_or_default()
        };
        let options = get("DHCP4").await.replace('\\', "");
        let id = options
            .split_once("dhcp_client_identifier = ")
            .and_then(|(_before, rest)| rest.split([' ', '|', '\n']).next());
        link.live.client_id = hex_bytes(id.unwrap_or_default());
        let connection = format!("connection show apath {}", get("GENERAL.CON-PATH").await.trim());
        let method = run(&format!("nmcli --get-values 802-1x.eap {connection}")).await;
        if let Ok(configured) = run(&format!("nmcli --get-values ipv4.addresses {connection}")).await {
            link.unsupported = link.unsupported.take().or_else(|| link.live.foreign_address(&configured));
        }
        link.unsupported = link
            .unsupported
            .take()
            .or(method.is_ok_and(|method| !method.trim().is_empty()).then(|| "802.1X".to_owned()));
    } else if !stanzas.is_empty() {
        link.manager = Manager::Ifupdown;
        link.unsupported = link
            .unsupported
            .take()
            .or_else(|| ifupdown::unsupported(&stanzas).or_else(|| link.live.foreign_address(&stanzas)));
        let of_dhcpcd = || Some(hex_bytes(&text("/var/lib/dhcpcd/duid"))).filter(|duid| !duid.is_empty());
        let duid = duid_of_dhclient(&text(format!("/var/lib/dhcp/dhclient.{name}.leases"))).or_else(of_dhcpcd);
        link.live.client_id =
            link.mac.parse().ok().zip(duid).map(|(Mac(mac), duid)| client_id_of_duid(mac, &duid)).unwrap_or_default();
    } else if !link.live.addresses.is_empty() && Path::new("/run/dhcpcd/pid").exists() {
        link.unsupported = Some("dhcpcd as a service for all cards".to_owned());
    }
}

fn hex_bytes(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.chars().filter_map(|digit| digit.to_digit(16)?.try_into().ok()).collect();
    digits.as_chunks::<2>().0.iter().map(|pair| pair[0] << 4 | pair[1]).collect()
}

/// Reads a file of networkd with its drop-ins.
fn source(path: &str) -> Option<(String, UnitFile)> {
    let name = Path::new(path).file_name()?.to_str()?;
    let directories = ["/usr/lib/systemd/network", TRIAL_DIRECTORY, PERMANENT_DIRECTORY];
    let drop_ins: BTreeMap<String, PathBuf> =
        directories.iter().flat_map(|directory| entries(format!("{directory}/{name}.d"))).collect();
    let drop_ins = drop_ins
        .iter()
        .filter(|(name, _path)| name.ends_with(".conf"))
        .map(|(_name, path)| format!("\n{}", text(path)));
    Some((path.to_owned(), UnitFile::parse(&(fs::read_to_string(path).ok()? + &drop_ins.collect::<String>()))))
}

/// Reads the files of ifupdown in their usual places.
pub(super) fn interfaces() -> BTreeMap<String, String> {
    let paths = entries("/etc/network/interfaces.d").into_values().chain(["/etc/network/interfaces".into()]);
    paths.filter_map(|path| Some((path.to_str()?.to_owned(), fs::read_to_string(&path).ok()?))).collect()
}

fn read_own_files(host: &mut Host) {
    for (name, path) in entries(PERMANENT_DIRECTORY) {
        let Some((link, ending)) = name.strip_prefix(PREFIX).and_then(|rest| rest.rsplit_once('.')) else { continue };
        let file = UnitFile::parse(&text(path));
        let mac = file.get("Match", "PermanentMACAddress");
        let renamed = host.links.iter().find(|(_name, card)| mac.is_some() && card.permanent_mac.as_deref() == mac);
        let link = renamed.map_or(link, |(name, _card)| name).to_owned();
        if let Some(card) = host.links.get_mut(&link).filter(|_| ending == "network") {
            card.source = file.get(NOTES, "Source").and_then(source);
        }
        match ending {
            "network" => host.files.networks.insert(link, file),
            "netdev" => host.files.devices.insert(link, file),
            _ => continue,
        };
        host.file_names.push(name);
    }
}
