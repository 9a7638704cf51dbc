//! Placement: selects the node for a system. The same ranking is used for new systems, draining, failover,
//! rebalancing and what-if questions.
//!
//! A [`View`] is built from the log (specs, members) and from slots (memory, processors, problems). [`rank`] returns
//! all nodes, each with its usage after placing the system, or with the reason why it is not suitable. This crate does
//! not propose log entries.
//!
//! **Invariants**: the same view always gives the same ranking. The memory of the running systems on a node never
//! exceeds the memory that the node has for systems. Only a failover disregards systems of low priority.

mod balance;
mod explain;
mod fit;
mod local_shares;
mod rank;
mod recovery;
mod reject_reason;
mod view;
mod what_if;

#[cfg(test)]
mod tests;

pub use balance::{BalanceFacts, Balancer, Migration, NodeLoad};
pub use explain::explain;
pub use fit::{Misfit, Way, departure_obstacles, fit, misfit};
pub use local_shares::share_obstacle;
pub use rank::{
    RankedNode, best, common_cpu_model, common_hardware, common_machine_type, failover_obstacle, rank, refusals, turn,
};
pub use recovery::{SystemCopy, recover};
pub use reject_reason::{RejectReason, Share};
pub use view::{Host, Node, Prerequisite, System, View};
pub use what_if::{Change, Outcome, StrandedSystem, what_if};
