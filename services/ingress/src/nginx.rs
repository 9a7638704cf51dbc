//! The units `nginx@ingress`, which forwards requests, and `nginx-test@next`, which validates a configuration.
//!
//! The test runs with the same user and capabilities, so it also checks the access to the keys of certificates.

use std::{path::Path, time::Duration};

use acp_base::Failure;
use acp_io_rpc::{Client, Unit, until};
use acp_wire_api::framework::{ReadLog, ReadLogRequest, SpawnUnitRequest};
use tokio::time::Instant;

/// Directories that are searched for programs, the same as in the framework.
const DIRECTORIES: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Time limit for nginx to validate a configuration, and the interval of the checks whether it is done.
const TEST_TIME_MAX: Duration = Duration::from_secs(10);
const TEST_PAUSE: Duration = Duration::from_millis(20);

/// Number of lines of the test's log that are searched for the error.
const LOG_LINES: u32 = 20;

/// Returns whether nginx is installed.
pub(crate) fn is_installed() -> bool {
    DIRECTORIES.iter().any(|directory| Path::new(directory).join("nginx").exists())
}

/// The nginx units of the framework.
#[derive(Clone, Debug)]
pub(crate) struct Nginx {
    client: Client,
    /// Forwards requests.
    unit: Unit,
    /// Validates a configuration.
    test: Unit,
}

impl Nginx {
    pub(crate) fn new(client: &Client) -> Self {
        let (unit, test) = (Unit::new(client, "nginx", "ingress"), Unit::new(client, "nginx-test", "next"));
        Self { client: client.clone(), unit, test }
    }

    /// Validates `nginx.conf.next`. Returns the error if it is invalid.
    pub(crate) async fn test(&self) -> Result<Result<(), String>, Failure> {
        self.test.remove().await?;
        self.test.spawn(SpawnUnitRequest::default()).await?;
        let ended = || async {
            let status = self.test.status().await?;
            let running = || Failure::unavailable("nginx has not validated its configuration in time");
            status.exit.map(|exit| (exit, status.reason)).ok_or_else(running)
        };
        let (exit, reason) = until(Instant::now() + TEST_TIME_MAX, TEST_PAUSE, "validation by nginx", ended).await?;
        let result = match exit.status {
            Some(0) => Ok(()),
            _ => Err(self.complaint().await.unwrap_or(reason)),
        };
        self.test.remove().await?;
        Ok(result)
    }

    /// Returns the last error that nginx has logged about a configuration.
    async fn complaint(&self) -> Option<String> {
        let request = ReadLogRequest { name: self.test.name(), lines: LOG_LINES, follow: false, log: None };
        let mut replies = self.client.service("framework").stream::<ReadLog>(request).await.ok()?;
        let mut complaint = None;
        while let Some(Ok(reply)) = replies.next().await {
            // In some lines, the process comes before the message, for example `17#17: `.
            let said = |line: &String| {
                let text = line.split_once("[emerg] ")?.1;
                let after_process = text.split_once(": ").filter(|(process, _)| process.contains('#'));
                Some(after_process.map_or(text, |(_, text)| text).to_owned())
            };
            complaint = reply.lines.iter().filter_map(said).next_back().or(complaint);
        }
        complaint
    }

    /// Ensures that nginx runs. Returns its pid, or the reason why it does not run.
    pub(crate) async fn ensure(&self) -> Result<Option<u32>, String> {
        let status = self.unit.ensure(SpawnUnitRequest::default()).await.map_err(|failure| failure.to_string())?;
        if status.state.is_up() {
            return Ok(status.pid);
        }
        Err(format!(
            "nginx is not running ({}); if another nginx uses port 80, for example the service of the Debian package: \
             systemctl disable --now nginx; see: acpctl service log nginx@ingress",
            status.reason
        ))
    }

    /// Lets nginx read its configuration again. Open connections continue.
    pub(crate) async fn reload(&self) -> Result<(), Failure> {
        self.unit.signal("HUP").await
    }

    /// Ends nginx, because there is nothing to forward.
    pub(crate) async fn end(&self) -> Result<(), Failure> {
        self.unit.remove().await
    }
}
