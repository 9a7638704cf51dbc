//! Finds the nodes that accept requests for the hosts of ingresses, from the slots of these nodes.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Failure, Name};
use acp_io_rpc::Client;
use acp_wire_api::cluster::ListRequest;
use acp_wire_model::{
    Kind, Object,
    host_name::HostName,
    ingress::{IngressSpec, IngressStatus},
    object::Facet,
};

/// Maximum age of a node's report, which is repeated every 5 s.
const AGE_MAX_MS: u64 = 20_000;

/// Time limit for the cluster service to return the list.
const LIST_TIME_MAX: Duration = Duration::from_secs(2);

/// Returns each host with the nodes that forward its requests for all paths.
pub(crate) async fn list(client: &Client) -> Result<BTreeMap<HostName, Vec<Name>>, Failure> {
    let request = ListRequest { kind: Some(Kind::Ingress), selectors: Vec::new(), min_index: None, local: None };
    let mut hosts: BTreeMap<HostName, Vec<Vec<Name>>> = BTreeMap::new();
    for object in client.service("cluster").deadline(LIST_TIME_MAX).list(request).await? {
        let Ok(IngressSpec { host, .. }) = object.spec_as() else { continue };
        hosts.entry(host).or_default().push(nodes(&object).collect());
    }
    Ok(hosts.into_iter().map(|(host, paths)| (host, with_all(&paths))).collect())
}

/// Returns the nodes that serve all paths of a host, or if there are none, those that serve any. A client uses the same
/// address for all paths.
fn with_all(paths: &[Vec<Name>]) -> Vec<Name> {
    let open = || paths.iter().filter(|nodes| !nodes.is_empty());
    let all: Vec<Name> = open().flatten().filter(|node| open().all(|nodes| nodes.contains(node))).cloned().collect();
    if all.is_empty() { paths.concat() } else { all }
}

fn nodes(object: &Object) -> impl Iterator<Item = Name> {
    let said = object.slots.iter().filter(|slot| slot.facet == Facet::Status && slot.age_ms <= AGE_MAX_MS);
    said.filter_map(|slot| {
        let status: IngressStatus = serde_json::from_value(slot.data.clone()).ok()?;
        let node = slot.reporter.strip_prefix("ingress@")?.parse().ok()?;
        (!status.backends.is_empty()).then_some(node)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_resolves_to_the_nodes_that_serve_all_of_its_paths() {
        let on = |paths: &[&[&str]]| {
            let names = |nodes: &&[&str]| nodes.iter().map(|node| node.parse().expect("a name")).collect();
            let mut found = with_all(&paths.iter().map(names).collect::<Vec<_>>());
            found.dedup();
            found.iter().map(Name::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(on(&[&["n1", "n2"], &["n2"], &[]]), "n2");
        assert_eq!(on(&[&["n1"], &["n2"]]), "n1 n2", "no node has both");
        assert_eq!(on(&[&[]]), "");
    }
}
