//! Finds out whether a guest has booted, without its network.

use std::time::Duration;

use acp_base::{Failure, Name};
use acp_wire_api::vmm::{ReadConsole, ReadConsoleRequest};
use acp_wire_model::system::{SystemState, SystemStatus};
use tokio::time::{Instant, interval};

use crate::Connection;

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

/// Waits for a sign of life, and describes it.
///
/// # Errors
/// If the guest has not printed `expect` in time, or without that text, has shown no other sign.
pub async fn sign_of_life(
    acp: &Connection,
    copy: &Name,
    expect: Option<&str>,
    within: Duration,
) -> Result<String, Failure> {
    let (text, until, mut ticks) = (expect.unwrap_or(LOGIN), Instant::now() + within, interval(LOOK_EVERY));
    let steady = Instant::now() + STEADY;
    while ticks.tick().await < until {
        let printed = read_console(acp, copy).await?;
        if printed.contains(text) {
            return Ok(format!("its guest printed {text:?}"));
        }
        let last = printed.lines().next_back().unwrap_or_default();
        if expect.is_none() && PROMPTS.iter().any(|prompt| last.split('\x1b').any(|part| part.ends_with(prompt))) {
            return Ok("its guest shows the prompt of a shell".to_owned());
        }
        if expect.is_none() && Instant::now() > steady && is_container_running(acp, copy).await? {
            return Ok("its program keeps running".to_owned());
        }
        if expect.is_none() && acp.systems().execute(copy, "hostname".into(), Vec::new(), AGENT_LIMIT).await.is_ok() {
            return Ok("its guest agent answered".to_owned());
        }
    }
    Err(Failure::precondition(format!(
        "the guest did not print {text:?} within {} s; give it more time with --within, choose another text with --expect, \
         or look at its screen with --screenshot",
        within.as_secs()
    )))
}

async fn is_container_running(acp: &Connection, copy: &Name) -> Result<bool, Failure> {
    let system = acp.systems().get(copy).await?;
    let runs = |status: SystemStatus| status.state == SystemState::Running && status.reason.is_empty();
    Ok(system.spec["type"] == "container" && system.status_as().is_some_and(runs))
}

/// Returns the end of the console output of a running system.
///
/// # Errors
/// If the system does not run, or its node does not answer.
pub async fn read_console(acp: &Connection, copy: &Name) -> Result<String, Failure> {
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
