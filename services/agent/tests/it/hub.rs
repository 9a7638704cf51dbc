//! Stand-in for the hub, with a real authority and directory but without the rules of a real hub. Several hosts can
//! have one. They share the directory, and each can be silent, report that it cannot make changes, or return its own
//! directory.

mod presence;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::{Failure, Mutex, Name, Uid};
use acp_io_daemon::{Call, Caller, Context, Router, Sink, new_uid, wall_now};
use acp_io_pki::{Authority, Fingerprint, Request, Validity};
use acp_wire_api::{
    Empty, Scope,
    hub::{
        self as api, AdmissionReply, Cluster, Directory, JoinAnswer, JoinOutcome, JoinPlan, Key, Member, Newcomer,
        RenewCertificateReply, Role, WatchDirectoryReply,
    },
    principal::PrincipalKind,
};
use rustls::pki_types::UnixTime;
use tokio::sync::watch;

use crate::world::Host;

/// Default lifetime of certificates in these tests.
const LIFE: Duration = Duration::from_secs(48 * 3600);

/// The hub of one cluster, as seen from one host.
#[derive(Clone, Debug)]
pub(crate) struct Hub(Arc<Inner>, Arc<View>);

/// State of one host's hub.
#[derive(Debug, Default)]
struct View {
    /// ID of its node. `None` for the first controller.
    node: Mutex<Option<Uid>>,
    /// Directory that it returns instead of the newest one.
    shown: Mutex<Option<Directory>>,
    degraded: Mutex<String>,
    is_silent: AtomicBool,
    /// Whether it has rejected a new address, as a hub without a quorum does.
    has_refused: AtomicBool,
    /// Nodes with a session here.
    watching: Mutex<BTreeMap<Uid, usize>>,
}

#[derive(Debug)]
struct Inner {
    state: Mutex<State>,
    news: watch::Sender<u64>,
    authority: tempfile::TempDir,
    /// Callers of `RenewCertificate`.
    renewals: Mutex<Vec<PrincipalKind>>,
}

#[derive(Debug)]
struct State {
    directory: Option<Directory>,
    tokens: Vec<String>,
    life: Duration,
    /// Time by which its clock is ahead.
    ahead: Duration,
    decision: Option<JoinOutcome>,
    brought: Vec<Vec<Name>>,
    /// Time for which nodes without a session have been offline.
    offline_for: Duration,
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes(text: &str) -> Vec<u8> {
    let digit = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(digit).collect()
}

/// Returns a new secret with 64 hexadecimal digits.
pub(crate) fn secret() -> String {
    Fingerprint::of(new_uid().to_string().as_bytes()).to_string()
}

impl Hub {
    /// Starts a hub at `<directory>/hub.sock`.
    pub(crate) fn start(directory: &Path) -> Self {
        let state = State {
            directory: None,
            tokens: Vec::new(),
            life: LIFE,
            ahead: Duration::ZERO,
            decision: None,
            brought: Vec::new(),
            offline_for: Duration::ZERO,
        };
        let inner = Arc::new(Inner {
            state: Mutex::new(state),
            news: watch::Sender::new(0),
            authority: tempfile::tempdir().expect("a directory"),
            renewals: Mutex::default(),
        });
        Self::serve(&inner, View::default(), directory)
    }

    fn serve(inner: &Arc<Inner>, view: View, directory: &Path) -> Self {
        let hub = Self(Arc::clone(inner), Arc::new(view));
        let context = Context::for_test("hub", directory, vec![]);
        context.serve(hub.router()).expect("served");
        hub
    }

    /// Makes this host a controller, with a hub that replaces its previous one.
    pub(crate) fn promote(&self, host: &mut Host, node: Uid) {
        host.hub =
            Self::serve(&self.0, View { node: Mutex::new(Some(node)), ..View::default() }, host.directory.path());
        self.change(|directory| {
            let member = directory.nodes.iter_mut().find(|member| member.uid == node).expect("a member");
            member.controller = true;
            member.checkpoint_key = "cc".repeat(32);
        });
    }

    /// Sets whether the hub is silent, also for new watches.
    pub(crate) fn silence(&self, is_silent: bool) {
        self.1.is_silent.store(is_silent, Ordering::SeqCst);
        self.0.news.send_modify(|_news| {});
    }

    /// Sets the reason why the hub cannot make changes.
    pub(crate) fn degrade(&self, reason: &str) {
        reason.clone_into(&mut self.1.degraded.lock());
        self.0.news.send_modify(|_news| {});
    }

    /// Sets the directory that the hub returns instead of the newest one.
    pub(crate) fn show(&self, directory: Option<Directory>) {
        *self.1.shown.lock() = directory;
        self.0.news.send_modify(|_news| {});
    }

    /// Starts a new epoch, in which revisions start again.
    pub(crate) fn begin_epoch(&self, epoch: &str) {
        self.change(|directory| {
            epoch.clone_into(&mut directory.epoch);
            directory.revision = 0;
        });
    }

    /// Sets the answer to join requests. Without one, they wait.
    pub(crate) fn decide(&self, outcome: Option<JoinOutcome>) {
        self.0.state.lock().decision = outcome;
        self.0.news.send_modify(|_news| {});
    }

    /// Returns the systems that each node named when it was admitted.
    pub(crate) fn brought(&self) -> Vec<Vec<Name>> {
        self.0.state.lock().brought.clone()
    }

    pub(crate) fn directory(&self) -> Directory {
        self.0.state.lock().directory.clone().expect("there is a cluster")
    }

    fn change(&self, change: impl FnOnce(&mut Directory)) {
        let mut state = self.0.state.lock();
        let directory = state.directory.as_mut().expect("there is a cluster");
        change(directory);
        directory.revision += 1;
        let revision = directory.revision;
        drop(state);
        self.0.news.send_replace(revision);
    }

    /// Assigns a role to these nodes only.
    pub(crate) fn assign(&self, role: &str, units: &[&str], nodes: &[&str]) {
        let names = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a name")).collect();
        let (name, units, nodes) = (role.parse().expect("a name"), names(units), names(nodes));
        let role = Role { name, units, nodes, requires: Vec::new(), bootstrap: Vec::new() };
        self.change(|directory| {
            directory.roles.retain(|other| other.name != role.name);
            directory.roles.push(role);
        });
    }

    /// Renames a node everywhere in the directory.
    pub(crate) fn rename(&self, name: &str, to: &str) {
        let to: Name = to.parse().expect("a name");
        self.change(|directory| {
            let named = directory.nodes.iter_mut().map(|node| &mut node.name);
            let of_roles = directory.roles.iter_mut().flat_map(|role| &mut role.nodes);
            named.chain(of_roles).filter(|named| named.as_str() == name).for_each(|named| *named = to.clone());
        });
    }

    /// Sets the lifetime of certificates.
    pub(crate) fn set_life(&self, life: Duration) {
        self.0.state.lock().life = life;
    }

    /// Sets the time by which the hub's clock is ahead.
    pub(crate) fn set_ahead(&self, ahead: Duration) {
        self.0.state.lock().ahead = ahead;
    }

    /// Sets how long nodes without a session have been offline.
    pub(crate) fn set_offline_for(&self, time: Duration) {
        self.0.state.lock().offline_for = time;
    }

    fn offline(&self) -> api::ListNodesReply {
        let for_ms = u64::try_from(self.0.state.lock().offline_for.as_millis()).expect("not that long");
        let members = self.directory().nodes.into_iter().filter(|node| !self.is_watching(node.uid));
        let presence = |node| api::NodePresence {
            node,
            online: false,
            verdict: api::Verdict::Offline,
            liveness: Some(api::Liveness { state: api::MemberLiveness::Down, for_ms, evidence: String::new() }),
            for_ms: Some(for_ms),
        };
        let nodes = members.map(presence).collect();
        api::ListNodesReply { revision: 1, nodes, age_ms: 0, degraded: String::new() }
    }

    /// Creates an API key and returns its secret.
    pub(crate) fn key(&self, name: &str, scope: Scope, expires_ms: Option<u64>) -> String {
        let text = format!("acpk.{}", secret());
        let hash = Fingerprint::of(text.as_bytes()).to_string();
        let key = Key {
            details: None,
            projects: Vec::new(),
            mode: None,
            uid: new_uid(),
            name: name.to_owned(),
            hash,
            scope,
            created_ms: wall_now().0,
            expires_ms,
            owner: None,
        };
        self.change(|directory| directory.keys.push(key));
        text
    }

    /// Returns the API keys. Without a cluster, there are none.
    fn keys(&self) -> api::AccessList {
        let keys = self.0.state.lock().directory.iter().flat_map(|directory| directory.keys.clone()).collect();
        api::AccessList { keys, users: api::Users::default(), authority: String::new(), delegations: Vec::new() }
    }

    pub(crate) fn revoke_key(&self, name: &str) {
        self.change(|directory| directory.keys.retain(|key| key.name != name));
    }

    pub(crate) fn token(&self) -> String {
        let secret = secret();
        self.0.state.lock().tokens.push(secret.clone());
        format!("acpt.{}.{secret}", self.authority().fingerprint())
    }

    pub(crate) fn remove(&self, node: Uid) {
        self.change(|directory| {
            directory.nodes.retain(|member| member.uid != node);
            directory.removed.push(node);
        });
    }

    /// Keeps only the first `kept` nodes in the list of removed nodes.
    pub(crate) fn forget_removed(&self, kept: usize) {
        self.change(|directory| directory.removed.truncate(kept));
    }

    pub(crate) fn is_watching(&self, node: Uid) -> bool {
        self.1.watching.lock().get(&node).is_some_and(|count| *count > 0)
    }

    pub(crate) fn renewals(&self) -> Vec<PrincipalKind> {
        self.0.renewals.lock().clone()
    }

    pub(crate) fn authority(&self) -> Authority {
        let cluster = self.0.state.lock().directory.as_ref().map(|directory| directory.cluster.uid);
        self.authority_of(cluster.expect("there is a cluster"))
    }

    fn authority_of(&self, cluster: Uid) -> Authority {
        Authority::ensure(self.0.authority.path(), cluster, UnixTime::now()).expect("an authority")
    }

    fn router(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<api::InitCluster, _>(|hub, call| std::future::ready(hub.init(call.request)));
        routes.once::<api::Join, _>(|hub, call| std::future::ready(hub.join(&call)));
        routes.once::<api::PlanJoin, _>(|hub, call| std::future::ready(hub.plan(&call.request)));
        routes.once::<api::RenewCertificate, _>(|hub, call| std::future::ready(hub.renew(&call)));
        routes.once::<api::GetAccessList, _>(|hub, _call| std::future::ready(Ok(hub.keys())));
        routes.once::<api::ListNodes, _>(|hub, _call| std::future::ready(Ok(hub.offline())));
        routes.once::<api::Leave, _>(|hub, call| std::future::ready(hub.leave(&call.caller)));
        routes.once::<api::Readdress, _>(|hub, call| std::future::ready(hub.readdress(&call)));
        routes.stream::<api::RequestJoin, _>(|hub, call, sink| hub.request(call, sink));
        routes.stream::<api::WatchDirectory, _>(|hub, call, sink| hub.watch(call, sink));
        router
    }

    fn init(&self, request: api::InitClusterRequest) -> Result<AdmissionReply, Failure> {
        let mut state = self.0.state.lock();
        if state.directory.is_some() {
            return Err(Failure::precondition("there is a cluster here already"));
        }
        let cluster = Cluster { uid: new_uid(), name: request.cluster };
        let authority = hexadecimal(self.authority_of(cluster.uid).certificate());
        let (nodes, removed, keys) = (vec![], vec![], vec![]);
        let (epoch, roles, users) = ("1-aaaa".to_owned(), vec![], api::Users::default());
        let (revision, delegations) = (0, Vec::new());
        state.directory =
            Some(Directory { cluster, revision, authority, nodes, removed, keys, epoch, roles, users, delegations });
        drop(state);
        self.admit(&request.node, true)
    }

    fn join(&self, call: &Call<api::Join>) -> Result<AdmissionReply, Failure> {
        let kind = call.caller.principal().map(|principal| principal.kind);
        assert_eq!(kind, Some(PrincipalKind::JoiningNode), "a newcomer calls");
        if !self.0.state.lock().tokens.contains(&call.request.token) {
            return Err(Failure::new(acp_base::Code::PermissionDenied, "the token is not known"));
        }
        self.admit(&call.request.node, false)
    }

    fn plan(&self, request: &api::JoinRequest) -> Result<JoinPlan, Failure> {
        let directory = self.directory();
        let is_taken = directory.nodes.iter().any(|member| member.name == request.node.name);
        let obstacles = if is_taken { vec![format!("there is a node {}", request.node.name)] } else { vec![] };
        let nodes = u64::try_from(directory.nodes.len()).expect("few");
        Ok(JoinPlan {
            cluster: directory.cluster,
            nodes,
            obstacles,
            root_key: request.node.root_key_hash.is_some(),
            code: None,
            now_ms: wall_now().0,
        })
    }

    fn admit(&self, node: &Newcomer, controller: bool) -> Result<AdmissionReply, Failure> {
        let request = Request::read(bytes(&node.signing_request)).expect("a request");
        let member = Member {
            uid: node.uid,
            name: node.name.clone(),
            address: node.address.clone(),
            fingerprint: request.key().to_string(),
            controller,
            checkpoint_key: if controller { "cc".repeat(32) } else { String::new() },
            parked: false,
            roles: vec![],
            domain: None,
            joined_ms: wall_now().0,
        };
        self.0.state.lock().brought.push(node.systems.clone());
        let name = format!("root@{}", node.name);
        let key = node.root_key_hash.clone().map(|hash| Key {
            details: None,
            projects: Vec::new(),
            mode: None,
            owner: None,
            uid: new_uid(),
            name: name.clone(),
            hash,
            scope: Scope::Admin,
            created_ms: wall_now().0,
            expires_ms: None,
        });
        self.change(|directory| {
            directory.nodes.retain(|member| member.uid != node.uid);
            directory.removed.retain(|removed| *removed != node.uid);
            directory.keys.retain(|key| key.name != name);
            directory.nodes.push(member);
            directory.keys.extend(key);
        });
        Ok(AdmissionReply { certificate: self.sign(&request, node.uid), directory: self.directory() })
    }

    fn sign(&self, request: &Request, node: Uid) -> String {
        let validity = {
            let state = self.0.state.lock();
            let now = Duration::from_secs(UnixTime::now().as_secs()) + state.ahead;
            Validity { now: UnixTime::since_unix_epoch(now), life: state.life }
        };
        hexadecimal(&self.authority().sign(request, node, validity).expect("signed").der)
    }

    /// Returns the calling node, or the node of this hub.
    fn caller(&self, caller: &Caller) -> Uid {
        let here = *self.1.node.lock();
        let first = || self.directory().nodes.iter().find(|member| member.controller).map(|member| member.uid);
        let own = || here.or_else(first);
        caller.node().or_else(own).expect("a node calls")
    }

    fn renew(&self, call: &Call<api::RenewCertificate>) -> Result<RenewCertificateReply, Failure> {
        let node = self.caller(&call.caller);
        let request = Request::read(bytes(&call.request.signing_request)).expect("a request");
        let directory = self.directory();
        let member = directory.nodes.iter().find(|member| member.uid == node);
        let member = member.ok_or_else(|| Failure::not_found("no member"))?;
        if member.fingerprint != request.key().to_string() {
            return Err(Failure::precondition("another key"));
        }
        let kind = call.caller.principal().map_or(PrincipalKind::Node, |principal| principal.kind);
        self.0.renewals.lock().push(kind);
        Ok(RenewCertificateReply { certificate: self.sign(&request, node) })
    }

    fn leave(&self, caller: &Caller) -> Result<Empty, Failure> {
        if !self.1.degraded.lock().is_empty() {
            return Err(Failure::unavailable("there is no quorum"));
        }
        let node = self.caller(caller);
        if self.directory().nodes.iter().any(|member| member.uid == node && member.controller) {
            return Err(Failure::precondition("the last controller cannot leave"));
        }
        self.remove(node);
        Ok(Empty {})
    }

    /// Rejects the first attempt.
    fn readdress(&self, call: &Call<api::Readdress>) -> Result<Empty, Failure> {
        if !self.1.has_refused.swap(true, Ordering::Relaxed) {
            return Err(Failure::unavailable("there is no quorum"));
        }
        let node = self.caller(&call.caller);
        self.change(|directory| {
            let member = directory.nodes.iter_mut().find(|member| member.uid == node).expect("a member");
            member.address.clone_from(&call.request.address);
        });
        Ok(Empty {})
    }

    async fn request(self, call: Call<api::RequestJoin>, sink: Sink<api::RequestJoin>) -> Result<JoinAnswer, Failure> {
        let kind = call.caller.principal().map(|principal| principal.kind);
        assert_eq!(kind, Some(PrincipalKind::JoiningNode), "a newcomer calls");
        let request = call.request.node.uid;
        let answer = |outcome, admitted| JoinAnswer { outcome, request, admitted };
        sink.send(answer(JoinOutcome::Waiting, None)).await?;
        let mut news = self.0.news.subscribe();
        let deciding = async {
            loop {
                news.borrow_and_update();
                if self.1.is_silent.load(Ordering::SeqCst) {
                    return Err(Failure::unavailable("the leader has changed"));
                }
                let decision = self.0.state.lock().decision;
                if let Some(outcome) = decision {
                    return Ok(outcome);
                }
                news.changed().await.expect("the hub lives");
            }
        };
        let wait = Duration::from_millis(call.request.wait_ms);
        let outcome = tokio::time::timeout(wait, deciding).await.unwrap_or(Ok(JoinOutcome::TimedOut))?;
        let admitted = match outcome {
            JoinOutcome::Admitted | JoinOutcome::AlreadyJoined => Some(self.admit(&call.request.node, false)?),
            _ => None,
        };
        Ok(answer(outcome, admitted))
    }

    async fn watch(
        self,
        call: Call<api::WatchDirectory>,
        sink: Sink<api::WatchDirectory>,
    ) -> Result<WatchDirectoryReply, Failure> {
        let node = self.caller(&call.caller);
        let _presence = presence::Presence::of(&self, node);
        let (mut news, mut known) = (self.0.news.subscribe(), (call.request.epoch, call.request.known));
        loop {
            news.borrow_and_update();
            let shown = self.1.shown.lock().clone();
            let directory = shown.unwrap_or_else(|| self.directory());
            let is_new = (directory.epoch.clone(), Some(directory.revision)) != known;
            known = (directory.epoch.clone(), Some(directory.revision));
            let degraded = self.1.degraded.lock().clone();
            if !self.1.is_silent.load(Ordering::SeqCst) {
                sink.send(WatchDirectoryReply { directory: is_new.then_some(directory), degraded }).await?;
            }
            if tokio::time::timeout(Duration::from_secs(1), news.changed()).await.is_ok_and(|news| news.is_err()) {
                return Err(Failure::unavailable("the hub ends"));
            }
        }
    }
}
