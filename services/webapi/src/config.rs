//! Configuration file `webapi.toml`.

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use schemars::JsonSchema;
use serde::Deserialize;

/// Configuration of the web interface's server.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Address for HTTPS, as `IP:PORT`. Default: port 9943 on all addresses of the host. Port 0 selects a free one.
    pub listen: SocketAddr,
    /// PEM file with a certificate and its chain. Default: a self-signed certificate.
    pub certificate: Option<PathBuf>,
    /// PEM file with the private key of the certificate.
    pub key: Option<PathBuf>,
    /// Addresses of reverse proxies whose header `X-Forwarded-For` names the client. The address of the client is in the
    /// audit log, and limits its attempts to sign in. Default: none.
    pub trusted_proxies: Vec<IpAddr>,
    /// Directory with the manual, which everybody can read at `/docs/`. Default: `/usr/share/doc/acp/html`.
    pub docs_dir: PathBuf,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from((Ipv6Addr::UNSPECIFIED, 9943)),
            certificate: None,
            key: None,
            trusted_proxies: Vec::new(),
            docs_dir: PathBuf::from("/usr/share/doc/acp/html"),
        }
    }
}

impl Config {
    /// Checks the combination of the settings.
    ///
    /// # Errors
    ///
    /// If the certificate or its key is set without the other.
    pub fn check(&self) -> Result<(), String> {
        if self.certificate.is_some() == self.key.is_some() {
            return Ok(());
        }
        Err("certificate and key: one of them is set and the other one is not".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_requires_a_key() {
        assert_eq!(Config::default().check(), Ok(()));
        let lonely = Config { certificate: Some("web.pem".into()), ..Config::default() };
        assert!(lonely.check().is_err());
        assert_eq!(Config { key: Some("web.key".into()), ..lonely }.check(), Ok(()));
    }
}
