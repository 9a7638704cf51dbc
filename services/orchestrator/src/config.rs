//! Configuration of the orchestrator.

use schemars::JsonSchema;
use serde::Deserialize;

/// Contents of `orchestrator.toml`. It has no settings.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Config {}
