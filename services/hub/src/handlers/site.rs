//! Handlers for the loss of a whole site: its kit, its encrypted configuration, and the beginning of a log with that.
//!
//! **Invariant**: the site key is derived from the key of the authority. Only controllers and the kit have it, so the key of a
//! repository, which every node has, reveals neither the authority nor any secret of the configuration.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use acp_base::{ByteSize, Failure, WallTime, from_base64, from_hex, to_base64, to_hex};
use acp_core_cdb::{NewSite, Spec, State};
use acp_io_daemon::{Call, PreparedCall};
use acp_io_pki::{Authority, seal as encrypt, unseal};
use acp_wire_api::{
    Empty,
    agent::{GetStatus, IntroduceRequest},
    agent::{InitCluster, InitClusterRequest},
    backup::{Inspect, InspectRequest, Kit, KitConfiguration},
    framework::PrepareRootKey,
    hub::{self as api, BackupReply, RestoreSiteReply, RestoreSiteRequest},
    plan::Plan,
};
use acp_wire_model::{Kind, format::Format, repository::GENERATION_EPOCHS};
use rustls::pki_types::UnixTime;

use super::{
    App,
    recovery::{decide, export},
};
use crate::{
    error::pki_failure,
    local_voter::{blocking, no_log},
};

/// Purpose of the site key.
const SITE: &str = "configuration of the site";
/// Time limit for opening a repository and reading the configuration.
const INSPECT_LIMIT: Duration = Duration::from_secs(900);

async fn site_key(app: &App) -> Result<Vec<u8>, Failure> {
    let _seat = app.local_voter.take().await;
    let cluster = app.replica.position().borrow().cluster.ok_or_else(no_log)?;
    let authority = match app.replica.authority() {
        Some(authority) => authority,
        None if app.snapshot().state.founded().is_none() => app.ensure_authority(cluster).await?,
        None => return Err(Failure::unavailable("this hub does not have the key of the authority yet")),
    };
    Ok(authority.derive_key(SITE))
}

pub(super) async fn export_kit(app: Arc<App>, call: Call<api::ExportKit>) -> Result<Kit, Failure> {
    let repository = call.request.name;
    let found =
        app.replica.read(|state| state.find(Kind::Repository, repository.as_str()).map(|record| record.spec.clone()));
    let Some(Spec::Repository(spec)) = found else {
        return Err(Failure::not_found(format!("there is no repository {repository}; see: acpctl repository list")));
    };
    tracing::info!(actor = call.caller.actor(), %repository, "exporting a kit");
    let instructions = [
        "Keep this file secret, and away from the site. It opens all backups, and all secrets of the cluster.",
        "To get the site back, install ACP on an empty host, and run as root: acpctl recover site --kit THIS_FILE",
        "To rehearse that while the site is alive, add --drill.",
        "Without ACP, restic reads the repository with the key as its password.",
    ];
    let cluster = app.replica.position().borrow().cluster.ok_or_else(no_log)?;
    let format = match Format::of_level(app.replica.read(State::feature_level)) {
        Format::One | Format::Two => 1,
        Format::Three => Format::Three.number(),
    };
    Ok(Kit {
        instructions: instructions.map(str::to_owned).into(),
        format,
        cluster,
        repository,
        location: spec.location,
        login: spec.login,
        key: spec.key.unwrap_or_default(),
        site_key: to_hex(&site_key(&app).await?).into(),
        immutable_s: spec.immutable_s.map(|seconds| seconds.get()),
    })
}

pub(super) async fn seal(
    app: Arc<App>,
    call: Call<api::SealConfiguration>,
) -> Result<api::SealedConfiguration, Failure> {
    let key = site_key(&app).await?;
    let plain = serde_json::to_vec(&export(&app, call.context.deadline).await?).ok();
    let sealed = plain
        .and_then(|plain| encrypt(&key, SITE, plain))
        .ok_or_else(|| Failure::internal("cannot encrypt the configuration"))?;
    Ok(api::SealedConfiguration { sealed: to_base64(&sealed).into() })
}

pub(super) async fn restore(
    app: Arc<App>,
    mut call: Call<api::RestoreSite>,
) -> Result<PreparedCall<RestoreSiteReply>, Failure> {
    call.caller.check_recent_sign_in("recovering a site")?;
    // The key or the session of such a caller ends with the restore, so it cannot do anything afterwards.
    let is_remote = call.caller.principal().is_some();
    if is_remote && !call.context.is_plan && call.request.root_key_hash.is_none() {
        let key = app.founding.client.own("framework").call::<PrepareRootKey>(Empty {}).await?;
        call.request.root_key_hash = Some(key.hash);
    }
    let (request, kit) = (&call.request, &call.request.kit);
    if let Some(founded) = app.snapshot().state.founded().filter(|founded| founded.uid == kit.cluster) {
        check_same_options(&app, request).await?;
        let reply = RestoreSiteReply { name: founded.name.clone(), epoch: app.quorum().epoch, changes: Vec::new() };
        let plan = Plan::default().with_details::<api::RestoreSite>(&reply);
        return Ok(PreparedCall::unchanged(reply).map_plan(|_empty| plan));
    } else if app.replica.position().borrow().cluster == Some(kit.cluster) {
        return Err(Failure::precondition("this host is the site of that kit; run the command on an empty host"));
    }
    let (mut backup, stored) = fetch(&app, request).await?;
    let mut state = app.read_backup(&backup).await?;
    let (changes, name) = (
        adapt(&app, request, &mut backup, &mut state, &stored).await?,
        state.members().founded().ok_or_else(no_log)?.name.clone(),
    );
    let reply = RestoreSiteReply { name, epoch: String::new(), changes: changes.clone() };
    let plan = Plan { effects: changes, ..Plan::default() }.with_details::<api::RestoreSite>(&reply);
    let above = (stored.generation.max(state.epoch().map_or(0, |epoch| epoch.number / GENERATION_EPOCHS)) + 1)
        * GENERATION_EPOCHS;
    Ok(PreparedCall::new(plan.without_checking("the data in the repository"), async move {
        tracing::warn!(actor = call.caller.actor(), index = backup.index, "recovering a site from its configuration");
        let RestoreSiteRequest { address, root_key_hash, .. } = call.request;
        let (own, (done, result)) = (Arc::clone(&app), tokio::sync::oneshot::channel());
        let member = InitClusterRequest { name: reply.name.clone(), address, root_key_hash };
        app.local_voter.tasks.spawn("recovery of a site", async move {
            let mut restored = own.founding.restore(&backup, state, above).await;
            if is_remote && restored.is_ok() {
                restored = own.founding.client.own("agent").call::<InitCluster>(member).await.map(drop);
            }
            drop(done.send(restored));
        });
        result
            .await
            .map_err(|_ended| Failure::unavailable("the hub is stopping").changed(acp_base::Change::Unknown))??;
        Ok(RestoreSiteReply { epoch: app.quorum().epoch, ..reply })
    }))
}

/// Refuses to continue a recovery that was begun with other options.
async fn check_same_options(app: &App, request: &RestoreSiteRequest) -> Result<(), Failure> {
    let repository = app
        .replica
        .read(|state| state.find(Kind::Repository, request.kit.repository.as_str()).map(|one| one.spec.clone()));
    let is_drill = matches!(repository, Some(Spec::Repository(spec)) if spec.read_only);
    let difference = if request.new_secrets && to_hex(&site_key(app).await?) == request.kit.site_key.reveal() {
        "with its old secrets"
    } else if request.drill != is_drill {
        if is_drill { "as a drill" } else { "and it is no drill" }
    } else {
        return Ok(());
    };
    Err(Failure::precondition(format!(
        "this host already has the cluster of that kit, {difference}; run this command on an empty host"
    )))
}

/// Reads and decrypts the configuration.
async fn fetch(
    app: &App,
    RestoreSiteRequest { kit, at, .. }: &RestoreSiteRequest,
) -> Result<(BackupReply, KitConfiguration), Failure> {
    let Kit { location, login, key, cluster, .. } = kit.clone();
    let request = InspectRequest { location, login, key, cluster: Some(cluster), at: at.clone() };
    let stored =
        app.founding.client.own("backup").deadline(INSPECT_LIMIT).call::<Inspect>(request).await?.configuration;
    let stored = stored.ok_or_else(|| Failure::internal("the backup service has sent no configuration"))?;
    let plain = from_hex(kit.site_key.reveal())
        .zip(from_base64(stored.sealed.reveal()))
        .and_then(|(key, sealed)| unseal(&key, SITE, sealed));
    let wrong = || {
        Failure::precondition(
            "the site key of this kit does not open the configuration; use the newest kit, or an earlier time with --at",
        )
    };
    let newer =
        |_error| Failure::precondition("a newer version of ACP has stored the configuration: upgrade this host");
    Ok((serde_json::from_slice(&plain.ok_or_else(wrong)?).map_err(newer)?, stored))
}

/// Makes this host the only working member of the state. Returns what is restored, as sentences.
async fn adapt(
    app: &App,
    request: &RestoreSiteRequest,
    backup: &mut BackupReply,
    state: &mut State,
    stored: &KitConfiguration,
) -> Result<Vec<String>, Failure> {
    let (kit, here, directory) = (&request.kit, app.replica.here().ok_or_else(no_log)?, app.local_voter.directory());
    check_space(request, &directory, stored.data_bytes)?;
    let old = (!request.new_secrets).then(|| backup.authority.clone());
    let (cluster, scratch) = (backup.cluster, directory.join(format!("next-{}", acp_io_daemon::new_uid().simple())));
    let certificate;
    (backup.authority, certificate) = blocking(move || authority(&scratch, cluster, old.as_deref())).await??;
    if state.members().founded().is_none() {
        let node = state.objects(Kind::Node).next().cloned().ok_or_else(no_log)?;
        decide(
            state,
            &acp_core_membership::State::init_for_restore(cluster, certificate.clone(), node.uid, node.name.clone()),
        )?;
    }
    let refused = |refusal: acp_core_cdb::Refusal| Failure::new(refusal.code, refusal.message);
    let counts = [Kind::Node, Kind::System, Kind::Share, Kind::User]
        .map(|kind| format!("{kind}s {}", state.objects(kind).count()));
    let mut changes =
        vec![format!("the configuration of {} is restored: {}", WallTime(backup.time_ms), counts.join(", "))];
    state
        .lose_site(&format!("{}/{}", kit.repository, stored.sequence), request.new_secrets.then_some(certificate))
        .map_err(refused)?;
    app.take_in(
        state,
        IntroduceRequest { address: request.address.clone(), root_key_hash: request.root_key_hash.clone() },
    )
    .await?;
    app.founding.sole_controller(state.members()).iter().try_for_each(|command| decide(state, command))?;
    let site = NewSite {
        node: app.founding.client.own("agent").call::<GetStatus>(Empty {}).await?.name,
        links: links()?,
        pools: request.pools.0.clone(),
        uplinks: request.uplinks.clone(),
        repository: (kit.repository.clone(), kit.location.clone(), kit.login.clone(), kit.key.clone()),
        is_drill: request.drill,
    };
    changes.extend(state.adapt_to_site(&site, here).map_err(refused)?);
    changes.extend(
        request
            .drill
            .then(|| "this is a drill: repositories are read-only; schedules, pipelines and ACME are off".to_owned()),
    );
    changes.extend(request.new_secrets.then(|| describe_secrets(state)));
    Ok(changes)
}

/// Returns the text of an authority and its certificate: those of an existing one, or of a new one.
fn authority(scratch: &Path, cluster: acp_base::Uid, existing: Option<&str>) -> Result<(String, String), Failure> {
    let failed = |error: std::io::Error| Failure::unavailable(format!("cannot use {}: {error}", scratch.display()));
    std::fs::create_dir_all(scratch).map_err(failed)?;
    let opened = existing.map_or_else(
        || Authority::ensure(scratch, cluster, UnixTime::now()),
        |text| Authority::install(scratch, cluster, text),
    );
    let both =
        opened.and_then(|opened| Ok((Authority::export(scratch)?.unwrap_or_default(), to_hex(opened.certificate()))));
    std::fs::remove_dir_all(scratch).map_err(failed)?;
    both.map_err(|error| pki_failure(&error))
}

fn describe_secrets(state: &State) -> String {
    let outside = [Kind::Repository, Kind::Registry, Kind::Provider, Kind::Issuer, Kind::Pipeline, Kind::System];
    let outside = outside.into_iter().flat_map(|kind| state.objects(kind));
    let outside = outside.filter(|record| acp_wire_model::resource::has_secrets(record.kind, &record.value));
    let outside: Vec<String> = outside.map(|record| format!("{} {}", record.kind, record.name)).collect();
    format!(
        "the authority is new; all API keys, sessions, passwords and second factors are revoked; for a link that sets a password: acpctl \
         user reset NAME; export a new kit; the intruder also knew the secrets of {}",
        outside.join(", ")
    )
}

/// Lists the network cards and bridges of this host.
fn links() -> Result<BTreeSet<String>, Failure> {
    let table = std::fs::read_to_string("/proc/thread-self/net/dev");
    let table = table.map_err(|error| Failure::unavailable(format!("cannot list the network cards: {error}")))?;
    Ok(table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned())).collect())
}

/// Fails if a single host cannot hold the data. With more hosts, each restore checks its own pool.
fn check_space(request: &RestoreSiteRequest, state: &Path, needed: ByteSize) -> Result<(), Failure> {
    let free_bytes = |path: &Path| {
        path.ancestors()
            .find_map(|path| rustix::fs::statvfs(path).ok())
            .map(|found| (found.f_fsid, found.f_bavail * found.f_frsize))
    };
    let places = request.pools.0.values().map(Path::new).chain([state]).filter_map(free_bytes);
    let free = ByteSize(places.collect::<std::collections::BTreeMap<_, _>>().values().sum());
    if request.hosts.unwrap_or(1) > 1 || needed <= free {
        return Ok(());
    }
    let text = format!(
        "the backups need {needed}, and this host has {free} free; add --pool POOL=DIRECTORY or --hosts NUMBER"
    );
    Err(Failure::new(acp_base::Code::ResourceExhausted, text))
}
