//! Configuration file `auth.toml`.

use schemars::JsonSchema;
use serde::Deserialize;

/// Configuration of the daemon. It has no settings: they are in the providers, so that all controllers agree.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {}
