//! Creates a system from an archive of `acpctl export`. The client reads the archive and sends the disks.
//!
//! **Invariant**: the spec of an archive is hostile input. It gets no existing volume, share or device, and no privileges in
//! a network.

use acp_base::Failure;
use acp_client::Connection;
use acp_wire_api::orchestrator::{ImportArchive, ImportArchiveRequest};
use acp_wire_model::{
    Kind,
    notes::{NOTES, without_notes},
    resource::CONCEALED,
    share::leave_shares_of_archive,
    system::{DiskSpec, SystemSpec},
};
use serde_json::json;

use super::volumes::{NewVolumes, unreserved};
use crate::{
    procedures::{
        Procedure,
        launch::{NewSystem, check_free},
    },
    steps::Step,
};

pub(crate) async fn prepare(
    acp: Connection,
    node: acp_base::Name,
    request: ImportArchiveRequest,
) -> Result<Procedure, Failure> {
    let ImportArchiveRequest { name, uid, pool, spec: given } = request;
    let unreadable = |error| Failure::invalid(format!("the spec in the archive: {error}"));
    let mut spec: SystemSpec = serde_json::from_value(without_notes(&given).into_owned()).map_err(unreadable)?;
    check_free(&acp, Kind::System, &name).await?;
    spec.node = node;
    let omitted = without_local_parts(&mut spec);
    let (is_container, mut names) = (spec.is_container(), Vec::new());
    for (part, disk) in spec.disks.0.iter_mut().filter(|(part, _disk)| !is_container || part.as_str() != "root") {
        let (volume, exists) = unreserved(&acp, &pool, &format!("{name}-{part}")).await?;
        if exists || disk.size_bytes.is_none() {
            let reason =
                if exists { format!("volume {pool}/{volume} already exists") } else { "it has no size".to_owned() };
            return Err(Failure::precondition(format!("disk {part}: {reason}; choose another name for the system")));
        }
        names.push(volume.clone());
        let DiskSpec { slot, size_bytes, mount, bus, .. } = disk.clone();
        *disk = DiskSpec {
            slot,
            size_bytes,
            mount,
            bus,
            pool: Some(pool.clone()),
            volume: Some(volume),
            ..DiskSpec::default()
        };
    }
    let mut spec = json!(spec);
    spec[NOTES] = given[NOTES].clone();
    let summary = format!("system {name} is imported");
    let mut new = NewSystem { reassign: true, summary, ..NewSystem::new(uid, name.clone(), spec) };
    let mut plan = match new.plan(&acp).await {
        // An archive must also be usable on older hardware. The system then gets its CPU model like a new one.
        Err(_failure) if new.spec["vm"].as_object_mut().and_then(|vm| vm.remove("cpu_model")).is_some() => {
            new.plan(&acp).await?
        }
        planned => planned?,
    };
    plan.warnings = plan.warnings.iter().map(|conflict| format!("not kept: {conflict}")).chain(omitted).collect();
    let details = ImportArchiveRequest { name: name.clone(), uid, pool: pool.clone(), spec: new.spec.clone() };
    Ok(Procedure {
        verb: "system-import",
        object: (Kind::System, name.to_string()),
        objects: vec![uid],
        steps: vec![Step::ReceiveDisks(NewVolumes { uid, pool, names }), Step::CreateSystem(new)],
        undone: None,
        plan: plan.with_details::<ImportArchive>(&details).without_checking("the content of the disks"),
    })
}

/// Removes everything that refers to the resources of a cluster, or grants privileges there. Returns a note for each.
fn without_local_parts(spec: &mut SystemSpec) -> Vec<String> {
    let mut omitted = Vec::new();
    omitted.extend(leave_shares_of_archive(spec).iter().map(|share| format!("share {share}")));
    omitted.extend(std::mem::take(&mut spec.devices).0.keys().map(|device| format!("device {device}")));
    omitted.extend(spec.vm.cd.drain(..).map(|image| format!("the CD {image}")));
    omitted.extend(std::mem::take(&mut spec.floating).then(|| "failover".to_owned()));
    omitted
        .extend((std::mem::take(&mut spec.placement) != Default::default()).then(|| "its placement rules".to_owned()));
    let granted =
        spec.container.cap_add.extract_if(.., |name| !acp_wire_model::container::CAPABILITIES.contains(&name.as_str()));
    omitted.extend(granted.map(|name| format!("the capability {name}")));
    for (name, nic) in &mut spec.nics.0 {
        let has_rights = std::mem::take(&mut nic.trusted) | std::mem::take(&mut nic.management);
        omitted.extend(has_rights.then(|| format!("the settings trusted and management of nic {name}")));
        omitted.extend(std::mem::take(&mut nic.aliases).iter().map(|alias| format!("the alias {alias}")));
    }
    // Without its cloud-init disk, a guest that was created from an image would lose its network settings.
    if spec.is_seeded() && !spec.is_container() {
        // The disk already contains the password.
        drop(spec.vm.cloud_init.get_or_insert_default().password.take_if(|password| password == CONCEALED));
    }
    omitted.into_iter().map(|part| format!("not imported: {part}")).collect()
}
