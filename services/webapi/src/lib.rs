#![doc = include_str!("../README.md")]

mod app;
mod assets;
mod certificate;
mod config;
mod console;
mod devices;
mod downloads;
mod draining_body;
mod events;
mod files;
mod limits;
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

use std::{future::ready, net::SocketAddr, sync::Arc};

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_wire_api::{
    Interface,
    webapi::{self, CreateLink, CreateLinkReply, GetEndpoint, SetCertificate},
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
    let app = Arc::new(App::new(context, assets, config, certificate));
    let bound = serve::start(config.listen, &app).await?;
    let (port, state) = (bound.port(), context.paths.state.clone());
    let mut router = Router::new();
    let mut routes = router.with(&app);
    routes.once::<GetEndpoint, _>(move |app, _call| ready(Ok(app.certificate.lock().endpoint(port))));
    routes.planned::<SetCertificate, _>(move |app, call| ready(certificate::set(app, state.clone(), port, call)));
    routes.once::<CreateLink, _>(move |app, call| {
        let (link, fingerprint) = (app.sessions.link(call.request.key), app.certificate.lock().fingerprint.clone());
        ready(link.map(|link| CreateLinkReply { path: format!("/#link={link}"), port, fingerprint }))
    });
    let _server = context.serve(router)?;
    context.ready();
    tracing::info!(listen = %bound, "listening for HTTPS");
    Ok(bound)
}
