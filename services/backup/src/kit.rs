//! The configuration of the cluster in a repository, and work on a repository that only a kit describes.

use std::time::Duration;

use acp_base::{ByteSize, Failure};
use acp_core_system::series::{Owner, group};
use acp_io_daemon::PreparedCall;
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    Empty,
    backup::{
        InspectReply, InspectRequest, KitConfiguration, RewindReply, RewindRepository, RewindRequest,
        worker::{BackupRequest, Rewind, RewindBucketRequest},
    },
    hub::SealConfiguration,
    plan::Plan,
};
use acp_wire_model::repository::{BackupKind, CONFIGURATION, RepositorySpec};
use serde_json::json;

use crate::{
    api::{Api, to_name},
    create::conclude,
    destination::{BACKUP_LIMIT, Destination},
    files::{from_file, to_file},
    new_system::read,
    repository::Repository,
};

/// File with the configuration, which only the site key opens.
const FILE: &str = "sealed.json";
/// Time limit for the hub.
const SEAL_LIMIT: Duration = Duration::from_secs(60);

pub(crate) async fn store_configuration(to: &Destination<'_>) -> Result<(), Failure> {
    let sealed = to.api.service("hub").deadline(SEAL_LIMIT).call::<SealConfiguration>(Empty {}).await?.sealed;
    let cluster = to.owner.cluster;
    let state = to.state(BackupKind::Cluster, (cluster, cluster), to_name(CONFIGURATION)?);
    let request = BackupRequest { state, disks: Vec::new(), files: vec![to_name(FILE)?], parent: None };
    conclude(to, cluster, to.send(request, vec![to_file(FILE, &sealed)?]).await).await
}

/// Runs work with the worker of a repository that is not declared.
async fn undeclared<T>(
    api: &Api,
    spec: serde_json::Value,
    work: impl AsyncFnOnce(&Repository) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let spec: RepositorySpec = serde_json::from_value(spec).map_err(|error| Failure::invalid(error.to_string()))?;
    let (_alone, repository) = (api.shared.inspecting.lock().await, Repository::undeclared(&api.context, spec)?);
    repository.unit().remove().await?;
    let result = work(&repository).await;
    if let Err(failure) = repository.unit().erase().await {
        tracing::warn!(%failure, "the files of a temporary worker remain");
    }
    result
}

pub(crate) async fn inspect(
    api: Api,
    InspectRequest { location, login, key, cluster, at }: InspectRequest,
) -> Result<InspectReply, Failure> {
    let spec = json!({ "location": location, "login": login, "key": key, "read_only": true });
    undeclared(&api, spec, async |repository| {
        let id = repository.open().await?.id;
        let Some(cluster) = cluster else { return Ok(InspectReply { id, configuration: None }) };
        Ok(InspectReply { id, configuration: Some(configuration(repository, cluster, &at.unwrap_or_default()).await?) })
    })
    .await
}

/// Reads the newest intact configuration of a cluster.
async fn configuration(repository: &Repository, cluster: acp_base::Uid, at: &str) -> Result<KitConfiguration, Failure> {
    let mut all = repository.list(None).await?;
    let highest = |all: &[acp_wire_api::backup::worker::StoredBackup], only: Option<BackupKind>| {
        let own =
            all.iter().filter(|one| one.state.cluster == cluster && only.is_none_or(|kind| one.state.kind == kind));
        own.map(|backup| backup.state.generation).max().unwrap_or_default()
    };
    let generation = highest(&all, None);
    // The site that counts is the last one that had stored its configuration at that time.
    all.retain(|backup| backup.is_not_after(at));
    let owner = Owner { cluster, generation: highest(&all, Some(BackupKind::Cluster)), adopted: Vec::new() };
    let mut series = group(all, &owner, |_object| false);
    series.retain(|series| series.from.is_none());
    let time = if at.is_empty() { String::new() } else { format!(" from {at} or earlier") };
    let mut failure = Failure::not_found(format!(
        "{} has no configuration of cluster {cluster}{time}; its other backups may still be there: create the repository with the key \
         from the kit, then: acpctl backup restore 'NAME/*' --from {cluster}",
        repository.spec.location
    ));
    for backup in
        series.iter().filter(|series| series.kind == BackupKind::Cluster).flat_map(|series| series.backups.iter().rev())
    {
        // What was last backed up long before has been deleted, or is off and unchanged. The later checks are exact.
        let newest = series.iter().filter_map(|series| series.backups.last());
        let is_current =
            |one: &&acp_wire_api::backup::worker::StoredBackup| one.state.taken_ms + CURRENT_MS > backup.state.taken_ms;
        let data_bytes = ByteSize(newest.filter(is_current).map(|one| one.statistics.data_bytes.0).sum());
        match read(repository, &backup.id, FILE).await.and_then(|file| from_file(FILE, file)) {
            Ok(sealed) => {
                return Ok(KitConfiguration { sealed, sequence: backup.state.sequence, generation, data_bytes });
            }
            Err(damaged) if damaged.code == acp_base::Code::DataLoss => failure = damaged,
            Err(other) => return Err(other),
        }
    }
    Err(failure)
}

/// Age, compared with the configuration, up to which a backup counts for the space that a recovery needs.
const CURRENT_MS: u64 = 36 * 3_600_000;

pub(crate) async fn rewind(api: Api, request: RewindRequest) -> Result<PreparedCall<RewindReply>, Failure> {
    let counted = rewind_bucket(&api, request.clone(), true).await?;
    let effect = format!(
        "{} files get their content of {} again, and {} later ones are hidden",
        counted.restored, request.to, counted.hidden
    );
    let plan = Plan::effect(effect).with_details::<RewindRepository>(&counted);
    Ok(PreparedCall::new(plan, async move { rewind_bucket(&api, request, false).await }))
}

async fn rewind_bucket(api: &Api, request: RewindRequest, plan: bool) -> Result<RewindReply, Failure> {
    undeclared(api, json!({ "location": request.kit.location }), async |repository| {
        let worker: ServiceClient = repository.start_worker().await?;
        worker.deadline(BACKUP_LIMIT).call::<Rewind>(RewindBucketRequest { request, plan }).await
    })
    .await
}
