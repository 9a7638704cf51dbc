//! The trial of an update: from the stop of the old programs until the new ones work, the containers are closed to clients.
//!
//! **Invariant**: once a job has the mark [`KEPT`], no undo changes an image or a disk. It gets the mark before it opens a
//! container with the new image.

use acp_base::{Failure, Uid};
use acp_client::Connection;
use acp_core_system::update::{Candidate, FAILED_UPDATE, Target, lasting_effects, reasons_to_keep, split_obsolete};
use acp_io_daemon::wall_now;
use acp_io_rpc::Client;
use acp_wire_api::cluster::{self, UpdateRequest};
use acp_wire_model::{Kind, runtime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Update;
use crate::{
    calls::{StepCalls, System, optional},
    versions::{Silence, find_outdated_node},
};

/// Mark of a job whose steps are not undone.
pub(crate) const KEPT: &str = "is_kept";

/// Marks of a job: its steps are undone; its error says why they are not.
const UNDONE: &str = "is_undone";
const EXPLAINED: &str = "is_explained";

/// Output of a job with its [`Trial`]. The first undo decides for all containers, whichever step it belongs to.
const TRIAL: &str = "trial";

/// The containers that an update or a rollback tries together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    target: Target,
    /// Each with the effects that an undo would not take back.
    members: Vec<(Update, Vec<String>)>,
    /// Their MAC addresses.
    peers: Vec<String>,
    /// Whether the job starts them.
    starts: bool,
}

impl Trial {
    pub(crate) async fn new(
        acp: &Connection,
        target: Target,
        (systems, updates): (&[System], &[Update]),
        starts: bool,
    ) -> Result<Self, Failure> {
        let (all, shares) = (acp.systems().list().await?, acp.objects().list(Kind::Share, Vec::new()).await?);
        let updated: Vec<_> = systems.iter().map(|system| &system.object).collect();
        let effects = systems.iter().map(|one| lasting_effects((&one.name, &one.spec), &updated, &all, &shares));
        let peers = systems.iter().flat_map(|one| one.spec.nics.0.values()).filter_map(|nic| nic.mac.clone()).collect();
        Ok(Self { target, members: updates.iter().cloned().zip(effects).collect(), peers, starts })
    }

    /// Describes the trial for a plan.
    pub(crate) fn describe(&self) -> Vec<String> {
        let target = &self.target;
        let candidates = self.members.iter().map(|(_update, lasting_effects)| Candidate {
            has_run: true,
            is_closed: true,
            lasting_effects,
        });
        let failure = match reasons_to_keep(&Vec::from_iter(candidates)).as_slice() {
            [] => format!(
                "if it does not work, {target} gets back its present images and disks; the snapshot {FAILED_UPDATE} then keeps \
                 the writes of each container that has a disk and a network"
            ),
            reasons => {
                format!("if it does not work, {target} stays stopped once it may have {}", reasons.join(", or "))
            }
        };
        let sentences = [format!("clients cannot connect to {target} until it works"), failure];
        if self.starts { sentences.into() } else { Vec::new() }
    }

    fn of_job(calls: &StepCalls<'_>) -> Option<Self> {
        serde_json::from_value(calls.run.output(TRIAL)).ok()
    }

    /// Closes the containers, which are off.
    pub(crate) async fn begin(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        calls.run.set_output(TRIAL, self);
        let trial = runtime::Trial { job: calls.run.job.id(), since_ms: wall_now().0, peers: self.peers.clone() };
        for (update, _effects) in &self.members {
            write_runtime(&calls.acp, update.system, json!({ "trial": trial, "previous_image": null })).await?;
        }
        Ok(())
    }

    /// Opens the containers after a failure. Returns whether the update was undone.
    pub(crate) async fn give_up(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        self.open_all(calls).await?;
        Ok(!calls.is_marked(KEPT))
    }

    /// Makes the update final, opens the containers, and deletes the snapshots of earlier updates.
    pub(crate) async fn pass(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        calls.mark(KEPT)?;
        self.open_all(calls).await?;
        for (update, _effects) in self.members.iter().filter(|(update, _effects)| !update.is_rollback()) {
            let Some(system) = System::find(&calls.acp, &update.system).await? else { continue };
            let (obsolete, kept) = split_obsolete(&system.object.runtime.rollbacks, self.starts);
            if !obsolete.is_empty() {
                write_runtime(&calls.acp, update.system, json!({ "rollbacks": kept })).await?;
            }
            for rollback in obsolete {
                // It expires by itself.
                drop(calls.delete_snapshot(&system, &rollback.snapshot).await);
            }
        }
        Ok(())
    }

    /// Tells the user if a job that fails or is cancelled in its last step has changed the images nevertheless.
    pub(crate) fn note_if_passed(&self, calls: &StepCalls<'_>) {
        if calls.is_marked(KEPT) {
            calls
                .run
                .push_output("notes", format!("{} works and may have had clients, so nothing is undone", self.target));
        }
    }

    async fn open_all(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        for (update, _effects) in &self.members {
            if let Some(system) = System::find(&calls.acp, &update.system).await? {
                open(&calls.acp, &system.object).await?;
            }
        }
        Ok(())
    }

    /// Returns why the job must not undo the update, and the ways to go on. Returns `None` if it may.
    async fn advice(&self, calls: &StepCalls<'_>) -> Result<Option<String>, Failure> {
        let mut candidates = Vec::new();
        for (update, lasting_effects) in &self.members {
            let Some(system) = System::find(&calls.acp, &update.system).await? else { continue };
            let is_closed = system.object.runtime.trial.as_ref().is_some_and(|trial| trial.job == calls.run.job.id());
            candidates.push(Candidate { has_run: update.has_run(calls, &system), is_closed, lasting_effects });
        }
        let (target, reasons) = (&self.target, reasons_to_keep(&candidates));
        let (images, back) = match self.members.first() {
            Some((update, _effects)) if update.is_rollback() => {
                ("previous", target.restore_command(&update.snapshot()?))
            }
            _ => ("new", format!("{} --rollback", target.command("update"))),
        };
        Ok((!reasons.is_empty()).then(|| {
            format!(
                "{target} is stopped with its {images} images, because they may have {}. To return images and disks: {back}; \
                 then, or to try again: {}",
                reasons.join(", or "),
                target.command("start")
            )
        }))
    }
}

/// Refuses a trial while a node may not know trials. `client` has the rights of the daemon.
pub(crate) async fn check_nodes(client: &Client, target: &Target, is_rollback: bool) -> Result<(), Failure> {
    let silence = if is_rollback { Silence::Ignored } else { Silence::MayBeOutdated };
    match find_outdated_node(client, silence).await? {
        Some(reason) => Err(Failure::precondition(format!("cannot update {target}: {reason}"))),
        None => Ok(()),
    }
}

/// Adds to the failure of a start that the update will not be undone, if that is so.
pub(crate) async fn explain(calls: &StepCalls<'_>, failure: Failure) -> Failure {
    let Some(trial) = Trial::of_job(calls) else { return failure };
    // Without an answer, the undo decides and explains.
    let Ok(Some(advice)) = trial.advice(calls).await else { return failure };
    calls.run.set_output(EXPLAINED, true);
    Failure { message: format!("{}\n{advice}", failure.message), ..failure }
}

/// Decides once whether a failed job puts images and disks back. The containers are stopped in both cases, unless they have
/// passed the trial.
pub(crate) async fn may_undo(calls: &StepCalls<'_>) -> Result<bool, Failure> {
    if calls.is_marked(KEPT) || calls.is_marked(UNDONE) {
        return Ok(!calls.is_marked(KEPT));
    }
    let advice = match Trial::of_job(calls) {
        Some(trial) => {
            let advice = trial.advice(calls).await?;
            for (update, _effects) in &trial.members {
                optional(calls.stop(update.system).await)?;
            }
            advice
        }
        None => Some("the containers were open to clients, so their images and disks stay as they are".to_owned()),
    };
    calls.summarize(String::new());
    if let Some(advice) = advice.as_ref().filter(|_| !calls.is_marked(EXPLAINED)) {
        calls.run.push_output("notes", advice);
    }
    calls.mark(if advice.is_some() { KEPT } else { UNDONE })?;
    Ok(advice.is_none())
}

/// Opens a container to its clients, if a job has closed it.
pub(crate) async fn open(acp: &Connection, system: &acp_wire_model::Object) -> Result<(), Failure> {
    if system.runtime.trial.is_none() {
        return Ok(());
    }
    optional(write_runtime(acp, system.uid, json!({ "trial": null })).await).map(drop)
}

async fn write_runtime(acp: &Connection, uid: Uid, patch: Value) -> Result<(), Failure> {
    let request = UpdateRequest { kind: Kind::System, uid, patch: json!({}), runtime: Some(patch), if_version: None };
    acp.service("cluster")?.of_controller().call::<cluster::Update>(request).await.map(drop)
}
