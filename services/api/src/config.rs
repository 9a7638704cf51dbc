//! Configuration file `api.toml`.

use std::net::{Ipv4Addr, SocketAddr};

use schemars::JsonSchema;
use serde::Deserialize;

/// Configuration of the API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Where HTTP is answered, as `IP:PORT`: a loopback address, because keys travel as they are. With 127.0.0.1 it is `::1`, too.
    /// Port 0: one that is free.
    pub listen: SocketAddr,
}

impl Default for Config {
    fn default() -> Self {
        Self { listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 9933)) }
    }
}

impl Config {
    /// Checks the ranges of all values.
    ///
    /// # Errors
    /// If the address is not a loopback address.
    pub fn check(&self) -> Result<(), String> {
        if self.listen.ip().is_loopback() {
            return Ok(());
        }
        Err(format!("listen: {} is not a loopback address; HTTP without TLS is only served on this host", self.listen))
    }
}
