//! All steps, as the files of jobs store them.

use std::fmt;

use acp_base::{Failure, Name};
use acp_io_jobs::steps::Flow;
use acp_wire_api::orchestrator::import::ImportMachineRequest;
use serde::{Deserialize, Serialize};

use crate::{
    calls::StepCalls,
    procedures::{
        backup_test::BackupTest,
        balance::Migration,
        batch::BatchStep,
        build::Build,
        copy::{NewImage, TemporarySnapshot},
        import::{Import, NewVolumes},
        launch::{Fetch, FirstStart, NewSystem},
        rebuild::Rebuild,
        recover::{self, Recovery},
        recover_pool::steps::PoolStep,
        recover_site,
        schedule_run::ScheduleRun,
        selftest::SelftestStep,
        stack::StackStep,
        update::{
            Update,
            trial::{self, KEPT, Trial},
        },
    },
    uploads,
};

/// A step with its parameters.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a job has few steps")]
pub(crate) enum Step {
    FetchImage(Fetch),
    CreateSystem(NewSystem),
    StartNewSystem(FirstStart),
    TakeSnapshot(TemporarySnapshot),
    DeleteSnapshot(TemporarySnapshot),
    CreateImage(NewImage),
    CreateBuilder(Build),
    BuildImage(Build),
    DeleteBuilder(Build),
    ReplaceDisk(Rebuild),
    CheckUpdate(Update),
    StopForUpdate(Update),
    BeginTrial(Trial),
    SnapshotForUpdate(Update),
    SetImage(Update),
    TryImage(Update),
    FinishUpdate(Update),
    PassTrial(Trial),
    Stack(StackStep),
    RestoreCopy(BackupTest),
    WaitForGuest(BackupTest),
    DeleteCopy(BackupTest),
    Migrate(Migration),
    Recover(Recovery),
    RecoverPool(PoolStep),
    RecoverStack(recover::stacks::StackRecovery),
    RecoverVolume(recover::volumes::VolumeRecovery),
    /// Gives a recovered system its second copy again.
    RecoverMirror(Name),
    PromoteMirror(Option<acp_wire_api::cluster::PromoteMirrorRequest>),
    RestoreRest(recover_site::Rest),
    RemoveLostNodes(Vec<Name>),
    /// With the advice for what is left.
    FinishRecovery(String),
    RunSchedule(ScheduleRun),
    ConvertDisks(Import, ImportMachineRequest),
    ReceiveDisks(NewVolumes),
    Protect(acp_base::Uid),
    DeleteUpload(Name),
    PruneImages(Vec<Name>),
    Batch(BatchStep),
    Selftest(SelftestStep),
    Stop(acp_base::Uid),
    /// Reverses the log entry with this index.
    Undo(u64),
    /// Sets the sentence with the result of the job.
    Summarize(String),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FetchImage(_) => "fetch image",
            Self::CreateSystem(_) => "create system",
            Self::StartNewSystem(_) | Self::TryImage(_) => "start",
            Self::Stack(step) => return step.fmt(f),
            Self::TakeSnapshot(_) | Self::SnapshotForUpdate(_) => "snapshot",
            Self::DeleteSnapshot(_) => "delete snapshot",
            Self::CreateImage(_) => "create image",
            Self::CreateBuilder(_) => "create builder",
            Self::BuildImage(_) => "build",
            Self::DeleteBuilder(_) => "delete builder",
            Self::ReplaceDisk(_) => "replace disk",
            Self::CheckUpdate(_) => "check",
            Self::StopForUpdate(_) | Self::Stop(_) => "stop",
            Self::BeginTrial(_) => "close to clients",
            Self::SetImage(_) => "set image",
            Self::PassTrial(_) => "open to clients",
            Self::FinishUpdate(_) | Self::FinishRecovery(_) | Self::Summarize(_) => "finish",
            Self::Recover(recovery) => return write!(f, "recover {}", recovery.row.name),
            Self::RecoverPool(step) => return step.fmt(f),
            Self::RecoverStack(stack) => return write!(f, "recover stack/{}", stack.name),
            Self::RecoverVolume(volume) => return write!(f, "recover {}", volume.path),
            Self::RecoverMirror(system) => return write!(f, "mirror {system}"),
            Self::RestoreRest(rest) => return write!(f, "recover {}", rest.source.path()),
            Self::PromoteMirror(_) => "take over mirror",
            Self::RemoveLostNodes(_) => "remove old nodes",
            Self::RunSchedule(_) => "run schedule",
            Self::RestoreCopy(_) => "restore copy",
            Self::WaitForGuest(_) => "wait for guest",
            Self::DeleteCopy(_) => "delete copy",
            Self::ConvertDisks(..) => "convert disks",
            Self::ReceiveDisks(_) => "receive disks",
            Self::DeleteUpload(_) => "delete upload",
            Self::Protect(_) => "protect",
            Self::Undo(_) => "undo",
            Self::Batch(step) => step.name(),
            Self::Selftest(step) => return f.write_str(&step.name()),
            Self::PruneImages(_) => "delete images",
            Self::Migrate(migration) => return write!(f, "migrate {} to {}", migration.name, migration.to),
        })
    }
}

impl Step {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<Flow, Failure> {
        match self {
            Self::FetchImage(fetch) => fetch.run(calls).await,
            Self::CreateSystem(new) => new.create(calls).await,
            Self::StartNewSystem(start) => start.run(calls).await,
            Self::TakeSnapshot(snapshot) => snapshot.take(calls).await,
            // It expires by itself.
            Self::DeleteSnapshot(snapshot) => snapshot.delete(calls).await.or(Ok(())),
            Self::CreateImage(image) => image.create(calls).await,
            Self::CreateBuilder(build) => build.create_builder(calls).await,
            Self::BuildImage(build) => build.run(calls).await,
            Self::DeleteBuilder(build) => build.delete_builder(calls).await,
            Self::ReplaceDisk(rebuild) => rebuild.run(calls).await,
            Self::CheckUpdate(update) => return update.check(calls).await,
            Self::StopForUpdate(update) => calls.stop(update.system).await,
            Self::SnapshotForUpdate(update) => update.take_snapshot(calls).await,
            Self::BeginTrial(trial) => trial.begin(calls).await,
            Self::PassTrial(trial) => trial.pass(calls).await,
            Self::SetImage(update) => update.set_image(calls).await,
            Self::TryImage(update) => update.try_image(calls).await,
            Self::FinishUpdate(update) => update.finish(calls).await,
            Self::Stack(step) => return step.run(calls).await,
            Self::Batch(step) => step.run(calls).await,
            Self::Selftest(step) => Box::pin(step.run(calls)).await,
            Self::Undo(index) => crate::procedures::undo_restart::undo(calls, *index).await,
            Self::Stop(system) => calls.stop(*system).await,
            Self::Summarize(text) => {
                calls.summarize(text.clone());
                Ok(())
            }
            Self::RestoreCopy(test) => test.restore(calls).await,
            Self::WaitForGuest(test) => test.wait_for_guest(calls).await,
            Self::DeleteCopy(test) => test.delete_copy(calls).await,
            Self::Migrate(migration) => migration.run(calls).await,
            Self::Recover(recovery) => recovery.run(calls).await,
            Self::PromoteMirror(request) => crate::procedures::recover_mirrors::promote(calls, request.as_ref()).await,
            Self::FinishRecovery(next) => recover::finish(calls, next),
            Self::RecoverPool(step) => step.run(calls).await,
            Self::RecoverStack(stack) => stack.run(calls).await,
            Self::RecoverVolume(volume) => volume.run(calls).await,
            Self::RecoverMirror(system) => recover_site::add_second_copy(calls, system).await,
            Self::RestoreRest(rest) => rest.run(calls).await,
            Self::RemoveLostNodes(nodes) => recover_site::remove_nodes(calls, nodes).await,
            Self::RunSchedule(run) => run.run(calls).await,
            Self::ConvertDisks(import, request) => import.convert(calls, request).await,
            Self::ReceiveDisks(volumes) => volumes.receive(calls).await,
            Self::PruneImages(images) => crate::procedures::prune::run(calls, images).await,
            Self::Protect(system) => crate::procedures::launch::protect(calls, *system).await,
            Self::DeleteUpload(upload) => uploads::remove(calls.uploads, upload).map(drop),
        }
        .map(|()| Flow::Continue)
    }

    /// Undoes the step. Returns `false` if its changes stay.
    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        match self {
            Self::FetchImage(_) => return Fetch::cancel(calls).await.map(|()| false),
            Self::Migrate(migration) => return migration.cancel(calls).await.map(|()| false),
            Self::RunSchedule(run) => return run.cancel(calls).await.map(|()| false),
            Self::CreateSystem(new) if !new.is_kept => return new.delete(calls).await,
            Self::ConvertDisks(import, _) => return import.volumes().undo(calls).await,
            Self::ReceiveDisks(volumes) => return volumes.undo(calls).await,
            Self::TakeSnapshot(snapshot) => snapshot.delete(calls).await,
            Self::CreateImage(image) => image.delete(calls).await,
            Self::CreateBuilder(build) => build.undo(calls).await,
            Self::BuildImage(_) | Self::DeleteBuilder(_) => return Ok(false),
            Self::ReplaceDisk(rebuild) => rebuild.undo(calls).await,
            Self::Stack(step) => return step.undo(calls).await,
            Self::Batch(step) => return step.undo(calls).await,
            Self::Selftest(step) => return step.undo(calls).await,
            Self::StopForUpdate(_) | Self::SnapshotForUpdate(_) if calls.is_marked(KEPT) => return Ok(false),
            Self::SetImage(_) if !trial::may_undo(calls).await? => return Ok(false),
            Self::BeginTrial(trial) => return trial.give_up(calls).await,
            Self::PassTrial(trial) => {
                trial.note_if_passed(calls);
                return Ok(false);
            }
            Self::StopForUpdate(update) => update.start_again(calls).await,
            Self::SnapshotForUpdate(update) => update.delete_snapshot(calls).await,
            Self::SetImage(update) => update.restore(calls).await,
            Self::TryImage(_) => return trial::may_undo(calls).await,
            Self::RestoreCopy(test) => test.delete_copy(calls).await,
            Self::Recover(recovery) => return recovery.clean_up(calls).await.map(|()| false),
            Self::RestoreRest(_) | Self::RecoverStack(_) => {
                return recover::shares::revoke(calls).await.map(|()| false);
            }
            Self::CreateSystem(_)
            | Self::StartNewSystem(_)
            | Self::DeleteSnapshot(_)
            | Self::CheckUpdate(_)
            | Self::FinishUpdate(_)
            | Self::WaitForGuest(_)
            | Self::DeleteUpload(_)
            | Self::RecoverPool(_)
            | Self::RecoverVolume(_)
            | Self::RecoverMirror(_)
            | Self::PromoteMirror(_)
            | Self::RemoveLostNodes(_)
            | Self::FinishRecovery(_)
            | Self::Protect(_)
            | Self::Stop(_)
            | Self::Undo(_)
            | Self::Summarize(_)
            | Self::PruneImages(_)
            | Self::DeleteCopy(_) => return Ok(false),
        }
        .map(|()| true)
    }
}
