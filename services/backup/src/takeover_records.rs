//! Records takeovers in the repositories, so that a node that returns without a quorum knows whether to start a system.

use acp_base::{Failure, Uid};
use acp_core_system::takeover::{self, RepositoryView};
use acp_wire_api::{
    Empty,
    backup::worker::{RecordTakeover, RecordTakeoverRequest, Takeover},
    cluster::{Get, GetRequest, ListRequest},
};
use acp_wire_model::Kind;

use crate::{
    api::{Api, identity_of, to_name},
    repository::Repository,
};

/// Records that this node takes a system over. The old node does not rely on a read-only repository.
pub(crate) async fn record(api: &Api, repository: &Repository, system: Uid) -> Result<(), Failure> {
    if repository.spec.read_only {
        return Ok(());
    }
    let object = api.system(&system.to_string()).await?;
    let takeover = Takeover { system, version: object.version, node: api.context.node() };
    repository.worker().call::<RecordTakeover>(RecordTakeoverRequest { takeover }).await.map(drop).map_err(|failure| {
        let (system, repository) = (&object.name, &repository.name);
        let text = format!(
            "cannot record the takeover of {system} in repository {repository}, so its old node could start it too: {}; \
             if that node stays off: acpctl repository set {repository} --read-only",
            failure.message
        );
        Failure::new(failure.code, text)
    })
}

/// Checks by the last look at each repository that no other node has taken a system over.
pub(crate) async fn check(api: Api, system: Uid) -> Result<Empty, Failure> {
    let cluster = api.service("cluster");
    let found = cluster.call::<Get>(GetRequest { local: Some(true), ..GetRequest::of(Kind::System, system) }).await?;
    let request =
        ListRequest { kind: Some(Kind::Repository), selectors: Vec::new(), min_index: None, local: Some(true) };
    let own = api.repositories().await?;
    for repository in cluster.list(request).await? {
        let view = own.get(&repository.uid).map_or(RepositoryView::Elsewhere, |repository| {
            repository.content(identity_of(&found.object)).map_or(RepositoryView::Unread, RepositoryView::Read)
        });
        takeover::check(system, found.moved_at_version, &to_name(&repository.name)?, &view)
            .map_err(|doubt| Failure::unavailable(doubt.to_string()))?;
    }
    Ok(Empty {})
}
