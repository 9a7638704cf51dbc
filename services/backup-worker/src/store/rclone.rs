//! Rclone, which translates restic's REST protocol for S3 and SFTP servers.
//!
//! Rclone runs as a child of the worker while the repository is in use, and listens on the loopback interface.
//!
//! **Invariants**: logins reach it through its environment, never as arguments or in files. It accepts only requests
//! with a random password. A response counts only if rclone still runs afterwards, because any user can take its port
//! when it has ended.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Weak, mpsc},
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_wire_model::repository::{S3Location, SftpLocation};

use super::server::{Endpoint, UNTRUSTED};

/// Time limit for the start of rclone, which includes the login at an SFTP server.
const START_LIMIT: Duration = Duration::from_secs(45);

/// Time without requests after which rclone is stopped, to free its memory.
const IDLE: Duration = Duration::from_secs(30);

/// Time for which a failed request waits for the line in the log that explains it.
const EXPLANATION_LIMIT: Duration = Duration::from_millis(200);

/// Maximum length of a line in the log of rclone.
const LINE_BYTES_MAX: u64 = 2_000;

/// Options for all commands.
const OPTIONS: [&str; 4] = ["--contimeout=15s", "--low-level-retries=2", "--buffer-size=0", "--config=/dev/null"];

/// Parts of error messages of rclone, each with its remedy.
const REMEDIES: [(&str, &str); 11] = [
    ("SSH_FX_FAILURE", "the server gives no reason; usually its disk is full or a quota is reached"),
    ("AuthorizationHeaderMalformed", "create the repository again, with ?region=NAME at the end of its location"),
    ("AccessDenied", "the key must be allowed to list, read, write and delete objects in this bucket"),
    ("failed to execute rclone", "install it on this node: apt install rclone"),
    ("unable to authenticate", "check the user, and set another password or key with --login"),
    ("passphrase", "use a private key without a passphrase"),
    ("InvalidAccessKeyId", "set another key with --login"),
    ("SignatureDoesNotMatch", "set another key with --login"),
    ("NoSuchBucket", "create the bucket first"),
    ("RequestTimeTooSkewed", "correct the clock of this node or of the server"),
    ("x509", UNTRUSTED),
];

/// Settings for rclone, and its process if it runs.
pub(super) struct Rclone {
    /// Type of the server and path, in rclone's syntax.
    remote: String,
    environment: Vec<(&'static str, String)>,
    /// An SSH server, and the file with its keys.
    host_keys: Option<(SftpLocation, PathBuf)>,
    running: Arc<Mutex<Option<Arc<Process>>>>,
}

impl std::fmt::Debug for Rclone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.remote)
    }
}

#[derive(Debug)]
struct Process {
    child: Mutex<Child>,
    endpoint: Endpoint,
    /// Errors in its log that no request has reported yet.
    errors: Mutex<mpsc::Receiver<String>>,
    /// Resets the idle timer.
    used: mpsc::SyncSender<()>,
}

impl Process {
    fn last_error(&self) -> Option<String> {
        let errors = self.errors.lock();
        let first = errors.recv_timeout(EXPLANATION_LIMIT).ok();
        errors.try_iter().last().or(first)
    }

    fn runs(&self) -> bool {
        matches!(self.child.lock().try_wait(), Ok(None))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        end(&mut self.child.lock());
    }
}

fn end(child: &mut Child) {
    if let Err(error) = child.kill().and_then(|()| child.wait()) {
        tracing::warn!(%error, "cannot end rclone");
    }
}

impl Rclone {
    pub(super) fn s3(bucket: &S3Location, login: &str) -> Self {
        let (id, secret) = login.trim_end().split_once(':').unwrap_or_default();
        let provider = if bucket.endpoint.ends_with(".amazonaws.com") { "AWS" } else { "Other" };
        let environment = [
            ("RCLONE_S3_PROVIDER", provider),
            ("RCLONE_S3_ENDPOINT", &bucket.endpoint),
            ("RCLONE_S3_REGION", bucket.region.as_deref().unwrap_or_default()),
            ("RCLONE_S3_ACCESS_KEY_ID", id),
            ("RCLONE_S3_SECRET_ACCESS_KEY", secret),
            // Keys for a single bucket may not create buckets, and a typo must not create one.
            ("RCLONE_S3_NO_CHECK_BUCKET", "true"),
        ];
        let environment = environment.map(|(name, value)| (name, value.to_owned())).into();
        Self { remote: format!(":s3:{}", bucket.path), environment, host_keys: None, running: Arc::default() }
    }

    /// Trusts the host keys that the server has at the first contact, and stores them in `state`.
    pub(super) fn sftp(server: &SftpLocation, login: &str, state: &Path) -> io::Result<Self> {
        let host_keys = state.join(format!("{}-{}.known_hosts", server.host, server.port));
        let login = if login.trim_start().starts_with("-----BEGIN") {
            ("RCLONE_SFTP_KEY_PEM", format!("{}\\n", login.trim().lines().collect::<Vec<_>>().join("\\n")))
        } else {
            let password = login.trim_end_matches(['\r', '\n']);
            ("RCLONE_SFTP_PASS", output("rclone", "rclone", &["obscure", "-"], password)?.trim().to_owned())
        };
        // Rclone joins host and port with a colon.
        let host = if server.host.contains(':') { format!("[{}]", server.host) } else { server.host.clone() };
        let environment = vec![
            login,
            ("RCLONE_SFTP_HOST", host),
            ("RCLONE_SFTP_PORT", server.port.to_string()),
            ("RCLONE_SFTP_USER", server.user.clone()),
            ("RCLONE_SFTP_KNOWN_HOSTS_FILE", host_keys.display().to_string()),
            // Many accounts for backups have no shell, and may not change times.
            ("RCLONE_SFTP_SHELL_TYPE", "none".to_owned()),
            ("RCLONE_SFTP_DISABLE_HASHCHECK", "true".to_owned()),
            ("RCLONE_SFTP_SET_MODTIME", "false".to_owned()),
        ];
        Ok(Self {
            remote: format!(":sftp:{}", server.path),
            environment,
            host_keys: Some((server.clone(), host_keys)),
            running: Arc::default(),
        })
    }

    /// Sends a request to rclone, which is started if necessary. Errors get their reason from its log.
    pub(super) fn call<T>(&self, send: impl FnOnce(&Endpoint) -> io::Result<T>) -> io::Result<T> {
        let process = self.process()?;
        // If the channel is full, the timer will be reset anyway.
        let _is_reset = process.used.try_send(()).is_ok();
        // Old lines would explain the wrong request.
        process.errors.lock().try_iter().for_each(drop);
        match send(&process.endpoint) {
            _ if !process.runs() => Err(io::Error::other("rclone has ended unexpectedly")),
            Ok(response) => Ok(response),
            Err(error) => {
                let line = process.last_error();
                // After a failed listing, the log contains only the addresses of Go's objects.
                let line =
                    line.map(|line| line.contains("list failed").then(|| self.try_listing()).flatten().unwrap_or(line));
                let Some(line) = line else { return Err(error) };
                if line.contains("knownhosts") {
                    // Rclone reads the host keys only when it starts.
                    self.running.lock().take();
                }
                Err(self.explain(&line, error.kind()))
            }
        }
    }

    fn process(&self) -> io::Result<Arc<Process>> {
        let mut running = self.running.lock();
        if let Some(process) = running.as_ref().filter(|process| process.runs()) {
            return Ok(Arc::clone(process));
        }
        *running = None;
        Ok(Arc::clone(running.insert(Arc::new(self.start()?))))
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "rclone"]).args(arguments).args(OPTIONS).arg("--").arg(&self.remote);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs(self.environment.iter().cloned()).env("HOME", "/nonexistent");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }

    /// Lists the repository with another process, and returns its error.
    fn try_listing(&self) -> Option<String> {
        let output = self.command(&["lsf", "--retries=1", "--timeout=15s"]).output().ok()?;
        let log = String::from_utf8_lossy(&output.stderr);
        let (_before, error) = log.rsplit_once("last error was: ").or_else(|| log.rsplit_once("Failed to lsf: "))?;
        let error = error.trim_start_matches("error in ListJSON: ");
        Some(error.lines().filter(|line| !line.starts_with(char::is_whitespace)).collect::<Vec<_>>().join(", "))
    }

    fn start(&self) -> io::Result<Process> {
        if let Some((server, file)) = self.host_keys.as_ref().filter(|(_, file)| !file.exists()) {
            store_host_keys(server, file)?;
        }
        let password = random()?.to_string();
        // Other nodes change the repository too, so nothing is cached.
        let mut command = self.command(&["serve", "restic", "--addr=127.0.0.1:0", "--cache-objects=false"]);
        command.env("RCLONE_USER", "acp").env("RCLONE_PASS", &password);
        let ((spawned, is_spawned), (lines, log)) = (mpsc::sync_channel(1), mpsc::sync_channel(16));
        // The kernel kills rclone when the thread that started it exits, so it gets a thread of its own.
        std::thread::Builder::new().name("rclone".to_owned()).spawn(move || follow(command, &spawned, &lines))?;
        let mut child = is_spawned.recv().map_err(io::Error::other)??;
        let (deadline, mut last) = (Instant::now() + START_LIMIT, "the server does not respond".to_owned());
        while let Ok(line) = log.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            if let Some(url) =
                line.split_once("Serving restic REST API on ").map(|(_, url)| url.trim_matches(['[', ']', '/']))
            {
                let (used, is_used) = mpsc::sync_channel(1);
                let endpoint = Endpoint::new(url, Some(&format!("acp:{password}")));
                let process = Process { child: Mutex::new(child), endpoint, errors: Mutex::new(log), used };
                let running = Arc::downgrade(&self.running);
                std::thread::Builder::new().name("idle".to_owned()).spawn(move || end_when_idle(&running, &is_used))?;
                return Ok(process);
            }
            last = line;
        }
        end(&mut child);
        Err(self.explain(&last, io::ErrorKind::Other))
    }

    /// Converts a line of the log to an error. An error with a remedy is not temporary.
    fn explain(&self, line: &str, kind: io::ErrorKind) -> io::Error {
        let lasting = |text| io::Error::new(io::ErrorKind::PermissionDenied, text);
        if let Some((_, file)) = self.host_keys.as_ref().filter(|_| line.contains("knownhosts")) {
            let remedy = format!("if it was reinstalled, run on this node: rm {}", file.display());
            return lasting(format!("the host key of the server has changed; {remedy}"));
        }
        let failed_start = format!("\"{}\": ", self.remote);
        let marks = ["ERROR : ", &failed_start];
        let reason = marks.iter().fold(line, |text, mark| text.split_once(mark).map_or(text, |(_, rest)| rest));
        let reason = reason.trim_start_matches([':', ' ']);
        match REMEDIES.iter().find(|(text, _)| line.contains(text)) {
            Some((_, remedy)) => lasting(format!("{reason}; {remedy}")),
            None => io::Error::new(kind, reason),
        }
    }
}

fn random() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(u128::from_le_bytes(bytes))
}

/// Starts rclone, and passes on its log until it ends. Lines that nobody takes are dropped.
fn follow(mut command: Command, spawned: &mpsc::SyncSender<io::Result<Child>>, lines: &mpsc::SyncSender<String>) {
    let mut child = command.spawn();
    let log = child.as_mut().ok().and_then(|child| child.stderr.take());
    drop(spawned.send(child));
    let Some(mut log) = log.map(BufReader::new) else { return };
    let mut line = Vec::new();
    while log.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        tracing::debug!(text, "rclone");
        // Continuation lines contain only ids of requests.
        if !text.starts_with(char::is_whitespace) {
            drop(lines.try_send(text));
        }
        line.clear();
    }
}

/// Stops rclone when it is idle. Returns when the process is gone.
fn end_when_idle(running: &Weak<Mutex<Option<Arc<Process>>>>, is_used: &mpsc::Receiver<()>) {
    loop {
        match is_used.recv_timeout(IDLE) {
            Ok(()) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
            Err(mpsc::RecvTimeoutError::Timeout) => {
                let Some(running) = running.upgrade() else { continue };
                running.lock().take_if(|process| Arc::strong_count(process) == 1);
            }
        }
    }
}

/// Asks an SSH server for its keys, and stores them in a file.
fn store_host_keys(server: &SftpLocation, file: &Path) -> io::Result<()> {
    let SftpLocation { host, port, .. } = server;
    let keys = output("openssh-client", "ssh-keyscan", &["-T", "15", "-p", &port.to_string(), host], "")?;
    if keys.lines().all(|line| line.starts_with('#')) {
        return Err(io::Error::other(format!("no SSH server responds at {host}, port {port}")));
    }
    file.parent().map(fs::create_dir_all).transpose()?;
    acp_io_state_file::replace(file, keys.as_bytes(), 0o600)
}

/// Runs a program of a Debian package, and returns its output.
fn output(package: &str, program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let run = || {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn()?;
        let written = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes())).transpose();
        let output = child.wait_with_output()?;
        written.map(|_done| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    run().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other(format!("this node lacks {program}: apt install {package}")),
        _ => io::Error::other(format!("cannot run {program}: {error}")),
    })
}
