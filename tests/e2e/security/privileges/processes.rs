//! Permissions of every process of the node: user, groups, capabilities, sandbox, environment, open files.

use super::ORCHESTRATOR;
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
};

use acp_dev_testkit::{cgroup, mount::LoopDevice, objects, process, record::Record, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{
    AGENT, API, AUTH, BACKUP, BASE, CLUSTER, DNS, DNSMASQ, HUB, HYPERVISOR, INGRESS, MONITOR, NETWORK, SHIM, STORAGE,
    SYSTEMS, TELEMETRY, WEBAPI,
};
use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        every_process_has_its_user_and_minimal_privileges: every_process;
    }
}

const DAC_OVERRIDE: u64 = 1 << 1;
const SYS_ADMIN: u64 = 1 << 21;
const SYS_RAWIO: u64 = 1 << 17;
const NET_BIND_SERVICE: u64 = 1 << 10;
const NET_ADMIN: u64 = 1 << 12;
const NET_RAW: u64 = 1 << 13;
const TUN: &str = "/dev/net/tun";
const KVM: &str = "/dev/kvm";

/// Size of a device for a pool, twice the minimum of btrfs.
const DEVICE_BYTES: u64 = 256 << 20;

/// User of a unit's processes.
#[derive(Clone, Copy)]
enum UnitUser {
    User(u32),
    /// User of the unit's system.
    System,
}

/// Expected permissions of each process of a unit. Its child processes, like `nft` or `qemu-img`, must not have more.
struct ExpectedPrivileges {
    template: &'static str,
    who: UnitUser,
    in_group: bool,
    /// Device that it may open. The process then has the device's group.
    device: Option<&'static str>,
    capabilities: u64,
    /// Whether it has dropped its capabilities by now, except for the bounding set.
    has_given_up: bool,
    /// Whether it has a system call filter.
    is_sandboxed: bool,
}

const fn daemon(template: &'static str, user: u32) -> ExpectedPrivileges {
    let who = UnitUser::User(user);
    ExpectedPrivileges {
        template,
        who,
        in_group: true,
        device: None,
        capabilities: 0,
        has_given_up: false,
        is_sandboxed: false,
    }
}

const EXPECTED: [ExpectedPrivileges; 22] = [
    daemon("cluster", CLUSTER),
    daemon("storage", STORAGE),
    daemon("storage-worker", STORAGE),
    ExpectedPrivileges {
        capabilities: SYS_ADMIN | DAC_OVERRIDE,
        has_given_up: true,
        ..daemon("storage-mount", STORAGE)
    },
    ExpectedPrivileges { device: Some(TUN), capabilities: NET_ADMIN | NET_RAW, ..daemon("network", NETWORK) },
    ExpectedPrivileges { device: Some(KVM), ..daemon("hypervisor", HYPERVISOR) },
    daemon("hub", HUB),
    daemon("agent", AGENT),
    daemon("api", API),
    daemon("webapi", WEBAPI),
    daemon("telemetry", TELEMETRY),
    daemon("backup", BACKUP),
    ExpectedPrivileges { who: UnitUser::System, ..daemon("pipeline", 0) },
    daemon("monitor", MONITOR),
    daemon("auth", AUTH),
    daemon("orchestrator", ORCHESTRATOR),
    daemon("dns", DNS),
    ExpectedPrivileges { in_group: false, capabilities: NET_BIND_SERVICE, ..daemon("resolver", DNSMASQ) },
    daemon("ingress", INGRESS),
    ExpectedPrivileges {
        in_group: false,
        capabilities: NET_ADMIN | NET_RAW | NET_BIND_SERVICE,
        ..daemon("dnsmasq", DNSMASQ)
    },
    ExpectedPrivileges { who: UnitUser::System, in_group: false, ..daemon("vmm", 0) },
    ExpectedPrivileges {
        who: UnitUser::System,
        in_group: false,
        device: Some(KVM),
        is_sandboxed: true,
        ..daemon("qemu", 0)
    },
];

/// Processes that run occasionally for a short time.
const PASSING: ExpectedPrivileges =
    ExpectedPrivileges { in_group: false, capabilities: SYS_RAWIO | SYS_ADMIN, ..daemon("device-scan", 0) };

/// Permitted environment variables of a unit: those in the framework's README, and those that the storage service sets
/// for its workers.
const VARIABLES: [&str; 23] = [
    // Set by the shell of a pipeline.
    "PWD",
    "LC_ALL",
    "HOME",
    "ACP_MESSAGES",
    "ACP_PIPELINE",
    "PATH",
    "ACP_NODE",
    "ACP_RUN_DIR",
    "ACP_STATE_DIR",
    "ACP_LOG_DIR",
    "ACP_CONFIG_DIR",
    "ACP_BIN_DIR",
    "ACP_IDENTITIES",
    "ACP_INSTANCE",
    "ACP_LOG",
    "ACP_LOG_FORMAT",
    "ACP_GUARD_PID",
    "ACP_POOL",
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "LISTEN_PID",
    "LISTEN_FDS",
    "LISTEN_FDNAMES",
];

/// Process with its attributes from the kernel.
#[derive(Debug)]
struct ProcessInfo {
    uids: Vec<u32>,
    gids: Vec<u32>,
    groups: Vec<u32>,
    /// Effective, permitted, inheritable, ambient and bounding set.
    capabilities: [u64; 5],
    no_new_privileges: bool,
    seccomp: String,
    environment: Vec<String>,
}

impl ProcessInfo {
    fn of(pid: i32) -> Result<Self> {
        let numbers = |field: &str| -> Result<Vec<u32>> {
            process::status(pid, field)?.split_whitespace().map(|number| number.parse().context("a number")).collect()
        };
        let set = |field: &str| -> Result<u64> { Ok(u64::from_str_radix(&process::status(pid, field)?, 16)?) };
        let environment = fs::read(format!("/proc/{pid}/environ"))?;
        let names = environment.split(|byte| *byte == 0).filter(|variable| !variable.is_empty());
        let name = |variable: &[u8]| variable.split(|byte| *byte == b'=').next().unwrap_or_default().to_owned();
        Ok(Self {
            uids: numbers("Uid")?,
            gids: numbers("Gid")?,
            groups: numbers("Groups")?,
            capabilities: [set("CapEff")?, set("CapPrm")?, set("CapInh")?, set("CapAmb")?, set("CapBnd")?],
            no_new_privileges: process::status(pid, "NoNewPrivs")? == "1",
            seccomp: process::status(pid, "Seccomp")?,
            environment: names.map(|variable| String::from_utf8_lossy(&name(variable)).into_owned()).collect(),
        })
    }

    fn is(&self, uid: u32, gid: u32, groups: &[u32]) -> bool {
        self.uids.iter().all(|found| *found == uid)
            && self.gids.iter().all(|found| *found == gid)
            && self.groups == groups
    }
}

/// Returns the group that may open a device, unless the device is missing or accessible to everybody.
fn device_group(device: Option<&str>) -> Option<u32> {
    let metadata = fs::metadata(device?).ok()?;
    (metadata.permissions().mode() & 0o006 != 0o006).then_some(metadata.gid())
}

/// Checks all processes of the node, and returns their templates.
fn seen_templates(world: &World) -> Result<Vec<String>> {
    let processes = world.node.processes();
    let units: BTreeMap<String, Value> =
        world.units()?.into_iter().map(|unit| (unit["name"].as_str().unwrap_or_default().to_owned(), unit)).collect();
    let mut seen = Vec::new();
    for found in processes {
        let checked = process_is_right(&units, found.pid, &mut seen);
        // A tool may end during the check.
        if found.is_alive() {
            checked.with_context(|| process::command_line(found.pid))?;
        }
    }
    Ok(seen)
}

/// Checks all processes while a system runs. Each one must be in the table.
fn every_process(world: &World) -> Result<()> {
    world.create("priv")?;
    world.start_system("priv")?;
    world.node.run(&["pipeline", "create", "priv", "--run", "exec sleep 600"])?;
    let device = LoopDevice::new(&world.scratch("priv")?.join("disk"), DEVICE_BYTES)?;
    world.node.run(&["pool", "create", "priv", "--driver", "btrfs", "--source", &device.path, "--nodes", "n1"])?;
    // A DHCP server is replaced seconds after its network has changed, so it may be missing for a moment.
    // A wrong process ends the wait at once.
    wait_for("a process of each template", LIMIT, || match seen_templates(world) {
        Ok(seen) => match EXPECTED.iter().find(|expected| !seen.iter().any(|seen| seen == expected.template)) {
            Some(missing) => Err(format!("no process of {} was seen", missing.template)),
            None => Ok(Ok(())),
        },
        Err(wrong) => Ok(Err(wrong)),
    })??;
    guard_is_root(world)?;
    let instance = world.show("priv")?.uid.replace('-', "");
    qemu_has_only_its_own_files(world, &instance)?;
    world.node.run(&["--yes", "pipeline", "delete", "priv"])?;
    world.node.run(&["--yes", "pool", "delete", "priv"])?;
    world.stop_system("priv")?;
    world.delete("priv")
}

fn process_is_right(units: &BTreeMap<String, Value>, pid: i32, seen_templates: &mut Vec<String>) -> Result<()> {
    let seen = ProcessInfo::of(pid)?;
    for variable in &seen.environment {
        ensure!(VARIABLES.contains(&variable.as_str()), "the environment has {variable}");
    }
    match process::name(pid).as_str() {
        "acp-framework" => return framework_is_root(&seen),
        "acp-shim" => return shim_is_harmless(&seen),
        _ => {}
    }
    let unit = unit_of(pid)?;
    let entry = units.get(&unit).with_context(|| format!("there is no unit {unit}"))?;
    let template = entry["status"]["template"].as_str().context("a unit without a template")?;
    let expected = EXPECTED.iter().chain([&PASSING]).find(|expected| expected.template == template);
    let expected = expected.with_context(|| format!("template {template} is not in the table"))?;
    seen_templates.push(template.to_owned());
    let uid = match expected.who {
        UnitUser::User(uid) => uid,
        UnitUser::System => u32::try_from(entry["status"]["uid"].as_u64().context("a unit without a user")?)?,
    };
    ensure!(matches!(expected.who, UnitUser::User(_)) || uid >= SYSTEMS, "{uid} is no user of a system");
    // QEMU uses TCG if KVM does not work.
    let device = expected.device.filter(|_| template != "qemu" || process::command_line(pid).contains("-accel kvm"));
    let groups = expected.in_group.then_some(BASE).into_iter().chain(device_group(device));
    let mut groups: Vec<u32> = groups.collect();
    // The kernel lists them in ascending order.
    groups.sort_unstable();
    ensure!(seen.is(uid, uid, &groups), "not user {uid} with groups {groups:?}: {seen:?}");
    let held = if expected.has_given_up { 0 } else { expected.capabilities };
    ensure!(
        seen.capabilities == [held, held, held, held, expected.capabilities],
        "capabilities other than {:x}: {seen:x?}",
        expected.capabilities
    );
    ensure!(seen.no_new_privileges, "it can get new privileges");
    ensure!(!expected.is_sandboxed || seen.seccomp == "2", "it runs without its sandbox");
    Ok(())
}

/// Returns the unit to whose cgroup a process belongs.
fn unit_of(pid: i32) -> Result<String> {
    let folder = cgroup::of_process(pid, "pids").or_else(|_none| cgroup::of_process(pid, ""))?;
    Ok(folder.file_name().context("a group has a name")?.to_string_lossy().into_owned())
}

fn framework_is_root(seen: &ProcessInfo) -> Result<()> {
    ensure!(seen.uids == [0; 4] && seen.gids == [0; 4], "the framework is not root: {seen:?}");
    Ok(())
}

/// Checks that a shim has dropped its permissions permanently.
fn shim_is_harmless(seen: &ProcessInfo) -> Result<()> {
    ensure!(seen.is(SHIM, BASE, &[]), "a shim is {seen:?}");
    ensure!(seen.capabilities[..4] == [0; 4] && seen.no_new_privileges, "a shim may do something: {seen:x?}");
    Ok(())
}

/// The guard is outside the node's cgroups, like the host's init process.
fn guard_is_root(world: &World) -> Result<()> {
    let guard = Record::load(world.node.layout())?.context("the node was started")?.guard;
    framework_is_root(&ProcessInfo::of(guard.pid)?)
}

/// Checks the open files of QEMU: its disk, the image below it (read-only), its tap, its log, and anonymous files.
fn qemu_has_only_its_own_files(world: &World, instance: &str) -> Result<()> {
    let pid = world.node.unit_process(&format!("qemu@{instance}"))?.pid;
    let state = world.node.layout().state();
    let pool = objects::pool_dir(world.node.layout(), "default")?;
    let mut volumes = 0;
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
        let entry = entry?;
        let Ok(target) = fs::read_link(entry.path()) else { continue };
        let text = target.display().to_string();
        let is_nameless = ["socket:[", "pipe:[", "anon_inode:"].iter().any(|kind| text.starts_with(kind));
        let number = entry.file_name().to_string_lossy().into_owned();
        let is_log = target == state.join("vmm").join(instance).join("console.log");
        if is_nameless || is_log || ["/dev/null", "/dev/vhost-net", TUN, KVM].contains(&text.as_str()) {
            continue;
        }
        // QEMU 10 draws the screen there.
        if text.starts_with("/memfd:displaysurface ") {
            continue;
        }
        // The configuration for cloud-init only exists in memory.
        if text.starts_with("/memfd:seed ") && is_read_only(pid, &number)? {
            continue;
        }
        ensure!(target.starts_with(&pool), "QEMU holds {text}");
        let is_volume = target.file_name().is_some_and(|name| name.to_string_lossy().starts_with("priv"));
        ensure!(is_volume || is_read_only(pid, &number)?, "QEMU may write {text}");
        volumes += u32::from(is_volume);
    }
    ensure!(volumes >= 1, "QEMU holds no disk: the test looks at the wrong place");
    Ok(())
}

/// Returns whether the access mode of an open file is `O_RDONLY`.
fn is_read_only(pid: i32, number: &str) -> Result<bool> {
    let text = fs::read_to_string(format!("/proc/{pid}/fdinfo/{number}"))?;
    let flags = text.lines().find_map(|line| line.strip_prefix("flags:")).context("an open file has flags")?;
    Ok(u32::from_str_radix(flags.trim(), 8)? & 0o3 == 0)
}
