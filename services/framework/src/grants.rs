//! Paths and devices of the host for guests.
//!
//! **Invariant**: the daemon that asks for a unit is not believed. Only what the cluster's own objects grant is mounted.

use acp_base::{Code, Failure};
use acp_io_rpc::Client;
use acp_wire_api::{cluster::ListRequest, framework::SpawnUnitRequest};
use acp_wire_model::{Kind, Object, share::HostPath};

use crate::unit_environment::UnitEnvironment;

/// Refuses a request with a path or a container's device that no admin has granted on this node.
pub(crate) async fn check(client: &Client, site: &UnitEnvironment, request: &SpawnUnitRequest) -> Result<(), Failure> {
    let list = async |kind, is_needed: bool| {
        let request = ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(true) };
        if is_needed { client.own("cluster").list(request).await } else { Ok(Vec::new()) }
    };
    let is_container = site.catalog.get(&request.template).is_some_and(|template| template.monitors_program);
    let devices = if is_container { &request.devices[..] } else { &[] };
    let paths: Vec<&HostPath> = request.host_paths.iter().filter(|path| path.grant.is_some()).collect();
    let (shares, mappings) =
        (list(Kind::Share, !paths.is_empty()).await?, list(Kind::Mapping, !devices.is_empty()).await?);
    let node = site.node().to_string();
    let path = paths.iter().find(|path| !shares.iter().any(|share| grants(share, path, &node))).map(|path| &path.path);
    let device = devices.iter().find(|device| !mappings.iter().any(|mapping| mapping.spec["paths"][&node] == **device));
    path.or(device).map_or(Ok(()), |path| {
        Err(Failure::new(
            Code::PermissionDenied,
            format!("no share or mapping grants this access to {path} on node {node}"),
        ))
    })
}

fn grants(share: &Object, wanted: &HostPath, node: &str) -> bool {
    let is_here = share.spec["nodes"].as_array().is_none_or(|nodes| nodes.iter().any(|one| one == node));
    is_here
        && wanted.grant == Some(share.uid)
        && share.spec["path"] == wanted.path
        && (wanted.read_only || share.spec["read_only"] != true)
}
