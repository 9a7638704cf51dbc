//! Creation, replacement and deletion of this hub's log: for a new cluster, when a leader prepares this hub as a voter,
//! after a recovery or restore, and when this hub is no longer a controller.
//!
//! There is one operation at a time, because each holds the lock of the local voter. Each can be repeated after a crash
//! and continues where it was interrupted.

use std::{sync::Arc, time::Duration};

use acp_base::{EpochId, Failure, Mutex, Name, Uid, from_base64};
use acp_core_cdb::{Image, State};
use acp_core_formats::one;
use acp_core_membership::Command;
use acp_io_daemon::new_uid;
use acp_io_failpoint::point;
use acp_io_pki::{Authority, CheckpointKey};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    agent::{GetStatus, Introduce, IntroduceRequest, ListMembers, ListMembersReply},
    cluster::ControllerKey,
    hub::{BackupReply, BootstrapReply, BootstrapRequest, Cluster, Newcomer, PrepareReply, PrepareRequest},
};
use acp_wire_model::entry::{Action, FEATURE_LEVEL};
use tokio::time::Instant;

use crate::{
    error::pki_failure,
    handlers::membership,
    local_voter::{LocalVoter, blocking, no_log},
    log::{Batch, Replica},
    orders::{Draft, Orders},
    peers::PeerEpoch,
    persist::{PreparedLog, Record},
};

/// Time limit for the first entries of a log. This node is the only voter.
const BEGIN_LIMIT: Duration = Duration::from_secs(15);

/// Time limit for calls to this node's own agent.
const AGENT_LIMIT: Duration = Duration::from_secs(5);

/// Operations on the log of the local voter.
#[derive(Debug)]
pub(crate) struct LogLifecycle {
    pub(crate) local_voter: Arc<LocalVoter>,
    pub(crate) orders: Orders,
    pub(crate) replica: Replica,
    pub(crate) client: Client,
    pub(crate) key: Arc<CheckpointKey>,
    /// Last time at which a leader prepared this hub.
    pub(crate) prepared: Mutex<Option<Instant>>,
}

impl LogLifecycle {
    /// Creates a log with this node as the only voter, or returns the existing one.
    pub(crate) async fn found(&self, request: BootstrapRequest) -> Result<BootstrapReply, Failure> {
        let mut record = self.local_voter.take().await;
        is_ours(&record, request.node)?;
        if let Some(PreparedLog { cluster, .. }) = record.prepared.as_ref().filter(|_| !self.local_voter.is_founded()) {
            return Err(Failure::precondition(format!("this hub is already being added to cluster {cluster}")));
        }
        self.open(&mut record, request.node).await?;
        match request.image.as_deref() {
            None if self.local_voter.is_founded() => {}
            None => self.local_voter.found(None).await?,
            Some(image) => self.found_with(&mut record, image).await?,
        }
        self.begin(&mut record, request.node, &request.name).await?;
        self.founded(request.node, request.name)
    }

    async fn found_with(&self, record: &mut Record, image: &str) -> Result<(), Failure> {
        let (image, state) = read_image(image)?;
        let cluster = state.identity().map(|identity| identity.cluster);
        if self.local_voter.is_founded() {
            let here = self.replica.position().borrow().cluster;
            return if here == cluster { Ok(()) } else { Err(Failure::precondition("this hub already has a log")) };
        }
        if state.members().founded().is_none() {
            return self.local_voter.found(Some(image)).await;
        }
        self.keep_authority(&state)?;
        self.begin_with(record, image, ("recover", 0)).await
    }

    /// Deletes the log and the authority's key.
    pub(crate) async fn retire(&self) -> Result<(), Failure> {
        let mut record = self.local_voter.take().await;
        self.retire_held(&mut record).await
    }

    /// Deletes the log and the authority's key, unless a leader has prepared this hub after `since`, when it seemed to
    /// be removed from the control plane. In that case, it is about to become a voter again, which the log will show
    /// when it arrives. Returns whether they were deleted.
    pub(crate) async fn retire_dismissed(&self, since: Instant) -> Result<bool, Failure> {
        let mut record = self.local_voter.take().await;
        if self.prepared() > Some(since) {
            return Ok(false);
        }
        self.retire_held(&mut record).await.map(|()| true)
    }

    /// Returns when a leader last prepared this hub.
    pub(crate) fn prepared(&self) -> Option<Instant> {
        *self.prepared.lock()
    }

    async fn retire_held(&self, record: &mut Record) -> Result<(), Failure> {
        self.local_voter.forget().await?;
        self.local_voter.records().remove_image()?;
        let kept = Record { node: record.node, ..Record::default() };
        self.local_voter.keep(record, kept).await
    }

    /// Prepares this hub to become a voter of the cluster that this node belongs to. A repeated request returns the
    /// same answer.
    pub(crate) async fn prepare(&self, request: PrepareRequest, caller: Uid) -> Result<PrepareReply, Failure> {
        let mut record = self.local_voter.take().await;
        is_ours(&record, request.node)?;
        self.is_controller_of(request.cluster, caller).await?;
        let at = *self.replica.position().borrow();
        let group = self.local_voter.status().borrow().group;
        match at.cluster {
            Some(cluster) if cluster != request.cluster => {
                let text = format!("this hub has the log of cluster {cluster}; the log must be deleted first");
                return Err(Failure::precondition(text));
            }
            Some(_) if has_ended(&at.epoch_text(), &request.epoch) => {
                tracing::info!(epoch = request.epoch, "a new epoch has started: deleting the old log");
                self.retire_held(&mut record).await?;
            }
            // The last leader of an old epoch may try to add a hub that has just left that epoch.
            None if group.is_some_and(|group| group != request.group) => {
                tracing::info!(?group, "this hub was receiving the log of an old epoch: deleting it");
                self.retire_held(&mut record).await?;
            }
            Some(_) | None => {}
        }
        self.take_authority(&request).await?;
        *self.prepared.lock() = Some(Instant::now());
        let prepared = Some(PreparedLog { cluster: request.cluster, epoch: request.epoch });
        if record.prepared != prepared {
            let kept = Record { prepared, ..record.clone() };
            self.local_voter.keep(&mut record, kept).await?;
        }
        self.open(&mut record, request.node).await?;
        Ok(PrepareReply { checkpoint_key: self.key.public() })
    }

    async fn take_authority(&self, request: &PrepareRequest) -> Result<(), Failure> {
        if request.authority.is_empty() {
            return Ok(());
        }
        let (directory, cluster, text) = (self.local_voter.directory(), request.cluster, request.authority.clone());
        let installed = blocking(move || Authority::install(&directory, cluster, &text)).await?;
        self.replica.set_authority(Some(Arc::new(installed.map_err(|error| pki_failure(&error))?)));
        Ok(())
    }

    /// Returns the cluster of this node, according to its agent.
    pub(crate) async fn member_of(&self) -> Result<Option<Cluster>, Failure> {
        let agent = self.client.own("agent").deadline(AGENT_LIMIT);
        let status = agent.call::<GetStatus>(Empty {}).await;
        status.map(|status| status.cluster).map_err(|failure| failure.context("whether this node is in a cluster"))
    }

    /// Returns the data of this node that its agent sends when it joins a cluster.
    pub(crate) async fn introduced(&self, request: IntroduceRequest) -> Result<Newcomer, Failure> {
        self.client.own("agent").deadline(AGENT_LIMIT).call::<Introduce>(request).await
    }

    /// Checks that the caller is a controller of this cluster, according to the directory of this node's agent.
    pub(crate) async fn is_controller_of(&self, cluster: Uid, caller: Uid) -> Result<(), Failure> {
        let agent = self.client.own("agent").deadline(AGENT_LIMIT);
        let ours = agent.call::<GetStatus>(Empty {}).await?.cluster.map(|ours| ours.uid);
        let nodes = agent.call::<ListMembers>(Empty {}).await?.nodes;
        let is_controller = nodes.iter().any(|node| node.uid == caller && node.controller);
        if ours == Some(cluster) && is_controller {
            return Ok(());
        }
        let text = format!("node {caller} is not a controller of this node's cluster");
        Err(Failure::new(acp_base::Code::PermissionDenied, text))
    }

    /// Returns whether the epoch of this hub's log has ended because a later one of the same cluster has started,
    /// according to another controller or the directory of this node's agent. Writes to the old epoch would be lost.
    pub(crate) async fn is_superseded(&self, begun: PeerEpoch) -> bool {
        // A hub that was prepared for an epoch may first receive older entries.
        let prepared =
            self.local_voter.take().await.prepared.as_ref().map_or(0, |prepared| epoch_number(&prepared.epoch));
        let at = *self.replica.position().borrow();
        let own = epoch_number(&at.epoch_text());
        if own == 0 || self.local_voter.has_begun().is_err() {
            return false;
        }
        let own = own.max(prepared);
        if begun.cluster == at.cluster && begun.epoch > own {
            return true;
        }
        self.directory_here().await.is_some_and(|members| epoch_number(&members.epoch) > own)
    }

    /// Returns the directory of this node's agent if it belongs to the cluster of this hub's log.
    async fn directory_here(&self) -> Option<ListMembersReply> {
        let cluster = self.replica.snapshot().state.founded()?.uid;
        let ours = self.member_of().await.ok()??;
        let agent = self.client.own("agent").deadline(AGENT_LIMIT);
        let members = agent.call::<ListMembers>(Empty {}).await.ok()?;
        (ours.uid == cluster).then_some(members)
    }

    /// Returns whether this node is no longer a controller, according to a directory that is newer than this hub's log.
    /// This happens if the node was offline when it was replaced.
    pub(crate) async fn was_dismissed(&self) -> bool {
        let (Some(here), Some(members)) = (self.replica.here(), self.directory_here().await) else { return false };
        let epoch = epoch_number(&self.replica.position().borrow().epoch_text());
        let revision = self.replica.snapshot().state.revision();
        let is_newer = (epoch_number(&members.epoch), members.revision) > (epoch, revision);
        is_newer && members.nodes.iter().any(|node| node.uid == here && !node.controller)
    }

    /// Starts a new epoch with the state of this hub, and this node as the only voter.
    pub(crate) async fn recover(&self) -> Result<(), Failure> {
        let mut record = self.local_voter.take().await;
        let raft = self.local_voter.raft().ok_or_else(no_log)?;
        // Entries that this hub has stored but not applied may have been confirmed, so they are kept.
        let commands = raft.unapplied().await.map_err(|error| Failure::unavailable(acp_base::sentence(&error)))?;
        let mut state = self.replica.read(State::clone);
        let image = blocking(move || {
            commands.iter().for_each(|command| Batch::follow(&mut state, command));
            state.image().map(Image::encode)
        });
        self.begin_with(&mut record, image.await?.ok_or_else(no_log)?, ("recover", 0)).await?;
        self.finish(&mut record).await
    }

    /// Starts a new epoch with the state of a backup. Its number is higher than `above`.
    pub(crate) async fn restore(&self, backup: &BackupReply, state: State, above: u64) -> Result<(), Failure> {
        let mut record = self.local_voter.take().await;
        if self.replica.snapshot().state.founded().is_none() {
            // A node without a cluster can have an authority for its users, whom the backup replaces.
            let directory = self.local_voter.directory();
            blocking(move || Authority::remove(&directory)).await?.map_err(|error| pki_failure(&error))?;
        }
        if !backup.authority.is_empty() {
            let (directory, cluster, text) = (self.local_voter.directory(), backup.cluster, backup.authority.clone());
            let installed = blocking(move || Authority::install(&directory, cluster, &text)).await?;
            installed.map_err(|error| pki_failure(&error))?;
        }
        self.keep_authority(&state)?;
        let image = blocking(move || state.image().map(Image::encode)).await?.ok_or_else(no_log)?;
        self.begin_with(&mut record, image, ("restore", above)).await?;
        point("hub.restore.begun")?;
        self.finish(&mut record).await
    }

    /// Continues an operation that a crash interrupted.
    pub(crate) async fn resume(&self) -> Result<(), Failure> {
        let mut record = self.local_voter.take().await;
        if record.beginning.is_none() {
            return Ok(());
        }
        self.replace_log().await?;
        self.finish(&mut record).await
    }

    /// Ensures that the authority of this state's cluster is here. Otherwise the operation fails, because a second
    /// authority is never created.
    fn keep_authority(&self, state: &State) -> Result<(), Failure> {
        let authority = crate::authority(&self.local_voter.directory(), state.members());
        let authority = authority.map_err(|error| Failure::precondition(acp_base::sentence(&error)))?;
        self.replica.set_authority(authority);
        Ok(())
    }

    async fn begin_with(
        &self,
        record: &mut Record,
        image: Vec<u8>,
        (reason, above): (&str, u64),
    ) -> Result<(), Failure> {
        let records = self.local_voter.records().clone();
        blocking(move || records.write_image(&image)).await??;
        let above = self.replica.position().borrow().epoch.map_or(0, |epoch| epoch.number).max(above);
        let kept = Record { beginning: Some(reason.to_owned()), above, prepared: None, ..record.clone() };
        self.local_voter.keep(record, kept).await?;
        self.replace_log().await
    }

    /// Replaces the log by one that starts with the stored state.
    async fn replace_log(&self) -> Result<(), Failure> {
        let Some(image) = self.local_voter.records().read_image()? else { return Ok(()) };
        self.local_voter.set_beginning(true);
        if self.local_voter.is_founded() {
            self.local_voter.forget_log().await?;
        }
        self.local_voter.found(Some(image)).await?;
        self.local_voter.records().remove_image()
    }

    async fn open(&self, record: &mut Record, node: Uid) -> Result<(), Failure> {
        if record.node.is_none() {
            let kept = Record { node: Some(node), ..record.clone() };
            self.local_voter.keep(record, kept).await?;
        }
        let opened = self.local_voter.open_log(node).await;
        opened.map(drop).map_err(|error| Failure::unavailable(acp_base::sentence(&error)))
    }

    /// Writes the first entries of a cluster.
    async fn begin(&self, record: &mut Record, node: Uid, name: &Name) -> Result<(), Failure> {
        if record.beginning.is_some() {
            return self.finish(record).await;
        }
        let deadline = Instant::now() + BEGIN_LIMIT;
        if self.replica.position().borrow().cluster.is_some() {
            return Ok(());
        }
        self.local_voter.leader(deadline).await?;
        if self.replica.position().borrow().cluster.is_some() {
            return Ok(());
        }
        let genesis = Action::Genesis { cluster: new_uid(), node, node_name: name.clone() };
        let epoch = Some(EpochId { number: 1, id: new_uid() });
        // No older version takes part in this log, so all programs can read the newest kinds of entries.
        let first = [genesis, Action::FeatureLevel { level: FEATURE_LEVEL }];
        let drafts = first.map(|action| Draft { epoch, ..Draft::new("hub", "", action) });
        self.orders.order(drafts.to_vec(), deadline).await.map(drop)
    }

    /// Ends the previous epoch, and removes its other controllers.
    async fn finish(&self, record: &mut Record) -> Result<(), Failure> {
        let Some(reason) = record.beginning.clone() else { return Ok(()) };
        let deadline = Instant::now() + BEGIN_LIMIT;
        self.local_voter.leader(deadline).await?;
        let before = self.replica.position().borrow().epoch.map_or(0, |epoch| epoch.number);
        let epoch = EpochId { number: before.max(record.above) + 1, id: new_uid() };
        self.orders.order_one(Draft::new("hub", "", Action::EndEpoch { epoch, reason }), deadline).await?;
        let commands = self.sole_controller(&self.replica.snapshot().state);
        if !commands.is_empty() {
            let drafts = commands.iter().map(|command| membership("hub", "", command));
            self.orders.order(drafts.collect::<Result<_, _>>()?, deadline).await?;
        }
        tracing::info!(%epoch, "started a new epoch with this node as the only voter");
        let kept = Record { beginning: None, above: 0, ..record.clone() };
        self.local_voter.keep(record, kept).await?;
        self.local_voter.set_beginning(false);
        Ok(())
    }

    /// Returns the commands that make this node the only controller of these members, or none if it is not a member.
    pub(crate) fn sole_controller(&self, members: &acp_core_membership::State) -> Vec<Command> {
        let Some(here) = self.replica.here().filter(|here| members.members().contains_key(here)) else {
            return Vec::new();
        };
        let key = |node, checkpoint_key| Command::SetController { node, checkpoint_key };
        let others = members.controllers().map(|(uid, _)| uid).filter(|uid| *uid != here);
        std::iter::once(key(here, Some(self.key.public()))).chain(others.map(|uid| key(uid, None))).collect()
    }

    fn founded(&self, node: Uid, name: Name) -> Result<BootstrapReply, Failure> {
        let at = *self.replica.position().borrow();
        let cluster = at.cluster.ok_or_else(no_log)?;
        let controllers = vec![ControllerKey { uid: node, name, key: self.key.public() }];
        Ok(BootstrapReply { cluster, epoch: at.epoch_text(), controllers })
    }
}

fn is_ours(record: &Record, node: Uid) -> Result<(), Failure> {
    match record.node {
        Some(ours) if ours != node => {
            let text = format!(
                "this hub belongs to node {ours}, not to {node}: if that node no longer exists, move the hub's \
                 directory away"
            );
            Err(Failure::precondition(text))
        }
        Some(_) | None => Ok(()),
    }
}

/// Decodes a state from its text form. Returns its bytes and the state. A state of format 1, from a backup, is converted.
pub(crate) fn read_image(text: &str) -> Result<(Vec<u8>, State), Failure> {
    let image = from_base64(text).ok_or_else(|| Failure::invalid("image: the text is not valid base64"))?;
    if one::log::is_format_1(&image) {
        let state = one::log::state(&image)?;
        return Ok((state.image().map(Image::encode).ok_or_else(no_log)?, state));
    }
    let state = State::restore(&image).map_err(|error| Failure::invalid(acp_base::sentence(&error)))?;
    Ok((image, state))
}

/// Returns whether an epoch has ended for a node that was added to the next one. A restored backup that is older than
/// both may have started an epoch with the same number.
fn has_ended(epoch: &str, next: &str) -> bool {
    epoch != next && epoch_number(epoch) <= epoch_number(next)
}

/// Returns the number of an epoch from its text form, or 0 if the text is not an epoch.
pub(crate) fn epoch_number(text: &str) -> u64 {
    text.split_once('-').and_then(|(number, _)| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_in_a_backup_of_format_1_is_converted() {
        let file = include_bytes!("../../../crates/core/formats/tests/data/log-1.bin");
        let records: Vec<(u8, &[u8])> = rmp_serde::from_slice(file).expect("readable");
        let (_tag, snapshot) = records.last().expect("a snapshot");
        let (image, state) = read_image(&acp_base::to_base64(snapshot)).expect("converted");
        assert_eq!(state.index(), records.iter().filter(|(tag, _bytes)| *tag < 2).count() as u64);
        assert!(State::restore(&image).expect("of today's format") == state);
    }
}
