//! `soak`: builds and starts tests that take too long for the gate. They load a node, or a cluster of five, and inject
//! random faults from a seed, drop packets, kill leaders, migrate guests, mix versions, and run nodes in virtual
//! machines. The tests themselves are in `tests/e2e`. The package is tested here, on Debian itself.

mod debian;
mod package;
mod postgres;
mod switch;
mod systems;
pub(crate) mod tools;
mod upgrade;
mod zfs;

use std::{
    fs,
    path::PathBuf,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};

use crate::{
    backup_worker,
    command::{cargo, command, output, run, workspace},
    image, needs_root, out, packages,
    programs::Build,
    test::{EVERYTHING, tests_python},
};

/// The available soak tests.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum SoakKind {
    /// Runs every end-to-end case once, also those that are too long for the gate, with failpoints.
    Cases,
    /// Loads one node for some minutes.
    Node,
    /// Runs five nodes with guests and a workload for some minutes.
    Cluster,
    /// Runs the cases of five nodes that lose packets or are cut off, each for some minutes.
    Loss,
    /// Runs the quorum's cases, and kills each leader several times.
    Quorum,
    /// Runs the membership cases in clusters of this version and an earlier one.
    Mixed,
    /// Migrates a guest between nodes while processes are killed, in rounds.
    Move,
    /// Runs a floating guest while its node, the leader or another node is cut off or loses power, in rounds.
    Ha,
    /// Runs the simulations of members, leases and the database with many times the seeds of the gate.
    Seeds,
    /// Checks alarms while the monitors that send them are killed, frozen and cut off, 200 times.
    Alarms,
    /// Sends messages while daemons are killed, a disk is full and a receiver is down, once.
    Messages,
    /// Runs a lab whose nodes have virtual machines, once.
    Machines,
    /// Tests networks on Debian's kernel, in virtual machines, once.
    Nets,
    /// Tests a repository and a pool on an NFS server that stops responding, in a virtual machine, once.
    Pools,
    /// Tests pools on ZFS in a virtual machine, once. The first run builds the kernel modules.
    Zfs,
    /// Tests pools on LVM in a virtual machine, once.
    Lvm,
    /// Tests a pool on CephFS in a virtual machine, once.
    Ceph,
    /// Tests snapshots, migrations, backups and failovers on shared block storage, with loop devices, once.
    Block,
    /// Tests a pool on an iSCSI LUN in two virtual machines, once.
    San,
    /// Tests a pool on Ceph RBD in two virtual machines, once.
    Rbd,
    /// Tests guests on Open vSwitch with DPDK, once.
    Switch,
    /// Passes emulated PCI and USB devices through to guests, also of another node, in virtual machines, once.
    Devices,
    /// Tests and measures the layered disks of a container, in a virtual machine, once.
    Layers,
    /// Runs PostgreSQL from a compose file through a slow first import, once.
    Postgres,
    /// Runs a Debian guest with cloud-init and SSH, also on a bridged network, and Debian's installer, once.
    Systems,
    /// Installs Windows from `--iso`, and boots it, once.
    Windows,
    /// Tests the web interface in a browser: joins, lost connections, every page, dialog and menu, daily tasks, 20,000
    /// systems.
    Web,
    /// Tests the package on Debian 12 and 13, from installation to removal.
    Package,
    /// Upgrades from an earlier commit and back on Debian 12 and 13, also with a faulty package and a power failure.
    Upgrade,
    /// Backs up and restores a guest while processes are killed and the repository is full, in rounds. Then does the same in
    /// a cluster, with migrations, lost nodes, network partitions and a repository that is away.
    Backup,
    /// Restores single files from LVM, btrfs, XFS and LUKS, once.
    Files,
    /// Imports a Debian server from an OVA and from a backup of Proxmox VE, once.
    Import,
    /// Manages objects with Terraform, OpenTofu, Ansible and a generated Python client, and signs in at an identity provider.
    Tools,
}

/// Build profile of the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Programs {
    /// Programs as they are shipped.
    Release,
    /// Programs with failpoints, which make steps fail and kill daemons between two effects.
    Debug,
}

/// Options of `soak`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Soak {
    /// The test to run
    #[arg(value_enum)]
    what: SoakKind,
    /// Duration in minutes
    #[arg(long, default_value_t = 30, value_name = "N")]
    minutes: u64,
    /// Repeats the decisions of an earlier run [default: a random seed]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Build profile of the programs
    #[arg(long, value_enum, default_value_t = Programs::Release)]
    programs: Programs,
    /// move, ha, backup: number of rounds; quorum: how often each fault hits the leader; seeds: factor for the number
    /// of seeds
    #[arg(long, default_value_t = 20, value_name = "N")]
    rounds: usize,
    /// move, ha: puts the disks on shared block storage, with loop devices in place of a SAN
    #[arg(long)]
    block: bool,
    /// windows: an installer that asks nothing, and powers the machine off when Windows is installed
    #[arg(long, value_name = "FILE", required_if_eq("what", "windows"))]
    iso: Option<PathBuf>,
    /// package: tests only this Debian release, like trixie
    #[arg(long, value_name = "NAME")]
    release: Option<String>,
    /// mixed, upgrade: the earlier version [default: the oldest one that supports the cases; upgrade: HEAD~]
    #[arg(long, value_name = "COMMIT")]
    from: Option<String>,
}

/// Every fourth round has two faults, so this makes 200 in a quarter of an hour.
const ALARM_ROUNDS: &str = "160";

/// The cases that pass in every mix of versions, each with its file.
const MIXED: [(&str, &str); 3] = [
    ("quorum::s1_", "quorum/s1_leader.rs"),
    ("quorum::s3_", "quorum/s3_joins.rs"),
    ("nodes::members_", "nodes/members.rs"),
];

/// Builds everything and runs the selected test.
pub(crate) fn soak(options: &Soak) -> Result<()> {
    needs_root("soaking a node (namespaces, cgroups, users)")?;
    packages::install(&[packages::NODE, packages::IMAGE].concat())?;
    let mut command = cargo(&["test", "--test", "e2e"]);
    command.args(EVERYTHING).env("ACP_E2E_STRICT", "1");
    if matches!(options.what, SoakKind::Cases | SoakKind::Web | SoakKind::Block | SoakKind::Windows) {
        packages::install(packages::TESTS)?;
        command.env("ACP_E2E_PYTHON", tests_python()?);
    }
    match (options.what, options.programs) {
        (SoakKind::Seeds, _) => {}
        (SoakKind::Package | SoakKind::Upgrade, Programs::Debug) => {
            out::noisy_step("programs", |_note| run(cargo(&["build", "--bins"]).args(EVERYTHING)))?;
            backup_worker::build_for(Build::Debug)?;
        }
        (
            SoakKind::Cases
            | SoakKind::Move
            | SoakKind::Ha
            | SoakKind::Backup
            | SoakKind::Files
            | SoakKind::Switch
            | SoakKind::Block
            | SoakKind::Windows
            | SoakKind::Import
            | SoakKind::Tools,
            _,
        )
        | (_, Programs::Debug) => {
            out::noisy_step("programs", |_note| run(cargo(&["build", "--bins", "--tests"]).args(EVERYTHING)))?;
            backup_worker::build_for(Build::Debug)?;
        }
        (_, Programs::Release) => {
            Build::Release.run()?;
            command.env("ACP_E2E_BIN", Build::Release.dir());
        }
    }
    image::step()?;
    if options.block || matches!(options.what, SoakKind::Block) {
        run(cargo(&["build", "--example", "loop_pool"]).args(EVERYTHING))?;
        command.env("ACP_BLOCK", "1");
    }
    let build = if options.programs == Programs::Debug { Build::Debug } else { Build::Release };
    match options.what {
        SoakKind::Cases => drop(command.args(["--", "::"])),
        SoakKind::Node => at_random(&mut command, "node", seconds(options), options),
        SoakKind::Cluster => at_random(&mut command, "cluster", seconds(options), options),
        SoakKind::Move => at_random(&mut command, "move", rounds(options), options),
        SoakKind::Ha => at_random(&mut command, "ha", rounds(options), options),
        SoakKind::Loss => drop(command.env("ACP_LOSS_SECONDS", seconds(options).to_string()).args([
            "--",
            "domain::s2_",
            "domain::s3_",
        ])),
        SoakKind::Quorum => drop(command.env("ACP_QUORUM_ROUNDS", options.rounds.to_string()).args(["--", "quorum::"])),
        SoakKind::Alarms => drop(command.env("ACP_ALARM_ROUNDS", ALARM_ROUNDS).args(["--", "soak::alarms_"])),
        SoakKind::Messages => drop(command.args(["--", "soak::messages_"])),
        SoakKind::Seeds => return seeds(options.rounds),
        SoakKind::Package => return package::soak(options.release.as_deref(), &build.dir()),
        SoakKind::Upgrade => {
            let commit = options.from.as_deref().unwrap_or("HEAD~");
            let before = match commit {
                "HEAD" => build.dir(),
                _ => out::noisy_step(&format!("the earlier version, {commit}"), |_note| earlier(commit, build))?,
            };
            return upgrade::soak(options.release.as_deref(), &before, &build.dir());
        }
        SoakKind::Backup => {
            let seed = options.seed.unwrap_or_else(drawn);
            at_random(&mut command, "backup", rounds(options), &Soak { seed: Some(seed), ..options.clone() });
            run(&mut command)?;
            command.env_remove("ACP_SOAK").env("ACP_SEED", seed.to_string());
            command.env("ACP_BACKUP_ROUNDS", options.rounds.to_string()).args(["--", "nodes::long_backups_"]);
        }
        SoakKind::Files => {
            packages::install(packages::GUEST_FILES)?;
            command.env("ACP_GUESTFS", "1").args(["--", "files::"]);
        }
        SoakKind::Import => {
            packages::install(packages::GUEST_FILES)?;
            let disk = out::step("disk of a Debian server", |note| systems::disk(&systems::FOREIGN, note))?;
            command.env("ACP_FOREIGN", disk).args(["--", "import::"]);
        }
        SoakKind::Tools => {
            command.env("ACP_TOOLS_PYTHON", tools::prepare()?).env("ACP_OIDC_MODULES", tools::identity_provider()?);
            command.args(["--", "tools::"]);
        }
        SoakKind::Machines => drop(command.env("ACP_MACHINES", "1").args(["--", "quick_start::a_lab_of_machines"])),
        SoakKind::Nets => {
            packages::install(&[packages::DISKS, &["openvswitch-switch"]].concat())?;
            command.env("ACP_NETS", "1").args(["--", "nets::"]);
        }
        SoakKind::Pools => {
            packages::install(packages::SERVER_OF_FILES)?;
            backup_worker::build_for(build)?;
            command.env("ACP_MACHINES", "1").args(["--", "pools::machines_"]);
        }
        SoakKind::Zfs => drop(command.env("ACP_ZFS", out::step("ZFS", zfs::build)?).args(["--", "pools::zfs_"])),
        SoakKind::Lvm => {
            packages::install(&["lvm2", "thin-provisioning-tools", "xfsprogs", "udev"])?;
            command.env("ACP_MACHINES", "1").args(["--", "pools::lvm_"]);
        }
        SoakKind::Ceph | SoakKind::Rbd => {
            packages::install(&["ceph-mon", "ceph-osd", "ceph-mds", "ceph-mgr", "ceph-fuse", "udev"])?;
            let case = if matches!(options.what, SoakKind::Rbd) { "pools::rbd_" } else { "pools::ceph_" };
            command.env("ACP_MACHINES", "1").args(["--", case]);
        }
        SoakKind::San => {
            packages::install(&["lvm2", "sg3-utils", "open-iscsi", "multipath-tools", "udev"])?;
            command.env("ACP_MACHINES", "1").args(["--", "pools::san_"]);
        }
        SoakKind::Block => drop(command.env("ACP_MACHINES", "1").args(["--", "pools::block_"])),
        SoakKind::Windows => {
            let iso = fs::canonicalize(options.iso.clone().unwrap_or_default()).context("cannot find the ISO image")?;
            command.env("ACP_WINDOWS", iso).args(["--", "install::windows_"]);
        }
        SoakKind::Switch => return switch::soak(&mut command),
        SoakKind::Devices => {
            packages::install(&["btrfs-progs", "pci.ids", "libusbredirhost1"])?;
            command.env("ACP_MACHINES", "1").args(["--", "passthrough::"]);
        }
        SoakKind::Layers => {
            packages::install(packages::TESTS)?;
            backup_worker::build_for(build)?;
            command.env("ACP_MACHINES", "1").args(["--", "containers::machines_"]);
        }
        SoakKind::Postgres => {
            packages::install(packages::TESTS)?;
            command.env("ACP_POSTGRES", out::step("image of PostgreSQL", postgres::image)?);
            command.args(["--", "containers::postgres_"]);
        }
        SoakKind::Systems => {
            packages::install(&["openssh-client"])?;
            let disk = out::step("disk of Debian with cloud-init", |note| systems::disk(&systems::CLOUD, note))?;
            let disc = out::step("disc with Debian's installer", systems::installer)?;
            command.env("ACP_DEBIAN", disk).env("ACP_INSTALLER", disc).args(["--", "install::debian", "lan::"]);
        }
        SoakKind::Web => {
            backup_worker::build_for(build)?;
            command.args(["--", "browser::"]);
        }
        SoakKind::Mixed => {
            let commit = options.from.clone().map_or_else(fits_the_cases, Ok)?;
            let earlier =
                out::noisy_step(&format!("the earlier version, {commit}"), |_note| earlier(&commit, Build::Debug))?;
            command.env("ACP_E2E_SECOND_BIN", earlier).arg("--").args(MIXED.map(|(cases, _file)| cases));
        }
    }
    run(&mut command)
}

/// Runs every simulation with this many times the seeds.
fn seeds(times: usize) -> Result<()> {
    for tests in [&["--test", "sim"][..], &["--test", "it", "--", "every_invariant_holds_with_every_seed"]] {
        run(cargo(&["test"]).args(EVERYTHING).args(tests).env("ACP_SIM_SEEDS", times.to_string()))?;
    }
    Ok(())
}

/// Sets the seed and the length of a test with random faults, in seconds or rounds.
fn at_random(command: &mut Command, what: &str, length: u64, options: &Soak) {
    let seed = options.seed.unwrap_or_else(drawn);
    out::line(format_args!("seed {seed}"));
    command.env("ACP_SOAK", format!("{what},{length},{seed}"));
}

fn rounds(options: &Soak) -> u64 {
    u64::try_from(options.rounds).unwrap_or(u64::MAX)
}

const fn seconds(options: &Soak) -> u64 {
    options.minutes.saturating_mul(60)
}

/// Returns the oldest version that supports today's cases: the commit that last changed them. Earlier versions lack
/// fixes that the cases check.
fn fits_the_cases() -> Result<String> {
    let files = MIXED.map(|(_cases, file)| format!("tests/e2e/{file}"));
    let found = output(command("git", &["log", "-1", "--format=%h", "--"]).args(files).current_dir(workspace()))?;
    let commit = found.trim();
    ensure!(!commit.is_empty(), "cannot find an earlier version; name a commit with --from");
    Ok(commit.to_owned())
}

/// Builds the daemons of a commit from a copy of the sources. The copy keeps its target directory, so that later runs
/// build little. Returns the directory of the programs.
fn earlier(commit: &str, profile: Build) -> Result<PathBuf> {
    let dir = workspace().join("target/mixed");
    let (tree, archive) = (dir.join("tree"), dir.join("tree.tar"));
    let id = output(command("git", &["rev-parse", "--verify", commit]).current_dir(workspace()))
        .with_context(|| format!("there is no commit {commit:?}"))?;
    let programs = dir.join(if profile == Build::Release { "target/release" } else { "target/debug" });
    let built = programs.join("commit");
    if fs::read_to_string(&built).is_ok_and(|built| built.trim() == id.trim()) {
        return Ok(programs);
    }
    drop(fs::remove_file(&built));
    if tree.exists() {
        fs::remove_dir_all(&tree).with_context(|| format!("cannot remove {}", tree.display()))?;
    }
    fs::create_dir_all(&tree).with_context(|| format!("cannot make {}", tree.display()))?;
    let mut packed = command("git", &["archive", "--format=tar", "--output"]);
    output(packed.arg(&archive).arg(commit).current_dir(workspace()))?;
    output(command("tar", &["--extract", "--touch", "--file"]).arg(&archive).arg("--directory").arg(&tree))?;
    fs::remove_file(&archive).context("cannot remove the archive")?;
    let mut build = cargo(&["build", "--bins"]);
    build.args((profile == Build::Release).then_some("--release"));
    run(build.args(EVERYTHING).current_dir(&tree).env("CARGO_TARGET_DIR", dir.join("target")))?;
    fs::write(&built, id).context("cannot record the commit that was built")?;
    Ok(programs)
}

/// Returns a random seed.
fn drawn() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.as_secs() ^ (u64::from(now.subsec_nanos()) << 32)
}
