//! Cluster of three nodes in a lab, with helper functions for cases.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::Mutex;
use acp_dev_lab::{Lab, Member, Plan};
use acp_dev_testkit::{
    Layout,
    node::{self, CommandOutput},
    objects,
    process::Identity,
    terminal::Terminal,
    varlink::{self, Conversation},
    wait_for,
};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use crate::{
    harness::Stage,
    world::{BOOT_LIMIT, LIMIT, World, keep_logs, programs},
};

/// Node of the cluster. n1 is the first one and has the guest. All three are voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeId {
    N1,
    N2,
    N3,
}

impl NodeId {
    pub(crate) const ALL: [Self; 3] = [Self::N1, Self::N2, Self::N3];

    /// Returns the name of the node.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::N1 => "n1",
            Self::N2 => "n2",
            Self::N3 => "n3",
        }
    }
}

/// The guest's name.
pub(crate) const GUEST: &str = "web";
/// The port of agents.
pub(crate) const AGENT_PORT: u16 = 9_932;

/// Environment variable with the directory of an earlier version's programs. If it is set, the first node of a lab and
/// every second one after it run them, so the cluster starts with the old feature level: `cargo xtask soak mixed`.
const SECOND_BIN: &str = "ACP_E2E_SECOND_BIN";

/// Plans a lab with this number of nodes. The lab has its own copy of the programs, so a build at the same time does
/// not affect it.
pub(crate) fn plan(dir: &Path, nodes: u8) -> Result<Plan> {
    let (bin, second) = (dir.join("bin"), dir.join("second-bin"));
    let earlier = std::env::var_os(SECOND_BIN).map(fs::canonicalize).transpose()?;
    let present = fs::canonicalize(programs())?;
    node::install(earlier.as_ref().unwrap_or(&present), &bin)?;
    let second_bin = earlier.map(|_earlier| node::install(&present, &second).map(|()| second)).transpose()?;
    Ok(Plan { nodes, domains: 1, voters: None, bin, second_bin, machines: None })
}

/// Cluster with the pool and network `default`, and the image `demo` on n1.
pub(crate) struct Cluster {
    lab: Mutex<Lab>,
    members: Vec<Member>,
    dir: PathBuf,
}

/// Keeps the logs of these nodes for a failed case, and returns the most important part.
pub(crate) fn kept(members: &[Member], case: &str) -> String {
    let of = |member: &Member| keep_logs(&member.layout, &format!("{}-{}", case.replace("::", "-"), member.name));
    members.iter().map(of).collect::<Vec<_>>().join("\n")
}

/// Error response to a call.
#[derive(Clone, Debug)]
pub(crate) struct CallError {
    /// The code's name, like `PermissionDenied`.
    pub(crate) code: String,
    pub(crate) message: String,
    /// Whether the same call may succeed later.
    pub(crate) retry: String,
    /// Whether anything was changed: `none` if not.
    pub(crate) changed: String,
}

/// Result of a call.
pub(crate) type Answer = Result<Value, CallError>;

/// Converts the reply of a daemon.
pub(crate) fn answer(mut reply: Value) -> Answer {
    let Some(error) = reply["error"].as_str().map(str::to_owned) else { return Ok(reply["parameters"].take()) };
    let said = |key: &str| reply["parameters"][key].as_str().unwrap_or_default().to_owned();
    let code = error.strip_prefix("acp.error.").unwrap_or(&error).to_owned();
    Err(CallError { code, message: said("message"), retry: said("retry"), changed: said("changed") })
}

/// Returns the answer of a call that must succeed.
pub(crate) fn granted(answer: Answer) -> Result<Value> {
    answer.map_err(|refused| anyhow::anyhow!("refused: {}: {}", refused.code, refused.message))
}

/// Returns the error of a call that must be refused with this code.
pub(crate) fn denied(answer: Answer, code: &str) -> Result<CallError> {
    match answer {
        Err(refused) if refused.code == code => Ok(refused),
        other => bail!("{other:?} and not {code}"),
    }
}

impl Cluster {
    /// A node.
    pub(crate) fn member(&self, at: NodeId) -> &Member {
        &self.members[at as usize]
    }

    /// Returns all nodes of the lab, which may be more than three.
    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the directories of a node.
    pub(crate) fn layout(&self, at: NodeId) -> &Layout {
        &self.member(at).layout
    }

    /// Returns the directory of the programs of all nodes.
    pub(crate) fn bin(&self) -> PathBuf {
        self.dir.join("bin")
    }

    /// Creates a directory for a case's own files.
    pub(crate) fn scratch(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.join("scratch").join(name);
        fs::create_dir_all(&dir)?;
        Ok(dir)
    }

    /// Runs `acpctl` on a node.
    pub(crate) fn acpctl(&self, at: NodeId, arguments: &[&str]) -> Result<CommandOutput> {
        node::acpctl(self.layout(at), arguments)
    }

    /// Runs `acpctl` on a node, which has to succeed.
    pub(crate) fn run(&self, at: NodeId, arguments: &[&str]) -> Result<String> {
        node::run(self.layout(at), arguments).with_context(|| format!("on {}", at.name()))
    }

    /// Runs `acpctl -o json` on a node, which has to succeed.
    pub(crate) fn json(&self, at: NodeId, arguments: &[&str]) -> Result<Value> {
        let text = self.run(at, &[&["-o", "json"], arguments].concat())?;
        serde_json::from_str(&text).with_context(|| format!("{arguments:?} printed {text:?}"))
    }

    /// Calls a method of a daemon of a node, through its own socket.
    pub(crate) fn call(&self, at: NodeId, noun: &str, method: &str, parameters: Value) -> Result<Value> {
        varlink::call(&self.layout(at).socket(noun), method, parameters)
    }

    /// Returns the status of a node's agent.
    pub(crate) fn status(&self, at: NodeId) -> Result<Value> {
        self.call(at, "agent", "acp.agent.GetStatus", json!({}))
    }

    /// Returns the API key of root on a node, which is valid for the other nodes.
    pub(crate) fn root_key(&self, at: NodeId) -> Result<String> {
        let path = self.status(at)?["root_key_path"].as_str().context("an agent names root's key")?.to_owned();
        Ok(fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?.trim().to_owned())
    }

    /// Asks a node's agent for a conversation with a service. If that is granted, the returned conversation is with the
    /// service.
    pub(crate) fn ask_to_open(&self, at: NodeId, asked: &Value) -> Result<Result<Conversation, CallError>> {
        let mut conversation = Conversation::open(&self.layout(at).socket("agent"))?;
        conversation.send(&json!({ "method": "acp.agent.Open", "parameters": asked, "upgrade": true }))?;
        let reply = conversation.receive()?.context("the agent hung up instead of answering Open")?;
        Ok(answer(reply).map(|_opened| conversation))
    }

    /// Opens a conversation with a service of another node, using the API key of root.
    pub(crate) fn open(&self, at: NodeId, to: NodeId, service: &str) -> Result<Conversation> {
        let asked = json!({ "service": service, "node": to.name(), "key": self.root_key(at)? });
        let opened = self.ask_to_open(at, &asked)?;
        opened.map_err(|refused| anyhow::anyhow!("Open was refused: {}: {}", refused.code, refused.message))
    }

    /// The main process of a unit.
    pub(crate) fn unit(&self, at: NodeId, unit: &str) -> Result<Identity> {
        node::unit_process(self.layout(at), unit)
    }

    /// Returns the log of a unit.
    pub(crate) fn log(&self, at: NodeId, unit: &str) -> Result<String> {
        let path = self.layout(at).log().join(format!("{unit}.log"));
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Returns the sum of a daemon's samples whose line starts with this name and contains all of these words.
    pub(crate) fn metric(&self, at: NodeId, noun: &str, name: &str, words: &[&str]) -> Result<f64> {
        metric(self.layout(at), noun, name, words)
    }

    /// Waits for a leader and returns it.
    pub(crate) fn leader(&self) -> Result<NodeId> {
        wait_for("a leader", LIMIT, || {
            let quorum = self.lab.lock().quorum().map_err(|error| format!("{error:#}"))?;
            let leader = NodeId::ALL.into_iter().find(|at| quorum.leader.as_deref() == Some(at.name()));
            leader.ok_or_else(|| format!("{quorum:?}"))
        })
    }

    /// Interrupts the network between these groups.
    pub(crate) fn cut(&self, groups: &str) -> Result<()> {
        self.lab.lock().cut(groups)
    }

    /// Puts a node's data on a small disk. The node loses power for this.
    pub(crate) fn give_disk(&self, at: NodeId) -> Result<()> {
        let (lab, name) = (self.lab.lock(), self.member(at).name);
        ensure!(lab.give_disk(name)?, "{name} has a small disk already");
        lab.start(name)
    }

    /// Fills the small disk of a node.
    pub(crate) fn fill_disk(&self, at: NodeId) -> Result<()> {
        self.lab.lock().fill_disk(self.member(at).name)
    }

    /// Ends every network interruption, and frees space on filled disks.
    pub(crate) fn heal(&self) -> Result<()> {
        self.lab.lock().heal()
    }

    /// Kills all processes of a node at once, as in a power failure.
    pub(crate) fn kill(&self, at: NodeId) -> Result<()> {
        self.lab.lock().kill(self.member(at).name, None)
    }

    /// Starts a node again and waits until it is ready.
    pub(crate) fn start_again(&self, at: NodeId) -> Result<()> {
        self.lab.lock().start(self.member(at).name)
    }

    /// Starts a node that cannot become ready, and waits until its agent responds.
    pub(crate) fn turn_on(&self, at: NodeId) -> Result<()> {
        self.lab.lock().turn_on(self.member(at).name)?;
        wait_for("the agent to answer", LIMIT, || self.status(at).map(drop).map_err(|error| format!("{error:#}")))
    }

    /// Kills everything of all nodes at once and starts them again.
    pub(crate) fn lose_power(&self) -> Result<()> {
        let lab = self.lab.lock();
        lab.each(|member| lab.kill(member.name, None))?;
        lab.each(|member| lab.start(member.name))
    }

    /// Waits until all nodes are ready, connected to the control plane, and voters.
    pub(crate) fn wait_united(&self) -> Result<()> {
        let lab = self.lab.lock();
        wait_for("all nodes to be one cluster", LIMIT, || match lab.is_united() {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.states()),
            Err(error) => Err(format!("{error:#}")),
        })
    }

    fn states(&self) -> String {
        let state = |at: &NodeId| {
            let status = self.status(*at).map_or_else(|error| format!("{error:#}"), |status| status.to_string());
            let said = self
                .acpctl(*at, &["status"])
                .map_or_else(|error| format!("{error:#}"), |said| said.stdout + &said.stderr);
            format!("{}: {said}\n{status}", at.name())
        };
        NodeId::ALL.iter().map(state).collect::<Vec<_>>().join("\n")
    }

    /// Returns the guest on n1, and starts it at the first call. It may not have booted yet.
    pub(crate) fn started_guest(&self) -> Result<Guest> {
        let layout = self.layout(NodeId::N1);
        if objects::find(layout, "system", GUEST)?.is_none() {
            node::run(layout, &["system", "create", GUEST, "--on", "n1", "--image", "demo", "--network", "default"])?;
        }
        node::run(layout, &["system", "start", GUEST])?;
        let shown = objects::find(layout, "system", GUEST)?.context("the guest is declared")?;
        if shown["spec"]["node"] != "n1" {
            // An earlier case has drained n1. The console's log stays where the guest has booted, so it boots again.
            node::run(layout, &["--yes", "system", "stop", GUEST])?;
            node::run(layout, &["system", "move", GUEST, "n1"])?;
            node::run(layout, &["system", "start", GUEST])?;
        }
        let uid = shown["uid"].as_str().context("a system has a uid")?.replace('-', "");
        Ok(Guest { qemu: self.unit(NodeId::N1, &format!("qemu@{uid}"))?, instance: uid })
    }

    /// Returns the guest on n1 after it has booted.
    pub(crate) fn guest(&self) -> Result<Guest> {
        let guest = self.started_guest()?;
        wait_for("the guest to greet", BOOT_LIMIT, || {
            let console = self.run(NodeId::N1, &["system", "log", GUEST]).map_err(|error| format!("{error:#}"))?;
            if console.contains("Welcome to ACP: web is up at ") { Ok(()) } else { Err(console) }
        })?;
        Ok(guest)
    }

    /// Opens the guest's console on a node, as a user does.
    pub(crate) fn console(&self, at: NodeId) -> Result<Terminal> {
        let run_dir = self.layout(at).run();
        let environment = [("ACP_RUN_DIR", run_dir.to_str().unwrap_or_default()), ("TERM", "xterm")];
        let words: &[&str] = &["--node", "n1", "system", "console", GUEST, "--backlog", "1000"];
        let mut console = Terminal::run(&self.bin().join("acpctl"), words, &environment)?;
        console.wait_for_text("Welcome to ACP", LIMIT)?;
        Ok(console)
    }

    /// Lists the names of a node's objects of a kind.
    pub(crate) fn names(&self, at: NodeId, kind: &str) -> Result<Vec<String>> {
        let listed = self.json(at, &[kind, "list"])?;
        let objects = listed.as_array().context("no list of objects")?;
        let is_on = |object: &&Value| {
            let nodes = object["spec"]["nodes"].as_array();
            nodes.is_none_or(|nodes| nodes.iter().any(|node| node == at.name()))
        };
        let own = objects.iter().filter(is_on);
        Ok(own.filter_map(|object| object["name"].as_str().map(str::to_owned)).collect())
    }
}

/// Returns the sum of a daemon's samples whose line starts with this name and contains all of these words.
pub(crate) fn metric(layout: &Layout, noun: &str, name: &str, words: &[&str]) -> Result<f64> {
    let reply = varlink::call(&layout.socket(noun), "acp.daemon.GetMetrics", json!({}))?;
    let text = reply["text"].as_str().context("metrics are text")?;
    let lines = text.lines().filter(|line| line.starts_with(name) && words.iter().all(|word| line.contains(word)));
    lines.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<f64>()?)).sum()
}

/// Guest, observed from outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guest {
    qemu: Identity,
    /// The instance of its units.
    pub(crate) instance: String,
}

impl Guest {
    /// Checks that the same process is still running and that its node reports this.
    pub(crate) fn is_unaffected(&self, cluster: &Cluster) -> Result<()> {
        ensure!(self.qemu.is_alive(), "the guest's QEMU has ended");
        let shown = cluster.json(NodeId::N1, &["system", "show", GUEST])?;
        ensure!(shown["status"]["state"] == "running", "the reported state of the guest is {}", shown["status"]);
        ensure!(shown["status"]["pid"] == self.qemu.pid, "the reported process of the guest is {}", shown["status"]);
        Ok(())
    }
}

/// Types until the guest has computed the answer. Input is lost while a console reconnects.
pub(crate) fn console_answers(console: &mut Terminal, word: &str, number: u32) -> Result<()> {
    let answer = format!("{word}-{}", number + 2);
    wait_for("the console to answer", LIMIT, || {
        let typed = console.write(format!("\recho {word}-$(({number}+2))\r").as_bytes());
        let look = Duration::from_millis(500);
        typed.and_then(|()| console.wait_for_text(&answer, look)).map_err(|error| format!("{error:#}"))
    })
}

impl Stage for Cluster {
    const NAME: &'static str = "the lab";
    const LEAVES_NOTHING: &'static str = "the lab leaves nothing behind";
    const IS_REPLACED: bool = true;

    fn start() -> Result<Self> {
        let dir = PathBuf::from(format!("/tmp/acp-lab-{}", std::process::id()));
        let plan = plan(&dir, 3)?;
        Self::start_in(dir, plan)
    }

    /// Repairs everything that a previous case has left disturbed, so that its failure does not affect others.
    fn before(&self) -> Result<()> {
        self.heal()?;
        self.begin()?;
        self.wait_united()
    }

    fn end(self) -> Result<()> {
        let forced = self.lab.into_inner().down(false)?;
        let evidence = || kept(&self.members, "nodes::end");
        ensure!(forced.is_empty(), "the nodes did not stop by themselves: {}\n{}", forced.join("; "), evidence());
        fs::remove_dir_all(&self.dir).with_context(|| format!("cannot remove {}", self.dir.display()))
    }

    fn evidence(&self, case: &str) -> String {
        kept(&self.members, case)
    }
}

impl Cluster {
    /// Starts a lab in this directory.
    pub(crate) fn start_in(dir: PathBuf, plan: Plan) -> Result<Self> {
        let lab = Lab::plan(&dir, plan)?;
        let cluster = Self { members: lab.members().to_vec(), lab: Mutex::new(lab), dir };
        if let Err(error) = cluster.begin() {
            println_evidence(&cluster.evidence("start"));
            cluster.end().with_context(|| format!("after {error:#}"))?;
            return Err(error);
        }
        Ok(cluster)
    }

    /// Creates everything that the cluster lacks.
    pub(crate) fn begin(&self) -> Result<()> {
        let image = fs::canonicalize(World::image_path())?;
        let lab = self.lab.lock();
        lab.wire()?;
        lab.each(|member| lab.start(member.name))?;
        lab.unite()?;
        objects::equip(self.layout(NodeId::N1), image.to_str().context("the image's path is no UTF-8")?).map(drop)
    }
}

#[expect(clippy::print_stdout, reason = "the output contains the test results")]
fn println_evidence(evidence: &str) {
    println!("{evidence}");
}
