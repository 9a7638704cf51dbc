//! Linux capabilities by name.

use std::{fmt, str::FromStr};

use rustix::thread::CapabilitySet;

/// A capability from `capabilities(7)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capability(CapabilitySet);

/// Error: there is no capability with this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a capability; write it like CAP_NET_ADMIN")]
pub struct UnknownCapability(String);

/// Highest possible number of a capability. The kernel stores them in 64 bits.
const NUMBER_MAX: u32 = 63;

impl Capability {
    /// Returns a set that contains only this capability.
    pub fn as_set(self) -> CapabilitySet {
        self.0
    }

    /// Returns a set for each possible capability number, in order.
    pub fn numbers() -> impl Iterator<Item = CapabilitySet> {
        (0..=NUMBER_MAX).map(|number| CapabilitySet::from_bits_retain(1 << number))
    }
}

impl FromStr for Capability {
    type Err = UnknownCapability;

    fn from_str(text: &str) -> Result<Self, UnknownCapability> {
        let name = text.strip_prefix("CAP_").ok_or_else(|| UnknownCapability(text.to_owned()))?;
        let mut known = CapabilitySet::all().iter_names();
        known
            .find(|(known, _)| *known == name)
            .map(|(_, set)| Self(set))
            .ok_or_else(|| UnknownCapability(text.to_owned()))
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.0.iter_names().next().map_or("?", |(name, _)| name);
        write!(f, "CAP_{name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_standard_capability_names() {
        for name in ["CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_NET_BIND_SERVICE", "CAP_SYS_ADMIN", "CAP_CHOWN"] {
            assert_eq!(name.parse::<Capability>().expect(name).to_string(), name);
        }
        assert_eq!("CAP_NET_ADMIN".parse::<Capability>().expect("known").as_set().bits(), 1 << 12);
        assert!("NET_ADMIN".parse::<Capability>().is_err());
        assert!("CAP_FLY".parse::<Capability>().is_err());
    }
}
