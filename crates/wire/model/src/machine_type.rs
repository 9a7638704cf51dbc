//! Machine type: the version of the virtual hardware.

use std::{fmt, str::FromStr};

use crate::text::written_as_text;

/// QEMU's name for a version of the virtual hardware, for example `pc-q35-7.2`. Later versions of QEMU support it too,
/// except the oldest ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineType([u16; 3]);

/// Prefix of all names.
const FAMILY: &str = "pc-q35-";

/// Error: a text is not a valid [`MachineType`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no machine of QEMU that systems can have: one is called like pc-q35-7.2")]
pub struct MachineTypeError(String);

impl FromStr for MachineType {
    type Err = MachineTypeError;

    fn from_str(text: &str) -> Result<Self, MachineTypeError> {
        let read = || {
            let mut version = [0; 3];
            let mut numbers = text.strip_prefix(FAMILY)?.split('.');
            for place in &mut version[..2] {
                *place = numbers.next()?.parse().ok()?;
            }
            if let Some(last) = numbers.next() {
                version[2] = last.parse().ok()?;
            }
            // One machine has one name.
            Some(Self(version)).filter(|machine| machine.to_string() == text)
        };
        read().ok_or_else(|| MachineTypeError(text.chars().take(40).collect()))
    }
}

impl fmt::Display for MachineType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{FAMILY}{major}.{minor}")?;
        if patch == 0 { Ok(()) } else { write!(f, ".{patch}") }
    }
}

written_as_text!(MachineType { pattern("^pc-q35-(0|[1-9][0-9]{0,3})[.](0|[1-9][0-9]{0,3})([.][1-9][0-9]{0,3})?$") });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_are_ordered_by_their_versions() {
        let names = ["pc-q35-2.4", "pc-q35-2.12", "pc-q35-4.0", "pc-q35-4.0.1", "pc-q35-10.0"];
        let machines = names.map(|name| name.parse::<MachineType>().expect(name));
        assert!(machines.is_sorted());
        assert_eq!(machines.map(|machine| machine.to_string()), names);
        for bad in [
            "q35",
            "pc-q35-",
            "pc-q35-7",
            "pc-q35-7.2.0",
            "pc-q35-07.2",
            "pc-q35-+7.2",
            "pc-i440fx-7.2",
            "pc-q35-1.2.3.4",
        ] {
            assert!(bad.parse::<MachineType>().is_err(), "{bad}");
        }
    }
}
