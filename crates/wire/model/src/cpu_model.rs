//! CPU model: the processor that a virtual machine sees.

use std::{fmt, str::FromStr};

use crate::text::written_as_text;

/// Processor of a virtual machine. Models are ordered by what they require of a node: a node that supports one also
/// supports all before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CpuModel {
    /// The processor of the node with all its features. Every node supports it, but each with other features.
    #[default]
    Host,
    /// The level x86-64-v2, with AES.
    V2,
    /// The level x86-64-v3, which adds AVX2.
    V3,
    /// The level x86-64-v4, which adds AVX-512.
    V4,
}

impl CpuModel {
    /// Models that are the same on every node, in ascending order.
    pub const LEVELS: [Self; 3] = [Self::V2, Self::V3, Self::V4];

    /// Says that a node whose best model is this one does not support `wanted`. The text follows the name of the node.
    pub fn lacks(self, wanted: Self) -> String {
        match self {
            Self::Host => format!("supports only the CPU model host, not {wanted}"),
            level => format!("supports CPU models up to {level}, not {wanted}"),
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::V2 => "x86-64-v2",
            Self::V3 => "x86-64-v3",
            Self::V4 => "x86-64-v4",
        }
    }
}

/// Error: a text is not a valid [`CpuModel`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a CPU model: use x86-64-v2, x86-64-v3, x86-64-v4 or host")]
pub struct CpuModelError(String);

impl FromStr for CpuModel {
    type Err = CpuModelError;

    fn from_str(text: &str) -> Result<Self, CpuModelError> {
        let model = Self::LEVELS.into_iter().chain([Self::Host]).find(|model| model.name() == text);
        model.ok_or_else(|| CpuModelError(text.chars().take(40).collect()))
    }
}

impl fmt::Display for CpuModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

written_as_text!(CpuModel { pattern("^(host|x86-64-v[234])$") });
