//! A share: a directory in a pool that several systems can use at the same time.

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{Home, NoStats, Resource},
};

/// Spec of a share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ShareSpec {
    /// The nodes of the share. Default: those of its pool. Unless the pool is shared, each node has its own files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// The pool, with the driver `directory`. Default: `default`.
    #[serde(default = "default_pool")]
    pub pool: Name,
    /// Size limit, which the pool reserves. You can only increase it. Default: the space of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
}

fn default_pool() -> Name {
    "default".parse().expect("it is a name")
}

/// Status of a share on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ShareStatus {
    /// Why it cannot be used, as a sentence; empty if it can.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec. The share is set up, or the reason says what an operator must do.
    #[serde(default)]
    pub observed: u64,
    /// The directory, or the file with the file system if it has a size.
    #[serde(default)]
    pub path: String,
}

impl Resource for ShareSpec {
    const KIND: Kind = Kind::Share;
    const OWNER: &'static str = "storage";
    const IS_ADMINS: bool = false;
    type Status = ShareStatus;
    type Stats = NoStats;
    const IMMUTABLE: &'static [&'static str] = &["pool"];
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("POOL", "/spec/pool"), ("SIZE", "/spec/size_bytes"), ("NODES", "/spec/nodes"), ("REASON", "/status/reason")];
    const LEAVES: &'static str = "its files stay in the pool, below `shares`";
    const DATA_LOSS: &'static str = "access to its files, which stay in the pool";

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        each(Kind::Pool, &mut self.pool);
    }
}
