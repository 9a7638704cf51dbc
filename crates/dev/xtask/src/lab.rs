//! `lab`: runs several nodes on one machine, and injects faults.

use acp_dev_fixtures::qemu;
use anyhow::ensure;
use std::{
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Instant,
};

use acp_dev_lab::{ClusterRelation, Lab, Loss, Machines, Member, MemberName, Plan};
use acp_dev_testkit::{
    guard::{self, Options},
    node, objects,
};
use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};

use crate::{command::workspace, image, needs_root, node_programs::Programs, out, packages};

/// Options of `lab`.
#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// The lab's directory [default: target/lab].
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Builds ACP and starts the nodes n1, n2 ... as one cluster. Each node has the demo image, a pool and a network.
    Up {
        /// Number of nodes, without the witness; 2 beside a witness
        #[arg(long, default_value_t = 3, default_value_if("witness", "true", "2"))]
        nodes: u8,
        /// Number of domains over which the nodes are distributed
        #[arg(long, default_value_t = 1)]
        domains: u8,
        /// Number of voters: 1, 3 or 5 [default: the cluster decides]
        #[arg(long)]
        voters: Option<u8>,
        /// Adds a witness as the last node
        #[arg(long)]
        witness: bool,
        /// Leaves the nodes separate and without an image, like newly installed hosts
        #[arg(long, conflicts_with_all = ["witness", "voters", "domains"])]
        no_cluster: bool,
        /// Runs each node in a virtual machine with Debian's kernel, to test storage, networks and crashes that this
        /// host's kernel does not support
        #[arg(long)]
        vm: bool,
        /// Gives each machine an IOMMU, and PCI and USB devices for passthrough
        #[arg(long, requires = "vm")]
        devices: bool,
        /// Gives the nodes this version of QEMU from Debian's backports. Under emulation, older ones pause a guest to migrate it
        #[arg(long, value_parser = ["10"], conflicts_with = "vm")]
        qemu: Option<String>,
        #[command(flatten)]
        programs: Programs,
    },
    /// Runs a command in a node, with acpctl in its search path.
    Exec {
        node: MemberName,
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Blocks traffic between groups of nodes ('n1|n2,n3'), or in one direction ('n1>n2').
    Cut {
        groups: String,
        /// Blocks multicast only, like a switch that drops it
        #[arg(long)]
        multicast: bool,
    },
    /// Drops a share of a node's packets in each direction.
    Loss { node: MemberName, share: Loss },
    /// Drops all packets of a node.
    Silence { node: MemberName },
    /// Fills a node's disk. The first time, this restarts the node on a small disk of its own.
    DiskFull { node: MemberName },
    /// Ends every cut, loss and silence, and frees the space on full disks.
    Heal,
    /// Kills all processes of a node, like a power failure, or one unit of it.
    Kill {
        node: MemberName,
        #[arg(long)]
        unit: Option<String>,
    },
    /// Starts a node and waits until it has rejoined its cluster.
    Start {
        node: MemberName,
        /// Returns as soon as it runs, because it may need a disk or other nodes to become ready.
        #[arg(long)]
        no_wait: bool,
    },
    /// Kills all processes of a node and starts it again.
    Restart { node: MemberName },
    /// Stops all processes of a node, like a suspended machine.
    Freeze { node: MemberName },
    /// Resumes the processes of a node.
    Thaw { node: MemberName },
    /// Controls a node from inside its virtual machine.
    #[command(hide = true)]
    Inside {
        node: MemberName,
        #[command(subcommand)]
        step: Inside,
    },
    /// Stops all nodes.
    Down {
        /// Also removes the nodes' state
        #[arg(long)]
        purge: bool,
    },
}

#[derive(Debug, Subcommand)]
enum Inside {
    Up,
    Equip { image: String },
    Down,
}

pub(crate) fn run(arguments: Arguments) -> Result<ExitCode> {
    needs_root("a lab (namespaces, cgroups, users)")?;
    let dir = arguments.dir.unwrap_or_else(|| workspace().join("target/lab"));
    match arguments.action {
        Action::Up { nodes, domains, voters, witness, no_cluster, vm, devices, qemu, programs } => {
            let (nodes, has_witness) = (nodes.saturating_add(witness.into()), witness);
            let machines = if vm { Some(machines(devices)?) } else { None };
            let bin = programs.dir()?;
            up(
                &dir,
                Plan { nodes, domains, voters, has_witness, bin, second_bin: None, machines },
                &programs,
                qemu.is_some(),
                no_cluster,
            )?;
        }
        Action::Inside { node, step } => inside(Lab::open(&dir)?.member(node)?, &step)?,
        Action::Exec { node, command } => return exec(&Lab::open(&dir)?, node, &command),
        Action::Cut { groups, multicast: false } => Lab::open(&dir)?.cut(&groups)?,
        Action::Cut { groups, multicast: true } => Lab::open(&dir)?.deafen(&groups)?,
        Action::Loss { node, share } => Lab::open(&dir)?.lose(node, share)?,
        Action::Silence { node } => Lab::open(&dir)?.silence(node)?,
        Action::DiskFull { node } => fill_disk(&Lab::open(&dir)?, node)?,
        Action::Heal => Lab::open(&dir)?.heal()?,
        Action::Kill { node, unit } => Lab::open(&dir)?.kill(node, unit.as_deref())?,
        Action::Start { node, no_wait: true } => Lab::open(&dir)?.turn_on(node)?,
        Action::Start { node, no_wait: false } => start(&Lab::open(&dir)?, node)?,
        Action::Restart { node } => restart(&Lab::open(&dir)?, node)?,
        Action::Freeze { node } => Lab::open(&dir)?.freeze(node, true)?,
        Action::Thaw { node } => Lab::open(&dir)?.freeze(node, false)?,
        Action::Down { purge: true } if Lab::find(&dir)?.is_none() && Lab::forget(&dir)? => {
            out::line("the state of the nodes was removed");
        }
        Action::Down { purge } => down(Lab::open(&dir)?, purge)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the boot files for virtual machines, even if they do not exist.
fn machines(has_devices: bool) -> Result<Machines> {
    let keeper = std::env::current_exe().context("cannot find the path of this program")?;
    Ok(Machines { boot: image::vm_boot::path(kernel(has_devices)), keeper, has_devices })
}

const fn kernel(has_devices: bool) -> image::Kernel {
    if has_devices { image::Kernel::Full } else { image::Kernel::Cloud }
}

fn inside(member: &Member, step: &Inside) -> Result<()> {
    let layout = &member.layout;
    match step {
        Inside::Up => {
            // Skips the KVM test, which takes longer here than on an idle host.
            std::fs::create_dir_all(layout.etc())?;
            std::fs::write(layout.etc().join("hypervisor.toml"), "accelerator = \"kvm\"\n")?;
            guard::ensure(layout, &Options { node: member.name.to_string(), host_network: true })?;
            // Each kernel thread has the weight of all daemons together. The dozen threads of a resync would starve them on the
            // only processor, and the leases would expire.
            let (top, group) = (Path::new("/sys/fs/cgroup"), layout.name());
            std::fs::write(top.join("cgroup.subtree_control"), "+cpu")?;
            std::fs::create_dir_all(top.join(&group))?;
            std::fs::write(top.join(group).join("cpu.weight"), "600").context("cannot set the weight of the node")
        }
        Inside::Equip { image } => objects::equip(layout, image).map(drop),
        Inside::Down => guard::take_down(layout).map(drop),
    }
}

fn up(dir: &Path, plan: Plan, programs: &Programs, has_qemu_10: bool, no_cluster: bool) -> Result<()> {
    let nodes = plan.nodes;
    if stands(dir, &plan)? {
        ensure!(!has_qemu_10, "--qemu: the lab is running; take it down first");
        out::line(format_args!("the lab stands: n1 to n{nodes} in one cluster; nothing was built or changed"));
        return Ok(());
    }
    let machines = if plan.machines.is_some() { packages::MACHINES } else { &[] };
    let kernel = kernel(plan.machines.as_ref().is_some_and(|machines| machines.has_devices));
    let image = programs.ready(&[packages::NODE, machines].concat(), || image::step_with(kernel))?;
    if plan.machines.is_some() {
        out::step("kernel and first files of the machines", |note| image::vm_boot::ensure(kernel, note))?;
    }
    programs.complete()?;
    let packages = (has_qemu_10 && !qemu::is_recent()?).then(qemu::backport).transpose()?;
    let image = image.to_str().context("the image's path is no UTF-8")?;
    raise(dir, plan, (!no_cluster).then_some(image), packages.as_deref())?;
    print_next(dir, nodes);
    Ok(())
}

/// Returns whether the requested lab runs and is complete.
fn stands(dir: &Path, plan: &Plan) -> Result<bool> {
    let Some(lab) = Lab::find(dir)?.filter(|lab| lab.planned() == plan) else { return Ok(false) };
    if !lab.is_united()? {
        return Ok(false);
    }
    lab.servers().iter().try_fold(true, |all, member| Ok(all && objects::is_equipped(&member.layout)?))
}

/// Creates the missing parts of the lab. Without an image, the nodes stay separate.
fn raise(dir: &Path, plan: Plan, image: Option<&str>, packages: Option<&Path>) -> Result<()> {
    let started = Instant::now();
    let lab = Lab::plan(dir, plan)?;
    if let Some(tree) = packages {
        lab.each(|member| guard::use_packages(&member.layout, tree))?;
    }
    out::step("network", |_note| lab.wire())?;
    out::step("nodes", |note| {
        *note = format!("n1 to n{}", lab.members().len());
        lab.each(|member| lab.start(member.name))
    })?;
    let Some(image) = image else {
        return out::step("pool, zone and network on each", |_note| {
            let create = |member: &Member, kind| node::run(&member.layout, &[kind, "create", "default"]).map(drop);
            lab.each(|member| ["pool", "zone", "network"].into_iter().try_for_each(|kind| create(member, kind)))
        });
    };
    out::step("cluster", |note| {
        note.push_str(if lab.unite()? { "n1 has made it, the others have joined" } else { "there" });
        Ok(())
    })?;
    out::step("voters", |note| {
        *note = lab.wait_voters()?.names().join(", ");
        Ok(())
    })?;
    out::step("pool, network and image on each", |_note| {
        // At the same time, all nodes but one would fail to create the image.
        lab.members().iter().take(1).try_for_each(|first| lab.equip(first, image))?;
        lab.each(|member| lab.equip(member, image))
    })?;
    out::line(format_args!("ready after {}", out::seconds(started.elapsed())));
    Ok(())
}

fn print_next(dir: &Path, nodes: u8) {
    let elsewhere =
        if dir == workspace().join("target/lab") { String::new() } else { format!(" --dir {}", dir.display()) };
    out::line("\nGo on with:\n");
    let far = format!("exec n{nodes} -- acpctl --node n1 status");
    out::line(format_args!("  cargo xtask web --dir {}", dir.join("n1").display()));
    for words in ["exec n1 -- acpctl node list", &far, "cut 'n1|n2'", "heal", "down"] {
        out::line(format_args!("  cargo xtask lab{elsewhere} {words}"));
    }
}

/// Starts a node and waits until it has rejoined its cluster.
fn start(lab: &Lab, node: MemberName) -> Result<()> {
    out::step(&format!("{node} started"), |note| {
        lab.start(node)?;
        note.push_str(match lab.settle(node)? {
            ClusterRelation::Member => "it has rejoined its cluster",
            ClusterRelation::Orphan => "too few nodes run: its cluster has no quorum",
            ClusterRelation::Alone => "it is in no cluster",
        });
        Ok(())
    })
}

fn fill_disk(lab: &Lab, node: MemberName) -> Result<()> {
    if out::step(&format!("a small disk for {node}"), |note| {
        let is_new = lab.give_disk(node)?;
        note.push_str(if is_new { "its power went off for it" } else { "there" });
        Ok(is_new)
    })? {
        start(lab, node)?;
    }
    lab.fill_disk(node)
}

fn restart(lab: &Lab, node: MemberName) -> Result<()> {
    lab.kill(node, None)?;
    start(lab, node)
}

/// Returns the exit status of the command; for a signal, 128 plus its number, as shells do.
fn exec(lab: &Lab, node: MemberName, words: &[String]) -> Result<ExitCode> {
    let status = lab.command(node, words)?.status().with_context(|| format!("cannot run {}", words[0]))?;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

fn down(lab: Lab, purge: bool) -> Result<()> {
    out::step("lab taken down", |note| {
        let forced = lab.down(purge)?;
        *note = if forced.is_empty() { "in order".to_owned() } else { format!("by force: {}", forced.join("; ")) };
        Ok(())
    })?;
    out::line("all its processes, links, mounts, cgroups and namespaces are gone");
    Ok(())
}
