//! `acpctl system import`: creates a system from a virtual machine of another platform.
//!
//! The files are read and converted here, with the rights of the caller. The node only receives qcow2 files, which it
//! checks like any upload. For files that are uploaded by REST, the orchestrator runs the same code in a unit.
//!
//! **Invariant**: nothing in the cluster changes until all disks are verified and converted. All changes belong to one job.

mod container;

use std::fs::File;

use acp_base::{Failure, Uid};
use acp_client::{import::send_disks, until_end};
use acp_core_import::{
    plan::{macs_for_guest, spec},
    reader::{Conversion, GuestOrder},
};
use acp_io_import::{OpenMachine, RemoteMachine, Scratch, Vsphere};
use acp_wire_api::{
    Empty,
    hypervisor::{GetNode, StartSystem},
    orchestrator::{
        ImportConverted, ORCHESTRATOR,
        import::{ImportConvertedRequest, ImportPlan},
    },
};
use acp_wire_model::{Kind, system::Clock};
use serde_json::json;

use super::procedure;
use crate::{
    args::ImportArgs,
    interruption::{INTERRUPTED, interruption},
    output::to_value,
    progress::Progress,
    session::Session,
};

const VSPHERE: &str = "vsphere://";

pub(super) async fn run(session: &mut Session, args: ImportArgs) -> Result<u8, Failure> {
    let result = match args.file.to_str().and_then(|file| file.strip_prefix(VSPHERE)) {
        Some(place)
            if place
                .split('/')
                .next()
                .and_then(|server| server.rsplit_once('@'))
                .is_some_and(|(user, _)| user.contains(':')) =>
        {
            return Err(Failure::invalid(
                "other users could see a password in the command; put it into a file, and add --login @FILE",
            ));
        }
        Some(place) => import_from_server(session, &args, place).await,
        None if args.login.is_some() || args.fingerprint.is_some() || args.shutdown => {
            Err(Failure::invalid("--login, --fingerprint and --shutdown are for vsphere://USER@HOST/MACHINE"))
        }
        None if container::is_one(&args.file) => container::import(session, &args).await,
        None => import(session, &args, None).await,
    };
    result.map_err(|failure| failure.context(format!("cannot import {}", args.file.display())))
}

/// Lists the machines of `USER@HOST`, or imports those of `USER@HOST/PATTERN`.
async fn import_from_server(session: &mut Session, args: &ImportArgs, place: &str) -> Result<u8, Failure> {
    let (server, pattern) = place.split_once('/').unwrap_or((place, ""));
    let usage = || Failure::invalid("write vsphere://USER@HOST/MACHINE, and add --login @FILE with the password");
    let ((user, host), file) = (server.rsplit_once('@').ok_or_else(usage)?, args.login.as_ref().ok_or_else(usage)?);
    let file = file.strip_prefix('@').ok_or_else(usage)?;
    let password = std::fs::read_to_string(file)
        .map_err(|error| Failure::invalid(format!("--login: cannot read {file}: {error}")))?;
    let scratch = Scratch::open(&args.scratch, Box::new(Progress::new()))?;
    let mut machines =
        Vsphere::list(host, (user, password.trim_end_matches(['\r', '\n'])), args.fingerprint.as_deref(), &scratch)?;
    machines.sort_by(|one, other| one.name.cmp(&other.name));
    if pattern.is_empty() {
        let width = machines.iter().map(|one| one.name.len()).max().unwrap_or_default().max(4);
        let rows = machines.iter().map(|one| [one.name.as_str(), &one.state, &one.file]);
        let lines = std::iter::once(["NAME", "STATE", "FILE"])
            .chain(rows)
            .map(|[name, state, file]| format!("{name:width$}  {state:10}  {file}"));
        let fields: Vec<_> =
            machines.iter().map(|one| json!({ "name": one.name, "state": one.state, "file": one.file })).collect();
        return session.out.done(&lines.collect::<Vec<_>>().join("\n"), &fields).map(|()| crate::DONE);
    } else if args.only.is_some() {
        return Err(Failure::invalid("--only is for files; write vsphere://USER@HOST/MACHINE"));
    }
    machines.retain(|one| match pattern.split_once('*') {
        Some((start, end)) => one.name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => one.name == pattern,
    });
    match machines.as_slice() {
        [] => Err(Failure::not_found(format!("no machine matches; to list them, leave out /{pattern}"))),
        [machine] => import_remote(session, args, machine).await,
        _ => {
            import_all(session, args, &machines.iter().map(|one| (one.name.clone(), Some(one))).collect::<Vec<_>>())
                .await
        }
    }
}

/// Imports a machine from a server. If it was shut down in vain, it is started again.
async fn import_remote(session: &mut Session, args: &ImportArgs, machine: &RemoteMachine) -> Result<u8, Failure> {
    import(session, args, Some(machine)).await.map_err(|failure| match machine.finish(false) {
        Ok(false) => failure,
        Ok(true) => {
            Failure { message: format!("{}; the machine runs again on its server", failure.message), ..failure }
        }
        Err(other) => Failure {
            message: format!("{}; start the machine on its server: {}", failure.message, other.message),
            ..failure
        },
    })
}

async fn open(args: &ImportArgs, only: Option<&str>, remote: Option<&RemoteMachine>) -> Result<OpenMachine, Failure> {
    let scratch = Scratch::open(&args.scratch, Box::new(Progress::new()))?;
    match remote {
        Some(machine) => OpenMachine::open_remote(machine, &args.disks, &scratch).await,
        None => OpenMachine::open(&args.file, only, &args.disks, &scratch).await,
    }
}

/// Imports each machine of a file or a server. One that fails does not stop the others.
async fn import_all(
    session: &mut Session,
    args: &ImportArgs,
    machines: &[(String, Option<&RemoteMachine>)],
) -> Result<u8, Failure> {
    let names: Vec<&str> = machines.iter().map(|(name, _remote)| name.as_str()).collect();
    if args.options().r#as.is_some() || !args.disks.is_empty() {
        return Err(Failure::invalid(format!(
            "a name and --disk apply to one machine; add --only with one of {}",
            names.join(", ")
        )));
    }
    let mut each = Vec::new();
    for (name, remote) in machines {
        // One that cannot be opened fails below.
        let (survey, mut own) =
            (open(args, Some(name), *remote).await.map(|open| open.survey).unwrap_or_default(), args.clone());
        own.only = remote.is_none().then(|| name.clone());
        own.accept.retain(|key| survey.differences.iter().any(|one| one.is_covered_by(key)));
        own.networks
            .retain(|choice| choice.from.as_ref().is_none_or(|old| survey.nics.iter().any(|nic| nic.network == *old)));
        each.push(own);
    }
    if let Some(key) = args.accept.iter().find(|key| !each.iter().any(|own| own.accept.contains(key))) {
        return Err(Failure::invalid(format!("--accept: the plan of no machine has the key {key:?}")));
    } else if let Some(choice) =
        args.networks.iter().find(|choice| !each.iter().any(|own| own.networks.contains(choice)))
    {
        return Err(Failure::invalid(format!(
            "--network: no machine is in {:?}",
            choice.from.as_deref().unwrap_or_default()
        )));
    }
    let mut failed = Vec::new();
    for ((name, remote), own) in machines.iter().zip(&each) {
        let result = match remote {
            Some(machine) => Box::pin(import_remote(session, own, machine)).await,
            None => Box::pin(import(session, own, None)).await,
        };
        match result {
            Err(failure) if failure.message.contains(INTERRUPTED) => return Err(failure),
            result => failed.extend(result.err().map(|failure| format!("machine {name}: {}", failure.message))),
        }
    }
    if failed.is_empty() { Ok(crate::DONE) } else { Err(Failure::precondition(failed.join("\n"))) }
}

async fn import(session: &mut Session, args: &ImportArgs, remote: Option<&RemoteMachine>) -> Result<u8, Failure> {
    // Each one clears its line of progress when it is dropped.
    let (scratch, acp) = (|| Scratch::open(&args.scratch, Box::new(Progress::new())), session.acp().clone());
    let mut machine = open(args, args.only.as_deref(), remote).await?;
    args.drivers.as_deref().map(|path| machine.use_drivers(path)).transpose()?;
    if args.only.is_none() && !machine.survey.machines.is_empty() {
        return import_all(
            session,
            args,
            &machine.survey.machines.iter().map(|name| (name.clone(), None)).collect::<Vec<_>>(),
        )
        .await;
    } else if let Some(identity) = machine.survey.settings.identity.filter(|_| remote.is_some() && !args.new_macs)
        && let Some(system) = session
            .list(Kind::System, Vec::new())
            .await?
            .iter()
            .find(|system| system.spec["identity"] == json!(identity))
    {
        let text = format!("machine {} is already imported, as system {}", machine.survey.name, system.name);
        return session.out.done(&text, &json!({ "name": system.name, "uid": system.uid })).map(|()| crate::DONE);
    }
    let mut request = ImportConvertedRequest {
        uid: Uid::from(uuid::Uuid::now_v7()),
        file_name: args.file.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        survey: to_value(&machine.survey)?,
        options: args.options(),
        conversion: None,
    };
    let planned =
        session.patiently(&acp).service(ORCHESTRATOR)?.plan_with_obstacles::<ImportConverted>(request.clone()).await?;
    let mut plan = planned.details::<ImportConverted>()?;
    if args.plan || session.out.is_for_people() {
        let mut fields = to_value(&plan)?;
        fields["spec"] = to_value(&spec(&plan, &Conversion::default()))?;
        session.out.done(&text(&plan), &fields)?;
    }
    planned.check(|all| Failure::precondition(all.join("\n  also: ")))?;
    let running =
        remote.map(|machine| machine.is_off().map(|is_off| (!is_off).then_some(machine))).transpose()?.flatten();
    if running.is_some() && !args.shutdown {
        return Err(Failure::precondition("it is not powered off; shut it down, or add --shutdown"));
    } else if args.plan {
        return Ok(crate::DONE);
    }
    running.map(RemoteMachine::shut_down).transpose()?;
    let here = acp.on(None).call::<GetNode>("hypervisor", Empty {}).await;
    let has_kvm = here.is_ok_and(|node| node.status.accelerator == "kvm");
    let guest = GuestOrder {
        macs: macs_for_guest(&mut plan, &request.options, request.uid),
        installs_drivers: plan.installs_drivers,
        has_kvm,
    };
    let scratch = scratch()?;
    let files =
        plan.disks.iter().filter(|disk| !disk.is_empty).map(|_disk| scratch.file()).collect::<Result<Vec<_>, _>>()?;
    let mut conversion = machine.convert(&files, &guest, &scratch, |_step| {}).await?;
    if remote.map(RemoteMachine::is_off).transpose()? == Some(false) {
        return Err(Failure::precondition("somebody has started it while its disks were copied; repeat the import"));
    }
    let files = (files, std::mem::take(&mut conversion.firmware_state));
    request.conversion = Some(to_value(&conversion)?);
    drop(scratch);

    let (name, uid) = (&plan.name, request.uid);
    let started = session.patiently(&acp).call::<ImportConverted>(ORCHESTRATOR, request).await?;
    let job = started.job.ok_or_else(|| Failure::internal("the import has started no job"))?;
    send(session, job, &plan, uid, files).await?;
    procedure::succeeded(procedure::follow(session, &acp, job).await?)?;
    remote.map(|machine| machine.finish(true)).transpose()?;
    if args.start {
        let started = session.patiently(&acp).call::<StartSystem>("hypervisor", name.clone().into()).await;
        let on_error = |failure: Failure| failure.context(format!("system {name} is imported, but not started"));
        if let Some(job) = started.map_err(on_error)?.job {
            procedure::succeeded(until_end(&acp.service("hypervisor")?, job, |_news| {}).await?).map_err(on_error)?;
        }
    }
    let remarks: Vec<&String> = started.notes.iter().skip(plan.omitted.len()).collect();
    let next =
        if args.start { " and running".to_owned() } else { format!("; to start it: acpctl system start {name}") };
    let done = format!("system {name} is imported{next}");
    let lines: Vec<String> = remarks.iter().map(|remark| format!("  {remark}")).chain([done]).collect();
    let fields = json!({ "name": name, "uid": uid, "job": job, "omitted": plan.omitted, "remarks": remarks });
    session.out.done(&lines.join("\n"), &fields).map(|()| crate::DONE)
}

/// Sends the disks for which the job waits. After a failure, cancels the job instead of leaving that to its time limit.
async fn send(
    session: &Session,
    job: Uid,
    plan: &ImportPlan,
    uid: Uid,
    files: (Vec<File>, Vec<acp_wire_api::storage::FirmwareContent>),
) -> Result<(), Failure> {
    let (acp, progress) = (session.acp(), Progress::new());
    let ended = async {
        let ended = until_end(&acp.service(ORCHESTRATOR)?, job, |_news| {}).await?;
        procedure::succeeded(ended).map(drop)
    };
    let sent = tokio::select! {
        biased;
        failure = interruption() => Err(failure),
        ended = ended => return ended,
        sent = send_disks(acp, plan, uid, files, |step, done, all| progress.count(step, done, all)) => sent,
    };
    drop(progress);
    match sent {
        Ok(()) => Ok(()),
        Err(failure) => Err(procedure::cancel_import(session, job, failure).await),
    }
}

/// Returns the plan for people.
fn text(plan: &ImportPlan) -> String {
    let ImportPlan { name, node, pool, cpus, memory_bytes, .. } = plan;
    let firmware = plan.firmware.map_or("not known yet", |firmware| if firmware.is_bios() { "bios" } else { "uefi" });
    let clock = if plan.clock == Clock::Local { "local" } else { "utc" };
    let title =
        format!("system {name} on {node}: cpus {cpus}, memory {memory_bytes}, firmware {firmware}, clock {clock}");
    let disks = plan.disks.iter().map(|disk| {
        let size = disk.size_bytes.map_or_else(|| "size not known yet".to_owned(), |size| size.to_string());
        let origin = disk.files.first().map_or(if disk.is_empty { "empty" } else { "in the backup" }, String::as_str);
        let bus = format!("{:?}", disk.bus).to_lowercase();
        format!("  disk {}: {size}, {bus}, volume {pool}/{}, from {} ({origin})", disk.name, disk.volume, disk.id)
    });
    let nics = plan.nics.iter().filter_map(|nic| {
        let (card, mac) =
            (if nic.is_virtio { "virtio" } else { "e1000e" }, nic.mac.as_deref().unwrap_or("new MAC address"));
        let card = format!("{card}{}", if nic.is_disconnected { ", disconnected" } else { "" });
        let origin = if nic.from.is_empty() { String::new() } else { format!(", from {:?}", nic.from) };
        Some(format!("  nic {}: {mac}, {card}, network {}{origin}", nic.name.as_ref()?, nic.network.as_ref()?))
    });
    let omitted = plan.omitted.iter().map(|feature| format!("  not imported: {feature}"));
    let changed = plan.differences.iter().map(|one| format!("  {}: {}", one.key, one.text));
    std::iter::once(title)
        .chain(disks)
        .chain(nics)
        .chain(
            plan.installs_drivers.then(|| "  if virt-v2v can install the drivers, all of these use virtio".to_owned()),
        )
        .chain(settings(plan))
        .chain(changed)
        .chain(omitted)
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns a line with the further settings that are carried over, as in the spec.
fn settings(plan: &ImportPlan) -> Option<String> {
    let mut all = json!(plan.settings).as_object().cloned().unwrap_or_default();
    for section in ["vm", "notes"] {
        let fields = all.remove(section).and_then(|fields| fields.as_object().cloned());
        all.extend(fields.unwrap_or_default());
    }
    let word = |(key, value): (&String, &serde_json::Value)| match value {
        serde_json::Value::String(text) if key != "description" => format!("{key} {text}"),
        serde_json::Value::Number(number) => format!("{key} {number}"),
        _ => key.clone(),
    };
    (!all.is_empty()).then(|| format!("  also kept: {}", all.iter().map(word).collect::<Vec<_>>().join(", ")))
}

impl acp_io_import::Progress for Progress {
    fn say(&self, text: &str) {
        Self::say(self, text);
    }

    fn count(&self, step: &str, done: u64, total: u64) {
        Self::count(self, step, done, total);
    }
}
