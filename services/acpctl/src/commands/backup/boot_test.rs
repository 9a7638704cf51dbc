//! `acpctl backup test`: starts a copy of a backup without a network, and checks that its guest responds.

use std::time::Duration;

use acp_base::{Code, Failure, Name};
use acp_client::Connection;
use acp_wire_api::{
    backup::{RestoreBackup, RestoreBackupRequest},
    hypervisor::{DeleteSystem, DeleteSystemRequest},
    vmm::{ReadConsole, ReadConsoleRequest},
};
use acp_wire_model::system::{SystemState, SystemStatus};
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, interval},
};

use super::{BACKUP, until_running};
use crate::{args::TestArgs, error::say, session::Session, wait};

/// Default time that the guest gets.
const WITHIN: Duration = Duration::from_secs(300);

/// Interval between two checks of the guest, and the time limit for its agent.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const AGENT_LIMIT: Duration = Duration::from_secs(5);

/// Size of the end of the console output that is searched.
const CONSOLE_BYTES: u32 = 256 << 10;

/// Text that most guests print on their console when they have booted.
const LOGIN: &str = "login:";

/// Ends of the prompts of shells.
const PROMPTS: [&str; 2] = ["# ", "$ "];

/// Time for which the program of a container must run.
const STEADY: Duration = Duration::from_secs(10);

/// Tests a backup. The copy is deleted in any case.
pub(crate) async fn run(session: &mut Session, arguments: TestArgs) -> Result<u8, Failure> {
    if let Some(node) = &arguments.on {
        session.go_to(node).await?;
    }
    let (name, acp) = (&arguments.name, session.patient());
    let copy = format!("{}-test", name.system).parse::<Name>();
    let copy = copy.map_err(|error| Failure::invalid(format!("the name of the copy: {error}")))?;
    let request = RestoreBackupRequest {
        repository: name.repository.clone(),
        system: name.system.clone(),
        at: arguments.at.clone(),
        from: arguments.from.clone(),
        disk: None,
        r#as: Some(copy.clone()),
        pool: None,
        restart: false,
        start: true,
        isolated: true,
    };
    let started = acp.call::<RestoreBackup>(BACKUP, request).await.map_err(|failure| match failure.code {
        Code::AlreadyExists => {
            Failure::precondition(format!("the test needs the name {copy}: rename or delete that system"))
        }
        _ => failure,
    })?;
    let begun = Instant::now();
    let test = async {
        if let Some(job) = started.job {
            until_running(&acp, job).await?;
        }
        wait_for_guest(&acp, &copy, &arguments).await
    };
    let mut terminated = signal(SignalKind::terminate()).map_err(|error| Failure::internal(error.to_string()))?;
    let tested = tokio::select! {
        _signal = terminated.recv() => Err(Failure::new(Code::Cancelled, "the test was interrupted")),
        tested = test => tested,
        _interrupted = tokio::signal::ctrl_c() => Err(Failure::new(Code::Cancelled, "the test was interrupted")),
    };
    let seconds = begun.elapsed().as_secs();
    if let Err(failure) = save_screen(&acp, &copy, &arguments).await {
        say(&format!("there is no screenshot: {}", failure.message));
    }
    let deleted = delete(session, &acp, &copy).await;
    let sign = tested.map_err(|failure| failure.context(format!("backup {name}")))?;
    deleted?;
    let sentence = format!("backup {name} works: after {seconds} s, {sign}");
    session.out.done(&sentence, &json!({ "name": name.to_string(), "seconds": seconds }))?;
    Ok(crate::DONE)
}

/// Waits for a sign of life, and describes it.
async fn wait_for_guest(acp: &Connection, copy: &Name, arguments: &TestArgs) -> Result<String, Failure> {
    let (within, text) = (arguments.within.map_or(WITHIN, |span| span.0), arguments.expect.as_deref().unwrap_or(LOGIN));
    let (until, mut ticks) = (Instant::now() + within, interval(LOOK_EVERY));
    let steady = Instant::now() + STEADY;
    while ticks.tick().await < until {
        let printed = console(acp, copy).await?;
        if printed.contains(text) {
            return Ok(format!("its guest printed {text:?}"));
        }
        let last = printed.lines().next_back().unwrap_or_default();
        if arguments.expect.is_none()
            && PROMPTS.iter().any(|prompt| last.split('\x1b').any(|part| part.ends_with(prompt)))
        {
            return Ok("its guest shows the prompt of a shell".to_owned());
        }
        if arguments.expect.is_none() && Instant::now() > steady && is_container_running(acp, copy).await? {
            return Ok("its program keeps running".to_owned());
        }
        if arguments.expect.is_none()
            && acp.systems().execute(copy, "hostname".into(), Vec::new(), AGENT_LIMIT).await.is_ok()
        {
            return Ok("its guest agent answered".to_owned());
        }
    }
    Err(Failure::precondition(format!(
        "the guest did not print {text:?} within {} s; choose another text with --expect, or look at its screen with --screenshot",
        within.as_secs()
    )))
}

async fn is_container_running(acp: &Connection, copy: &Name) -> Result<bool, Failure> {
    let system = acp.systems().get(copy).await?;
    let runs = |status: SystemStatus| status.state == SystemState::Running && status.reason.is_empty();
    Ok(system.spec["type"] == "container" && system.status_as().is_some_and(runs))
}

async fn console(acp: &Connection, copy: &Name) -> Result<String, Failure> {
    let mut replies = acp
        .systems()
        .monitor(copy)
        .await?
        .stream::<ReadConsole>(ReadConsoleRequest { bytes: CONSOLE_BYTES, follow: false })
        .await?
        .bounded();
    let mut text = String::new();
    while let Some(reply) = replies.next().await {
        text.push_str(&reply?.text);
    }
    Ok(text)
}

async fn save_screen(acp: &Connection, copy: &Name, arguments: &TestArgs) -> Result<(), Failure> {
    let Some(file) = &arguments.screenshot else { return Ok(()) };
    let unwritten = |error| Failure::invalid(format!("{} cannot be written: {error}", file.display()));
    std::fs::write(file, acp.systems().screenshot(copy).await?).map_err(unwritten)
}

async fn delete(session: &Session, acp: &Connection, copy: &Name) -> Result<(), Failure> {
    match acp.call::<DeleteSystem>("hypervisor", DeleteSystemRequest { name: copy.clone(), force: true }).await?.job {
        Some(job) => wait::follow_there(session, acp, "hypervisor", job).await.map(drop),
        None => Ok(()),
    }
}
