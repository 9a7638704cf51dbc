//! Selects the node for a system, from the data of this replica: the log and the slots of the nodes' services.
//!
//! Not part of this module: which node is best (`acp_core_placement`).
//!
//! **Invariant**: the log entry contains the selected node, so no replica has to compute it again.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use acp_base::{BootInstant, ByteSize, Failure, Mutex, Name, Uid};
use acp_core_cdb::{Nodes, Record, SlotView, Spec, State, View as Object};
use acp_core_placement::{
    Host, Node, Prerequisite, RankedNode, RejectReason, System, View, best, common_cpu_model, common_machine_type,
    rank, refusals,
};
use acp_core_system::command_line::Accelerator;
use acp_io_daemon::boot_now;
use acp_wire_model::{
    Kind,
    cpu_model::CpuModel,
    entry::NodeVerdict,
    machine_type::MachineType,
    mapping::MappingStatus,
    mirror::MirrorPhase,
    node::{NodeStats, NodeStatus},
    notes::Notes,
    object::Facet,
    pool::{PoolState, PoolStatus},
    share::{ShareSpec, ShareStatus},
    system::{DiskSpec, PowerIntent, SystemSpec},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::service::Handle;

/// Time for which a placement is counted before the log shows it. It is longer than an entry needs.
const RECENT: Duration = Duration::from_secs(5);

/// Maximum number of remembered placements.
const RECENT_MAX: usize = 10_000;

/// Maximum time to wait for a node that has not reported its capacity yet, if no other node can run a system. It has
/// just started.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Maximum age of the hypervisor's last report, which is sent every 5 s. A node whose hypervisor does not run cannot
/// start systems.
const WORD_AGE_MAX: Duration = Duration::from_secs(30);

/// Pause between two attempts.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Object kinds that determine where a system can run.
const KINDS: [Kind; 7] =
    [Kind::Node, Kind::Firewall, Kind::Network, Kind::Pool, Kind::Share, Kind::Mapping, Kind::System];

/// Selects nodes for systems, and counts its recent placements. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Placer {
    database: Handle,
    recent: Arc<Mutex<Recent>>,
}

impl Placer {
    pub(crate) fn new(database: Handle) -> Self {
        Self { database, recent: Arc::default() }
    }

    /// Selects the node for a new system whose spec does not name one.
    ///
    /// # Errors
    ///
    /// `FailedPrecondition` if no node can run the system, with a reason for each node.
    pub(crate) async fn place(&self, name: &Name, asked: &Value) -> Result<Name, Failure> {
        let (called, mut asked) = (name.clone(), asked.clone());
        // A spec must have a node to be valid. This value is not used.
        asked["node"] = json!(name);
        let spec = self.database.look(move |state| state.drafted(&called, &asked)).await??;
        let volumes = self.volumes(&spec).await?;
        let system = System { name: name.clone(), spec: Arc::new(spec), is_on: true };
        let until = Instant::now() + SILENCE_MAX;
        loop {
            let mut view = self.view().await?;
            volumes.iter().for_each(|volume| volume.keep_to_its_nodes(&mut view));
            let ranked = choose(&mut self.recent.lock(), view, &system);
            if let Some((node, _share)) = best(&ranked) {
                return Ok(node.clone());
            }
            let is_anybody_silent = ranked.iter().any(|(_node, share)| *share == Err(RejectReason::Silent));
            if !is_anybody_silent || Instant::now() >= until {
                let reason = refusals(&ranked).join("\n  ");
                return Err(Failure::precondition(format!("no node can run system {name}:\n  {reason}")));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Selects the CPU model and the machine type of a new system: those of its spec or its image's template, or the best
    /// that all its possible nodes support. Containers have none.
    pub(crate) async fn hardware(
        &self,
        name: &Name,
        asked: &Value,
    ) -> Result<(Option<CpuModel>, Option<MachineType>), Failure> {
        let (called, asked) = (name.clone(), asked.clone());
        let drafted = self.database.look(move |state| state.drafted(&called, &asked)).await?;
        // If the spec is invalid, the log says why.
        let Some(spec) = drafted.ok().filter(|spec| !spec.is_container()) else { return Ok((None, None)) };
        let view = self.view_of(KINDS.into_iter().filter(|kind| *kind != Kind::System).collect()).await?;
        let system = System { name: name.clone(), spec: Arc::new(spec), is_on: true };
        Ok((
            system.spec.vm.cpu_model.or_else(|| common_cpu_model(&view, &system)),
            system.spec.vm.machine.or_else(|| common_machine_type(&view, &system)),
        ))
    }

    /// Adds the recent placements to the view, and ranks the nodes for an existing system.
    pub(crate) fn rank(&self, view: &mut View, system: &System) -> Vec<RankedNode> {
        rank(with(&mut self.recent.lock(), view, false), system)
    }

    /// Remembers that the system is on this node from now on, before the log shows it.
    pub(crate) fn put(&self, system: &System, node: &Name) {
        remember(&mut self.recent.lock(), system, node);
    }

    /// Returns the existing volumes that the system will use or be cloned from. Volumes in shared pools are excluded,
    /// because all nodes can access them.
    async fn volumes(&self, spec: &SystemSpec) -> Result<Vec<Volume>, Failure> {
        let is_there = |disk: &&DiskSpec| disk.snapshot.is_some() || disk.image.is_none() && disk.size_bytes.is_none();
        let places = spec.disks.0.values().filter(is_there).filter_map(|disk| {
            let (pool, volume) = disk.place()?;
            let frozen = disk.snapshot.as_ref().map(|snapshot| &snapshot.volume);
            Some((pool.clone(), frozen.unwrap_or(volume).clone()))
        });
        let places: Vec<(Name, Name)> = places.collect();
        if places.is_empty() {
            return Ok(Vec::new());
        }
        let (known, _index) = self.database.list(vec![Kind::Pool, Kind::Volume]).await?;
        let named = |name: String| known.iter().filter(move |known| *known.name == *name);
        let volume = |(pool, volume): (Name, Name)| {
            let is_shared = named(pool.to_string()).any(|pool| {
                pool.record.as_ref().is_some_and(|pool| matches!(&pool.spec, Spec::Pool(spec) if spec.shared))
            });
            let nodes = named(format!("{pool}/{volume}")).flat_map(|known| &known.slots).filter_map(node_of).collect();
            (!is_shared).then_some(Volume { pool, volume, nodes })
        };
        Ok(places.into_iter().filter_map(volume).collect())
    }

    /// Returns the current data for placement.
    pub(crate) async fn view(&self) -> Result<View, Failure> {
        self.view_of(KINDS.to_vec()).await
    }

    async fn view_of(&self, kinds: Vec<Kind>) -> Result<View, Failure> {
        let members = self.database.look(members).await?;
        let (objects, _index) = self.database.list(kinds).await?;
        let mut view = View::default();
        objects.iter().for_each(|object| add(&mut view, &members, object));
        add_local_shares(&mut view, &objects);
        Ok(view)
    }
}

/// A volume in a pool that is local to each node.
#[derive(Debug)]
struct Volume {
    pool: Name,
    volume: Name,
    nodes: BTreeSet<Name>,
}

impl Volume {
    /// Excludes all other nodes, because the system needs this volume. If no node reports the volume, nothing is
    /// excluded here; the node that creates the disk reports the error.
    fn keep_to_its_nodes(&self, view: &mut View) {
        let Self { pool, volume, nodes } = self;
        let others: Vec<Name> =
            view.nodes().map(|(name, _node)| name).filter(|name| !nodes.contains(name)).cloned().collect();
        if !nodes.is_empty() {
            let reason =
                format!("volume {volume} is on {}", nodes.iter().map(Name::as_str).collect::<Vec<_>>().join(", "));
            others.into_iter().for_each(|node| view.set_broken(Kind::Pool, pool, node, reason.clone()));
        }
    }
}

/// Returns the node of the reporter.
fn node_of(slot: &SlotView) -> Option<Name> {
    slot.reporter.split_once('@')?.1.parse().ok()
}

/// Systems with the times of their placement.
type Recent = VecDeque<(Instant, System)>;

/// Ranks the nodes for a new system, and remembers it on the best one. Other new systems are counted as running,
/// because most are started immediately. If no node has room then, they are counted as they are.
fn choose(recent: &mut Recent, mut view: View, system: &System) -> Vec<RankedNode> {
    let mut ranked = rank(with(recent, &mut view.clone(), true), system);
    if best(&ranked).is_none() {
        ranked = rank(with(recent, &mut view, false), system);
    }
    if let Some((node, _share)) = best(&ranked) {
        remember(recent, &System { is_on: false, ..system.clone() }, node);
    }
    ranked
}

/// Adds the recent placements to the view. With `starts`, all of them are counted as running.
fn with<'a>(recent: &mut Recent, view: &'a mut View, starts: bool) -> &'a View {
    let now = Instant::now();
    recent.retain(|(put, _system)| now.duration_since(*put) < RECENT);
    for (_put, system) in recent.iter() {
        let known = view.system(&system.name).filter(|known| known.spec.node == system.spec.node);
        let is_on = known.map_or(system.is_on, |known| known.is_on);
        view.put(System { is_on: is_on || starts, ..system.clone() });
    }
    view
}

fn remember(recent: &mut Recent, system: &System, node: &Name) {
    let spec = SystemSpec { node: node.clone(), ..SystemSpec::clone(&system.spec) };
    recent.push_back((Instant::now(), System { spec: Arc::new(spec), ..system.clone() }));
    if recent.len() > RECENT_MAX {
        recent.pop_front();
    }
}

/// Standing of each member, whether it is parked, and whether it is a controller with a vote.
type Members = BTreeMap<Uid, (NodeVerdict, bool, bool)>;

fn members(state: &State) -> Members {
    let members = state.members().members().iter();
    members
        .map(|(uid, member)| (*uid, (state.verdict(*uid), member.parked, member.controller && !member.learner)))
        .collect()
}

fn add(view: &mut View, members: &Members, object: &Object) {
    let Some(record) = &object.record else { return };
    let name = record.name.clone();
    match &record.spec {
        Spec::Node(spec) => {
            let alone = (NodeVerdict::Online, false, false);
            let (standing, parked, is_controller) = members.get(&record.uid).copied().unwrap_or(alone);
            view.set_tags(name.clone(), Notes::of(&record.value).tags);
            if let Some(status) = said(object, Facet::Status) {
                view.set_status(name.clone(), status);
            }
            view.set_node(
                name,
                Node {
                    standing,
                    parked,
                    drained: spec.is_drained(),
                    is_going_down: spec.is_going_down(),
                    is_controller,
                    is_witness: record.runtime.is_witness,
                    host: host(object, boot_now()),
                },
            );
        }
        Spec::System(spec) => {
            let behind = record.runtime.mirror.as_ref().filter(|mirror| mirror.phase != MirrorPhase::Both);
            if let Some((mirror, partner)) = behind.zip(spec.partner.clone()) {
                view.set_broken(
                    Kind::Pool,
                    &mirror.pool,
                    partner,
                    "its copy is not current (acpctl mirror list)".to_owned(),
                );
            }
            view.put(System { name, spec: Arc::new(spec.clone()), is_on: is_on(object, spec) });
        }
        _other => view.set_thing(record.kind, name, thing(object, record)),
    }
}

/// Marks the shares in pools that are local to each node, with the nodes that have their files or their volume.
fn add_local_shares(view: &mut View, objects: &[Object]) {
    let records = || objects.iter().filter_map(|object| Some((object, object.record.as_deref()?)));
    let is_local = |pool: &&Record| matches!(&pool.spec, Spec::Pool(spec) if !spec.shared);
    let pools: BTreeSet<&Name> =
        records().map(|(_object, record)| record).filter(is_local).map(|one| &one.name).collect();
    for (object, record) in records() {
        let Spec::Share(ShareSpec { pool, volume, path: None, .. }) = &record.spec else { continue };
        let has_files = |slot: &&SlotView| {
            serde_json::from_str::<ShareStatus>(slot.data.text()).is_ok_and(|status| status.has_files)
        };
        let nodes = match volume {
            _ if !pools.contains(pool) => continue,
            None => object.slots.iter().filter(has_files).filter_map(node_of).collect(),
            Some(volume) => {
                let has_it =
                    |system: &&System| system.spec.disks.0.values().any(|disk| disk.place() == Some((pool, volume)));
                view.systems().filter(has_it).map(|holder| holder.spec.node.clone()).collect()
            }
        };
        view.set_thing(
            Kind::Share,
            record.name.clone(),
            Prerequisite { local_files: Some(nodes), ..thing(object, record) },
        );
    }
}

/// Returns the capacity that the node's hypervisor reports, or `None` if it has not reported yet or no longer does.
fn host(object: &Object, now: BootInstant) -> Option<Host> {
    object.status().filter(|word| now.since(word.stood) <= WORD_AGE_MAX)?;
    let status: NodeStatus = said(object, Facet::Status).filter(|status: &NodeStatus| status.cpus > 0)?;
    let stats: Option<NodeStats> = said(object, Facet::Stats);
    let hugepages = ByteSize(stats.as_ref().and_then(|stats| stats.hugepages_systems_bytes).unwrap_or(0));
    let memory = stats.map(|stats| stats.memory_systems_bytes).filter(|bytes| *bytes > 0);
    let accelerator = if status.accelerator == Accelerator::Kvm.name() { Accelerator::Kvm } else { Accelerator::Tcg };
    Some(Host { cpus: status.cpus, memory: ByteSize(memory.unwrap_or(status.memory_bytes)), hugepages, accelerator })
}

/// Returns the first slot of this facet that can be decoded.
fn said<T: DeserializeOwned>(object: &Object, facet: Facet) -> Option<T> {
    object.slots.iter().filter(|slot| slot.facet == facet).find_map(|slot| serde_json::from_str(slot.data.text()).ok())
}

/// The only field of a system's status that is decoded here, because there may be very many systems.
#[derive(Deserialize)]
struct Power {
    intent: PowerIntent,
}

/// Returns whether a system runs or should run. For a pinned system, its node decides.
fn is_on(object: &Object, spec: &SystemSpec) -> bool {
    let power = || serde_json::from_str(object.status()?.data.text()).ok().map(|Power { intent }| intent);
    if spec.floating {
        object.record.as_ref().is_some_and(|record| record.runtime.is_on())
    } else {
        power() == Some(PowerIntent::On)
    }
}

/// Returns where an object exists, and the state of a pool or a mapping on each node.
fn thing(object: &Object, record: &Record) -> Prerequisite {
    let nodes = match &record.nodes {
        Nodes::Every => None,
        Nodes::These(nodes) => Some(nodes.clone()),
    };
    let is_remote = record.kind == Kind::Mapping && nodes.is_none();
    let mut thing = Prerequisite { is_remote, nodes, ..Prerequisite::default() };
    for slot in object.slots.iter().filter(|slot| record.kind == Kind::Pool && slot.facet == Facet::Status) {
        let status: Option<PoolStatus> = serde_json::from_str(slot.data.text()).ok();
        let Some((node, PoolStatus { state, reason, .. })) = node_of(slot).zip(status) else { continue };
        match state {
            PoolState::Ready => None,
            PoolState::Full => thing.full.insert(node, reason),
            PoolState::Failed => thing.broken.insert(node, reason),
        };
    }
    for slot in object.slots.iter().filter(|slot| record.kind == Kind::Mapping && slot.facet == Facet::Status) {
        match node_of(slot).zip(serde_json::from_str(slot.data.text()).ok()) {
            Some((node, MappingStatus { ready: 0, reason, .. })) => drop(thing.broken.insert(node, reason)),
            Some((node, MappingStatus { ready, .. })) => drop(thing.devices.insert(node, ready as usize)),
            None => {}
        }
    }
    thing
}

#[cfg(test)]
mod tests {
    use acp_core_cdb::{Json, SlotRecord};

    use super::*;

    fn system(name: &str, gib: u64) -> System {
        let nowhere = "nowhere".parse().expect("a name");
        let spec = SystemSpec { memory_bytes: ByteSize::gib(gib), ..SystemSpec::on(nowhere) };
        System { name: name.parse().expect("a name"), spec: Arc::new(spec), is_on: true }
    }

    #[test]
    fn a_node_without_a_hypervisor_cannot_run_systems() {
        let status = NodeStatus { cpus: 4, ..NodeStatus::default() };
        let slot = SlotRecord {
            reporter: "hypervisor@n1".into(),
            origin: None,
            facet: Facet::Status,
            incarnation: 1,
            sequence: 1,
            received: BootInstant::from_millis(0),
            data: Json::new(&json!(status)),
        };
        let stood = BootInstant::from_millis(60_000);
        let slots = vec![SlotView { slot: Arc::new(slot), stood }];
        let object = Object { kind: Kind::Node, name: "n1".into(), uid: Uid::from_u128(1), record: None, slots };
        assert!(host(&object, stood + WORD_AGE_MAX).is_some_and(|host| host.cpus == 4), "it stands by an old word");
        assert_eq!(host(&object, stood + WORD_AGE_MAX + Duration::from_secs(1)), None);
    }

    #[test]
    fn memory_is_reserved_for_starting_systems() {
        let (mut view, mut recent) = (View::default(), Recent::new());
        for name in ["n1", "n2"] {
            let host =
                Host { cpus: 100, memory: ByteSize::gib(10), hugepages: ByteSize(0), accelerator: Accelerator::Kvm };
            let node = Node {
                standing: NodeVerdict::Online,
                parked: false,
                drained: false,
                is_going_down: false,
                is_controller: false,
                is_witness: false,
                host: Some(host),
            };
            view.set_node(name.parse().expect("a name"), node);
        }
        let mut put = |name: &str, gib| {
            let ranked = choose(&mut recent, view.clone(), &system(name, gib));
            best(&ranked).map(|(node, _share)| node.to_string())
        };
        assert_eq!(put("a", 6).as_deref(), Some("n1"));
        assert_eq!(put("b", 2).as_deref(), Some("n2"));
        assert_eq!(put("c", 2).as_deref(), Some("n2"));
        assert_eq!(put("d", 6).as_deref(), Some("n2"), "they may stay off");
        assert_eq!(put("e", 11), None);
    }
}
