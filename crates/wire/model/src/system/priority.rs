//! The claim of a system on the resources of a busy node.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::SystemSpec;

/// Priority of a system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Priority {
    /// The system is shut down if another one needs its memory.
    Low,
    /// The default.
    #[default]
    Normal,
    /// The system is placed first in a failover.
    High,
}

impl SystemSpec {
    /// Returns the priority, or its default.
    pub fn priority(&self) -> Priority {
        self.priority.unwrap_or_default()
    }

    /// Returns the reserved processor time in percent of one processor; 0 if there is none.
    pub fn cpu_reserve(&self) -> u32 {
        self.cpu_reserve_percent.map_or(0, |percent| percent.get())
    }
}
