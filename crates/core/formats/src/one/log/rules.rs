//! The rules with which format 1 completed a spec, or refused it.
//!
//! The refusals are needed because a log does not say which of its last entries were refused. Never improve these rules: they
//! must give the results of commit `9ae537e2`.

mod container;
mod disks;
mod network;
mod nics;
mod other_kinds;
mod storage;
mod system;

use std::collections::BTreeSet;

use acp_base::Uid;
use serde_json::Value;

pub(super) use self::disks::boot_image;
use super::{
    json::{ensure, items},
    kinds,
    objects::{Objects, claims},
    references::{Nodes, targets},
    replay::Replay,
};

const MIB: u64 = 1 << 20;
const DISK_BYTES_MAX: u64 = 8 << 40;

/// The object that a spec is for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) state: &'a Replay,
    pub(super) kind: &'a str,
    pub(super) uid: Uid,
    pub(super) name: &'a str,
    /// The current spec; `None` for a new object.
    pub(super) old: Option<&'a Value>,
}

impl<'a> Subject<'a> {
    /// Returns the completed spec, or `None` if it is refused.
    pub(super) fn admit(self, mut spec: Value) -> Option<Value> {
        match self.kind {
            "system" => self.complete_system(&mut spec)?,
            "share" => self.complete_share(&mut spec),
            "mapping" => self.complete_mapping(&mut spec)?,
            _ => {}
        }
        self.check_references(&spec)?;
        match self.kind {
            "system" => self.admit_system(&mut spec)?,
            "network" => self.admit_network(&mut spec)?,
            "pool" => self.admit_pool(&mut spec)?,
            "share" => self.check_share(&spec)?,
            "image" => self.check_image(&spec)?,
            "repository" => self.check_repository(&spec)?,
            _ => self.admit_other_kind(&mut spec)?,
        }
        let spec = kinds::spec(self.kind)?.read(&spec)?;
        let mut own = BTreeSet::new();
        let mut claims = claims(self.kind, self.name, &spec).into_iter();
        claims.all(|claim| self.objects().is_free(&claim, self.uid) && own.insert(claim)).then_some(spec)
    }

    /// Checks that the object finds what it refers to on its nodes, and that its users still find it.
    fn check_references(self, spec: &Value) -> Option<()> {
        let is_local = |kind| !matches!(kind, "node" | "system" | "repository" | "issuer");
        let nodes = Nodes::of(self.kind, spec);
        ensure(nodes.0.as_ref().is_none_or(|nodes| !nodes.is_empty()))?;
        for (kind, name) in targets(self.kind, self.name, spec) {
            let target = self.objects().named(kind, &name)?;
            ensure(!is_local(kind) || kind == "image" || target.nodes().covers(&nodes))?;
        }
        let before = self.old.map(|old| Nodes::of(self.kind, old));
        let Some(before) = before.filter(|before| *before != nodes && is_local(self.kind)) else { return Some(()) };
        let mut users = self.objects().users(self.kind, self.name).map(|user| user.nodes());
        ensure(users.all(|user| !before.covers(&user) || nodes.covers(&user)))
    }

    const fn objects(self) -> &'a Objects {
        &self.state.objects
    }

    /// Returns a field of the current spec, which is null for a new object.
    fn before(self, field: &str) -> &'a Value {
        self.old.map_or(&Value::Null, |old| &old[field])
    }
}

/// Whether a text is one line of the usual maximum size.
pub(super) fn is_line(text: &str) -> bool {
    is_short_line(text, 1_024)
}

pub(super) fn is_short_line(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && !text.contains(char::is_control)
}

/// Whether these fields are absent or lines.
fn are_lines(spec: &Value, fields: &[&str]) -> bool {
    fields.iter().all(|field| spec[field].as_str().is_none_or(is_line))
}

fn has_duplicates(list: &Value) -> bool {
    let items = items(list);
    items.iter().enumerate().any(|(at, item)| items[..at].contains(item))
}

fn is_memory(bytes: u64) -> bool {
    (32 * MIB..=64 << 40).contains(&bytes) && bytes.is_multiple_of(MIB)
}
