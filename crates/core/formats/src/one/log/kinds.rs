//! The types of all specs in format 1.

use acp_base::{Name, Uid};
use acp_wire_model::{
    host_name::HostName, keep::Keep, machine_type::MachineType, message::Filter, peer::Peer, snapshot::FrozenVolume,
};

use super::schema::{
    Field::{self, Default, Implicit, Optional, Required},
    Type::{self, Bool, Form, FormOrNumber, List, Map, Named, Number, Struct, Text, Word},
    canonical,
};

const NAME: Type = Form(canonical::<Name>);
const NAMES: Type = List(&NAME);
const UID: Type = Form(canonical::<Uid>);
const HOST: Type = Form(canonical::<HostName>);
const SECRET: Type = Form(|text| (text != "***").then(|| text.to_owned()));
const FILTER: Type = Form(|text| Filter::parse(text).ok().map(|_filter| text.to_owned()));
const U32: Type = Number(0, u32::MAX as u64);
const U64: Type = Number(0, u64::MAX);
const PORT: Type = Number(1, 65_535);
const SECONDS: Type = Number(1, 86_400);
const FIRMWARE: Type = Word("bios uefi");
const CPU_MODEL: Type = Form(|text| one_of("host x86-64-v2 x86-64-v3 x86-64-v4", text));
const SEVERITY: Type = Word("healthy warning error");
const SCOPE: Type = Word("read operate write admin");
const KIND: Type = Word(
    "node firewall network pool share mapping registry image system pipeline zone issuer certificate ingress primary alarm \
     mute rule element upgrade window repository schedule provider user grant manifest volume snapshot service job source \
     device backup replica",
);
const NODES: Field = Optional("nodes", NAMES);
const SLOT: Field = Optional("slot", Number(1, 16));

/// Features of processors, with the oldest model that can have them.
pub(super) const CPU_FEATURES: [(&str, &str); 3] = [
    ("x86-64-v2", "vmx svm avx pdpe1gb rdrand rdseed adx erms fsrm clflushopt clwb sha-ni gfni"),
    ("x86-64-v3", "vaes vpclmulqdq avx-vnni"),
    ("x86-64-v4", "avx512vnni avx512vbmi avx512-bf16"),
];

/// The description and the tags, which every kind has.
pub(super) const NOTES: Type = Struct(&[Optional("description", Text), Optional("tags", Named(&Text))]);

/// Returns the type of the specs of a declared kind.
pub(super) fn spec(kind: &str) -> Option<Type> {
    KINDS.iter().find(|(name, _fields)| *name == kind).map(|(_name, fields)| Struct(fields))
}

const fn flag(name: &'static str) -> Field {
    Implicit(name, Bool, "false")
}

fn one_of(words: &str, text: &str) -> Option<String> {
    words.split(' ').find(|word| *word == text).map(str::to_owned)
}

/// Reads a port forwarding like `2222:22/udp`.
fn forward(text: &str) -> Option<String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let port = |text: &str| text.parse().ok().filter(|port: &u16| *port > 0);
    let (of_node, of_guest) = ports.split_once(':')?;
    let suffix = match protocol {
        "tcp" => "",
        "udp" => "/udp",
        _ => return None,
    };
    Some(format!("{}:{}{suffix}", port(of_node)?, port(of_guest)?))
}

const KINDS: [(&str, &[Field]); 27] = [
    (
        "node",
        &[Optional("maintenance", MAINTENANCE), Optional("maintenance_failure", Text), Optional("ended_turn", U64)],
    ),
    ("firewall", &[NODES, Default("rules", Named(&FIREWALL_RULE), "{}")]),
    ("network", NETWORK),
    ("pool", POOL),
    ("share", &[NODES, Default("pool", NAME, r#""default""#), Optional("size_bytes", U64)]),
    ("mapping", &[Required("devices", Named(&List(&Text))), flag("remote"), NODES]),
    ("registry", REGISTRY),
    ("image", IMAGE),
    ("system", SYSTEM),
    ("pipeline", PIPELINE),
    ("zone", ZONE),
    ("issuer", &[Default("url", Text, LETS_ENCRYPT), Optional("ca", Text), Optional("key", SECRET)]),
    ("certificate", CERTIFICATE),
    ("ingress", INGRESS),
    ("primary", &[Required("node", NAME)]),
    ("alarm", ALARM),
    ("mute", &[Optional("only", FILTER), Optional("until_ms", U64), Default("note", Text, EMPTY)]),
    ("rule", RULE),
    ("element", ELEMENT),
    ("upgrade", UPGRADE),
    ("window", WINDOW),
    ("repository", REPOSITORY),
    ("schedule", SCHEDULE),
    ("provider", PROVIDER),
    ("user", USER),
    ("grant", GRANT),
    ("manifest", &[Default("objects", Named(&Struct(&[Required("kind", KIND), Required("name", NAME)])), "{}")]),
];

const EMPTY: &str = r#""""#;
const LETS_ENCRYPT: &str = r#""https://acme-v02.api.letsencrypt.org/directory""#;

const SYSTEM: &[Field] = &[
    Required("node", NAME),
    Implicit("type", Word("vm container"), r#""vm""#),
    Default("cpus", Number(1, 255), "1"),
    Optional("cpu_max_percent", Number(10, 25_500)),
    Optional("cpu_reserve_percent", Number(10, 9_000)),
    Optional("priority", Word("low normal high")),
    Default("memory_bytes", U64, "268435456"),
    flag("hotplug"),
    flag("hugepages"),
    Optional("numa_nodes", Number(1, 8)),
    Optional("nic_queues", Number(1, 16)),
    Default("disks", Named(&DISK), "{}"),
    Default("nics", Named(&NIC), "{}"),
    Implicit("shares", Named(&Struct(&[SLOT, Optional("mount", Text), flag("read_only")])), "{}"),
    Implicit("devices", Named(&Struct(&[SLOT, Optional("mapping", NAME), Optional("class", DEVICE_CLASS)])), "{}"),
    Optional("os", Word("linux windows")),
    Optional("firmware", FIRMWARE),
    Optional("secure_boot", Bool),
    Optional("tpm", Bool),
    Optional("machine", Form(canonical::<MachineType>)),
    Optional("cpu_model", CPU_MODEL),
    Implicit("cpu_features", List(&CPU_FEATURE), "[]"),
    Optional("clock", Word("utc local")),
    Optional("time_zone", Text),
    flag("watchdog"),
    Optional("cd", NAME),
    flag("boot_from_cd"),
    Optional("cloud", CLOUD),
    Default("autostart", Bool, "false"),
    Optional("start_order", Number(0, 99)),
    flag("floating"),
    Optional("power", Word("on off")),
    Optional("made", List(&Text)),
    Optional("apart", NAME),
    Optional("together", NAME),
    Optional("only", Text),
    Optional("balance", Bool),
    Optional("command", Text),
    Optional("arguments", Text),
    Implicit("env", Map(&Text), "{}"),
    Optional("user", Text),
    Optional("workdir", Text),
    Optional("hostname", HOST),
    Implicit("hosts", Named(&Text), "{}"),
    Implicit("sysctls", Named(&Text), "{}"),
    Implicit("files", Named(&FILE), "{}"),
    Implicit("tmpfs", Named(&Struct(&[Required("mount", Text), Optional("size_bytes", U64)])), "{}"),
    flag("read_only"),
    Optional("check", Text),
    Optional("check_every_s", SECONDS),
    Optional("check_timeout_s", SECONDS),
    Optional("check_failures", Number(1, 1_000)),
    Optional("check_grace_s", SECONDS),
    Optional("stop_signal", Text),
    Optional("stop_s", SECONDS),
    flag("burst_memory"),
    flag("burst_cpus"),
    flag("layered_disks"),
    flag("hold"),
    Optional("previous_image", NAME),
    Optional("restart", Word("failure always never")),
    Optional("init", Bool),
];

const DEVICE_CLASS: Type = Word("disk lun pci usb");
const CPU_FEATURE: Type = Form(|text| CPU_FEATURES.iter().find_map(|(_model, names)| one_of(names, text)));
const CLOUD: Type =
    Struct(&[Implicit("keys", List(&Text), "[]"), Optional("password", Text), Optional("user_data", Text)]);
const FILE: Type =
    Struct(&[Required("path", Text), Required("content", Text), Optional("mode", Text), Optional("owner", Text)]);

const DISK: Type = Struct(&[
    SLOT,
    Optional("pool", NAME),
    Optional("volume", NAME),
    Optional("size_bytes", U64),
    Optional("image", NAME),
    Optional("mount", Text),
    Optional("snapshot", Form(canonical::<FrozenVolume>)),
    Optional("bus", Word("virtio sata")),
    flag("reserve"),
    Optional("restoring", NAME),
    Optional("moving_to", NAME),
    Optional("leftover_in", NAME),
]);

const NIC: Type = Struct(&[
    SLOT,
    Optional("network", NAME),
    Optional("mac", Text),
    Optional("address", Text),
    Optional("address6", Text),
    Optional("firewall", NAME),
    flag("trusted"),
    flag("default_route"),
    Implicit("forwards", Named(&Form(forward)), "{}"),
    Implicit("aliases", NAMES, "[]"),
    Optional("model", Word("virtio e1000e vhost_user")),
]);

const MAINTENANCE: Type = Struct(&[
    Required("by", Text),
    Required("action", Word("drain reboot shutdown upgrade")),
    Required("step", Word("install migrate down check restore")),
    Required("since_ms", U64),
    flag("move_all"),
    flag("stop"),
    flag("force"),
    flag("stays_drained"),
    Optional("boot", Text),
    Implicit("stopped", List(&UID), "[]"),
    Implicit("moved", List(&Struct(&[Required("system", UID), Required("to", NAME)])), "[]"),
    Optional("turn", Struct(&[Required("number", U64), Required("work", WORK)])),
]);

const WORK: Type = Struct(&[
    Optional("version", Text),
    Optional("sha256", Text),
    flag("back"),
    flag("host"),
    Default("reboot", Word("never needed always"), r#""never""#),
    flag("move_all"),
    flag("stop"),
]);

const FIREWALL_RULE: Type = Struct(&[
    Implicit("direction", Word("in out"), r#""in""#),
    Implicit("action", Word("accept drop"), r#""accept""#),
    Optional("protocol", Word("tcp udp icmp")),
    Optional("port", PORT),
    Optional("peer", Form(canonical::<Peer>)),
]);

const NETWORK: &[Field] = &[
    NODES,
    Optional("uplink", Text),
    Optional("bond", Word("active_backup lacp")),
    Implicit("at", Named(&Struct(&[Optional("uplink", Text)])), "{}"),
    Optional("trunk", NAME),
    Optional("vlan", Number(1, 4_094)),
    Optional("vni", Number(1, 16_777_215)),
    Implicit("encrypt", Bool, "true"),
    Optional("address", Text),
    Optional("address6", Text),
    Default("dhcp", Bool, "true"),
    Default("nat", Bool, "true"),
    Optional("mtu", Number(1_280, 9_216)),
    Optional("firewall", NAME),
];

const POOL: &[Field] = &[
    Default("driver", Word("directory btrfs nfs zfs lvm_thin cephfs lvm rbd"), r#""directory""#),
    NODES,
    Optional("source", Text),
    Implicit("at", Named(&Struct(&[Optional("source", Text)])), "{}"),
    flag("shared"),
    Default("reserve_bytes", U64, "268435456"),
    Optional("provision_max_percent", Number(1, 100_000)),
];

const REGISTRY: &[Field] = &[
    Required("host", Text),
    Optional("user", Text),
    Optional("password", SECRET),
    flag("insecure"),
    Optional("ca", Text),
];

const IMAGE: &[Field] = &[
    NODES,
    Required("pool", NAME),
    Required("format", Word("qcow2 raw iso oci")),
    Required("size_bytes", U64),
    Required("virtual_size_bytes", U64),
    Required("sha256", Text),
    Default("source", Text, EMPTY),
    Implicit("firmware", FIRMWARE, r#""bios""#),
    Optional("template", TEMPLATE),
];

const TEMPLATE: Type = Struct(&[
    Optional("cpus", Number(1, 255)),
    Optional("memory_bytes", U64),
    Optional("firmware", FIRMWARE),
    Optional("cpu_model", CPU_MODEL),
]);

const PIPELINE: &[Field] = &[
    NODES,
    Optional("run", Text),
    Optional("every_s", Number(1, 604_800)),
    Optional("gives", NAME),
    Default("changed_only", Bool, "false"),
    Implicit("takes", NAMES, "[]"),
    Optional("only", FILTER),
    Optional("to", SECRET),
    Default("as", Word("messages text"), r#""messages""#),
    Default("on", Bool, "true"),
    Default("start", Word("with_node by_hand"), r#""with_node""#),
    Implicit("started_ms", U64, "0"),
    Default("restart", Word("always on_failure never"), r#""always""#),
    Optional("restarts_max", Number(1, 1_000_000)),
    Optional("silent_s", Number(1, 604_800)),
    Implicit("fields", Named(&Struct(&[Optional("unit", Text), Optional("max", U64)])), "{}"),
    Optional("alive_s", Number(10, 604_800)),
    Default("environment", Named(&SECRET), "{}"),
    Optional("memory_bytes", U64),
    Optional("cpu_percent", Number(1, 100_000)),
];

const ZONE: &[Field] = &[
    NODES,
    Default("domain", HOST, r#""acp.internal""#),
    Default("public", Bool, "false"),
    Default("records", Named(&Struct(&[Required("to", Text)])), "{}"),
];

const CERTIFICATE: &[Field] = &[
    Required("host", HOST),
    Required("issued_by", Text),
    Required("chain", Text),
    Required("key", SECRET),
    Required("renew_ms", U64),
    Required("expires_ms", U64),
];

const INGRESS: &[Field] = &[
    NODES,
    Required("host", HOST),
    Default("path", Text, r#""/""#),
    Required("systems", NAMES),
    Default("port", PORT, "80"),
    Optional("tls", Text),
    Optional("issuer", NAME),
];

const ALARM: &[Field] = &[
    Required("by", U64),
    Required("rule", Text),
    Required("of", KIND),
    Required("object", Text),
    Optional("at", NAME),
    Required("severity", SEVERITY),
    Required("text", Text),
    Default("remedy", Text, EMPTY),
    Required("since_ms", U64),
    Optional("ended_ms", U64),
    Required("count", U32),
    Optional("acknowledged", Text),
    Default("told", NAMES, "[]"),
    Default("told_end", NAMES, "[]"),
];

const RULE: &[Field] = &[
    Required("of", KIND),
    Required("when", Text),
    Default("for_s", U32, "60"),
    Default("severity", SEVERITY, r#""warning""#),
    Default("text", Text, EMPTY),
    Default("remedy", Text, EMPTY),
];

const ELEMENT: &[Field] = &[
    Required("type", NAME),
    Implicit("model", Text, EMPTY),
    Implicit("serial", Text, EMPTY),
    Implicit("place", Text, EMPTY),
    Implicit("url", Text, EMPTY),
    Implicit("support_until", Text, EMPTY),
    Implicit("serves", NAMES, "[]"),
    Implicit("source", Text, EMPTY),
];

const UPGRADE: &[Field] = &[
    Required("by", Text),
    flag("automatic"),
    Required("started_ms", U64),
    Required("state", Word("running waiting paused aborted done")),
    Optional("reason", Text),
    Required("work", WORK),
    Optional("earlier_version", Text),
    Required("watch_s", U32),
    Required("nodes", Named(&UPGRADE_NODE)),
];

const UPGRADE_NODE: Type = Struct(&[
    Required("order", U32),
    Required("state", Word("waiting working watching done failed skipped")),
    Optional("from", Text),
    Optional("turn", U64),
    Implicit("old_errors", List(&Text), "[]"),
]);

const WINDOW: &[Field] = &[
    Required("at", Text),
    Default("for_s", Number(60, 86_400), "14400"),
    Implicit("days", List(&Word("mon tue wed thu fri sat sun")), "[]"),
    Required("does", List(&Word("updates reboots balance"))),
    NODES,
    flag("paused"),
];

const REPOSITORY: &[Field] =
    &[Required("location", Text), Optional("login", SECRET), Optional("key", SECRET), NODES, flag("append_only")];

const SCHEDULE: &[Field] = &[
    Required("systems", Text),
    Optional("backup", NAME),
    Optional("replicate", NAMES),
    Default("every_s", Number(60, 31_536_000), "86400"),
    Default("at", Text, r#""00:00""#),
    Default("keep", FormOrNumber(canonical::<Keep>), r#""7""#),
];

const PROVIDER: &[Field] = &[
    Optional("issuer", Text),
    Optional("client_id", Text),
    Optional("client_secret", SECRET),
    Optional("groups_claim", Text),
    Implicit("scopes", List(&Text), "[]"),
    Optional("recheck_s", SECONDS),
    Optional("grace_s", Number(5, 2_592_000)),
    Optional("second_factor", Word("optional required")),
    Optional("offline_grace_s", Number(5, 31_536_000)),
];

const USER: &[Field] = &[
    Optional("display", Text),
    Optional("may", SCOPE),
    Implicit("groups", NAMES, "[]"),
    Default("disabled", Bool, "false"),
    Optional("provider", NAME),
    Optional("login", Text),
];

const GRANT: &[Field] = &[
    Implicit("users", NAMES, "[]"),
    Implicit("groups", List(&Text), "[]"),
    Required("may", SCOPE),
    Optional("until_ms", U64),
];
