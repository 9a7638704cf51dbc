//! Features that a virtual machine can get in addition to its CPU model.

use std::{fmt, str::FromStr};

use crate::{
    cpu_model::CpuModel::{self, V2, V3, V4},
    text::written_as_text,
};

/// A feature of processors, by its name in QEMU. The nodes report which ones they have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CpuFeature(String);

/// Maximum length of a name in bytes.
const NAME_LEN_MAX: usize = 40;

impl CpuFeature {
    /// Returns its name.
    pub fn name(&self) -> &str {
        &self.0
    }

    /// Returns the lowest model that it can extend. A guest cannot use wider registers without the narrower ones.
    pub fn model_min(&self) -> CpuModel {
        match self.name() {
            name if name.starts_with("avx512") => V4,
            "vaes" | "vpclmulqdq" | "avx-vnni" => V3,
            _ => V2,
        }
    }
}

/// Error: a text is not a valid [`CpuFeature`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not the name of a CPU feature, like vmx or sha-ni; to list those of a node: acpctl node show NODE")]
pub struct CpuFeatureError(String);

impl FromStr for CpuFeature {
    type Err = CpuFeatureError;

    fn from_str(text: &str) -> Result<Self, CpuFeatureError> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_valid = text.len() <= NAME_LEN_MAX
            && text.starts_with(is_plain)
            && text.chars().all(|c| is_plain(c) || "._-".contains(c));
        if is_valid {
            Ok(Self(text.to_owned()))
        } else {
            Err(CpuFeatureError(text.chars().take(NAME_LEN_MAX).collect()))
        }
    }
}

impl fmt::Display for CpuFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

written_as_text!(CpuFeature { pattern("^[a-z0-9][a-z0-9._-]{0,39}$") });
