//! Names for the volumes and snapshots that stay on a node when their system continues on another one.
//!
//! Such snapshots belong to a system that does not exist, like `web-superseded-202701081230`. So neither the real system nor
//! its replica can replace them, and they are deleted only by a user, with their volume, or at the end of their lifetime.

use std::collections::BTreeSet;

use acp_base::{Name, WallTime};
use acp_wire_model::snapshot::Label;

use crate::identity::former_system_uid;

/// Beginning of the suffix of a volume that a takeover has superseded.
pub(crate) const SUPERSEDED: &str = "-superseded-";

/// Beginning of the suffix for the snapshots of a detached disk.
pub(crate) const DETACHED: &str = "-detached-";

/// Number of digits of a date with hours and minutes.
const DIGITS: usize = 12;

/// Returns a suffix like `-superseded-202701081230`.
pub(crate) fn suffix(beginning: &str, now: WallTime) -> String {
    beginning.chars().chain(now.to_string().chars().filter(char::is_ascii_digit).take(DIGITS)).collect()
}

/// Returns the suffix of a superseded volume, or its whole name if it has none.
pub(crate) fn suffix_of(volume: &str) -> &str {
    &volume[volume.rfind(SUPERSEDED).unwrap_or_default()..]
}

/// Appends a suffix to a name, which is shortened if necessary.
pub(crate) fn with_suffix(name: &Name, suffix: &str) -> String {
    name.as_str().chars().take(Name::LEN_MAX.saturating_sub(suffix.len())).chain(suffix.chars()).collect()
}

/// Returns the label of a snapshot that stays behind, or `None` if the layer is no snapshot.
pub(crate) fn left_behind(label: &Label, suffix: &str) -> Option<Label> {
    label.snapshot.is_some().then(|| Label {
        system: former_system_uid(label.system, suffix),
        system_name: with_suffix(&label.system_name, suffix).parse().unwrap_or_else(|_| label.system_name.clone()),
        base_for: BTreeSet::new(),
        schedule: None,
        replica: None,
        ..label.clone()
    })
}
