//! Commands of systems that use snapshots: clones and reinstallations.

use acp_base::{Failure, Name, Uid};
use acp_client::RebuildResult;
use acp_wire_api::{
    cluster::{Selector, SelectorOp},
    storage::{DeleteSnapshot, DeleteSnapshotRequest},
};
use acp_wire_model::{Kind, notes::without_notes, system::SystemSpec};
use serde::Deserialize as _;
use serde_json::json;

use super::declare;
use crate::session::Session;

/// Maximum number of snapshots in a suggested command.
const NAMED_MAX: usize = 24;

/// Returns a note about the snapshots of a deleted schedule and how to delete them. It is the end of a sentence.
pub(super) async fn left_by(session: &Session, schedule: Uid) -> String {
    let its = Selector { path: "status.schedule".into(), op: SelectorOp::Eq, values: vec![schedule.to_string()] };
    let Ok(left) = session.list(Kind::Snapshot, vec![its]).await else {
        return "; the snapshots that it took stay; to see them: acpctl snapshot list".to_owned();
    };
    let names: Vec<&str> = left.iter().map(|snapshot| snapshot.name.as_str()).collect();
    match names.len() {
        0 => String::new(),
        1..=NAMED_MAX => format!("; its snapshots stay; to delete them: acpctl snapshot delete {}", names.join(" ")),
        count => format!("; its {count} snapshots stay; to see them: acpctl snapshot list --where schedule={schedule}"),
    }
}

pub(super) async fn clone(session: &mut Session, name: &Name, to: Name, snapshot: Option<Name>) -> Result<u8, Failure> {
    session.go_to_system(name).await?;
    let is_taken_for_it = snapshot.is_none();
    let written = session.patient().systems().copy(name, to.clone(), snapshot).await?;
    declare::settle(session, Kind::System, written.uid, written.index, true).await?;
    // Delete the temporary snapshot. The clone's disks are based on it and keep the data that they need. If this fails,
    // the snapshot is deleted automatically within the hour.
    let spec = SystemSpec::deserialize(&*without_notes(&written.spec)).ok().filter(|_spec| is_taken_for_it);
    if let Some(frozen) = spec.and_then(|spec| spec.disks.0.into_values().find_map(|disk| disk.snapshot)) {
        let request = DeleteSnapshotRequest { system: name.clone(), snapshot: frozen.snapshot };
        drop(session.call::<DeleteSnapshot>("storage", request).await);
    }
    session.out.done(&format!("system {to} is created with the disks of {name}"), &declare::fields(&to, &written))?;
    Ok(crate::DONE)
}

pub(super) async fn rebuild(session: &mut Session, name: &Name, image: Option<Name>) -> Result<u8, Failure> {
    session.go_to_system(name).await?;
    let RebuildResult { written, image, before } = session.acp().systems().rebuild(name, image).await?;
    declare::settle(session, Kind::System, written.uid, written.index, true).await?;
    let sentence = format!(
        "system {name} starts from {image} next time; its old disk is kept as volume {before}; to delete it: acpctl volume delete {before}"
    );
    session.out.done(&sentence, &json!({ "name": name, "image": image, "before": before }))?;
    Ok(crate::DONE)
}
