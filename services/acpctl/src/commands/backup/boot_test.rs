//! `acpctl backup test`: starts a copy of a backup without a network, and checks that its guest responds.

use acp_base::{Failure, from_base64};
use acp_wire_api::orchestrator::{TestBackup, TestBackupRequest};
use serde_json::json;

use crate::{
    args::{TestArgs, Wait},
    commands::procedure,
    session::Session,
};

pub(crate) async fn run(session: &mut Session, arguments: TestArgs) -> Result<u8, Failure> {
    let TestArgs { name, at, from, expect, within, screenshot, no_wait, on } = arguments;
    if name.kind.is_some() {
        return Err(Failure::invalid("this tests systems; for everything else: acpctl schedule run NAME --test"));
    }
    if let Some(node) = &on {
        session.go_to(node).await?;
    }
    let (repository, system, within_ms) =
        (name.repository.clone(), name.system.clone(), within.map(|span| span.millis()));
    let request =
        TestBackupRequest { repository, system, at, from, expect, within_ms, screenshot: screenshot.is_some() };
    let job = procedure::until_halted::<TestBackup>(session, &session.acp().clone(), request, Wait { no_wait }).await?;
    let Some(job) = job else { return Ok(crate::DONE) };
    if let Some((file, picture)) = screenshot.zip(procedure::output(&job, "screenshot").as_str().and_then(from_base64))
    {
        std::fs::write(&file, picture)
            .map_err(|error| Failure::invalid(format!("{} cannot be written: {error}", file.display())))?;
    }
    let job = procedure::succeeded(job).map_err(|failure| failure.context(format!("backup {name}")))?;
    session.out.done(
        procedure::summary(&job),
        &json!({ "name": name.to_string(), "seconds": procedure::output(&job, "seconds") }),
    )?;
    Ok(crate::DONE)
}
