#![doc = include_str!("../README.md")]

mod app;
mod assets;
mod certificate;
mod config;
mod console;
mod devices;
mod draining_body;
mod events;
mod limits;
mod manual;
mod messages;
mod remote;
mod rest;
mod routes;
mod serve;
mod session;
mod shell;
mod sign_in;
mod socket;
mod strangers;
mod upstream;
mod volumes;

use std::{net::SocketAddr, sync::Arc};

use acp_io_daemon::{Call, Context, Daemon, Fatal, Router};
use acp_wire_api::{
    Interface,
    webapi::{self, CreateLink, CreateLinkReply, Endpoint, GetEndpoint},
};

pub use config::Config;

use crate::{app::App, assets::Assets};

/// The daemon `acp-webapi`.
#[derive(Debug)]
pub struct Webapi;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_pki::install_provider();
    acp_io_daemon::main::<Webapi>()
}

impl Daemon for Webapi {
    const NOUN: &'static str = "webapi";
    const INTERFACES: fn() -> Vec<Interface> = || vec![webapi::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        start(&config, &context).await?;
        context.drain.cancelled().await;
        Ok(())
    }
}

/// Starts the server and returns its HTTPS address. It ends when the daemon is drained.
///
/// # Errors
///
/// If the configuration is invalid, the address is in use, or the certificate cannot be used.
pub async fn start(config: &Config, context: &Context) -> Result<SocketAddr, Fatal> {
    let assets = Assets::embedded().map_err(Fatal::internal)?;
    let certificate = certificate::open(config, &context.paths.state, context.node().as_str())?;
    let app = Arc::new(App::new(context, assets, config));
    let bound = serve::start(config.listen, certificate.server, &app).await?;
    let (links, port, fingerprint) = (Arc::clone(&app), bound.port(), certificate.fingerprint);
    let mut router = Router::new();
    let endpoint =
        Endpoint { port, fingerprint: fingerprint.clone(), chain: certificate.chain, names: certificate.names };
    router.once::<GetEndpoint, _, _>(move |_call| std::future::ready(Ok(endpoint.clone())));
    router.once::<CreateLink, _, _>(move |call: Call<CreateLink>| {
        let link = links.sessions.link(call.request.key);
        let reply =
            link.map(|link| CreateLinkReply { path: format!("/#link={link}"), port, fingerprint: fingerprint.clone() });
        std::future::ready(reply)
    });
    let _server = context.serve(router)?;
    context.ready();
    tracing::info!(listen = %bound, "listening for HTTPS");
    Ok(bound)
}
