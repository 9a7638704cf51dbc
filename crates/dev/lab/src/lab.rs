//! A lab with all its nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use acp_dev_testkit::{
    guard::{self, Options},
    line,
    namespace::Namespace,
    node, objects,
};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::{
    disk,
    disturbance::{Disturbances, Loss, parse_cut},
    fabric,
    member::{DOMAINS_MAX, MEMBERS_MAX, Member, MemberName},
    node_vm::{self, Machines},
};

/// Maximum number of voters in a cluster, which is also the default if there are enough nodes.
pub(crate) const VOTERS_MAX: u8 = 5;

/// Configuration of a lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Number of nodes, called n1, n2 and so on.
    pub nodes: u8,
    /// Number of domains. The nodes are assigned to them in turn.
    pub domains: u8,
    /// Number of voters; `None` if the cluster decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<u8>,
    /// Whether the last node is a witness.
    #[serde(default)]
    pub has_witness: bool,
    /// Directory with the programs of the nodes.
    pub bin: PathBuf,
    /// Directory with the programs of every second node, if these use another version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_bin: Option<PathBuf>,
    /// Virtual machines for the nodes, one for each server; `None` if they run on the kernel of this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machines: Option<Machines>,
}

impl Plan {
    fn check(&self) -> Result<()> {
        ensure!((1..=MEMBERS_MAX).contains(&self.nodes), "a lab has 1 to {MEMBERS_MAX} nodes");
        ensure!(!self.has_witness || self.nodes > 1, "a witness needs a server");
        let domains = 1..=DOMAINS_MAX.min(self.nodes);
        ensure!(domains.contains(&self.domains), "{} nodes are in 1 to {} domains", self.nodes, domains.end());
        let odd = self.voters.is_none_or(|voters| [1, 3, VOTERS_MAX].contains(&voters) && voters <= self.nodes);
        ensure!(odd, "a cluster of {} nodes has 1, 3 or {VOTERS_MAX} voters, and no more than nodes", self.nodes);
        Ok(())
    }

    /// Returns the final number of voters: an odd number, not larger than the number of nodes.
    pub fn voters(&self) -> u8 {
        let odd = self.nodes - u8::from(self.nodes.is_multiple_of(2));
        self.voters.unwrap_or(VOTERS_MAX).min(odd)
    }
}

/// File with the lab's record while the lab exists, and after it was taken down without deleting the data of the nodes.
const STANDING: &str = "lab.json";
const KEPT: &str = "kept.json";

/// Record of a lab in its directory.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    plan: Plan,
    disturbances: Disturbances,
}

fn read(path: &Path) -> Result<Option<Record>> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display())).map(Some),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// A lab in a directory.
#[derive(Debug)]
pub struct Lab {
    dir: PathBuf,
    members: Vec<Member>,
    record: Record,
}

impl Lab {
    /// Opens the lab in this directory, or creates one with this configuration if there is none.
    pub fn plan(dir: &Path, plan: Plan) -> Result<Self> {
        plan.check()?;
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        if plan.machines.is_some() {
            node_vm::make_key(dir)?;
        }
        if let Some(present) = Self::find(dir)? {
            ensure!(
                present.record.plan == plan,
                "there is a lab in {} with {} nodes in {} domains; take it down first",
                dir.display(),
                present.record.plan.nodes,
                present.record.plan.domains
            );
            return Ok(present);
        }
        if let Some(kept) = read(&dir.join(KEPT))? {
            let Plan { nodes, domains, .. } = kept.plan;
            ensure!(
                (nodes, domains) == (plan.nodes, plan.domains),
                "the nodes in {} have the addresses and members of a lab with {nodes} nodes in {domains} domains; ask for the same, or \
                 end what they keep with: lab down --purge",
                dir.display()
            );
        }
        let lab = Self::with(dir, Record { plan, disturbances: Disturbances::default() })?;
        lab.save()?;
        Ok(lab)
    }

    /// Opens the lab in this directory.
    pub fn open(dir: &Path) -> Result<Self> {
        Self::find(dir)?.with_context(|| format!("there is no lab in {}; `lab up` makes one", dir.display()))
    }

    /// Opens the lab in this directory, if there is one.
    pub fn find(dir: &Path) -> Result<Option<Self>> {
        read(&dir.join(STANDING))?.map(|record| Self::with(dir, record)).transpose()
    }

    /// Deletes the data of the nodes of a lab that was taken down. Returns false if there is nothing to delete.
    pub fn forget(dir: &Path) -> Result<bool> {
        let is_kept = dir.join(KEPT).exists();
        if is_kept {
            fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        }
        Ok(is_kept)
    }

    fn with(dir: &Path, record: Record) -> Result<Self> {
        let dir = fs::canonicalize(dir).with_context(|| format!("cannot resolve {}", dir.display()))?;
        let member = |number: u8| {
            let domain = (number - 1) % record.plan.domains + 1;
            let second = record.plan.second_bin.as_ref().filter(|_bin| number.is_multiple_of(2));
            let (name, bin) = (MemberName::number(number), second.unwrap_or(&record.plan.bin));
            // A node has programs of its own if there is a directory with its name.
            let own = Some(bin.join(name.to_string())).filter(|own| own.is_dir());
            Member::new(&dir, own.as_ref().unwrap_or(bin), name, domain)
        };
        let members = (1..=record.plan.nodes).map(member).collect::<Result<_>>()?;
        Ok(Self { dir, members, record })
    }

    fn save(&self) -> Result<()> {
        let (path, aside) = (self.dir.join(STANDING), self.dir.join("lab.json.new"));
        fs::write(&aside, serde_json::to_vec_pretty(&self.record)?)?;
        fs::rename(&aside, &path).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the configuration.
    pub const fn planned(&self) -> &Plan {
        &self.record.plan
    }

    /// Returns the nodes in order.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the nodes that can run systems.
    pub fn servers(&self) -> &[Member] {
        &self.members[..self.members.len() - usize::from(self.record.plan.has_witness)]
    }

    /// Whether this node only votes.
    pub fn is_witness(&self, member: &Member) -> bool {
        self.servers().iter().all(|server| server.name != member.name)
    }

    /// Returns the node with this name.
    pub fn member(&self, name: MemberName) -> Result<&Member> {
        let found = self.members.iter().find(|member| member.name == name);
        found.with_context(|| format!("there is no {name} in this lab; it has n1 to n{}", self.members.len()))
    }

    /// Returns the namespace of the fabric. Its name is derived from the directory, like those of the nodes.
    pub fn fabric(&self) -> Result<Namespace> {
        let layout = acp_dev_testkit::Layout::new(&self.dir, &self.record.plan.bin)?;
        Ok(Namespace::named(&format!("{}-lab", layout.name())))
    }

    /// Creates the network: a namespace for each node, connected with its domain.
    pub fn wire(&self) -> Result<()> {
        let fabric = self.fabric()?;
        fabric::ensure(&fabric, self.record.plan.domains)?;
        self.members.iter().try_for_each(|member| fabric::connect(&fabric, member, self.machines(member).is_some()))?;
        self.each(|member| self.disturb_one(member))
    }

    /// Starts a node, if it is not running, and waits until it is ready. The network must exist.
    pub fn start(&self, name: MemberName) -> Result<()> {
        self.turn_on(name)?;
        let layout = &self.member(name)?.layout;
        node::wait_recovered(layout).with_context(|| format!("see {}", layout.log().display()))
    }

    /// Starts a node without waiting until it is ready, because it may need other nodes for that.
    pub fn turn_on(&self, name: MemberName) -> Result<()> {
        let member = self.member(name)?;
        let Some(machines) = self.machines(member) else {
            let options = Options { node: name.to_string(), host_network: false };
            return guard::ensure(&member.layout, &options).map(drop);
        };
        node_vm::turn_on(machines, member)?;
        node_vm::keep(machines, member, &["up"])
    }

    /// Creates the objects that systems need on a running node, and imports the image from this file.
    pub fn equip(&self, member: &Member, image: &str) -> Result<()> {
        match self.machines(member) {
            _ if self.is_witness(member) => Ok(()),
            None => objects::equip(&member.layout, image).map(drop),
            Some(machines) => node_vm::keep(machines, member, &["equip", image]),
        }
    }

    /// A witness needs nothing of Debian's kernel, and emulating it would take a third of the processor time.
    fn machines(&self, member: &Member) -> Option<&Machines> {
        self.record.plan.machines.as_ref().filter(|_| !self.is_witness(member))
    }

    /// Kills one unit of a node, or all its processes at once, as in a power failure.
    pub fn kill(&self, name: MemberName, unit: Option<&str>) -> Result<()> {
        let layout = &self.member(name)?.layout;
        match unit {
            None => node::kill_everything(layout),
            Some(unit) if self.machines(self.member(name)?).is_some() => node_vm::kill_unit(layout, unit),
            Some(unit) => node::unit_process(layout, unit)?.signal(Signal::KILL),
        }
    }

    /// Creates a command that runs in the network of a node, with the node's programs first in the path, and with
    /// access to its sockets.
    pub fn command(&self, name: MemberName, words: &[String]) -> Result<Command> {
        let (program, arguments) = words.split_first().context("no command was given")?;
        let layout = &self.member(name)?.layout;
        if self.machines(self.member(name)?).is_some() {
            ensure!(line::answers(layout), "the machine of {name} does not answer; is it on? `lab start {name}`");
            return Ok(line::command(layout, words.iter().map(String::as_str)));
        }
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", layout.namespace().path().display())).arg("--").arg(program).args(arguments);
        command.env("ACP_RUN_DIR", layout.run()).env("PATH", format!("{}:{path}", layout.bin().display()));
        Ok(command)
    }

    /// Freezes all processes of a node, like the suspension of a machine, or lets them continue.
    pub fn freeze(&self, name: MemberName, is_frozen: bool) -> Result<()> {
        node::freeze(&self.member(name)?.layout, is_frozen)
    }

    /// Adds a partition: drops all packets between these groups.
    pub fn cut(&mut self, text: &str) -> Result<()> {
        let names: Vec<MemberName> = self.members.iter().map(|member| member.name).collect();
        self.record.disturbances.cuts.extend(parse_cut(text, &names)?);
        self.disturb()
    }

    /// Drops all multicast packets between these groups.
    pub fn deafen(&mut self, text: &str) -> Result<()> {
        let names: Vec<MemberName> = self.members.iter().map(|member| member.name).collect();
        self.record.disturbances.deaf.extend(parse_cut(text, &names)?);
        self.disturb()
    }

    /// Drops this share of a node's packets.
    pub fn lose(&mut self, name: MemberName, loss: Loss) -> Result<()> {
        self.member(name)?;
        self.record.disturbances.losses.insert(name, loss);
        self.disturb()
    }

    /// Drops all packets of a node, in both directions.
    pub fn silence(&mut self, name: MemberName) -> Result<()> {
        self.member(name)?;
        self.record.disturbances.silent.insert(name);
        self.disturb()
    }

    /// Removes all network faults, and frees the space on all disks that were filled.
    pub fn heal(&mut self) -> Result<()> {
        self.members.iter().try_for_each(disk::make_room)?;
        self.record.disturbances = Disturbances::default();
        self.disturb()
    }

    fn disturb(&self) -> Result<()> {
        self.save()?;
        self.each(|member| self.disturb_one(member))
    }

    fn disturb_one(&self, member: &Member) -> Result<()> {
        let rules = self.record.disturbances.rules(member, &self.members, self.machines(member).is_some())?;
        member.layout.namespace().run(|| fabric::run(Command::new("nft").args(["-f", "-"]), Some(&rules)))
    }

    /// Takes down all nodes and the network. Returns what had to be done by force. The data of the nodes are kept
    /// unless `purge` is set.
    pub fn down(self, purge: bool) -> Result<Vec<String>> {
        let forced = std::sync::Mutex::new(Vec::new());
        self.each(|member| {
            let mut found = Vec::new();
            if let Some(machines) = self.machines(member).filter(|_machines| line::answers(&member.layout)) {
                found.extend(node_vm::keep(machines, member, &["down"]).err().map(|error| format!("{error:#}")));
            }
            found.extend(guard::take_down(&member.layout)?);
            disk::take_back(member)?;
            guard::verify_gone(&member.layout, false)?;
            forced
                .lock()
                .expect("no thread panics with it")
                .extend(found.into_iter().map(|one| format!("{}: {one}", member.name)));
            Ok(())
        })?;
        self.fabric()?.remove()?;
        fs::rename(self.dir.join(STANDING), self.dir.join(KEPT)).context("cannot put the lab's record aside")?;
        if purge {
            Self::forget(&self.dir)?;
        }
        Ok(forced.into_inner().expect("no thread panics with it"))
    }

    /// Runs a function for all nodes in parallel. Returns the first error, in the order of the nodes.
    pub fn each(&self, work: impl Fn(&Member) -> Result<()> + Sync) -> Result<()> {
        let results: Vec<Result<()>> = thread::scope(|scope| {
            let threads: Vec<_> = self.members.iter().map(|member| scope.spawn(|| work(member))).collect();
            threads
                .into_iter()
                .zip(&self.members)
                .map(|(thread, member)| match thread.join() {
                    Ok(result) => result.with_context(|| format!("node {}", member.name)),
                    Err(panic) => std::panic::resume_unwind(panic),
                })
                .collect()
        });
        results.into_iter().collect()
    }
}
