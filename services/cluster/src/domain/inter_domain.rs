//! Connections to other domains: decides whether this node is a relay, receives slots from other domains, and sends
//! those of its own domain.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{BootInstant, Failure, Uid};
use acp_core_status_sync::{LinkId, Origin, Sync, limits::SILENT_AFTER, wire::OriginPosition};
use acp_core_swim::{
    Ring, State,
    relays::{RELAYS, ranked},
};
use acp_io_daemon::{Tasks, boot_now};
use acp_io_rpc::Client;
use acp_wire_api::cluster::{DomainLink, RelayRequest};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    links::{Link, LinkEvent, LinkEventKind, NEWS_MAX, known},
    roster::Roster,
};

/// Time after the start until a node knows which members of its domain are alive. By then, probes and digests have
/// arrived.
const KNOWS_AFTER: Duration = Duration::from_secs(3);

/// Time for which a node continues to act as a relay after it has stopped being one. A member that is wrongly suspected
/// for a moment does not cause links to be closed and opened again.
const LINGER: Duration = Duration::from_secs(10);

/// Interval at which the relays are selected again, in addition to changes in the ring.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Maximum number of messages that wait to be sent to one relay of another domain: a reply or two. On a slow stream,
/// messages get old there.
pub(super) const WORDS_MAX: usize = 64;

/// Pause before a link without room is tried again.
const ROOM_PAUSE: Duration = Duration::from_millis(4);

/// Messages for a relay that requested them.
pub(crate) type RelayMessages = mpsc::Receiver<Arc<[u8]>>;

/// Links to and from other domains.
#[derive(Debug)]
pub(super) struct InterDomain {
    client: Client,
    tasks: Tasks,
    drain: CancellationToken,
    node: Uid,
    began: BootInstant,
    look_at: BootInstant,
    /// Relays of this domain, by rank.
    relays: Vec<Uid>,
    /// Time at which this node was last a relay.
    was_relay: Option<BootInstant>,
    links: BTreeMap<Arc<str>, Link>,
    numbers: u64,
    news: mpsc::Sender<LinkEvent>,
    heard: mpsc::Receiver<LinkEvent>,
    tellings: BTreeMap<LinkId, mpsc::Sender<Arc<[u8]>>>,
    room_at: Option<BootInstant>,
}

impl InterDomain {
    pub(super) fn new(node: Uid, client: Client, tasks: &Tasks, drain: &CancellationToken) -> Self {
        let (news, heard) = mpsc::channel(NEWS_MAX);
        let began = boot_now();
        Self {
            client,
            tasks: tasks.clone(),
            drain: drain.clone(),
            node,
            began,
            look_at: began + KNOWS_AFTER,
            relays: Vec::new(),
            was_relay: None,
            links: BTreeMap::new(),
            numbers: 0,
            news,
            heard,
            tellings: BTreeMap::new(),
            room_at: None,
        }
    }

    /// Closes all links, because they belong to an earlier incarnation.
    pub(super) fn begin_again(&mut self, now: BootInstant) {
        self.links.clear();
        self.tellings.clear();
        self.relays.clear();
        self.was_relay = None;
        (self.began, self.look_at) = (now, now + KNOWS_AFTER);
    }

    pub(super) fn next_deadline(&self) -> BootInstant {
        self.room_at.map_or(self.look_at, |at| at.min(self.look_at))
    }

    /// Schedules an early selection of relays, because a member has joined or failed.
    pub(super) fn look_soon(&mut self, now: BootInstant) {
        self.look_at = self.look_at.min(now.max(self.began + KNOWS_AFTER));
    }

    /// Selects the relays, and the links that this node needs.
    pub(super) fn look(&mut self, now: BootInstant, roster: &Roster, ring: &Ring, sync: &mut Sync) {
        if now < self.look_at {
            return;
        }
        self.look_at = now + LOOK_EVERY;
        let others = roster.others();
        let relays = if others.is_empty() { Vec::new() } else { relays(now, self.node, roster, ring, sync) };
        let rank = self.rank(now, &relays);
        if self.relays != relays {
            let names = relays.iter().map(|node| roster.name(*node).map_or("this node", |name| name.as_str()));
            tracing::info!(relays = names.collect::<Vec<_>>().join(" "), "selected the relays of the domain");
            self.relays = relays;
        }
        sync.set_relay(rank.and_then(|rank| u8::try_from(rank).ok()));
        let is_wanted = |domain: &Arc<str>| rank.is_some() && others.contains_key(domain);
        let ended: Vec<Arc<str>> = self.links.keys().filter(|domain| !is_wanted(domain)).cloned().collect();
        for domain in ended {
            self.links.remove(&domain);
            sync.set_linked(domain, false);
        }
        if let Some(rank) = rank {
            for (domain, candidates) in others {
                match self.links.get(&domain) {
                    Some(link) => link.set_candidates(&candidates),
                    None => self.start(domain, rank, candidates),
                }
            }
        }
    }

    /// Returns this node's rank among the relays, if it is one or recently was one.
    fn rank(&mut self, now: BootInstant, relays: &[Uid]) -> Option<usize> {
        let rank = relays.iter().position(|node| *node == self.node);
        if rank.is_some() {
            self.was_relay = Some(now);
        }
        rank.or_else(|| self.was_relay.filter(|at| now.since(*at) < LINGER).map(|_at| relays.len()))
    }

    /// Opens a link. The relays start with different nodes of the other domain, so the failure of one such node affects
    /// only one relay.
    fn start(&mut self, domain: Arc<str>, rank: usize, candidates: Vec<acp_base::Name>) {
        self.numbers += 1;
        let around = (&self.tasks, &self.drain);
        let from = (candidates, self.client.clone());
        let link = Link::start((self.numbers, Arc::clone(&domain)), rank, from, self.news.clone(), around);
        self.links.insert(domain, link);
    }

    /// Waits for the next event of a link. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<LinkEvent> {
        self.heard.recv().await
    }

    /// Processes the event of a link.
    pub(super) fn take(&mut self, now: BootInstant, sync: &mut Sync, LinkEvent { number, domain, what }: LinkEvent) {
        let Some(link) = self.links.get_mut(&domain).filter(|link| link.number == number) else { return };
        match what {
            LinkEventKind::Begins(answer) => {
                let all = sync.known_of(now, &domain);
                let all =
                    all.iter().map(|one| known(one.origin.node, one.origin.incarnation, one.contiguous)).collect();
                // If the link has ended meanwhile, nobody needs the answer.
                drop(answer.send(all));
            }
            LinkEventKind::Told(teller) => {
                let node = teller.as_ref().map(ToString::to_string);
                tracing::info!(domain = &*domain, node, "the source of a domain's slots has changed");
                (link.teller, link.since) = (teller, now);
                sync.set_linked(domain, link.teller.is_some());
            }
            LinkEventKind::Heard(messages) => {
                for message in messages {
                    if let Err(refused) = sync.receive_from(now, &domain, &message) {
                        tracing::debug!(domain = &*domain, reason = %refused, "rejected a message of a relay");
                    }
                }
            }
        }
    }

    /// Sends a request to the node that this relay receives the domain's slots from.
    pub(super) fn ask(&self, domain: &str, message: Arc<[u8]>) {
        if let Some(link) = self.links.get(domain) {
            link.ask(message);
        }
    }

    /// Opens a stream to a relay of another domain, which wants to receive the slots of this domain.
    pub(super) fn open(
        &mut self,
        sync: &mut Sync,
        domain: &str,
        request: RelayRequest,
    ) -> Result<RelayMessages, Failure> {
        if request.domain != *domain {
            let text = format!("this node belongs to domain {domain}, not to {}", request.domain);
            return Err(Failure::precondition(text));
        }
        let known: Vec<OriginPosition> = request
            .known
            .iter()
            .map(|known| OriginPosition {
                origin: Origin { node: known.node, incarnation: known.incarnation },
                contiguous: known.contiguous,
                highest: known.contiguous,
                count: known.contiguous,
                hash: None,
                silent: false,
            })
            .collect();
        self.numbers += 1;
        let id = LinkId(self.numbers);
        if !sync.open_link(id, &known) {
            return Err(Failure::unavailable(
                "this node already serves the maximum number of relays; use another node",
            ));
        }
        let (words, told) = mpsc::channel(WORDS_MAX);
        self.tellings.insert(id, words);
        Ok(told)
    }

    /// Sends to each relay as many messages as its stream has room for.
    pub(super) fn send_to_relays(&mut self, now: BootInstant, sync: &mut Sync) {
        self.room_at = None;
        let ended: Vec<LinkId> =
            self.tellings.iter().filter(|(_, words)| words.is_closed()).map(|(id, _)| *id).collect();
        for id in ended {
            self.tellings.remove(&id);
            sync.close_link(id);
        }
        for (id, words) in &self.tellings {
            while sync.has_for(*id) {
                let Ok(room) = words.try_reserve() else {
                    self.room_at = Some(now + ROOM_PAUSE);
                    break;
                };
                let Some(message) = sync.next_for(now, *id) else { break };
                room.send(message);
            }
        }
    }

    /// Returns the relays and links for `GetDomain`.
    pub(super) fn view(&self, now: BootInstant) -> (&[Uid], Vec<DomainLink>) {
        let view = |(domain, link): (&Arc<str>, &Link)| DomainLink {
            domain: domain.to_string(),
            node: link.teller.clone(),
            for_ms: u64::try_from(now.since(link.since).as_millis()).unwrap_or(u64::MAX),
        };
        (&self.relays, self.links.iter().map(view).collect())
    }
}

/// Selects the relays of this domain from the nodes that are alive according to the ring or, in another ring, their own
/// datagrams. Suspected nodes do not count: a node that has lost all others takes long to decide that they are dead,
/// and one relay too many costs little.
fn relays(now: BootInstant, node: Uid, roster: &Roster, ring: &Ring, sync: &Sync) -> Vec<Uid> {
    let heard: BTreeMap<Uid, bool> = sync
        .origins(now)
        .map(|state| (state.origin.node, state.silence.is_some_and(|silence| silence <= SILENT_AFTER)))
        .collect();
    let is_alive = |other: &Uid| match ring.state(*other) {
        _ if *other == node => true,
        Some(State::Alive) => true,
        Some(State::Suspect | State::Down) => false,
        None => heard.get(other).copied().unwrap_or(false),
    };
    let mut relays = ranked(&roster.domain, roster.awake.iter().copied().filter(is_alive));
    relays.truncate(RELAYS);
    relays
}

/// A request that waits for an answer, or for a stream of messages.
#[derive(Debug)]
pub(super) enum InterDomainRequest {
    Open(RelayRequest, oneshot::Sender<Result<RelayMessages, Failure>>),
    Question(Vec<u8>, oneshot::Sender<Result<Vec<Arc<[u8]>>, Failure>>),
}
