//! Reads snapshots of format 1, and turns the replayed state into today's.

use std::collections::BTreeSet;

use acp_base::{Uid, sentence};
use acp_core_cdb::{Image, State};
use acp_wire_model::{Kind, runtime::Runtime};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::Value;

use super::{
    entry::decode,
    kinds,
    objects::{Object, Objects},
    replay::{Header, Replay},
};
use crate::{MigrationError, one};

/// Number in the field `format` of a snapshot, which is the same in formats 1 and 2.
const LAYOUT: u32 = 1;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OldSnapshot {
    format: u32,
    standing: Header,
    objects: Vec<OldObject>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OldObject {
    kind: String,
    name: String,
    uid: Uid,
    version: u64,
    spec: Value,
}

#[derive(Serialize, Deserialize)]
struct NewSnapshot<H> {
    format: u32,
    header: H,
    objects: Vec<NewObject>,
}

#[derive(Serialize, Deserialize)]
struct NewObject {
    kind: Kind,
    name: String,
    uid: Uid,
    version: u64,
    spec: Value,
    #[serde(default)]
    runtime: Runtime,
}

/// The converted effect of some entries of format 1.
#[derive(Serialize, Deserialize)]
struct Amendment {
    header: Header,
    changed: Vec<NewObject>,
    deleted: BTreeSet<Uid>,
}

/// Whether a snapshot is of format 1.
pub fn is_format_1(snapshot: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Head {
        standing: Option<IgnoredAny>,
    }
    decode::<Head>(snapshot).is_ok_and(|head| head.standing.is_some())
}

/// Applies the converted effect of entries that were not yet committed when their voter was migrated. `state` is the result of
/// the entries before them.
///
/// # Errors
/// If the amendment is damaged.
pub fn amend(state: &State, amendment: &[u8]) -> Result<State, MigrationError> {
    let Amendment { header, changed, mut deleted } = decode(amendment).map_err(damaged)?;
    let mut objects = match state.image().map(Image::encode) {
        Some(image) => decode::<NewSnapshot<IgnoredAny>>(&image).map_err(damaged)?.objects,
        None => Vec::new(),
    };
    deleted.extend(changed.iter().map(|object| object.uid));
    objects.retain(|object| !deleted.contains(&object.uid));
    objects.extend(changed);
    restore(&header, objects)
}

impl Replay {
    pub(super) fn restore(snapshot: &[u8]) -> Result<Self, MigrationError> {
        let stored: OldSnapshot = decode(snapshot).map_err(damaged)?;
        if stored.format != LAYOUT || stored.standing.level > 1 {
            return Err(state_error("no version has written such a snapshot"));
        }
        let mut objects = Objects::default();
        for OldObject { kind, name, uid, version, spec: value } in stored.objects {
            let spec = kinds::spec(&kind).and_then(|of| of.read(&value)).ok_or_else(|| MigrationError {
                what: format!("{kind} {name}"),
                reason: "its spec in the snapshot of the cluster log is damaged".to_owned(),
            })?;
            objects.insert(Object { kind, name, uid, version, value, spec });
        }
        Ok(Self { header: stored.standing, objects })
    }

    /// Returns the state in today's format.
    pub(super) fn convert(&self) -> Result<State, MigrationError> {
        let state = restore(&self.header, self.changed_after(0)?)?;
        state.verify().map_err(state_error)?;
        Ok(state)
    }

    /// Runs `entries`, which applies some, and returns their effect for [`amend`].
    pub(super) fn amendment(
        &mut self,
        entries: impl FnOnce(&mut Self) -> Result<(), MigrationError>,
    ) -> Result<Vec<u8>, MigrationError> {
        let index = self.header.index;
        let mut deleted: BTreeSet<Uid> = self.objects.all().map(|object| object.uid).collect();
        entries(self)?;
        deleted.retain(|uid| self.objects.get(*uid).is_none());
        Ok(encode(&Amendment { header: self.header.clone(), changed: self.changed_after(index)?, deleted }))
    }

    fn changed_after(&self, index: u64) -> Result<Vec<NewObject>, MigrationError> {
        let converted = self.objects.all().filter(|object| object.version > index).map(|object| {
            let one::ConvertedObject { kind, spec, runtime } =
                one::object(&object.kind, &object.name, object.value.clone())?;
            Ok(NewObject { kind, name: object.name.clone(), uid: object.uid, version: object.version, spec, runtime })
        });
        converted.collect()
    }
}

fn restore(header: &Header, objects: Vec<NewObject>) -> Result<State, MigrationError> {
    State::restore(&encode(&NewSnapshot { format: LAYOUT, header, objects }))
        .map_err(|error| state_error(sentence(&error)))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).expect("a state holds nothing that MessagePack cannot express")
}

pub(super) fn damaged(error: rmp_serde::decode::Error) -> MigrationError {
    state_error(format!("its snapshot cannot be read ({error})"))
}

fn state_error(reason: impl Into<String>) -> MigrationError {
    MigrationError { what: "the cluster log".to_owned(), reason: reason.into() }
}
