//! Shared state of the request handlers.

use std::{net::IpAddr, path::PathBuf};

use acp_io_daemon::{Context, NodeFile, Quota, Tasks};
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_model::user::AUTH;
use tokio_util::sync::CancellationToken;

use crate::{
    Config, assets::Assets, certificate::Certificate, devices::Devices, session::Sessions, upstream::Upstream,
};

/// Shared state of the request handlers.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) assets: Assets,
    pub(crate) certificate: acp_base::Mutex<Certificate>,
    pub(crate) has_configured_certificate: bool,
    /// Directory of the manual.
    pub(crate) docs_dir: PathBuf,
    pub(crate) tools_dir: PathBuf,
    pub(crate) sessions: Sessions,
    pub(crate) devices: Devices,
    /// Connections of `acpctl` by their addresses.
    pub(crate) remotes: Quota<crate::remote::Owner>,
    pub(crate) strangers: crate::strangers::Strangers,
    pub(crate) trusted_proxies: Vec<IpAddr>,
    pub(crate) node_file: NodeFile,
    pub(crate) upstream: Upstream,
    /// Client for consoles. Each call uses the API key of its session.
    pub(crate) client: Client,
    pub(crate) tasks: Tasks,
    pub(crate) drain: CancellationToken,
}

impl App {
    pub(crate) fn new(context: &Context, assets: Assets, config: &Config, certificate: Certificate) -> Self {
        Self {
            certificate: acp_base::Mutex::new(certificate),
            has_configured_certificate: config.certificate.is_some(),
            assets,
            docs_dir: config.docs_dir.clone(),
            tools_dir: context.paths.bin.join("tools"),
            sessions: Sessions::default(),
            devices: Devices::default(),
            remotes: Quota::default(),
            strangers: Default::default(),
            trusted_proxies: config.trusted_proxies.clone(),
            node_file: context.node_file.clone(),
            upstream: Upstream::new(&context.paths.run, context.tasks.clone()),
            client: context.client.clone(),
            tasks: context.tasks.clone(),
            drain: context.drain.clone(),
        }
    }

    /// Returns a client for `auth` on any controller, for users who are not signed in yet. It reuses no connection: a
    /// refusal on a reused one is repeated, which would count a wrong password twice, or redeem a code twice.
    pub(crate) fn auth(&self) -> ServiceClient {
        Client::new(self.client.run_dir()).service(AUTH)
    }
}
