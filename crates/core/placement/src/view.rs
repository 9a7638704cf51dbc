//! The state of the cluster that placement is based on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{ByteSize, Name};
use acp_core_system::{
    command_line::Accelerator,
    limits::{demand, with_overhead},
    priority::{may_preempt, to_preempt},
};
use acp_wire_model::{
    Kind,
    entry::NodeVerdict,
    node::NodeStatus,
    node_filter,
    resource::{Named, Resource as _},
    system::{Priority, SystemSpec},
};

/// Resources of a node for systems, as reported by its hypervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    /// Number of processors.
    pub cpus: u32,
    /// Memory for all systems together: that of the host without the part for the host itself.
    pub memory: ByteSize,
    /// Huge pages for all systems together. They are not part of `memory`.
    pub hugepages: ByteSize,
    /// Accelerator for virtual machines. It determines the memory overhead of each machine.
    pub accelerator: Accelerator,
}

/// A node.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// Standing of the node in the cluster.
    pub standing: NodeVerdict,
    /// Whether the node is parked.
    pub parked: bool,
    /// Whether the node is being drained.
    pub drained: bool,
    /// Whether its host is being upgraded, rebooted or shut down.
    pub is_going_down: bool,
    /// Whether the node runs the control plane.
    pub is_controller: bool,
    /// Whether the node only votes.
    pub is_witness: bool,
    /// Its resources; `None` if they have not been reported.
    pub host: Option<Host>,
}

/// A pool, a network or another object that a system needs on its node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Prerequisite {
    /// Whether all nodes can use it over the network. Systems also start while it is unavailable.
    pub is_remote: bool,
    /// Nodes that have the object; `None` for every node.
    pub nodes: Option<BTreeSet<Name>>,
    /// Nodes on which the object does not work, with the reason.
    pub broken: BTreeMap<Name, String>,
    /// Nodes on which the object works but has no room for more disks, with the reason.
    pub full: BTreeMap<Name, String>,
    /// For a mapping: the number of working devices on each node.
    pub devices: BTreeMap<Name, usize>,
    /// For a share in a pool that is local to each node: the nodes that are known to have files of it.
    pub local_files: Option<BTreeSet<Name>>,
}

/// An existing or planned system.
#[derive(Clone, Debug, PartialEq)]
pub struct System {
    /// Name of the system.
    pub name: Name,
    /// The spec; it contains the current node.
    pub spec: Arc<SystemSpec>,
    /// Whether the system runs or should run. Otherwise it needs no memory.
    pub is_on: bool,
}

impl System {
    /// Returns the objects that the node must have: pools, networks and firewalls. Images are not included, because
    /// nodes download them.
    pub(crate) fn needs(&self) -> BTreeSet<(Kind, Name)> {
        let mut needs = BTreeSet::new();
        SystemSpec::clone(&self.spec).names(&mut |kind, name| {
            needs.insert((kind, name.clone()));
        });
        needs.retain(|(kind, _name)| ![Kind::Image, Kind::Node].contains(kind));
        needs
    }
}

/// Resources used by all systems on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Load {
    /// Number of virtual machines that run or should run, and the memory of their guests.
    pub(crate) machines: (u64, ByteSize),
    /// Number and memory of containers that run or should run.
    pub(crate) containers: (u64, ByteSize),
    /// Memory of all systems without huge pages, whether they run or not.
    pub(crate) asked: ByteSize,
    /// Huge pages of the systems that run or should run.
    pub(crate) huge_running: ByteSize,
    /// Huge pages of all systems.
    pub(crate) huge_asked: ByteSize,
    /// Processors of all systems.
    pub(crate) cpus: u64,
    /// Reserved processor time of the systems that run or should run, in percent of one processor.
    pub(crate) cpu_reserved: u64,
}

impl Load {
    fn of(system: &System) -> Self {
        let (memory, huge) = (system.spec.normal_memory(), system.spec.huge_memory());
        let running = if system.is_on { (1, demand(&system.spec)) } else { (0, ByteSize(0)) };
        let is_container = system.spec.is_container();
        Self {
            machines: if is_container { (0, ByteSize(0)) } else { running },
            containers: if is_container { running } else { (0, ByteSize(0)) },
            asked: memory,
            huge_running: if system.is_on { huge } else { ByteSize(0) },
            huge_asked: huge,
            cpus: system.spec.cpus.get().into(),
            cpu_reserved: if system.is_on { system.spec.cpu_reserve().into() } else { 0 },
        }
    }

    fn with(self, other: Self, sum: impl Fn(u64, u64) -> u64) -> Self {
        let both = |(a, ByteSize(b)): (u64, ByteSize), (c, ByteSize(d))| (sum(a, c), ByteSize(sum(b, d)));
        Self {
            machines: both(self.machines, other.machines),
            containers: both(self.containers, other.containers),
            asked: ByteSize(sum(self.asked.0, other.asked.0)),
            huge_running: ByteSize(sum(self.huge_running.0, other.huge_running.0)),
            huge_asked: ByteSize(sum(self.huge_asked.0, other.huge_asked.0)),
            cpus: sum(self.cpus, other.cpus),
            cpu_reserved: sum(self.cpu_reserved, other.cpu_reserved),
        }
    }

    /// Returns the sum with this system.
    pub(crate) fn plus(self, system: &System) -> Self {
        self.with(Self::of(system), u64::saturating_add)
    }

    /// Returns the difference without this system.
    pub(crate) fn minus(self, system: &System) -> Self {
        self.with(Self::of(system), u64::saturating_sub)
    }

    /// Returns the memory of all running systems, including the overhead of the processes next to their guests.
    pub(crate) fn running(self, host: Host) -> ByteSize {
        let beside = |accelerator, count: u64| with_overhead(ByteSize(0), accelerator).0.saturating_mul(count);
        let (machines, containers) = (self.machines, self.containers);
        let beside = beside(host.accelerator, machines.0).saturating_add(beside(Accelerator::Native, containers.0));
        ByteSize(machines.1.0.saturating_add(containers.1.0).saturating_add(beside))
    }
}

/// The state of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    nodes: BTreeMap<Name, (Node, Load)>,
    tags: BTreeMap<Name, Named<String>>,
    statuses: BTreeMap<Name, Arc<NodeStatus>>,
    things: BTreeMap<(Kind, Name), Prerequisite>,
    systems: BTreeMap<Name, System>,
    /// Whether systems boot on their new node, instead of being migrated while they run.
    pub(crate) is_failover: bool,
}

impl View {
    /// Adds or replaces a node. Nodes must be added before systems.
    pub fn set_node(&mut self, name: Name, node: Node) {
        let load = self.nodes.remove(&name).map(|(_node, load)| load).unwrap_or_default();
        self.nodes.insert(name, (node, load));
    }

    /// Returns the view for a failover, in which systems boot on their new node.
    #[must_use]
    pub fn for_failover(self) -> Self {
        Self { is_failover: true, ..self }
    }

    /// Sets the tags of a node.
    pub fn set_tags(&mut self, node: Name, tags: Named<String>) {
        self.tags.insert(node, tags);
    }

    /// Sets the status of a node, as it has last reported it. The hardware of a node without one is not checked.
    pub fn set_status(&mut self, node: Name, status: NodeStatus) {
        self.statuses.insert(node, Arc::new(status));
    }

    pub(crate) fn status(&self, node: &Name) -> Option<&NodeStatus> {
        self.statuses.get(node).map(Arc::as_ref)
    }

    /// Returns why the tags of a node do not match the field `only` of a system. The text follows the name of the node.
    pub(crate) fn mismatch(&self, system: &System, node: &Name) -> Option<String> {
        node_filter::mismatch(
            system.spec.placement.node_selector.as_ref()?,
            self.tags.get(node).unwrap_or(&Named::default()),
        )
    }

    /// Adds or replaces an object that systems refer to. Unknown objects count as present on every node.
    pub fn set_thing(&mut self, kind: Kind, name: Name, thing: Prerequisite) {
        self.things.insert((kind, name), thing);
    }

    /// Records that an object does not work on a node, with the reason.
    pub fn set_broken(&mut self, kind: Kind, name: &Name, node: Name, reason: String) {
        self.things.entry((kind, name.clone())).or_default().broken.insert(node, reason);
    }

    /// Returns a system of this node whose second copy is on an online node, but is not current yet.
    pub fn syncing_from(&self, node: &Name) -> Option<&Name> {
        let is_syncing = |system: &&System| {
            let partner = system.spec.partner.as_ref();
            let partner =
                partner.filter(|partner| self.node(partner).is_some_and(|node| node.standing == NodeVerdict::Online));
            let mut pools =
                system.spec.disks.0.values().filter_map(|disk| self.thing(&(Kind::Pool, disk.place()?.0.clone())));
            partner.is_some_and(|partner| pools.any(|pool| pool.broken.contains_key(partner)))
        };
        self.systems.values().filter(|system| system.spec.node == *node).find(is_syncing).map(|system| &system.name)
    }

    /// Adds a system on the node in its spec. It replaces a system with the same name.
    pub fn put(&mut self, system: System) {
        self.take(&system.name);
        if let Some((_node, load)) = self.nodes.get_mut(&system.spec.node) {
            *load = load.plus(&system);
        }
        self.systems.insert(system.name.clone(), system);
    }

    /// Removes a system.
    pub fn take(&mut self, name: &Name) -> Option<System> {
        let system = self.systems.remove(name)?;
        if let Some((_node, load)) = self.nodes.get_mut(&system.spec.node) {
            *load = load.minus(&system);
        }
        Some(system)
    }

    /// Moves a system to another node.
    pub fn put_on(&mut self, system: &System, node: &Name) {
        let spec = SystemSpec { node: node.clone(), ..SystemSpec::clone(&system.spec) };
        self.put(System { spec: Arc::new(spec), ..system.clone() });
    }

    /// Returns the view for a system that no node has room for in a failover: systems of low priority count as off.
    /// Returns `None` if that would change nothing, or if the system may not preempt others.
    pub fn after_preemption(&self, system: &System) -> Option<Self> {
        // A hypervisor shuts systems down only for their memory, not for their devices.
        let keeps_devices = |other: &System| self.has_local_devices(system) && self.has_local_devices(other);
        let is_low = |other: &System| other.spec.priority() == Priority::Low && !keeps_devices(other);
        let mut low =
            self.systems().filter(|other| other.is_on && is_low(other) && may_preempt(&system.spec)).peekable();
        low.peek()?;
        let mut view = self.clone();
        low.for_each(|other| view.put(System { is_on: false, ..other.clone() }));
        Some(view)
    }

    /// Returns the systems that the hypervisor of a node would shut down, because the node has too little memory.
    pub(crate) fn preempted_on(&self, node: &Name) -> Vec<System> {
        let Some((Node { host: Some(host), .. }, load)) = self.nodes.get(node) else { return Vec::new() };
        let missing = ByteSize(load.running(*host).0.saturating_sub(host.memory.0));
        let running = self.systems_on(node).filter(|system| system.is_on);
        let running = running.map(|system| (system.clone(), &*system.spec, Load::of(system).running(*host)));
        to_preempt(missing, running).unwrap_or_default()
    }

    /// Returns a node.
    pub fn node(&self, name: &Name) -> Option<&Node> {
        self.nodes.get(name).map(|(node, _load)| node)
    }

    /// Returns a node for changes.
    pub fn node_mut(&mut self, name: &Name) -> Option<&mut Node> {
        self.nodes.get_mut(name).map(|(node, _load)| node)
    }

    /// Returns all nodes, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = (&Name, &Node)> {
        self.nodes.iter().map(|(name, (node, _load))| (name, node))
    }

    /// Returns a system.
    pub fn system(&self, name: &Name) -> Option<&System> {
        self.systems.get(name)
    }

    /// Returns all systems, sorted by name.
    pub fn systems(&self) -> impl Iterator<Item = &System> {
        self.systems.values()
    }

    /// Returns the systems on a node.
    pub fn systems_on<'a>(&'a self, node: &'a Name) -> impl Iterator<Item = &'a System> {
        self.systems().filter(move |system| system.spec.node == *node)
    }

    pub(crate) fn loads(&self) -> impl Iterator<Item = (&Name, &Node, Load)> {
        self.nodes.iter().map(|(name, (node, load))| (name, node, *load))
    }

    pub(crate) fn thing(&self, needed: &(Kind, Name)) -> Option<&Prerequisite> {
        self.things.get(needed)
    }

    /// Returns whether a system uses devices that must be on its own node.
    pub(crate) fn has_local_devices(&self, system: &System) -> bool {
        let mut mappings = system.spec.devices.0.values().filter_map(|device| device.mapping.clone());
        mappings.any(|name| self.thing(&(Kind::Mapping, name)).is_none_or(|mapping| !mapping.is_remote))
    }
}
