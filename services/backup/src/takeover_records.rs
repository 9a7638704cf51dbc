//! Records takeovers in the repositories, so that a node that returns without a quorum knows whether to start a system.

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::takeover::{self, RepositoryView};
use acp_wire_api::{
    Empty,
    backup::worker::{RecordTakeover, RecordTakeoverRequest, Takeover},
    cluster::{Get, GetRequest, GetStatus, ListRequest},
};
use acp_wire_model::{
    Kind,
    format::Format,
    system::{SystemSpec, SystemState, SystemStatus},
};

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
    if Format::of_level(cluster.call::<GetStatus>(Empty {}).await?.feature_level) < Format::Three {
        return Err(Failure::unavailable(
            "nodes of an earlier version record no takeovers, until: acpctl upgrade finish",
        ));
    }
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

/// Lists the systems that are off here, and that a node outside of `reachable` has taken over. That node knows better than this
/// node's log.
pub(crate) async fn lost_systems(
    api: &Api,
    repository: &Repository,
    reachable: &[Name],
) -> Result<Vec<(Uid, SystemSpec)>, Failure> {
    let mut lost = Vec::new();
    for takeover in repository.takeovers().iter().filter(|takeover| !reachable.contains(&takeover.node)) {
        let request = GetRequest { local: Some(true), ..GetRequest::of(Kind::System, takeover.system) };
        let found = match api.service("cluster").call::<Get>(request).await {
            Err(failure) if failure.code == Code::NotFound => continue,
            found => found?,
        };
        let state = found.object.status_as::<SystemStatus>().map(|status| status.state);
        if takeover.version > found.moved_at_version
            && !matches!(state, Some(SystemState::Running | SystemState::Paused))
            && let Ok(spec) = found.object.spec_as()
        {
            lost.push((takeover.system, spec));
        }
    }
    Ok(lost)
}
