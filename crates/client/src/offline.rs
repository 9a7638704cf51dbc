//! Suggests remedies for systems whose node is offline.

use acp_base::{Code, Failure, Name, Retry, listed};
use acp_wire_api::cluster::Lease;
use acp_wire_model::{Kind, Object};

use crate::{Connection, Systems};

/// Maximum number of systems that a message names.
const NAMED_MAX: usize = 5;

/// Returns whether a call failed because its node is known to be offline. A retry does not help until the node is
/// switched on.
pub fn is_offline(failure: &Failure) -> bool {
    failure.code == Code::Unavailable && failure.retry == Retry::Never
}

impl Systems<'_> {
    /// Adds remedies for this system to the error if the system's node is offline. Other errors stay unchanged.
    pub async fn explain(self, name: &Name, failure: Failure) -> Failure {
        if !is_offline(&failure) {
            return failure;
        }
        let here = self.connection.on(None);
        match here.systems().get(name).await {
            Ok(system) => explain(&here, &[system], failure).await,
            Err(_unknown) => failure,
        }
    }

    /// Adds remedies for the systems of this node to the error if the node is offline. Other errors stay unchanged.
    pub async fn explain_node(self, node: &Name, failure: Failure) -> Failure {
        if !is_offline(&failure) {
            return failure;
        }
        let here = self.connection.on(None);
        match here.objects().list(Kind::System, Vec::new()).await {
            Ok(systems) => {
                let on_node = systems.into_iter().filter(|system| system.spec["node"] == node.as_str());
                explain(&here, &on_node.collect::<Vec<_>>(), failure).await
            }
            Err(_unknown) => failure,
        }
    }
}

async fn explain(here: &Connection, systems: &[Object], mut failure: Failure) -> Failure {
    // If the leases are unknown, suggest the command that needs no lease. It reports an error itself if a lease
    // prevents it.
    let leases = here.systems().leases().await.unwrap_or_default();
    for remedy in remedies(systems, &leases) {
        failure.message.push_str("; ");
        failure.message.push_str(&remedy);
    }
    failure
}

/// Returns the remedies for systems whose node is offline. All of them are on the same node.
fn remedies(systems: &[Object], leases: &[Lease]) -> Vec<String> {
    let Some(node) = systems.iter().find_map(|system| system.spec["node"].as_str()) else {
        return vec!["it has no systems".to_owned()];
    };
    let is_held = |system: &Object| {
        let lease = leases.iter().find(|lease| lease.name.as_str() == system.name);
        lease.and_then(|lease| lease.node.as_ref()).is_some_and(|holder| holder.as_str() == node)
    };
    let (floating, pinned): (Vec<_>, Vec<_>) = systems.iter().partition(|system| system.spec["floating"] == true);
    let (held, free): (Vec<_>, Vec<_>) = floating.into_iter().partition(|system| is_held(system));
    let names = |systems: &[&Object]| {
        let names: Vec<&str> = systems.iter().map(|system| system.name.as_str()).collect();
        listed(&names, NAMED_MAX)
    };
    let held = (!held.is_empty()).then(|| {
        format!(
            "other nodes start {} when you confirm that {node} is switched off: acpctl ha vouch {node}",
            names(&held)
        )
    });
    let free = free.first().map(|first| {
        let systems = names(&free);
        format!("other nodes can run {systems}: acpctl system set {} --on NODE", first.name)
    });
    let pinned = (!pinned.is_empty()).then(|| {
        format!(
            "the disks of {} are on {node}: switch the node on, or continue from their replicas and backups: acpctl recover \
             node {node}; if it is permanently lost, remove it \
             afterwards with its remaining systems: acpctl node remove {node} --force",
            names(&pinned)
        )
    });
    held.into_iter().chain(free).chain(pinned).collect()
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use serde_json::json;

    use super::*;

    fn system(name: &str, floating: bool) -> Object {
        let spec = json!({ "node": "n3", "floating": floating });
        Object {
            kind: Kind::System,
            name: name.into(),
            uid: Uid::from_u128(1),
            version: 1,
            spec,
            runtime: Default::default(),
            slots: Vec::new(),
        }
    }

    #[test]
    fn remedy_depends_on_whether_the_system_is_floating() {
        let remedies = |systems: &[Object]| remedies(systems, &[]).join("; ");
        assert_eq!(remedies(&[]), "it has no systems");
        let both = remedies(&[system("web", true), system("db", false), system("mail", false)]);
        assert!(both.starts_with("other nodes can run web: acpctl system set web --on NODE; "), "{both}");
        assert!(both.contains("the disks of db, mail are on n3"), "{both}");
        assert!(both.ends_with("acpctl node remove n3 --force"), "{both}");
    }
}
