//! Paths and devices of the host for guests.
//!
//! **Invariant**: the daemon that asks for a unit is not believed. Only what the cluster's own objects grant is mounted.

use acp_base::{Code, Failure};
use acp_io_rpc::Client;
use acp_wire_api::{cluster::ListRequest, framework::SpawnUnitRequest};
use acp_wire_model::{
    Kind, Object,
    notes::Notes,
    repository::MUST_EXIST,
    share::{HostPath, ShareSpec},
};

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
    if let Some(path) = path.or(device) {
        return Err(Failure::new(
            Code::PermissionDenied,
            format!("no share or mapping grants this access to {path} on node {node}"),
        ));
    }
    // A restore brings the files back.
    let is_of_backups = site.catalog.get(&request.template).is_some_and(|template| template.owners == ["backup"]);
    if is_of_backups && paths.iter().all(|path| !path.read_only) {
        return Ok(());
    }
    for share in shares.iter().filter(|share| paths.iter().any(|path| path.grant == Some(share.uid))) {
        check_present(share, &node).await?;
    }
    Ok(())
}

/// Refuses a path whose files were lost. Its first use would create it empty.
async fn check_present(share: &Object, node: &str) -> Result<(), Failure> {
    let must_exist = Notes::of(&share.spec).tags.0.keys().any(|tag| tag.as_str() == MUST_EXIST);
    let Some(path) = share.spec_as::<ShareSpec>().ok().and_then(|spec| spec.path).filter(|_| must_exist) else {
        return Ok(());
    };
    // It can be on a server that does not respond.
    let asked = std::path::PathBuf::from(&path);
    match tokio::task::spawn_blocking(move || asked.try_exists()).await {
        Ok(Ok(false)) => Err(Failure::precondition(format!(
            "{path} is missing on node {node} since a recovery; bring its files back, or create it if it may be empty"
        ))),
        _ => Ok(()),
    }
}

fn grants(share: &Object, wanted: &HostPath, node: &str) -> bool {
    let is_here = share.spec["nodes"].as_array().is_none_or(|nodes| nodes.iter().any(|one| one == node));
    is_here
        && wanted.grant == Some(share.uid)
        && share.spec["path"] == wanted.path
        && (wanted.read_only || share.spec["read_only"] != true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_lost_path_is_refused_until_it_is_back() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("sql");
        let share = |tag: &str| Object {
            kind: Kind::Share,
            name: "sql".to_owned(),
            uid: acp_base::Uid::from_u128(1),
            version: 1,
            spec: json!({ "path": path, "notes": { "tags": { tag: "" } } }),
            runtime: Default::default(),
            slots: Vec::new(),
        };
        check_present(&share("other"), "n2").await.expect("a new path is created at its first use");
        let refused = check_present(&share(MUST_EXIST), "n2").await.expect_err("it was lost");
        assert!(refused.message.contains("sql is missing on node n2"), "{refused}");
        std::fs::create_dir(&path).expect("created");
        check_present(&share(MUST_EXIST), "n2").await.expect("it is back");
    }
}
