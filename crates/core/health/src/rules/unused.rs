//! Leftover volumes: volumes of deleted systems, which use space until somebody deletes them. Volumes that users
//! created or detached themselves are not reported.

use std::collections::BTreeSet;

use acp_wire_model::Kind;

use super::{Finding, RuleInput, Strength, UNUSED};
use crate::remedy;

pub(super) fn unused(known: &RuleInput<'_>) -> Vec<Finding> {
    let used: BTreeSet<&str> =
        known.subjects.values().flat_map(|subject| &subject.volumes).map(String::as_str).collect();
    // While a system moves to another pool, its disks exist in both pools with the same name.
    let moving = known.subjects.values().filter(|subject| subject.is_busy).flat_map(|subject| &subject.volumes);
    let moving: BTreeSet<&str> = moving.filter_map(|volume| volume.split('/').nth(1)).collect();
    let is_unused =
        |name: &str| !used.contains(name) && !name.split('/').nth(1).is_some_and(|one| moving.contains(one));
    let systems = known.subjects.values().filter(|subject| subject.kind == Kind::System);
    let systems: BTreeSet<&str> = systems.map(|system| system.name.as_str()).collect();
    let volumes = known.subjects.values().filter(|subject| subject.kind == Kind::Volume && is_unused(&subject.name));
    let finding = |volume: &crate::Subject| {
        let node = volume.home.as_ref()?;
        let (pool, name) = volume.name.split_once('/')?;
        let user = volume.last_user.as_deref().filter(|user| !systems.contains(user))?;
        let text =
            format!("it belonged to system {user}, which was deleted: delete it too, or attach it to another system");
        Some(Finding {
            rule: UNUSED,
            strength: Strength::Raises,
            kind: Kind::Volume,
            name: volume.name.clone(),
            uid: volume.uid,
            node: Some(node.clone()),
            text,
            since_ms: None,
            about: None,
            lies_on: vec![(Kind::Node, node.to_string()), (Kind::Pool, pool.to_owned())],
            remedy: vec![remedy::delete_volume(node, pool, name)],
        })
    };
    volumes.filter_map(finding).collect()
}
