//! Handlers of the interface `acp.cluster`. They convert requests and replies, and make no decisions.

mod authorize;
mod backup_setup;
mod balance;
mod batch;
mod conditions;
mod creation;
mod defaults;
mod domain;
mod failover;
mod fields;
mod first_start;
mod follow;
mod history;
mod host;
mod leases;
mod list;
mod local_shares;
mod log;
mod lost_quorum;
mod maintenance;
mod mappings;
pub(crate) mod mirror_care;
mod mirrors;
mod objects;
mod placement;
mod plan;
mod promotion;
mod proposals;
mod provisioning;
mod publish;
mod recovery;
mod repositories;
mod runtime;
pub(crate) mod secrets;
mod shares;
mod status;
mod switch;
mod takeover;
mod trash;
mod upgrade;
mod watch;
mod writers;

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::{CallContext, Caller, Router};
use acp_io_log_store::Store;
use acp_wire_api::cluster::{self as api, Checkpoint};
use acp_wire_model::deletion::DeletionChange;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::{mpsc, watch as channel};

use self::shares::Shares;
use crate::{
    archive::Archive,
    cluster_switch::Switch,
    domain::DomainHandle,
    follower_status::FollowerHandle,
    history::History,
    maintenance::Maintainer,
    peers::Peers,
    placing::Placer,
    proposer::{Hubs, PendingProposal},
    service::Handle,
};

/// Maximum time that a read waits for its `min_index`. The caller's deadline may be shorter.
const MIN_INDEX_WAIT: Duration = Duration::from_secs(30);

/// Shared state of the handlers.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) database: Handle,
    pub(crate) proposals: mpsc::Sender<PendingProposal>,
    pub(crate) hubs: Hubs,
    pub(crate) store: Arc<Store>,
    pub(crate) archive: Archive,
    pub(crate) history: History,
    /// Index up to which the stored log is complete for readers.
    pub(crate) noted: channel::Receiver<u64>,
    pub(crate) peers: channel::Receiver<Arc<Peers>>,
    pub(crate) following: FollowerHandle,
    /// Newest signed position.
    pub(crate) checkpoint: channel::Receiver<Option<Checkpoint>>,
    pub(crate) switches: mpsc::Sender<Switch>,
    pub(crate) shares: Arc<Shares>,
    pub(crate) domain: DomainHandle,
    pub(crate) placer: Placer,
    pub(crate) maintainer: Maintainer,
    pub(crate) writer_limits: acp_core_cdb::WriterLimits,
}

impl App {
    /// Returns this node's name in the cluster.
    fn here(&self) -> Name {
        self.peers.borrow().here.clone()
    }

    /// Waits until the replica has applied the index that the caller requires.
    async fn reach(&self, min_index: Option<u64>) -> Result<(), Failure> {
        let Some(index) = min_index else { return Ok(()) };
        match tokio::time::timeout(MIN_INDEX_WAIT, self.database.reach(index)).await {
            Ok(reached) => reached,
            Err(_elapsed) => {
                let applied = self.database.standing().await?.index;
                let message = format!(
                    "entry {index} has not arrived yet: this replica has applied the log up to entry {applied}"
                );
                Err(Failure::new(Code::DeadlineExceeded, message))
            }
        }
    }

    /// Returns the caller's name for the log: the person for whom a service calls, a service with its node, or a local
    /// user.
    fn actor(&self, caller: &Caller, context: &CallContext) -> String {
        match caller.daemon() {
            _ if !context.by.is_empty() => context.by.clone(),
            Some(noun) => format!("{noun}@{}", self.here()),
            None => caller.actor(),
        }
    }
}

/// Serializes a reply that contains parts which are already JSON.
fn to_json<T: Serialize>(reply: &T) -> Result<Box<RawValue>, Failure> {
    to_raw_value(reply).map_err(|error| Failure::internal(format!("cannot encode a reply: {error}")))
}

/// Registers all methods of `acp.cluster`.
pub(crate) fn router(app: &Arc<App>) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(app);
    routes.planned::<api::Create, _>(objects::create);
    routes.planned::<api::Update, _>(objects::update);
    routes.planned::<api::Replace, _>(objects::replace);
    routes.once::<api::Plan, _>(plan::plan);
    routes.planned::<api::SetUpBackups, _>(backup_setup::set_up);
    routes.planned::<api::Rename, _>(objects::rename);
    routes.planned::<api::Delete, _>(objects::delete);
    routes.planned::<api::Protect, _>(|app, call| trash::protect(app, call, DeletionChange::Protect));
    routes.planned::<api::Unprotect, _>(|app, call| trash::protect(app, call, DeletionChange::Unprotect));
    routes.planned::<api::Trash, _>(trash::trash);
    routes.once::<api::ForgetVolume, _>(trash::forget_volume);
    routes.once::<api::ListTrash, _>(trash::list);
    routes.planned::<api::Undelete, _>(trash::undelete);
    routes.planned::<api::PurgeTrash, _>(trash::purge);
    routes.once::<api::GetRetention, _>(trash::get_retention);
    routes.planned::<api::SetRetention, _>(trash::set_retention);
    routes.once::<api::Note, _>(objects::note);
    routes.once::<api::AssignSystem, _>(objects::assign_system);
    routes.planned::<api::RequestPower, _>(runtime::request_power);
    routes.once::<api::ReportPower, _>(runtime::report_power);
    routes.planned::<api::ForgetStaleCopy, _>(runtime::forget_stale_copy);
    routes.once::<api::Get, _>(objects::get);
    routes.once::<api::Publish, _>(publish::publish);
    routes.once::<api::GetAt, _>(history::get_at);
    routes.planned::<api::Undo, _>(history::undo);
    routes.once::<api::Authorize, _>(authorize::authorize);
    routes.once::<api::ProposeChanges, _>(proposals::propose_changes);
    routes.once::<api::PlanBatch, _>(batch::plan);
    routes.once::<api::ApplyBatch, _>(batch::apply);
    routes.once::<api::JoinLog, _>(switch::enter);
    routes.once::<api::LeaveLog, _>(switch::part);
    routes.once::<api::ListLeases, _>(leases::list);
    routes.once::<api::ListMirrors, _>(mirrors::list);
    routes.once::<api::SetMirror, _>(mirrors::set);
    routes.once::<api::PromoteMirror, _>(mirrors::promote);
    routes.once::<api::RankNodes, _>(placement::rank);
    routes.once::<api::WhatIf, _>(placement::ask_what_if);
    routes.once::<acp_wire_api::cluster::ListMisfits, _>(placement::list_misfits);
    routes.once::<api::FindCopies, _>(recovery::find_copies);
    routes.once::<api::ConfirmNodeOff, _>(recovery::confirm_off);
    routes.once::<api::FindMigrations, _>(balance::find);
    routes.once::<api::BalanceSystem, _>(balance::migrate);
    routes.planned::<api::DrainNode, _>(maintenance::drain);
    routes.planned::<api::UndrainNode, _>(maintenance::undrain);
    routes.planned::<api::RebootNode, _>(maintenance::reboot);
    routes.planned::<api::ShutdownNode, _>(maintenance::shutdown);
    routes.once::<api::CheckReboot, _>(maintenance::check_reboot);
    routes.once::<api::RestoreSystem, _>(maintenance::restore_system);
    routes.once::<api::GetDrain, _>(maintenance::get_drain);
    routes.planned::<api::StartUpgrade, _>(upgrade::start);
    routes.planned::<api::PauseUpgrade, _>(upgrade::pause);
    routes.planned::<api::ResumeUpgrade, _>(upgrade::resume);
    routes.planned::<api::SkipUpgradeNode, _>(upgrade::skip);
    routes.planned::<api::AbortUpgrade, _>(upgrade::abort);
    routes.planned::<api::RollBackUpgrade, _>(upgrade::back);
    routes.once::<api::UploadPackage, _>(upgrade::upload);
    routes.once::<api::ReadPackage, _>(upgrade::read_package);
    routes.once::<api::PrepareUpgrade, _>(upgrade::prepare);
    routes.once::<api::VerifyLog, _>(log::verify);
    routes.once::<api::GetStatus, _>(status::status);
    routes.once::<api::GetDomain, _>(domain::get);
    routes.once::<api::GetFailover, _>(failover::get);
    routes.once::<api::Disarm, _>(failover::disarm);
    routes.once::<api::Arm, _>(failover::arm);
    routes.once::<api::Vouch, _>(failover::vouch);
    routes.once::<api::PromoteReplica, _>(promotion::promote);
    routes.once::<api::TakeOverSystem, _>(takeover::take_over);
    routes.stream::<api::List, _>(list::list);
    routes.stream::<api::ListAt, _>(history::list_at);
    routes.stream::<api::Watch, _>(watch::watch);
    routes.stream::<api::ReadLog, _>(log::read);
    routes.once::<api::AskRelay, _>(domain::ask_relay);
    routes.stream::<api::Relay, _>(domain::relay);
    routes.stream::<api::Follow, _>(follow::follow);
    router
}
