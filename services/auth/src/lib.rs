#![doc = include_str!("../README.md")]

mod access;
mod app;
mod config;
mod credentials;
mod ldap;
mod oidc;
mod password_sign_in;
mod provider_sign_in;
mod recheck;
mod sessions;
mod setup_code;
mod signatures;
mod status;
mod throttle;
mod totp;
mod vault;

use std::sync::Arc;

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_wire_api::{Interface, auth as api};

pub use config::Config;

use crate::app::App;

/// The daemon `acp-auth`.
#[derive(Debug)]
pub struct Auth;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Auth>()
}

impl Daemon for Auth {
    const NOUN: &'static str = "auth";
    const INTERFACES: fn() -> Vec<Interface> = || vec![api::interface()];
    type Config = Config;

    async fn run(_config: Config, context: Context) -> Result<(), Fatal> {
        let (app, reporter) = (Arc::new(App::new(&context)), context.reporter());
        context.spawn("status of users", status::run(Arc::clone(&app), reporter.clone()));
        context.spawn("checks at providers", recheck::run(Arc::clone(&app), reporter));
        let _server = context.serve(router(&app))?;
        context.ready();
        context.drain.cancelled().await;
        Ok(())
    }
}

fn router(app: &Arc<App>) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(app);
    routes.once::<api::GetSignInOptions, _>(provider_sign_in::options);
    routes.once::<api::BeginProviderSignIn, _>(provider_sign_in::begin);
    routes.once::<api::FinishProviderSignIn, _>(provider_sign_in::finish);
    routes.once::<api::GetCaller, _>(access::caller);
    routes.once::<api::SignIn, _>(password_sign_in::sign_in);
    routes.once::<api::SetUp, _>(password_sign_in::set_up);
    routes.once::<api::CreateFirstAdmin, _>(setup_code::create_admin);
    routes.once::<api::SetSshKeys, _>(access::set_ssh_keys);
    routes.planned::<api::ResetUser, _>(password_sign_in::reset);
    routes.once::<api::LinkUser, _>(provider_sign_in::link);
    routes.once::<api::ApproveProgram, _>(sessions::approve);
    routes.once::<api::ListSessions, _>(sessions::list);
    routes.planned::<api::EndSession, _>(sessions::end);
    routes.once::<api::ExplainAccess, _>(access::explain);
    routes.once::<api::ListAccess, _>(access::list);
    router
}
