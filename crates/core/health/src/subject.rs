//! Subjects: the part of each object that the rules need. It is small, because a monitor keeps one for every object.

mod system;

use std::collections::BTreeMap;

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind, Object,
    element::ElementSpec,
    job::{Job, JobState},
    maintenance::MaintenanceState,
    notes::{NOTES, Notes},
    object::{Facet, Slot},
    pool::PoolSpec,
    resource::{Claim, Home, Named, Resource},
    share::ShareSpec,
    stack::STACK_TAG,
    system::{ExitReason, Kill, Phase, PowerIntent, SystemState, SystemStatus},
    unit::{REPEATED, UnitExit, UnitState, UnitStatus},
    upgrade::UpgradeSpec,
};

pub(crate) use self::system::{FailedJob, SystemFacts};

/// The part of an object that the rules evaluate.
#[derive(Clone, Debug, PartialEq)]
pub struct Subject {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) uid: Uid,
    /// Index of the log entry that last changed the spec.
    pub(crate) version: u64,
    /// Node on which the object is, if it is on a single one.
    pub(crate) home: Option<Name>,
    /// Nodes in the spec. `None` means all nodes.
    pub(crate) nodes: Option<Vec<Name>>,
    /// Objects that the spec refers to.
    pub(crate) needs: Vec<(Kind, Name)>,
    /// Volumes of the system, as `pool/volume`.
    pub(crate) volumes: Vec<String>,
    /// System that last used the volume, if no system uses it now.
    pub(crate) last_user: Option<String>,
    /// Newest active version of the spec by node, as reported by the responsible service.
    pub(crate) observed: BTreeMap<Name, u64>,
    /// Whether all nodes that report on the object's targets reach none of them.
    pub(crate) reaches_nobody: bool,
    /// Whether a job is working on the object.
    pub(crate) is_busy: bool,
    /// Whether the object belongs to another one and has no score of its own, for example a unit made for a network.
    pub(crate) is_part: bool,
    /// Whether the object runs or should run. For a service: whether the roles of its node allow it.
    pub(crate) is_on: bool,
    /// Whether any service reports the status of the object.
    pub(crate) is_reported: bool,
    /// The spec, if the object is an element.
    pub(crate) element: Option<Box<ElementSpec>>,
    /// The spec, if the object is a node.
    pub(crate) node_spec: Option<Box<MaintenanceState>>,
    /// The stack whose compose file decides the object.
    pub(crate) stack: Option<Box<str>>,
    /// The tags, if the object is a node.
    pub(crate) tags: Named<String>,
    /// Conditions on the tags of its node, if the object is a system.
    pub(crate) only: Option<Box<str>>,
    /// Whether the system has two copies.
    pub(crate) is_mirrored: bool,
    /// Whether the object is a pool in which each node has its own files.
    pub(crate) is_local_pool: bool,
    /// Whether the object is a share that is neither a path of the host nor the volume of a container.
    pub(crate) is_pool_directory: bool,
    /// Last kill of the guest, if the object is a system.
    pub(crate) killed: Option<Box<Kill>>,
    /// Why KVM does not work, if the object is a node that should have it.
    pub(crate) kvm_problem: Option<Box<str>>,
    /// The spec, if the object is an upgrade.
    pub(crate) upgrade: Option<Box<UpgradeSpec>>,
    pub(crate) system: Option<Box<SystemFacts>>,
    pub(crate) failed_job: Option<Box<FailedJob>>,
    pub(crate) complaints: Vec<Complaint>,
    /// Last unplanned end on each node, if the object runs again.
    pub(crate) accidents: Vec<UnplannedExit>,
}

/// An unplanned end of a service or system that was started again.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct UnplannedExit {
    /// Value that differs for each accident: the restart count or the ID of the new process.
    pub(crate) mark: u64,
    pub(crate) complaint: Complaint,
}

/// A failure of an object, as reported by a service.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Complaint {
    /// Noun of the reporting service.
    pub(crate) service: String,
    pub(crate) node: Name,
    pub(crate) text: String,
    pub(crate) since_ms: Option<u64>,
    /// Field of the spec that the complaint is about.
    pub(crate) about: Option<String>,
    pub(crate) mend: RemedyKind,
}

/// Remedy for a complaint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemedyKind {
    /// No command is known.
    Unknown,
    /// Start the object.
    Start,
    /// Read its log.
    Log,
    /// Read the log of a service that works but lacks something.
    Lack,
    /// Read the log of a service with a repeated failure.
    Repeated,
}

impl Subject {
    /// Extracts the relevant part of an object. Returns `None` for jobs that have succeeded, for running jobs other than
    /// procedures, for objects that monitors write, and for kinds without a status.
    pub fn of(object: &Object) -> Option<Self> {
        if matches!(
            object.kind,
            Kind::Alarm
                | Kind::Certificate
                | Kind::Issuer
                | Kind::Registry
                | Kind::TemplateList
                | Kind::Manifest
                | Kind::Stack
                | Kind::Mute
                | Kind::Primary
                | Kind::User
                | Kind::Grant
                | Kind::Window
        ) {
            return None;
        }
        let failed_job = FailedJob::of(object).map(Box::new);
        let is_paused = || object.slots.iter().any(|slot| slot.data["state"] == "paused");
        if object.kind == Kind::Job && failed_job.is_none() && !is_paused() && !is_running_procedure(object) {
            return None;
        }
        // Unit that belongs to an object. The object reports its own status, but not always its restarts.
        let is_made = object.kind == Kind::Service && object.name.contains('@');
        let ties = ties(object);
        let said = object.slots.iter().filter(|slot| slot.facet == Facet::Status);
        let complaints = said.clone().flat_map(|slot| complaints_of(object.kind, slot));
        let is_owners = |slot: &&Slot| object.kind.owner() == slot.reporter.split_once('@').map(|(service, _)| service);
        let observed = said.clone().filter(is_owners);
        let observed = observed.filter_map(|slot| Some((reporter(slot)?, slot.data["observed"].as_u64()?)));
        let own_node = || (!object.kind.is_declared()).then(|| reporter(object.slots.first()?)).flatten();
        Some(Self {
            kind: object.kind,
            name: object.name.clone(),
            uid: object.uid,
            version: object.version,
            home: ties.home.or_else(own_node),
            nodes: ties.nodes,
            needs: ties.needs,
            volumes: ties.volumes.into_iter().chain(said.clone().filter_map(|slot| below(object.kind, slot))).collect(),
            last_user: said.clone().filter(|slot| !slot.data["unused_ms"].is_null()).find_map(last_user),
            observed: observed.collect(),
            reaches_nobody: reaches_nobody(said.clone()),
            is_busy: said.clone().any(|slot| !slot.data["job"].is_null()),
            is_part: is_made || matches!(object.kind, Kind::Rule | Kind::Upgrade | Kind::Job),
            is_on: said.clone().any(|slot| is_on(object.kind, slot)),
            is_reported: said.clone().next().is_some(),
            element: (object.kind == Kind::Element).then(|| object.spec_as().ok()).flatten(),
            node_spec: (object.kind == Kind::Node).then(|| MaintenanceState::of(object).map(Box::new)).flatten(),
            tags: if object.kind == Kind::Node { Notes::of(&object.spec).tags } else { Named::default() },
            stack: object.spec[NOTES]["tags"][STACK_TAG].as_str().map(Box::from),
            is_mirrored: object.runtime.mirror.is_some(),
            is_local_pool: object.kind == Kind::Pool && object.spec_as::<PoolSpec>().is_ok_and(|spec| !spec.shared),
            is_pool_directory: object.kind == Kind::Share
                && object.spec_as::<ShareSpec>().is_ok_and(|spec| spec.path.is_none() && spec.volume.is_none()),
            only: object.spec["placement"]["node_selector"]
                .as_str()
                .filter(|_| object.kind == Kind::System)
                .map(Box::from),
            killed: said.clone().find_map(|slot| serde_json::from_value(slot.data.get("killed")?.clone()).ok()),
            kvm_problem: said
                .clone()
                .find(|slot| slot.data["is_kvm_broken"] == true)
                .and_then(|slot| slot.data["accelerator_reason"].as_str())
                .map(Box::from),
            upgrade: (object.kind == Kind::Upgrade).then(|| object.spec_as().ok()).flatten(),
            system: SystemFacts::of(object).map(Box::new),
            failed_job,
            complaints: complaints.filter(|one| !is_made || one.mend == RemedyKind::Repeated).collect(),
            accidents: said.filter_map(|slot| accident(object.kind, slot)).collect(),
        })
    }
}

/// Returns the complaints about an object on one node, as pairs of service and text. This is for callers without a
/// monitor.
pub fn complaints(object: &Object, node: &Name) -> Vec<(String, String)> {
    let all = Subject::of(object).map_or_else(Vec::new, |subject| subject.complaints);
    let here = all.into_iter().filter(|complaint| complaint.node == *node);
    here.map(|complaint| (complaint.service, complaint.text)).collect()
}

/// Returns the node of a slot's reporter, which has the form `storage@n2`.
fn reporter(slot: &Slot) -> Option<Name> {
    slot.reporter.split_once('@').and_then(|(_service, node)| node.parse().ok())
}

fn is_on(kind: Kind, slot: &Slot) -> bool {
    match kind {
        Kind::Service => serde_json::from_value(slot.data.clone()).is_ok_and(|unit: UnitStatus| !unit.is_withheld()),
        _other => slot.data["intent"] == "on",
    }
}

/// Extracts the complaints from a slot. A service that is waiting or recovering by itself has none.
fn complaints_of(kind: Kind, slot: &Slot) -> Vec<Complaint> {
    let found = match kind {
        Kind::System => serde_json::from_value(slot.data.clone()).ok().as_ref().and_then(of_system),
        Kind::Service => serde_json::from_value(slot.data.clone()).ok().as_ref().and_then(of_unit),
        // A failed backup is repeated. The rules about backups decide when that has lasted too long.
        Kind::Backup | Kind::Replica => None,
        Kind::Job => serde_json::from_value(slot.data.clone()).ok().and_then(of_job),
        _other => slot.data["reason"].as_str().map(|text| (text.to_owned(), RemedyKind::Unknown)),
    };
    let Some((text, mend)) = found else { return Vec::new() };
    let (text, repeated) = match text.split_once(REPEATED) {
        // The status contains both the deficiency and the repeated failure in one text.
        Some((text, repeated)) if mend == RemedyKind::Lack => (text.trim_end_matches("; ").to_owned(), Some(repeated)),
        _ => (text, None),
    };
    // Drop a deficiency that consists only of the prefix `is degraded: `.
    let lack = Some((text, mend)).filter(|(text, _)| !(text.is_empty() || repeated.is_some() && text.ends_with(": ")));
    let repeated = repeated.map(|text| (format!("{REPEATED}{text}"), RemedyKind::Repeated));
    // The start time of a running system says nothing about a problem that it has now, like a failing health check.
    let is_running = kind == Kind::System && slot.data["state"] == "running";
    let complaints = lack.into_iter().chain(repeated).filter_map(|(text, mend)| complaint(slot, text, mend));
    complaints.map(|one| Complaint { since_ms: one.since_ms.filter(|_| !is_running), ..one }).collect()
}

/// Value of `problem_field` for a system whose disks do not match its spec.
const DISKS_FIELD: &str = "disks";

fn complaint(slot: &Slot, text: String, mend: RemedyKind) -> Option<Complaint> {
    let (service, node) = slot.reporter.split_once('@')?;
    Some(Complaint {
        service: service.to_owned(),
        node: reporter(slot)?,
        // Commands about units are meant for the service's own node. Add the node, because the reader may be on another
        // one.
        text: text.replace("acpctl service ", &format!("acpctl --node {node} service ")),
        // `since_ms` is the time since which the service is ready, which says nothing about the deficiency.
        since_ms: slot.data["since_ms"].as_u64().filter(|_| !matches!(mend, RemedyKind::Lack | RemedyKind::Repeated)),
        // The field leads to an offer to undo its last change, but a disk cannot shrink.
        about: slot.data["problem_field"].as_str().filter(|field| *field != DISKS_FIELD).map(str::to_owned),
        mend,
    })
}

/// Returns the complaint of a system. The reason why a stopped system ended is no problem, unless its program failed. For a running system, the
/// reason is about its present state, for example a guest that hangs.
fn of_system(status: &SystemStatus) -> Option<(String, RemedyKind)> {
    let is_up = is_up(status);
    if status.phase == Some(Phase::Failed) && status.exit == Some(ExitReason::GuestPoweroff) {
        return Some((status.reason.clone(), RemedyKind::Log));
    }
    // The reason then only says what the monitor of a container is doing.
    let is_unpacking = is_up && status.phase == Some(Phase::Preparing);
    if status.intent == PowerIntent::On && !status.reason.is_empty() && !is_unpacking && !is_ending(status) {
        let mend = match status.state {
            SystemState::Failed => RemedyKind::Start,
            _ if is_up => RemedyKind::Log,
            _ => RemedyKind::Unknown,
        };
        return Some((status.reason.clone(), mend));
    }
    // A failure of the disks that is older than the last change is only in the reason.
    let text = if status.problem_field.as_deref() == Some(DISKS_FIELD) { &status.reason } else { &status.problem };
    (!text.is_empty()).then(|| (text.clone(), RemedyKind::Unknown))
}

/// Returns whether the program of a container has just ended with status 0.
fn is_ending(status: &SystemStatus) -> bool {
    status.reason == acp_wire_model::container::FINISHED
}

/// Returns whether a job is a procedure that may still start systems.
fn is_running_procedure(job: &Object) -> bool {
    job.status_as::<Job>().is_some_and(|job| job.state == JobState::Running && !job.steps.is_empty())
}

/// Returns the complaint of a paused job.
fn of_job(job: Job) -> Option<(String, RemedyKind)> {
    let message = job.error.filter(|_error| job.state == JobState::Paused)?.message;
    let reason = message.strip_prefix(&format!("job {} is paused: ", job.id)).unwrap_or(&message);
    Some((format!("{} {} is paused: {reason}", job.verb, job.object_name), RemedyKind::Unknown))
}

const fn is_up(status: &SystemStatus) -> bool {
    matches!(status.state, SystemState::Running | SystemState::Paused | SystemState::Stopping)
}

/// Returns the last unplanned end of an object that runs again.
fn accident(kind: Kind, slot: &Slot) -> Option<UnplannedExit> {
    let (mark, text, about) = match kind {
        Kind::Service => {
            let unit: UnitStatus = serde_json::from_value(slot.data.clone()).ok()?;
            let reason = unit.exit.as_ref().map_or_else(|| "it ended".to_owned(), describe_exit);
            (unit.restarts.into(), format!("was restarted: {reason}"), None)
        }
        Kind::System => {
            let system: SystemStatus = serde_json::from_value(slot.data.clone()).ok()?;
            let reason = match system.exit.filter(|_| is_up(&system))? {
                ExitReason::OutOfMemory => "its memory limit was reached",
                ExitReason::Crashed => "it crashed",
                ExitReason::Killed => "it was killed",
                ExitReason::StartFailed => "it did not start",
                ExitReason::GuestPoweroff
                | ExitReason::GuestReset
                | ExitReason::Stopped
                | ExitReason::NodeStopped
                | ExitReason::Preempted => {
                    return None;
                }
            };
            let about = (system.exit == Some(ExitReason::OutOfMemory)).then(|| "memory_bytes".to_owned());
            (system.pid?.into(), format!("it was restarted: {reason}"), about)
        }
        _other => return None,
    };
    let complaint = complaint(slot, text, RemedyKind::Log)?;
    Some(UnplannedExit { mark, complaint: Complaint { about, ..complaint } })
}

fn reaches_nobody<'a>(said: impl Iterator<Item = &'a Slot>) -> bool {
    let mut reached = said.filter_map(|slot| slot.data["backends"].as_array()).peekable();
    reached.peek().is_some() && reached.all(Vec::is_empty)
}

fn last_user(slot: &Slot) -> Option<String> {
    slot.data["system"].as_str().map(str::to_owned)
}

/// Returns the volume that is the backing file of this one.
fn below(kind: Kind, slot: &Slot) -> Option<String> {
    let backing = slot.data.get("backing").filter(|backing| kind == Kind::Volume && backing["kind"] == "volume")?;
    Some(format!("{}/{}", slot.data["pool"].as_str()?, backing["name"].as_str()?))
}

fn describe_exit(exit: &UnitExit) -> String {
    match (exit.out_of_memory, exit.signal, exit.status) {
        (true, ..) => "its memory limit was reached".to_owned(),
        (false, Some(signal), _) => format!("signal {signal} ended it"),
        (false, None, Some(status)) => format!("it ended with status {status}"),
        (false, None, None) => "it ended".to_owned(),
    }
}

fn of_unit(status: &UnitStatus) -> Option<(String, RemedyKind)> {
    let mend = match status.state {
        UnitState::Failed | UnitState::Stopped => RemedyKind::Start,
        UnitState::Ready => RemedyKind::Lack,
        UnitState::Backoff | UnitState::Waiting | UnitState::Starting | UnitState::Stopping => RemedyKind::Log,
    };
    status.problem().map(|text| (text, mend))
}

/// References from the spec of an object to others.
#[derive(Debug, Default)]
struct SpecReferences {
    home: Option<Name>,
    nodes: Option<Vec<Name>>,
    needs: Vec<(Kind, Name)>,
    volumes: Vec<String>,
}

macro_rules! ties {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        fn ties(object: &Object) -> SpecReferences {
            match object.kind {
                $(Kind::$kind => ties_of::<$spec>(object),)*
                _reported => SpecReferences::default(),
            }
        }
    };
}

acp_wire_model::declared!(ties);

fn ties_of<K: Resource>(object: &Object) -> SpecReferences {
    let Ok(mut spec) = object.spec_as::<K>() else {
        // The secrets of a pipeline are concealed here, so its spec cannot be parsed.
        let nodes = serde_json::from_value::<Option<Vec<Name>>>(object.spec["nodes"].clone());
        return SpecReferences { nodes: nodes.unwrap_or_default(), ..SpecReferences::default() };
    };
    let (home, nodes) = match spec.home() {
        Home::Node(node) => (Some(node.clone()), Some(vec![node.clone()])),
        Home::Nodes(nodes) => (None, nodes.clone()),
        Home::Cluster => (None, None),
    };
    let mut needs = Vec::new();
    spec.names(&mut |kind, name| needs.push((kind, name.clone())));
    needs.sort();
    needs.dedup();
    let claims = object.name.parse().map(|name| spec.claims(&name)).unwrap_or_default();
    let volumes = claims.into_iter().filter_map(|claim| match claim {
        Claim::Volume(pool, volume) => Some(format!("{pool}/{volume}")),
        _other => None,
    });
    SpecReferences { home, nodes, needs, volumes: volumes.collect() }
}
