#![doc = include_str!("../README.md")]

mod api;
mod object;
mod plugin;
mod protocol;
mod provider;
mod schema;
mod state;
mod tls;
mod value;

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
