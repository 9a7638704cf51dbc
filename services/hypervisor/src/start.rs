//! Start of the daemon: reads the records, resumes interrupted operations, and starts the server.

use std::{collections::BTreeMap, io, path::PathBuf, time::Duration};

use acp_base::{Code, Failure, Uid};
use acp_core_system::Task;
use acp_io_daemon::{Context, Fatal, Router};
use acp_io_jobs::{InterruptedJob, Jobs};
use acp_io_rpc::persistently;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest},
    framework::GetHost,
};
use acp_wire_model::{
    Kind,
    job::{DISK_MOVE, SYSTEM_MOVE},
    maintenance::Maintenance,
    node::NodeSpec,
    system::{ExitReason, PowerIntent},
};
use tokio::sync::{mpsc, watch};

use crate::{
    audit,
    config::Config,
    guest::observe,
    handlers::Handlers,
    host::{self, accelerator},
    operations::migration_target::IncomingMigrations,
    persist::{self, Progress, Record, Store},
    port::OwnerHandle,
    schedules::Schedules,
    service::{
        HotplugState, INBOX_MAX, Message, Owner, Setup,
        entry::{Entry, TaskJob},
    },
    task,
};

/// Pause before another request to a service that does not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time limit for the database to say whether this node is drained. It is much shorter than the limit of the start.
const DRAINED_LIMIT: Duration = Duration::from_secs(3);

/// Runs the daemon until it drains.
pub(crate) async fn run(config: Config, context: Context) -> Result<(), Fatal> {
    let broken = |error: io::Error| Fatal::of_state(format!("{}: {error}", context.paths.state.display()), error);
    let reporter = context.reporter();
    let (store, mut records) = Store::open(context.paths.state.join("systems")).map_err(broken)?;
    let (jobs, interrupted) = Jobs::open(&context.paths.state.join("jobs"), context.noun, reporter.clone())?;
    let boot = host::boot_id().map_err(broken)?;
    let same_boot = was_here(&context, &boot).map_err(broken)?;
    let coming: Vec<Record> = records.iter().filter(|record| record.comes.is_some()).cloned().collect();
    // The log has not given the other incoming systems to this node yet.
    records.retain(|record| record.comes.is_none_or(|comes| comes.progress == Progress::Taken));
    if !same_boot {
        autostart(&context, &store, &mut records).await?;
        // This is written last: if the process ends earlier, the next one repeats the autostart.
        persist::write(&boot_file(&context), &boot).map_err(broken)?;
    }
    let has_verb =
        |verb: &'static str| move |(job, _detail): &InterruptedJob| job.job().is_some_and(|job| job.verb == verb);
    let (departures, interrupted): (Vec<_>, Vec<_>) = interrupted.into_iter().partition(has_verb(SYSTEM_MOVE));
    let (disk_moves, interrupted): (Vec<_>, Vec<_>) = interrupted.into_iter().partition(has_verb(DISK_MOVE));
    let at_work = recover(&records, interrupted);
    let entries = entries(records, &at_work, same_boot);

    let (inbox, messages) = mpsc::channel(INBOX_MAX);
    let (port, requests) = mpsc::channel(INBOX_MAX);
    let port = OwnerHandle(port);
    let (decided, verdict) = watch::channel(None);
    let mut router = Router::new();
    let notes = audit::start(&context);
    let arrivals = IncomingMigrations::open(&context, port.clone(), store.clone(), verdict.clone(), coming);
    Handlers::new(&context, inbox.clone(), port.clone(), notes.clone(), arrivals.clone()).routes(&mut router);
    crate::operations::hotplug::usb_server::UsbServers::start(&context, &mut router);
    acp_io_jobs::routes(&mut router, jobs.clone());
    let _server = context.serve(router)?;
    spawn_observers(&config, &context, &inbox, &port, decided);
    let schedules = Schedules::new(&context, inbox.clone(), reporter.clone());
    context.spawn("schedules", schedules.run());
    context.spawn("mappings", host::passthrough::mappings::run(context.clone(), reporter.clone(), port.clone()));
    let setup = Setup { config, store, jobs, reporter, verdict, entries, same_boot, notes, arrivals, port };
    let mut owner = Owner::new(&context, setup, inbox);
    owner.recover(at_work);
    owner.resume_departures(departures)?;
    owner.recover_disk_moves(disk_moves)?;
    context.ready();
    owner.run(messages, requests).await;
    Ok(())
}

/// Path of the file with the ID of the boot for which the autostart was completed.
fn boot_file(context: &Context) -> PathBuf {
    context.paths.state.join("boot")
}

/// Returns whether this process is not the first one since the host has booted.
fn was_here(context: &Context, boot: &str) -> io::Result<bool> {
    let before: Option<String> = persist::read(&boot_file(context))?;
    Ok(before.as_deref() == Some(boot))
}

/// Sets the power intents after the host has booted: systems with autostart start. On a drained node they stay off, and so do
/// the systems that the drain has tried to shut down. The end of the drain starts those.
async fn autostart(context: &Context, store: &Store, records: &mut [Record]) -> Result<(), Fatal> {
    if records.is_empty() {
        return Ok(());
    }
    let drain = drain_of_node(context).await;
    for record in records {
        // For floating systems, the log contains the power intent.
        let is_due = record.spec.autostart && record.runtime.deleted.is_none() && !record.spec.floating;
        let power = match &drain {
            Some(drain) if drain.stopped.contains(&record.uid) => PowerIntent::Off,
            None if is_due => PowerIntent::On,
            Some(_) | None => record.power,
        };
        if std::mem::replace(&mut record.power, power) != power {
            store.save(record).map_err(|failure| Fatal::temporary(failure.message))?;
        }
    }
    Ok(())
}

/// Returns the maintenance of this node if it is drained. If the database does not answer, guests start as usual.
async fn drain_of_node(context: &Context) -> Option<Maintenance> {
    let request = GetRequest::named(Kind::Node, context.node());
    let own = context.client.service("cluster").deadline(DRAINED_LIMIT).call::<Get>(request).await;
    own.ok()?.object.spec_as::<NodeSpec>().ok()?.maintenance.filter(Maintenance::is_drained)
}

/// Returns the interrupted jobs whose systems exist. If the system of a deletion does not exist any more, the deletion
/// is complete.
fn recover(records: &[Record], interrupted: Vec<InterruptedJob>) -> Vec<(Uid, TaskJob)> {
    let mut at_work = Vec::new();
    for (job, detail) in interrupted {
        let verb = job.job().map(|job| job.verb).unwrap_or_default();
        match task::read(&verb, &detail) {
            Some((uid, Task::Stop, _by)) if records.iter().any(|record| record.uid == uid && record.starts_again) => {
                let text = "the hypervisor was restarted during the revert; the system starts again";
                job.finish(Err(Failure::new(Code::Cancelled, text)));
            }
            Some((uid, task, by)) if records.iter().any(|record| record.uid == uid) => {
                at_work.push((uid, TaskJob { task, job, by, listener: None }));
            }
            Some((_uid, Task::Delete, _by)) => job.finish(Ok(())),
            _ => job.finish(Err(Failure::not_found("the system no longer exists, and nothing was changed"))),
        }
    }
    at_work
}

fn entries(records: Vec<Record>, at_work: &[(Uid, TaskJob)], same_boot: bool) -> Vec<Entry> {
    let tasks: BTreeMap<Uid, Task> = at_work.iter().map(|(uid, work)| (*uid, work.task)).collect();
    records
        .into_iter()
        .map(|mut record| {
            let task = tasks.get(&record.uid).copied();
            // The revert that has stopped the system was interrupted.
            let starts_again = std::mem::take(&mut record.starts_again);
            if starts_again && record.power == PowerIntent::Off {
                (record.power, record.exit) = (PowerIntent::On, Some(ExitReason::NodeStopped));
            }
            let mut entry = Entry::new(record, task, same_boot);
            entry.plugging = HotplugState::unsure();
            entry
        })
        .collect()
}

fn spawn_observers(
    config: &Config,
    context: &Context,
    inbox: &mpsc::Sender<Message>,
    port: &OwnerHandle,
    decided: watch::Sender<Option<accelerator::Verdict>>,
) {
    let client = context.client.clone();
    context.spawn("units", observe::units(client.clone(), port.clone()));
    context.spawn("measurements", observe::measurements(client.clone(), port.clone(), config.stats_interval()));
    context.spawn("cgroups", ask_about_cgroups(client, inbox.clone()));
    let (config, state, inbox) = (config.clone(), context.paths.state.clone(), inbox.clone());
    let (permissions, drain) = (accelerator::device_permissions(), context.drain.clone());
    context.spawn("accelerator", async move {
        loop {
            let verdict = accelerator::decide(&config, &state).await;
            let is_final = !verdict.is_kvm_broken;
            decided.send_replace(Some(verdict));
            if inbox.send(Message::Accelerator).await.is_err() || is_final {
                return;
            }
            if !accelerator::until_next_probe(permissions).await {
                tracing::info!("restarting to get access to /dev/kvm");
                return drain.cancel();
            }
        }
    });
}

/// Requests the layout of the node's cgroups, until the framework has answered.
async fn ask_about_cgroups(client: acp_io_rpc::Client, inbox: mpsc::Sender<Message>) {
    let framework = client.service("framework");
    let host = persistently(RETRY_PAUSE, "the layout of the cgroups", || framework.call::<GetHost>(Empty {})).await;
    // The owner task may have ended.
    drop(inbox.send(Message::Cgroups(host.cgroups)).await);
}
