//! Simulates the effect on systems if a node is lost or drained, or if systems are created. Uses the normal
//! ranking with a changed copy of the view.

use std::{fmt, str::FromStr, sync::Arc};

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    entry::NodeVerdict,
    system::{Priority, SystemSpec},
};

use crate::{System, View, best, rank, refusals, turn};

/// Maximum number of systems to create in one question.
const CREATED_MAX: u32 = 10_000;

/// A hypothetical change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A node fails.
    Lose(Name),
    /// One node fails; each node is examined.
    LoseAny,
    /// A node is drained.
    Drain(Name),
    /// Systems are created and started.
    Create {
        /// Number of systems.
        count: u32,
        /// Memory of each system.
        memory: ByteSize,
    },
}

impl FromStr for Change {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let read = match words[..] {
            ["lose", "any"] => Some(Self::LoseAny),
            ["lose", node] => node.parse().ok().map(Self::Lose),
            ["drain", node] => node.parse().ok().map(Self::Drain),
            ["create", count, "x", memory] => {
                let count = count.parse().ok().filter(|count| (1..=CREATED_MAX).contains(count));
                count.zip(memory.parse().ok()).map(|(count, memory)| Self::Create { count, memory })
            }
            _ => None,
        };
        read.ok_or_else(|| {
            format!(
                "{text:?} is not one of: lose NODE, lose any, drain NODE, create COUNT x MEMORY (like create 10 x 4GiB)"
            )
        })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lose(node) => write!(f, "lose {node}"),
            Self::LoseAny => f.write_str("lose any"),
            Self::Drain(node) => write!(f, "drain {node}"),
            Self::Create { count, memory } => write!(f, "create {count} x {memory}"),
        }
    }
}

/// A system that would not run, or could not leave its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrandedSystem {
    /// Name of the system.
    pub system: Name,
    /// Reason, as a sentence.
    pub reason: String,
    /// Whether the system is meant to wait for the lost node, because it is pinned or has low priority.
    pub may_wait: bool,
}

/// Effect of a change on the affected systems.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The change.
    pub change: Change,
    /// Systems with their new nodes.
    pub migrations: Vec<(Name, Name)>,
    /// Systems without a new node.
    pub unmovable: Vec<StrandedSystem>,
}

/// Returns the effect of a change. For `lose any`, there is one result for each online node.
///
/// # Errors
/// If the node does not exist; the error is a sentence.
pub fn what_if(view: &View, change: &Change) -> Result<Vec<Outcome>, String> {
    match change {
        Change::LoseAny => {
            let there = view.nodes().filter(|(_name, node)| node.standing == NodeVerdict::Online);
            there.map(|(name, _node)| lose(view.clone(), name)).collect()
        }
        Change::Lose(node) => lose(view.clone(), node).map(|outcome| vec![outcome]),
        Change::Drain(node) => drain(view.clone(), node).map(|outcome| vec![outcome]),
        Change::Create { count, memory } => Ok(vec![create(view.clone(), *count, *memory)]),
    }
}

fn lose(mut view: View, name: &Name) -> Result<Outcome, String> {
    let node = view.node_mut(name).ok_or_else(|| unknown(name))?;
    node.standing = NodeVerdict::Down;
    let running = view.systems_on(name).filter(|system| system.is_on).cloned();
    let (floating, pinned): (Vec<System>, Vec<System>) = running.partition(|system| system.spec.floating);
    let change = Change::Lose(name.clone());
    let mut outcome =
        if has_majority(&view) { place(view, change, floating) } else { outcome_without_quorum(&view, change, name) };
    outcome.unmovable.extend(pinned.into_iter().map(|system| StrandedSystem {
        reason: format!("pinned to {name}, available again when {name} is back"),
        system: system.name,
        may_wait: true,
    }));
    Ok(outcome)
}

/// Whether the control plane would still have a majority. Without it, there is no failover, and leases are not renewed.
fn has_majority(view: &View) -> bool {
    let controllers = || view.nodes().map(|(_name, node)| node).filter(|node| node.is_controller);
    let online = controllers().filter(|node| node.standing == NodeVerdict::Online).count();
    online * 2 > controllers().count() || controllers().next().is_none()
}

/// Returns the result without a majority: all floating systems stop, on all nodes.
fn outcome_without_quorum(view: &View, change: Change, lost: &Name) -> Outcome {
    let floating = view.systems().filter(|system| system.is_on && system.spec.floating);
    let stays = floating.map(|system| StrandedSystem {
        system: system.name.clone(),
        reason: if system.spec.wants_mirror() && system.spec.partner.is_some() {
            format!(
                "without {lost} the control plane has no majority; it continues by command: acpctl recover node {lost}"
            )
        } else {
            format!(
                "without {lost} the control plane has no majority, and floating systems do not run until it has one"
            )
        },
        may_wait: false,
    });
    Outcome { change, migrations: Vec::new(), unmovable: stays.collect() }
}

/// Returns the result of draining a node. Pinned systems are moved with their disks.
fn drain(mut view: View, name: &Name) -> Result<Outcome, String> {
    view.node_mut(name).ok_or_else(|| unknown(name))?.drained = true;
    let (mut leaving, mut staying) = (Vec::new(), Vec::new());
    for system in view.systems_on(name) {
        match tied(&view, system) {
            Some(reason) => {
                staying.push(StrandedSystem { system: system.name.clone(), reason: reason.to_owned(), may_wait: false })
            }
            None => leaving.push(system.clone()),
        }
    }
    let mut outcome = place(view, Change::Drain(name.clone()), leaving);
    outcome.unmovable.append(&mut staying);
    Ok(outcome)
}

/// Returns why a system cannot be moved, as far as its spec tells. Its hypervisor may know further reasons; the plan of
/// a real drain includes them.
pub(crate) fn tied(view: &View, system: &System) -> Option<&'static str> {
    let spec = &system.spec;

    if spec.is_container() && !spec.floating {
        Some("it is a pinned container, and only floating containers can be moved")
    } else if spec.is_container() && system.is_on {
        Some("it is a container, and a container can only be moved while it is off")
    } else if system.is_on && view.has_local_devices(system) {
        Some("it has PCI or USB devices, and can only be moved while it is off")
    } else {
        (system.is_on && !spec.shares.0.is_empty())
            .then_some("it has shares, and a running system with shares cannot be moved")
    }
}

fn create(view: View, count: u32, memory: ByteSize) -> Outcome {
    let nowhere: Name = "new".parse().expect("it is a name");
    let spec = Arc::new(SystemSpec { memory_bytes: memory, ..SystemSpec::on(nowhere) });
    let new = (1..=count).map(|number| format!("new-{number}").parse().expect("it is a name"));
    let new = new.map(|name| System { name, spec: Arc::clone(&spec), is_on: true });
    place(view, Change::Create { count, memory }, new.collect())
}

/// Places the systems on the best nodes, one after another.
fn place(mut view: View, change: Change, mut systems: Vec<System>) -> Outcome {
    systems.sort_by_key(|system| turn(&system.spec));
    let (mut migrations, mut unmovable) = (Vec::new(), Vec::new());
    let is_failover = matches!(change, Change::Lose(_));
    for system in systems {
        let mut ranked = rank(&view, &system);
        let preempts = is_failover && best(&ranked).is_none();
        if preempts && let Some(emptier) = view.after_preemption(&system) {
            ranked = rank(&emptier, &system);
        }
        let Some((node, _share)) = best(&ranked) else {
            let may_wait = is_failover && system.spec.priority() == Priority::Low;
            unmovable.push(StrandedSystem { system: system.name, reason: refusals(&ranked).join("; "), may_wait });
            continue;
        };
        view.put_on(&system, node);
        for low in if preempts { view.preempted_on(node) } else { Vec::new() } {
            let reason = format!("low priority, shut down on {node} to make room for {}", system.name);
            unmovable.push(StrandedSystem { system: low.name.clone(), reason, may_wait: true });
            view.put(System { is_on: false, ..low });
        }
        migrations.push((system.name, node.clone()));
    }
    Outcome { change, migrations, unmovable }
}

fn unknown(node: &Name) -> String {
    format!("there is no node {node}; see: acpctl node list")
}
