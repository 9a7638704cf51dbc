//! Resources of the API, one module for each noun. Each operation only translates a request into calls of the services,
//! and their replies into a response.

mod declared;
mod exec;
pub(crate) mod health;
mod history;
mod introspection;
mod jobs;
pub(crate) mod messages;
mod nodes;
mod objects;
mod plan;
pub(crate) mod scrape;
mod services;
mod storage;
mod systems;
mod uploads;
mod views;
mod watch;

use crate::{derived::DerivedOperations, operation::Operation};

/// Returns all operations: those written here, and the derived ones of all other methods that declare one.
pub(crate) fn all() -> Vec<Operation> {
    let parts = [
        introspection::operations(),
        nodes::operations(),
        health::operations(),
        scrape::operations(),
        history::operations(),
        systems::operations(),
        declared::operations(),
        storage::operations(),
        services::operations(),
        jobs::operations(),
        messages::operations(),
        objects::operations(),
        watch::operations(),
    ];
    let mut all: Vec<_> = parts.into_iter().flatten().collect();
    let mut derived = DerivedOperations::default();
    acp_wire_api::visit(&mut derived);
    derived.0.retain(|operation| all.iter().all(|written| written.id != operation.id));
    all.extend(derived.0);
    all
}
