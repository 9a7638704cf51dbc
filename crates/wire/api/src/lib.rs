//! All Varlink interfaces of ACP: one module each, with its methods, their requests and replies, and their permissions.
//!
//! Deliberately not here: the transport of calls (`acp-io-varlink`), and their execution (`services/*`).
//!
//! **Invariants**: a method cannot be declared without its permissions. A request with unknown keys is rejected. The
//! interface descriptions that sockets return are generated from these types.

#[macro_use]
mod interface;
mod layout;

pub mod agent;
pub mod auth;
pub mod backup;
pub mod block_store;
pub mod cluster;
pub mod daemon;
pub mod daemons;
pub mod delegation;
pub mod error;
pub mod framework;
pub mod host_report;
pub mod hub;
pub mod hypervisor;
pub mod jobs;
pub mod monitor;
pub mod network;
pub mod orchestrator;
pub mod pipeline;
pub mod plan;
pub mod principal;
pub mod remedy;
pub mod routing;
pub mod storage;
pub mod telemetry;
pub mod vmm;
pub mod webapi;
pub mod worker;

#[cfg(feature = "openapi")]
pub use interface::Visitor;
pub use interface::{
    Access, Empty, Flavor, Interface, Method, MethodDescription, Scope, Target, Verb, is_change, is_question,
};
#[doc(hidden)]
pub use layout::lay_out;

/// Returns all interfaces, for documentation and tests.
pub fn all() -> Vec<Interface> {
    vec![
        agent::interface(),
        auth::interface(),
        backup::interface(),
        backup::worker::interface(),
        block_store::interface(),
        cluster::interface(),
        daemon::interface(),
        error::interface(),
        framework::interface(),
        hub::interface(),
        hypervisor::interface(),
        jobs::interface(),
        monitor::interface(),
        network::interface(),
        orchestrator::interface(),
        pipeline::interface(),
        storage::interface(),
        telemetry::interface(),
        vmm::interface(),
        webapi::interface(),
        worker::interface(),
    ]
}

/// Passes all methods with an operation in the REST API to a visitor.
#[cfg(feature = "openapi")]
pub fn visit(visitor: &mut impl Visitor) {
    agent::visit(visitor);
    auth::visit(visitor);
    backup::visit(visitor);
    backup::worker::visit(visitor);
    block_store::visit(visitor);
    cluster::visit(visitor);
    daemon::visit(visitor);
    framework::visit(visitor);
    hub::visit(visitor);
    hypervisor::visit(visitor);
    jobs::visit(visitor);
    monitor::visit(visitor);
    network::visit(visitor);
    orchestrator::visit(visitor);
    pipeline::visit(visitor);
    storage::visit(visitor);
    telemetry::visit(visitor);
    vmm::visit(visitor);
    webapi::visit(visitor);
    worker::visit(visitor);
}
