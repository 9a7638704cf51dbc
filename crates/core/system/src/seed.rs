//! Configuration for cloud-init in the guest, in the format of its data source NoCloud: files on a disk with a certain
//! label.
//!
//! The hypervisor creates this disk again for each start.
//!
//! **Invariant**: the instance ID is the identity of the system. So after a rename, a migration or a restore, cloud-init
//! sees the same instance and keeps the host keys, but a clone gets its own.

pub mod first_start;

use std::collections::BTreeMap;

use acp_base::{Name, Uid};
use acp_wire_api::network::GuestNetwork;
use acp_wire_model::system::{NicSpec, SystemSpec};
use granit_parser::{Event, Parser};
use serde_json::{Map, Value, json};

/// Label by which cloud-init finds the disk.
pub const LABEL: &str = "CIDATA";

/// Command that replaces the machine ID in a clone. Otherwise DHCP servers and logs would confuse the clone with the
/// original.
const NEW_MACHINE_ID: &str = "grep -q NO_PREVIOUS /var/lib/cloud/data/previous-instance-id || \
                              { rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup; }";

/// Command that makes Linux enable processors and memory that are added later. Debian 12 does neither by itself.
const ENABLE_ADDITIONS: &str = r#"mkdir -p /run/udev/rules.d
printf 'ACTION=="add", SUBSYSTEM=="%s", ATTR{online}=="0", ATTR{online}="1"\n' cpu memory >/run/udev/rules.d/80-acp.rules
udevadm control --reload && udevadm trigger --action=add --subsystem-match=cpu --subsystem-match=memory || true"#;

/// Metric of the routes that a guest learns by DHCP on its other interfaces. Netplan gives the first one 100.
const SECONDARY_METRIC: u32 = 200;

/// Returns the files by name. All except the operator's are JSON, which cloud-init reads as YAML. `networks` has the
/// settings of each network interface, by its slot.
pub fn files(
    name: &Name,
    uid: Uid,
    spec: &SystemSpec,
    networks: &BTreeMap<u32, GuestNetwork>,
) -> [(&'static str, String); 4] {
    let cloud = spec.vm.cloud_init.clone().unwrap_or_default();
    let about =
        json!({ "instance-id": spec.identity(uid), "local-hostname": name.host_name(), "public-keys": cloud.keys });
    let mut ours = json!({
        "bootcmd": [["cloud-init-per", "instance", "acp-machine-id", "sh", "-c", NEW_MACHINE_ID]],
        // This makes the guest's own name resolvable without a DNS server. Otherwise `sudo` and others would wait for
        // one.
        "manage_etc_hosts": "localhost",
        // Otherwise the guest would ignore interfaces and addresses that it gets after its first start.
        "updates": { "network": { "when": ["boot"] } },
    });
    if let Some(commands) = ours["bootcmd"].as_array_mut().filter(|_| spec.vm.hotplug) {
        commands.push(json!(["sh", "-c", ENABLE_ADDITIONS]));
    }
    if let Some(password) = &cloud.password {
        // Otherwise the user would have to change the password at the first login.
        (ours["password"], ours["chpasswd"]) = (json!(password), json!({ "expire": false }));
    }
    [
        ("meta-data", about.to_string()),
        ("network-config", cloud.network_config.unwrap_or_else(|| network(spec, networks).to_string())),
        ("user-data", cloud.user_data.unwrap_or_default()),
        ("vendor-data", format!("#cloud-config\n{ours}")),
    ]
}

/// First characters of user data that cloud-init accepts in addition to `#cloud-config` and scripts.
const OTHER_KINDS: [&str; 7] = [
    "#cloud-config-archive",
    "#cloud-config-jsonp",
    "#cloud-boothook",
    "#include",
    "#part-handler",
    "## template:",
    "Content-Type: multipart/",
];

/// Checks user data. If it is invalid, cloud-init only writes a line to its log, and possibly nobody can log in to the
/// guest to read it.
///
/// # Errors
/// The number of the line, and what is wrong with it.
pub fn check_user_data(text: &str) -> Result<(), String> {
    const KINDS: &str = "`#cloud-config`, or `#!` and the program that runs the script, like `#!/bin/sh`";
    let first = text.lines().next().unwrap_or_default();
    if text.is_empty() || OTHER_KINDS.iter().any(|kind| first.starts_with(kind)) {
        return Ok(());
    }
    if first.starts_with("#!") {
        // The kernel would look for a program whose name contains the carriage return.
        return match text.split('\n').next().is_some_and(|line| line.ends_with('\r')) {
            true => {
                Err("line 1: it has a Windows line ending, and the guest would not find the program: dos2unix FILE"
                    .to_owned())
            }
            false => Ok(()),
        };
    }
    if first.trim_end() != "#cloud-config" {
        let found = if first.trim().is_empty() { "it is empty".to_owned() } else { format!("it is {first:?}") };
        return Err(format!("line 1: {found}, but must be {KINDS}"));
    }
    let mut first_node = None;
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let line = error.marker().line();
            tab(text, line).unwrap_or_else(|| format!("line {line}: {}", error.info()))
        })?;
        if event.is_node() && first_node.is_none() {
            first_node = Some((matches!(event, Event::MappingStart { .. }), span.start.line()));
        }
    }
    match first_node {
        Some((false, line)) => Err(format!("line {line}: a `#cloud-config` consists of lines like `KEY: VALUE`")),
        Some((true, _)) | None => Ok(()),
    }
}

/// Checks a network configuration, for the same reason.
///
/// # Errors
/// The number of the line, and what is wrong with it.
pub fn check_network_config(text: &str) -> Result<(), String> {
    let mut has_version = false;
    for event in Parser::new_from_str(text) {
        let (event, _span) = event.map_err(|error| {
            let line = error.marker().line();
            tab(text, line).unwrap_or_else(|| format!("line {line}: {}", error.info()))
        })?;
        has_version |= matches!(event, Event::Scalar { value, .. } if value == "version" || value == "config");
    }
    if has_version { Ok(()) } else { Err("line 1: it lacks `version: 2`, so cloud-init would ignore it".to_owned()) }
}

/// Detects the most common mistake: a line that is indented with a tab, at the reported line or the next one.
fn tab(text: &str, reported: usize) -> Option<String> {
    let mut lines = text.lines().enumerate().skip(reported.saturating_sub(1)).take(2);
    let (before, _line) = lines.find(|(_, line)| line.trim_start_matches(' ').starts_with('\t'))?;
    Some(format!("line {}: it is indented with a tab, and YAML takes only spaces", before + 1))
}

/// Configures each network interface, identified by its MAC address.
fn network(spec: &SystemSpec, networks: &BTreeMap<u32, GuestNetwork>) -> Value {
    let configure = |nic: &NicSpec| Some(interface(nic.mac.as_ref()?, networks.get(&nic.slot?.get())?));
    let nics = spec.nics.0.iter().filter_map(|(name, nic)| Some((name.to_string(), configure(nic)?)));
    json!({ "version": 2, "ethernets": nics.collect::<Map<String, Value>>() })
}

/// Configures one interface. The boot waits only for the one with the default route, and only if it gets an address.
fn interface(mac: &str, network: &GuestNetwork) -> Value {
    let GuestNetwork { uses_dhcp, uses_dhcp6, is_bare, has_default_route, mtu, link } = network;
    let is_awaited =
        *has_default_route && (*uses_dhcp || *uses_dhcp6 || link.address.is_some() || link.address6.is_some());
    let mut config = json!({ "match": { "macaddress": mac }, "dhcp4": uses_dhcp, "optional": !is_awaited });
    if let Some(mtu) = mtu {
        config["mtu"] = json!(mtu);
    }
    if *uses_dhcp {
        // By default the guest sends its machine ID, and a reservation for its MAC address may not match.
        config["dhcp-identifier"] = json!("mac");
        if !has_default_route {
            config["dhcp4-overrides"] = json!({ "route-metric": SECONDARY_METRIC });
        }
    }
    if *uses_dhcp6 {
        config["dhcp6"] = json!(true);
    }
    if *is_bare {
        (config["accept-ra"], config["link-local"]) = (json!(false), json!([]));
    }
    let families = [(&link.address, &link.gateway, "0.0.0.0/0"), (&link.address6, &link.gateway6, "::/0")];
    let addresses: Vec<&String> = families.iter().filter_map(|(address, ..)| address.as_ref()).collect();
    let routes = families.iter().filter(|(address, ..)| address.is_some());
    let routes: Vec<Value> =
        routes.filter_map(|(_address, gateway, to)| Some(json!({ "to": to, "via": gateway.as_ref()? }))).collect();
    if !addresses.is_empty() {
        (config["addresses"], config["routes"]) = (json!(addresses), json!(routes));
        config["nameservers"] = json!({ "addresses": link.name_servers });
        if !link.search.is_empty() {
            config["nameservers"]["search"] = json!(link.search);
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use acp_wire_model::{
        container::Link,
        system::{CloudSpec, SlotNumber},
    };

    use super::*;

    #[test]
    fn invalid_user_data_is_rejected_with_its_line() {
        for text in [
            "",
            "#!/bin/sh\ndate",
            "#cloud-config",
            "#cloud-config\r\npackages:\r\n- nginx\r\n",
            "#cloud-config\nusers:\n  - name: ann # admin\n    sudo: [ALL=(ALL) NOPASSWD:ALL]\nruncmd:\n  - |\n    a: b\n",
            "## template: jinja\n#cloud-config\n{% if a %}",
            "#include\nhttps://host/more",
        ] {
            assert_eq!(check_user_data(text), Ok(()), "{text}");
        }
        for (text, said) in [
            ("users:\n- ann\n", "line 1: it is \"users:\", but must be `#cloud-config`"),
            ("\n#cloud-config\n", "line 1: it is empty, but must be"),
            ("# cloud-config\n", "line 1: it is \"# cloud-config\""),
            ("#cloud-config\nusers:\n  - name: ann\n\tsudo: x\n", "line 4: it is indented with a tab"),
            ("#cloud-config\na: 1\nb: [1, 2\n", "line "),
            ("#cloud-config\n\njust words\n", "line 3: a `#cloud-config` consists of"),
            ("#!/bin/sh\r\ndate\r\n", "line 1: it has a Windows line ending"),
        ] {
            let refused = check_user_data(text).expect_err(text);
            assert!(refused.starts_with(said), "{text:?}: {refused}");
        }
    }

    proptest::proptest! {
        #[test]
        fn checking_user_data_never_panics(text in "(#cloud-config\\n)?[\\PC\\n\\t]{0,200}") {
            let _any = check_user_data(&text);
        }
    }

    #[test]
    fn interfaces_get_static_addresses_and_only_one_default_route() {
        let second = interface("m", &GuestNetwork { uses_dhcp: true, mtu: Some(9000), ..GuestNetwork::default() });
        assert_eq!((&second["optional"], &second["mtu"]), (&json!(true), &json!(9000)));
        assert_eq!(second["dhcp4-overrides"]["route-metric"], 200);

        let (address, gateway) = (Some("10.0.0.9/24".into()), Some("10.0.0.1".into()));
        let link = Link { address, gateway, name_servers: vec!["10.0.0.2".into()], ..Link::default() };
        let expected = json!({
            "match": { "macaddress": "m" }, "dhcp4": false, "optional": false, "addresses": ["10.0.0.9/24"],
            "routes": [{ "to": "0.0.0.0/0", "via": "10.0.0.1" }], "nameservers": { "addresses": ["10.0.0.2"] },
        });
        assert_eq!(interface("m", &GuestNetwork { has_default_route: true, link, ..Default::default() }), expected);

        let bare = interface("m", &GuestNetwork { has_default_route: true, ..GuestNetwork::default() });
        assert_eq!(bare, json!({ "match": { "macaddress": "m" }, "dhcp4": false, "optional": true }));
    }

    #[test]
    fn cloud_init_gets_the_identity_logins_and_user_data() {
        let name: Name = "Web.1".parse().expect("a name");
        let nic = NicSpec { mac: Some("52:54:00:00:00:01".into()), slot: SlotNumber::new(1), ..NicSpec::default() };
        let cloud = CloudSpec {
            keys: vec!["ssh-ed25519 AAAA me".into()],
            password: Some("$6$salt$hash".into()),
            user_data: Some("#!/bin/sh\ndate".into()),
            network_config: None,
        };
        let spec = SystemSpec {
            nics: [("lan".parse().expect("a name"), nic)].into_iter().collect(),
            vm: acp_wire_model::system::VmSpec { cloud_init: Some(cloud), ..Default::default() },
            ..SystemSpec::on("n1".parse().expect("a name"))
        };
        let lan = GuestNetwork { uses_dhcp: true, has_default_route: true, ..GuestNetwork::default() };
        let [about, network, user, vendor] = files(&name, Uid::from_u128(7), &spec, &[(1, lan)].into());
        assert_eq!(
            about.1,
            r#"{"instance-id":"00000000-0000-0000-0000-000000000007","local-hostname":"web-1","public-keys":["ssh-ed25519 AAAA me"]}"#
        );
        let expected = r#"{"ethernets":{"lan":{"dhcp-identifier":"mac","dhcp4":true,"match":{"macaddress":"52:54:00:00:00:01"},"optional":false}},"version":2}"#;
        assert_eq!(network.1, expected);
        assert_eq!(user, ("user-data", "#!/bin/sh\ndate".to_owned()));
        assert!(vendor.1.starts_with("#cloud-config\n{\"bootcmd\":"), "{vendor:?}");
        for word in [r#""chpasswd":{"expire":false}"#, r#""password":"$6$salt$hash""#] {
            assert!(vendor.1.contains(word), "{vendor:?}");
        }
    }
}
