#![doc = include_str!("../README.md")]

mod acpctl;
mod api;
mod object;
mod plugin;
mod protocol;
mod provider;
mod schema;
mod settings;
mod state;
mod tls;
mod undeclared;
mod value;
mod wait;
mod warnings;

use std::process::ExitCode;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match plugin::serve(provider::Provider::new()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
