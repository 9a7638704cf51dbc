//! Validation of floating systems, which may run on several nodes.
//!
//! **Invariant**: everything that a floating system writes is in a shared pool, or in its mirror. Every node can reach it there, and the
//! storage locks out a node that writes too late.

use acp_base::Name;
use acp_wire_model::{Kind, system::SystemSpec};

use super::{Subject, share};
use crate::{refusal::Refusal, spec::Spec, state::State};

pub(super) fn admit(state: &State, subject: Subject<'_>, spec: &SystemSpec) -> Result<(), Refusal> {
    if !spec.floating || spec.wants_mirror() {
        return Ok(());
    }
    if spec.is_container() {
        admit_container(state, subject, spec)?;
    }
    let disks = spec.disks.0.iter().filter_map(|(name, disk)| {
        let remedy = match (subject.old, &disk.volume) {
            (Some(_), Some(_)) => {
                format!("move it to a shared pool (`acpctl system move-disk {} {name} POOL`", subject.name)
            }
            _ => format!("use a shared pool (`--disk {name},pool=NAME`"),
        };
        Some(("disk", name, disk.pool.as_ref()?, remedy))
    });
    let shares = spec.shares.0.keys().filter_map(|name| {
        let remedy = "use a share in a shared pool (`acpctl share create NAME --pool POOL`".to_owned();
        Some(("share", name, share::place(state, name)?, remedy))
    });
    match disks.chain(shares).find(|(_part, _name, pool, _remedy)| !is_shared(state, pool)) {
        None => Ok(()),
        Some((part, name, pool, remedy)) => Err(Refusal::precondition(format!(
            "{} cannot be floating: its {part} {name} is in pool {pool}, which is not shared: {remedy}; {}), or omit \
             `--floating`",
            subject.name,
            shared(state)
        ))),
    }
}

/// Checks that another node would find the image of a container, and the files that it writes outside its volumes.
fn admit_container(state: &State, subject: Subject<'_>, spec: &SystemSpec) -> Result<(), Refusal> {
    let refuse = |reason: String| {
        Err(Refusal::precondition(format!("{} cannot be floating: {reason} ({})", subject.name, shared(state))))
    };
    if !spec.has_own_disk() {
        return refuse("its files would stay on its node: add `--disk own,size=10GiB,mount=/,pool=NAME`".to_owned());
    }
    let image = spec.disks.0.values().find_map(|disk| disk.image.as_ref().zip(disk.pool.as_ref()));
    match image.filter(|(_image, pool)| !is_shared(state, pool)) {
        Some((image, pool)) => refuse(format!(
            "its image {image} is in pool {pool}, which is not shared: import it under another name with `--pool NAME`"
        )),
        None => Ok(()),
    }
}

pub(super) fn is_shared(state: &State, pool: &Name) -> bool {
    let pool = state.find(Kind::Pool, pool.as_str());
    pool.is_some_and(|pool| matches!(&pool.spec, Spec::Pool(spec) if spec.shared))
}

/// Lists the shared pools for an error message.
fn shared(state: &State) -> String {
    let pools = state.objects(Kind::Pool).filter(|pool| is_shared(state, &pool.name));
    let pools: Vec<&str> = pools.map(|pool| pool.name.as_str()).collect();
    match pools.is_empty() {
        true => "there is no shared pool yet; to fail over without one, use `--copies 2`".to_owned(),
        false => format!("shared pools: {}", pools.join(", ")),
    }
}
