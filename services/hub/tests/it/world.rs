//! Runs three nodes, each with a hub in its own process and a stand-in for its agent. The stand-in carries connections
//! to the other hubs, identifies the calling node, and watches the directory. The connections between nodes can be
//! interrupted.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    pin::Pin,
    process::{Child, Command, Stdio},
    sync::Arc,
};

use acp_base::{Failure, Mutex, Uid};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::{Context, Router};
use acp_io_rpc::{Client, ServiceClient};
use acp_io_varlink::UpgradedStream;
use acp_wire_api::{
    Empty, Interface, Method,
    agent::{self, AgentStatus, GetStatus, ListMembers, ListMembersReply, Open, OpenReply, OpenRequest},
    hub::{self as api, Directory, QuorumStatus, WatchDirectory, WatchDirectoryRequest},
    principal::PrincipalKind,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio_util::sync::CancellationToken;

use crate::{
    node::{LIMIT, PrincipalClient, secret, valid},
    peer::{Peer, joining_node},
};

pub(crate) const NODES: usize = 3;

/// Pause before another hub is tried for the directory.
const PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

type ProxyFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// State that the stand-ins share.
#[derive(Debug, Default)]
struct Network {
    /// Closes the current connections.
    cut: CancellationToken,
    /// Isolated nodes, by number from 0.
    apart: BTreeSet<usize>,
    /// Recorded bytes between each pair of nodes, for connections opened since the recording started.
    tap: Option<BTreeMap<(usize, usize), Vec<u8>>>,
}

/// Maximum number of recorded bytes per direction.
const TAP_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
struct Member {
    peer: Peer,
    hub: Option<Child>,
}

#[derive(Debug)]
pub(crate) struct World {
    folder: tempfile::TempDir,
    members: Vec<Member>,
    agents: Vec<Context>,
    ways: Arc<Mutex<Network>>,
}

impl World {
    /// Starts three hubs, each with the log of its own node.
    pub(crate) async fn start() -> Self {
        // In memory, because a leader whose disk is slow for a second gives way to another hub.
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_none| tempfile::tempdir()).expect("a folder");
        let ways = Arc::default();
        let mut world = Self { folder, members: Vec::new(), agents: Vec::new(), ways };
        for number in 0..NODES {
            std::fs::create_dir(world.run(number)).expect("made");
            let peer = Peer::new(&format!("n{}", number + 1), u8::try_from(number + 1).expect("few"));
            world.members.push(Member { peer, hub: None });
            world.start_hub(number);
            world.start_agent(number);
            world.found(number).await;
        }
        world
    }

    /// Starts one cluster in which all three nodes vote.
    pub(crate) async fn of_three_voters() -> Self {
        let world = Self::of_one_node().await;
        for number in 1..NODES {
            world.join(number).await;
        }
        world.voters(NODES).await;
        world
    }

    /// Starts a cluster of the first node. The others have not joined yet.
    pub(crate) async fn of_one_node() -> Self {
        let world = Self::start().await;
        let node = world.peer(0).presents();
        let init = api::InitClusterRequest { cluster: valid("prod"), node };
        world.hub(0).call::<api::InitCluster>(init).await.expect("a cluster");
        world
    }

    /// Lets a node join and its hub delete its own log, as its cluster service and agent do.
    pub(crate) async fn join(&self, number: usize) {
        self.admit(number).await;
        self.hub(number).call::<api::Retire>(Empty {}).await.expect("it gives up its own");
    }

    /// Admits a node to the cluster.
    pub(crate) async fn admit(&self, number: usize) {
        let token = self.token(0).await;
        let request = api::JoinRequest { token: secret(&token), node: self.peer(number).presents() };
        let mut acting = PrincipalClient::at(&self.socket(0), joining_node()).await.expect("it listens");
        acting.call::<api::Join>(request).await.expect("it joins");
    }

    /// Replaces the hub of a node by one that can be prepared but never accepts the log, until its context is drained.
    pub(crate) fn start_deaf_hub(&self, number: usize) -> Context {
        let mut interface = api::interface();
        interface.methods.retain(|method| method.name == api::Prepare::NAME);
        let context = Context::for_test("hub", &self.run(number), vec![interface]);
        let mut router = Router::new();
        let checkpoint_key = "ab".repeat(32);
        router.once::<api::Prepare, _, _>(move |_call| {
            std::future::ready(Ok(api::PrepareReply { checkpoint_key: checkpoint_key.clone() }))
        });
        context.serve(router).expect("it serves");
        context.ready();
        context
    }

    /// Waits until there are `count` voters and all running hubs agree.
    pub(crate) async fn voters(&self, count: usize) {
        let is_voter = |status: &QuorumStatus| status.voters.iter().filter(|voter| voter.role != "learner").count();
        let all = wait_for_async("the voters", LIMIT * 2, async || {
            let mut counts = Vec::new();
            for number in self.live() {
                counts.push(self.quorum(number).await.as_ref().map_or(0, is_voter));
            }
            seen(counts, |counts| counts.iter().all(|found| *found == count))
        });
        all.await.expect("they vote");
        // While voters are replaced, the old ones also have to agree. The change is complete when the next entries are
        // committed.
        let leader = self.leader().await;
        for _entry in 0..3 {
            self.token(leader).await;
        }
    }

    async fn token(&self, at: usize) -> String {
        let token = api::CreateTokenRequest { lifetime_ms: None, uses: Some(1), no_root_key: false };
        self.hub(at).call::<api::CreateToken>(token).await.expect("a token").secret
    }

    /// Returns the number of the leader, as soon as one of the reachable hubs is the leader.
    pub(crate) async fn leader(&self) -> usize {
        let leader = wait_for_async("a leader", LIMIT, async || {
            let mut leaders = Vec::new();
            for number in self.live() {
                let status = self.quorum(number).await;
                leaders.extend(status.filter(|status| status.leader.as_ref() == Some(&status.node)).map(|_| number));
            }
            seen(leaders, |leaders| leaders.len() == 1)
        });
        leader.await.expect("one leads")[0]
    }

    async fn quorum(&self, number: usize) -> Option<QuorumStatus> {
        self.hub(number).call::<api::GetQuorum>(Empty {}).await.ok()
    }

    fn live(&self) -> Vec<usize> {
        let apart = self.ways.lock().apart.clone();
        (0..NODES).filter(|number| self.members[*number].hub.is_some() && !apart.contains(number)).collect()
    }

    pub(crate) fn peer(&self, number: usize) -> &Peer {
        &self.members[number].peer
    }

    /// Returns a client with the permissions of root on this node.
    pub(crate) fn hub(&self, number: usize) -> ServiceClient {
        Client::new(self.run(number)).own("hub").deadline(LIMIT)
    }

    pub(crate) fn socket(&self, number: usize) -> PathBuf {
        self.run(number).join("hub.sock")
    }

    /// Kills a hub, as a power failure would.
    pub(crate) fn kill(&mut self, number: usize) {
        let mut hub = self.members[number].hub.take().expect("it runs");
        hub.kill().and_then(|()| hub.wait()).expect("it can be killed");
    }

    /// Sends SIGTERM to a hub, as its framework does.
    pub(crate) fn tell_to_end(&self, number: usize) {
        let hub = self.members[number].hub.as_ref().expect("it runs");
        let pid = rustix::process::Pid::from_child(hub);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("signalled");
    }

    /// Waits until a hub that received SIGTERM has ended.
    pub(crate) async fn ended(&mut self, number: usize) {
        let mut hub = self.members[number].hub.take().expect("it runs");
        let ended = wait_for_async("a hub to end", LIMIT, async || match hub.try_wait().expect("a child") {
            Some(status) if status.success() => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let said = ended.await;
        if said.is_err() {
            hub.kill().and_then(|()| hub.wait()).expect("it can be killed");
        }
        said.expect("it ends by itself");
    }

    /// Isolates a node from all others.
    pub(crate) fn part(&self, number: usize) {
        let mut ways = self.ways.lock();
        ways.apart.insert(number);
        std::mem::take(&mut ways.cut).cancel();
    }

    /// Starts to record. All connections are opened again.
    pub(crate) fn tap(&self) {
        let mut ways = self.ways.lock();
        ways.tap = Some(BTreeMap::new());
        std::mem::take(&mut ways.cut).cancel();
    }

    /// Returns the recorded bytes from one node to another.
    pub(crate) fn tapped(&self, from: usize, to: usize) -> Vec<u8> {
        let ways = self.ways.lock();
        ways.tap.as_ref().and_then(|tap| tap.get(&(from, to))).cloned().unwrap_or_default()
    }

    pub(crate) fn heal(&self) {
        self.ways.lock().apart.clear();
    }

    pub(crate) fn start_hub(&mut self, number: usize) {
        let run = self.run(number);
        let mut command = Command::new(env!("CARGO_BIN_EXE_acp-hub"));
        for option in ["--run-dir", "--state-dir", "--log-dir", "--config-dir"] {
            command.arg(option).arg(&run);
        }
        command.arg("--node").arg(&self.members[number].peer.name);
        let hub = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
        self.members[number].hub = Some(hub);
    }

    async fn found(&self, number: usize) {
        let peer = self.peer(number);
        let request = api::BootstrapRequest { node: peer.uid, name: valid(&peer.name), image: None };
        self.hub(number).call::<api::Bootstrap>(request).await.expect("a log");
    }

    /// Returns all files that the hubs have written, including logs.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let mut folders = vec![self.folder.path().to_owned()];
        let mut files = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder).expect("listed") {
                let entry = entry.expect("an entry");
                match entry.file_type().expect("of a kind") {
                    kind if kind.is_dir() => folders.push(entry.path()),
                    kind if kind.is_file() => files.push(entry.path()),
                    _socket => {}
                }
            }
        }
        files
    }

    fn run(&self, number: usize) -> PathBuf {
        self.folder.path().join(format!("n{}", number + 1))
    }

    fn start_agent(&mut self, number: usize) {
        let context = Context::for_test("agent", &self.run(number), interfaces());
        let known: Arc<Mutex<Option<Directory>>> = Arc::default();
        let agent = Agent {
            number,
            uid: self.peer(number).uid,
            folder: self.folder.path().to_owned(),
            ways: Arc::clone(&self.ways),
            known,
        };
        context.serve(agent.router()).expect("it serves");
        context.ready();
        let drain = context.drain.clone();
        context.tasks.spawn("watch", async move {
            tokio::select! {
                () = drain.cancelled() => {}
                () = agent.watch() => {}
            }
        });
        self.agents.push(context);
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for agent in &self.agents {
            agent.drain.cancel();
        }
        for hub in self.members.iter_mut().filter_map(|member| member.hub.as_mut()) {
            hub.kill().and_then(|()| hub.wait()).expect("it can be killed");
        }
    }
}

/// Stand-in for a node's agent.
#[derive(Clone, Debug)]
struct Agent {
    number: usize,
    uid: Uid,
    folder: PathBuf,
    ways: Arc<Mutex<Network>>,
    /// Newest directory that the node has received.
    known: Arc<Mutex<Option<Directory>>>,
}

fn interfaces() -> Vec<Interface> {
    let mut interface = agent::interface();
    interface.methods.retain(|method| [Open::NAME, GetStatus::NAME, ListMembers::NAME].contains(&method.name));
    vec![interface]
}

impl Agent {
    fn router(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.upgrade::<Open, _, _, _>(|agent, call| agent.open(call.request));
        routes.once::<GetStatus, _>(|agent, _call| std::future::ready(Ok(agent.status())));
        routes.once::<ListMembers, _>(|agent, _call| std::future::ready(Ok(agent.members())));
        router
    }

    fn status(&self) -> AgentStatus {
        let cluster = self.known.lock().as_ref().map(|directory| directory.cluster.clone());
        agent_status(self.uid, &format!("n{}", self.number + 1), cluster)
    }

    fn members(&self) -> ListMembersReply {
        let known = self.known.lock();
        let (nodes, epoch) =
            known.as_ref().map(|directory| (directory.nodes.clone(), directory.epoch.clone())).unwrap_or_default();
        ListMembersReply { nodes, revision: 0, epoch, age_ms: None }
    }

    async fn open(
        self,
        request: OpenRequest,
    ) -> Result<(OpenReply, impl FnOnce(UpgradedStream) -> ProxyFuture), Failure> {
        let node = request.node.map(|node| node.to_string()).unwrap_or_default();
        let to: usize = node.trim_start_matches('n').parse().map_err(|_no_node| Failure::invalid("no such node"))?;
        let cut = self.way(to - 1)?;
        let local = to - 1 == self.number;
        let far = if local { None } else { Some(self.dial(to - 1).await?) };
        let (ways, way) = (Arc::clone(&self.ways), (self.number, to - 1));
        let carry = move |near: UpgradedStream| -> ProxyFuture {
            Box::pin(async move {
                let Some(far) = far else { return };
                let ((mut near_in, mut near_out), (mut far_in, mut far_out)) = (split(near), split(far));
                let there = tapped_copy(&mut near_in, &mut far_out, |bytes| ways.lock().hear(way, bytes));
                // A task that runs late finds both the cut and bytes that were sent after it.
                tokio::select! {
                    biased;
                    () = cut.cancelled() => {}
                    _ended = there => {}
                    _ended = tokio::io::copy(&mut far_in, &mut near_out) => {}
                }
            })
        };
        Ok((OpenReply { node, local, hops: Vec::new(), user: None }, carry))
    }

    fn way(&self, to: usize) -> Result<CancellationToken, Failure> {
        let ways = self.ways.lock();
        if to != self.number && (ways.apart.contains(&to) || ways.apart.contains(&self.number)) {
            return Err(Failure::precondition("the way is cut"));
        }
        Ok(ways.cut.clone())
    }

    /// Opens a connection to another hub in the name of this node.
    async fn dial(&self, to: usize) -> Result<UpgradedStream, Failure> {
        let acting = self.acting(to).await?;
        Ok(acting.into_raw())
    }

    async fn acting(&self, to: usize) -> Result<PrincipalClient, Failure> {
        let name = format!("n{}", self.number + 1);
        let principal = Peer { uid: self.uid, ..Peer::new(&name, 1) }.principal(PrincipalKind::Node);
        PrincipalClient::at(&socket(&self.folder, to), principal).await
    }

    /// Watches the directory at any hub that answers.
    async fn watch(self) {
        let mut at = 0;
        let mut pause = tokio::time::interval(PAUSE);
        loop {
            pause.tick().await;
            if let Ok(cut) = self.way(at) {
                tokio::select! {
                    () = cut.cancelled() => {}
                    _ended = self.watch_at(at) => {}
                }
            }
            at = (at + 1) % NODES;
        }
    }

    async fn watch_at(&self, to: usize) -> Result<(), Failure> {
        let request = WatchDirectoryRequest { known: None, epoch: String::new() };
        let mut acting = self.acting(to).await?.stream::<WatchDirectory>(&request).await;
        loop {
            let (reply, continues) = acting.next::<WatchDirectory>().await?;
            if let Some(directory) = reply.directory {
                *self.known.lock() = Some(directory);
            }
            if !continues || !reply.degraded.is_empty() {
                return Ok(());
            }
        }
    }
}

impl Network {
    fn hear(&mut self, way: (usize, usize), bytes: &[u8]) {
        let Some(heard) = self.tap.as_mut().map(|tap| tap.entry(way).or_default()) else { return };
        if heard.len() + bytes.len() <= TAP_BYTES_MAX {
            heard.extend_from_slice(bytes);
        }
    }
}

async fn tapped_copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    hear: impl Fn(&[u8]),
) -> std::io::Result<()> {
    let mut bytes = vec![0; 16 << 10];
    loop {
        match from.read(&mut bytes).await? {
            0 => return Ok(()),
            count => {
                hear(&bytes[..count]);
                to.write_all(&bytes[..count]).await?;
                to.flush().await?;
            }
        }
    }
}

fn socket(folder: &Path, number: usize) -> PathBuf {
    folder.join(format!("n{}", number + 1)).join("hub.sock")
}

/// Returns the status of an agent that knows its node and cluster but has no connections.
pub(crate) fn agent_status(node: Uid, name: &str, cluster: Option<api::Cluster>) -> AgentStatus {
    AgentStatus {
        node,
        name: valid(name),
        cluster,
        address: None,
        certificate_until_ms: None,
        revision: 0,
        hub_contact_age_ms: None,
        root_key_path: String::new(),
        links: Vec::new(),
    }
}
