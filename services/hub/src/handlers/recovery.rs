//! Handlers for disaster recovery: after the permanent loss of a majority, or with a backup.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, Name, to_base64};
use acp_core_cdb::{Outcome, State, encode};
use acp_core_membership::Command;
use acp_io_daemon::{Call, new_uid, wall_now};
use acp_io_pki::Authority;
use acp_wire_api::{
    agent::IntroduceRequest,
    hub::{self as api, BackupReply, QuorumStatus},
};
use acp_wire_model::{entry::Entry, format::Format};
use tokio::time::Instant;

use super::{App, membership};
use crate::{
    error::{pki_failure, rejected},
    founding::read_image,
    joining_node::VerifiedNewcomer,
    local_voter::{blocking, no_log},
    orders::Draft,
};

/// Maximum time since the last contact with a majority for which there is still a quorum.
const HEARD_MAX: Duration = Duration::from_secs(3);

/// Time that a backup waits for a quorum, so that it includes all confirmed changes. Without one, it contains the state
/// of this hub.
const LINEAR_LIMIT: Duration = Duration::from_secs(2);

pub(super) async fn recover(app: Arc<App>, call: Call<api::Recover>) -> Result<QuorumStatus, Failure> {
    let lost = app.lost()?;
    if call.request.plan {
        return Ok(QuorumStatus { degraded: lost, ..app.quorum() });
    }
    tracing::warn!(actor = call.caller.actor(), lost, "starting a new epoch with this node as the only voter");
    app.founding.recover().await?;
    Ok(app.quorum())
}

pub(super) async fn backup(app: Arc<App>, call: Call<api::Backup>) -> Result<BackupReply, Failure> {
    call.caller.check_recent_sign_in("a backup of the cluster")?;
    tracing::info!(actor = call.caller.actor(), "creating a backup");
    export(&app, call.context.deadline).await
}

/// Returns the state with the key of the authority.
pub(super) async fn export(app: &App, deadline: Instant) -> Result<BackupReply, Failure> {
    let deadline = deadline.min(Instant::now() + LINEAR_LIMIT);
    if let Err(failure) = app.linear(deadline).await {
        tracing::warn!(reason = %failure, "there is no quorum: the backup contains the state of this hub only");
    }
    let (image, level) = app.replica.read(|state| (state.image(), state.feature_level()));
    let image = image.ok_or_else(no_log)?;
    let (index, hash) = (image.index(), image.hash().to_string());
    let directory = app.local_voter.directory();
    let authority = blocking(move || Authority::export(&directory)).await?.map_err(|error| pki_failure(&error))?;
    let image = to_base64(&blocking(move || image.encode()).await?);
    let snapshot = app.snapshot();

    Ok(BackupReply {
        version: backup_mark(level),
        cluster: app.replica.position().borrow().cluster.ok_or_else(no_log)?,
        name: snapshot.state.founded().map(|founded| founded.name.to_string()).unwrap_or_default(),
        index,
        hash,
        time_ms: wall_now().0,
        image,
        authority: authority.unwrap_or_default(),
    })
}

/// Returns the mark of a backup. Format 2 has the mark of format 1, and refuses any other.
fn backup_mark(level: u32) -> u32 {
    match Format::of_level(level) {
        Format::Two => Format::One.number(),
        format => format.number(),
    }
}

pub(super) async fn restore(app: Arc<App>, call: Call<api::Restore>) -> Result<QuorumStatus, Failure> {
    let api::RestoreRequest { backup, plan, address, root_key_hash } = call.request;
    let (said, state) = app.restorable(&backup, IntroduceRequest { address, root_key_hash }).await?;
    if plan {
        return Ok(QuorumStatus { degraded: said, ..app.quorum() });
    }
    tracing::warn!(
        actor = call.caller.actor(),
        index = backup.index,
        "starting a new epoch with the state of a backup"
    );
    app.founding.restore(&backup, state, 0).await?;
    Ok(app.quorum())
}

impl App {
    /// Returns in one sentence what a recovery would lose. Fails if there is a quorum.
    fn lost(&self) -> Result<String, Failure> {
        let status = self.local_voter.status().borrow().clone();
        let at = *self.replica.position().borrow();
        at.cluster.ok_or_else(|| {
            Failure::precondition(
                "this node does not have the cluster log, so the cluster cannot be recovered from it: recover on a \
                 remaining voter, or restore a backup (acpctl cluster restore FILE)",
            )
        })?;
        let heard = status.quorum_heard.map(|heard| heard.elapsed());
        if let Some(heard) = heard.filter(|heard| status.leader.is_some() && *heard < HEARD_MAX) {
            let text = format!("the control plane had a quorum {} ms ago: no recovery is needed", heard.as_millis());
            return Err(Failure::precondition(text));
        }
        let since = match heard {
            Some(heard) => format!("there has been no quorum for {} s", heard.as_secs()),
            None => "there has been no quorum since this hub started".to_owned(),
        };
        let others: Vec<Name> = status
            .voters
            .iter()
            .filter(|uid| Some(**uid) != self.replica.here())
            .filter_map(|uid| self.name_of(*uid))
            .collect();
        Ok(format!(
            "the newest entry on this hub is {}, written at {}; later changes that the voters {} have acknowledged are \
             lost; {since}",
            at.index,
            at.time,
            others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        ))
    }

    /// Returns in one sentence what a restore would do, and the state with which the log would start. Fails if a
    /// restore is impossible.
    async fn restorable(&self, backup: &BackupReply, introduce: IntroduceRequest) -> Result<(String, State), Failure> {
        let (mut state, here) = (self.read_backup(backup).await?, self.replica.here().ok_or_else(no_log)?);
        let (members, objects) = (state.members().members().len(), state.len());
        let (index, name) = (backup.index, &backup.name);
        if state.members().founded().is_none() && state.get(here).is_some() {
            let said = format!("the log of this single node restarts at entry {index} with {objects} objects");
            return Ok((said, state));
        }
        if state.members().founded().is_none() {
            let text = "the backup is from a single node without a cluster, and can only be restored on that node; on another host: \
                acpctl recover site --kit FILE";
            return Err(Failure::precondition(text));
        }
        let mut said = format!(
            "cluster {name} restarts at entry {index} with {members} members and {objects} objects; this node becomes \
             the only voter, and the others are offline until they have joined the new epoch"
        );
        if !state.members().members().contains_key(&here) {
            said.push_str("; this node is not in the backup and becomes a member");
            if let Some(lost) = self.take_in(&mut state, introduce).await? {
                said.push_str(&format!(", and the node in the backup with the same name is renamed to {lost}"));
            }
        }
        // This happens before anyone reads the state. Otherwise, if this hub crashed now, other services would keep
        // looking for controllers that no longer exist.
        let commands = self.founding.sole_controller(state.members());
        commands.iter().try_for_each(|command| decide(&mut state, command))?;
        Ok((said, state))
    }

    /// Returns the state in a backup, if it is whole and this node may begin with it.
    pub(super) async fn read_backup(&self, backup: &BackupReply) -> Result<State, Failure> {
        Format::read(backup.version.into(), &"the backup")?;
        self.may_begin_with(backup).await?;
        let image = backup.image.clone();
        let (_image, state) = blocking(move || read_image(&image)).await??;
        let is_whole = state.index() == backup.index
            && state.hash().to_string() == backup.hash
            && state.identity().is_some_and(|identity| identity.cluster == backup.cluster);
        if !is_whole {
            return Err(Failure::invalid("the backup is damaged: its image does not match its index and hash"));
        }
        Ok(state)
    }

    /// Adds this node to a backup that does not contain it, before anyone reads the state. Otherwise, if the backup
    /// contains another node with the same name, this node would take the objects of that one. Returns the new name of
    /// the other node, if there was one.
    pub(super) async fn take_in(
        &self,
        backup: &mut State,
        introduce: IntroduceRequest,
    ) -> Result<Option<Name>, Failure> {
        let joining_node = self.founding.introduced(introduce).await?;
        if let Some(first) = joining_node.systems.first() {
            let text = format!(
                "this node is not in the backup and has its own systems, for example {first}, which the cluster would \
                 lose; restore the backup on a node without systems"
            );
            return Err(Failure::precondition(text));
        }
        let VerifiedNewcomer { node, .. } = VerifiedNewcomer::read(joining_node)?;
        let mut lost = None;
        for command in backup.members().admit_for_restore(node, new_uid()).map_err(|rejection| rejected(&rejection))? {
            decide(backup, &command)?;
            if let Command::Rename { to, .. } = command {
                lost = Some(to);
            }
        }
        Ok(lost)
    }

    /// Checks that this node may restore the backup. It must not be in a cluster, or be the only voter of the cluster
    /// that the backup belongs to: other voters would continue without it.
    async fn may_begin_with(&self, backup: &BackupReply) -> Result<(), Failure> {
        let member_of = self.founding.member_of().await?.map(|cluster| cluster.uid);
        let snapshot = self.snapshot();
        let Some(founded) = snapshot.state.founded() else {
            return match member_of {
                None => Ok(()),
                Some(_) => Err(Failure::precondition("this node is in a cluster and must leave it first")),
            };
        };
        let name = &founded.name;
        let others =
            self.local_voter.status().borrow().voters.iter().filter(|uid| Some(**uid) != self.replica.here()).count();
        let text = if founded.uid != backup.cluster {
            format!(
                "this node is in cluster {name}, but the backup is from another one; the node must leave its cluster \
                 first"
            )
        } else if member_of != Some(founded.uid) {
            format!(
                "this node already has the log of cluster {name}; to make the node a member again: \
                 acpctl cluster init {name}"
            )
        } else if others > 0 {
            format!(
                "this node is in cluster {name}, which has {others} more voters; the node must leave the cluster first"
            )
        } else {
            return Ok(());
        };
        Err(Failure::precondition(text))
    }
}

/// Applies a command to the state of a backup, as the log would have done.
pub(super) fn decide(backup: &mut State, command: &Command) -> Result<(), Failure> {
    let Draft { actor, request, action, .. } = membership("hub", "restore", command)?;
    let epoch = backup.epoch().ok_or_else(no_log)?;
    let entry = Entry {
        index: backup.index() + 1,
        epoch,
        time: wall_now().max(backup.time()),
        actor,
        request,
        action,
        ruling: None,
    };
    match backup.apply(&encode(&entry)) {
        Outcome::Done(_) => Ok(()),
        Outcome::Refused(refusal) => Err(Failure::new(refusal.code, refusal.message)),
        Outcome::Stalled(stall) => Err(stall.into()),
    }
}
