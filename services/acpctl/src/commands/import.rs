//! `acpctl system import`: creates a system from a virtual machine of another platform.
//!
//! The files are read and converted here, with the rights of the caller. The node only receives qcow2 files, which it
//! checks like any upload. For files that are uploaded by REST, the backup service runs the same code in a unit (`unit.rs`).
//!
//! **Invariant**: nothing in the cluster changes until all disks are verified and converted.

mod convert;
mod files;
mod guest;
mod reading;
mod source;
pub(super) mod unit;
mod vzdump;

use acp_base::{Failure, Uid};
use acp_client::{
    home::CLUSTER,
    import::{ConvertedSystem, check, ensure_possible, reserve_addresses},
};
use acp_core_import::{
    plan::{macs_for_guest, plan, remarks, spec},
    reader::{Conversion, GuestOrder},
};
use acp_wire_api::{
    Empty,
    backup::import::{ImportOptions, ImportPlan},
    hypervisor::GetNode,
};
use acp_wire_model::{Kind, system::Clock};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use self::{
    files::{Location, Part, Scratch},
    reading::OpenMachine,
    source::Source,
};
use super::declare;
use crate::{args::ImportArgs, output::to_value, progress::Progress, session::Session};

pub(super) async fn run(session: &mut Session, args: ImportArgs) -> Result<u8, Failure> {
    let context = |failure: Failure| failure.context(format!("cannot import {}", args.file.display()));
    let (scratch, options) = (Scratch::open(&args.scratch).map_err(context)?, args.options());
    let (machine, mut plan) = open(session, &args, &options, &scratch).await.map_err(context)?;
    if args.plan || session.out.is_for_people() {
        let mut fields = to_value(&plan)?;
        fields["spec"] = to_value(&spec(&plan, &Conversion::default()))?;
        session.out.done(&text(&plan), &fields)?;
    }
    ensure_possible(&plan).map_err(context)?;
    if args.plan {
        return Ok(crate::DONE);
    }
    let (acp, uid) = (session.acp(), Uid::from(uuid::Uuid::now_v7()));
    let created = async {
        let here = acp.on(None).call::<GetNode>("hypervisor", Empty {}).await;
        let has_kvm = here.is_ok_and(|node| node.status.accelerator == "kvm");
        let guest = GuestOrder { macs: macs_for_guest(&mut plan, &options, uid), has_kvm };
        let files = plan.disks.iter().filter(|disk| !disk.is_empty).map(|_disk| scratch.file());
        let files = files.collect::<Result<Vec<_>, _>>()?;
        let conversion = machine.convert(&files, &guest, &scratch, |_step| {}).await?;
        let (mut spec, mut remarks) = (spec(&plan, &conversion), remarks(&plan, &conversion));
        remarks.extend(reserve_addresses(acp, &mut spec).await?);
        let (system, progress) = (ConvertedSystem { plan: &plan, uid, spec: to_value(&spec)?, files }, Progress::new());
        let (cluster, show) =
            (acp.service(CLUSTER)?.of_controller(), |what: &str, done, all| progress.count(what, done, all));
        Ok((system.create(acp, &cluster, interruption(), show).await?, remarks))
    };
    let (written, remarks) = created.await.map_err(context)?;
    let name = &plan.name;
    let settled = declare::settle(session, Kind::System, written.uid, written.index, true).await;
    settled.map_err(|failure| failure.context(format!("system {name} is imported, but not ready")))?;
    let mut fields = declare::fields(name, &written);
    (fields["omitted"], fields["remarks"]) = (json!(plan.omitted), json!(remarks));
    let done = format!("system {name} is imported; to start it: acpctl system start {name}");
    let lines: Vec<String> = remarks.iter().map(|remark| format!("  {remark}")).chain([done]).collect();
    session.out.done(&lines.join("\n"), &fields)?;
    Ok(crate::DONE)
}

async fn open(
    session: &Session,
    args: &ImportArgs,
    options: &ImportOptions,
    scratch: &Scratch,
) -> Result<(OpenMachine, ImportPlan), Failure> {
    let source = Source::open(Part::open(&args.file)?, Location::next_to(&args.file), scratch)?;
    let machine = OpenMachine::survey(source, &args.disks, scratch).await?;
    let node = match session.acp().node() {
        Some(node) => node.clone(),
        None => session.acp().here().await?,
    };
    let mut plan = plan(&machine.survey, options, node)?;
    check(session.acp(), &mut plan).await?;
    Ok((machine, plan))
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
        let bus = if disk.is_virtio { "virtio" } else { "sata" };
        format!("  disk {}: {size}, {bus}, volume {pool}/{}, from {} ({origin})", disk.name, disk.volume, disk.id)
    });
    let nics = plan.nics.iter().filter_map(|nic| {
        let (card, mac) =
            (if nic.is_virtio { "virtio" } else { "e1000e" }, nic.mac.as_deref().unwrap_or("new MAC address"));
        let origin = if nic.from.is_empty() { String::new() } else { format!(", from {:?}", nic.from) };
        Some(format!("  nic {}: {mac}, {card}, network {}{origin}", nic.name.as_ref()?, nic.network.as_ref()?))
    });
    let omitted = plan.omitted.iter().map(|feature| format!("  not imported: {feature}"));
    std::iter::once(title).chain(disks).chain(nics).chain(omitted).collect::<Vec<_>>().join("\n")
}

/// Returns when the program is asked to end.
async fn interruption() -> Failure {
    match [SignalKind::interrupt(), SignalKind::terminate()].map(signal) {
        [Ok(mut interrupt), Ok(mut terminate)] => {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            Failure::unavailable("the command was interrupted")
        }
        _ => Failure::internal("cannot install the signal handlers"),
    }
}
