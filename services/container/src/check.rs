//! Health checks. Ports are tested from this process, which shares the container's network, so the image needs no tools.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    process::{Command, Stdio},
    time::Duration,
};

use acp_wire_model::container::{HealthCheck, Probe, UNHEALTHY};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal},
};

use crate::{children, engine, paths::DIRECTORY, processes, runc};

/// Maximum length of a check's output in the log, in bytes.
const OUTPUT_BYTES_MAX: u64 = 1_024;

/// Exit statuses of `timeout` if the time is over, and if it had to kill the command.
const TIMED_OUT: u8 = 124;
const KILLED: u8 = 137;

/// Result of the checks so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Starting,
    Healthy,
    Unhealthy,
}

/// Results of the checks during one run of the program.
#[derive(Debug, Default)]
pub(crate) struct History {
    has_passed: bool,
    failures: u32,
}

impl History {
    /// Records the result of a check. `age` is the time from the start of the program to that of the check.
    pub(crate) fn record(&mut self, check: &HealthCheck, age: Duration, is_passed: bool) -> Verdict {
        self.has_passed |= is_passed;
        let counts = self.has_passed || age >= check.grace;
        self.failures = if is_passed || !counts { 0 } else { self.failures.saturating_add(1) };
        match (self.failures >= check.failures, self.has_passed) {
            (true, _) => Verdict::Unhealthy,
            (false, true) => Verdict::Healthy,
            (false, false) => Verdict::Starting,
        }
    }

    /// Returns the time until the next check, for a program that has run for `age`.
    pub(crate) fn pause(&self, check: &HealthCheck, age: Duration) -> Duration {
        if self.has_passed || age >= check.grace { check.every } else { check.start_every.min(check.every) }
    }

    /// Returns whether an unhealthy program is restarted. One that has never been healthy may be importing or recovering
    /// its data, and a restart would interrupt that.
    pub(crate) const fn may_restart(&self, check: &HealthCheck) -> bool {
        check.restarts && self.has_passed
    }
}

/// A failed check.
#[derive(Debug)]
pub(crate) struct CheckFailure {
    /// The cause in ACP's own words.
    cause: String,
    /// The output of the command, or the path of the request. Both can contain secrets.
    detail: String,
}

impl CheckFailure {
    fn of_command(status: u8, output: &[u8], timeout: Duration) -> Self {
        let cause = match status {
            TIMED_OUT | KILLED => format!("no result within {} s", timeout.as_secs()),
            _ => format!("status {status}"),
        };
        Self { cause, detail: String::from_utf8_lossy(output).replace(char::is_control, " ").trim().to_owned() }
    }

    /// Returns the reason for the status, which all readers and the receivers of alarms see.
    pub(crate) fn reason(&self) -> String {
        format!("{UNHEALTHY} ({})", self.cause)
    }

    /// Returns the line for the log of the container, which needs the scope `operate`.
    pub(crate) fn log_line(&self) -> String {
        if self.detail.is_empty() { self.reason() } else { format!("{}: {}", self.reason(), self.detail) }
    }
}

impl From<io::Error> for CheckFailure {
    fn from(error: io::Error) -> Self {
        Self { cause: error.to_string(), detail: String::new() }
    }
}

/// Runs a check once.
pub(crate) fn run(HealthCheck { probe, timeout, .. }: &HealthCheck) -> Result<(), CheckFailure> {
    match probe {
        Probe::Tcp(port) => Ok(connect(*port, *timeout).map(drop)?),
        Probe::Http(port, path) => get(connect(*port, *timeout)?, path, *timeout),
        Probe::Command(command) => execute(command, *timeout),
    }
}

fn connect(port: u16, timeout: Duration) -> io::Result<TcpStream> {
    let connect = |address: IpAddr| TcpStream::connect_timeout(&SocketAddr::new(address, port), timeout);
    let connected = connect(Ipv4Addr::LOCALHOST.into());
    let connected = connected.or_else(|first| connect(Ipv6Addr::LOCALHOST.into()).map_err(|_second| first));
    connected.map_err(|error| io::Error::other(format!("port {port}: {}", error.kind())))
}

fn get(mut stream: TcpStream, path: &str, timeout: Duration) -> Result<(), CheckFailure> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut line = String::new();
    let read = BufReader::new(stream.take(OUTPUT_BYTES_MAX)).read_line(&mut line);
    let cause = match read.ok().and_then(|_count| line.split_whitespace().nth(1)?.parse::<u16>().ok()) {
        Some(200..400) => return Ok(()),
        Some(status) => format!("HTTP status {status}"),
        None => format!("no HTTP response within {} s", timeout.as_secs()),
    };
    Err(CheckFailure { cause, detail: format!("GET {path}") })
}

fn execute(words: &[String], timeout: Duration) -> Result<(), CheckFailure> {
    // A pipe would stay open if the command leaves a process behind.
    let mut output = File::from(memfd_create("check", MemfdFlags::CLOEXEC).map_err(io::Error::from)?);
    let (mut command, pid_file) = (Command::new("timeout"), runc::PidFile::new());
    command.args(["--kill-after=1", &timeout.as_secs().to_string()]);
    command.arg(runc::command().get_program()).args(runc::command().get_args());
    command.args(["exec", "--pid-file", pid_file.name(), &engine::id()]).args(words).current_dir(DIRECTORY);
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
    let status = children::wait(Pid::from_child(&children::spawn(&mut command)?));
    if let Some(left) = pid_file.take().filter(|_| status == KILLED) {
        processes::signal(left, Signal::KILL);
    }
    let mut said = Vec::new();
    output.seek(SeekFrom::Start(output.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX)))?;
    output.take(OUTPUT_BYTES_MAX).read_to_end(&mut said)?;
    if status == 0 { Ok(()) } else { Err(CheckFailure::of_command(status, &said, timeout)) }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    fn check() -> HealthCheck {
        let seconds = Duration::from_secs;
        HealthCheck {
            probe: Probe::Tcp(1),
            every: seconds(30),
            timeout: seconds(5),
            failures: 2,
            grace: seconds(60),
            start_every: seconds(5),
            restarts: true,
        }
    }

    #[test]
    fn a_program_is_restarted_only_on_request_and_after_a_success() {
        let (mut history, late) = (History::default(), Duration::from_secs(900));
        assert_eq!([false; 2].map(|is_passed| history.record(&check(), late, is_passed)), [Starting, Unhealthy]);
        assert!(!history.may_restart(&check()));
        history.record(&check(), late, true);
        assert!(history.may_restart(&check()) && !history.may_restart(&HealthCheck { restarts: false, ..check() }));
    }

    #[test]
    fn checks_are_frequent_only_in_the_start_period() {
        let pause = |history: &History, check, age| history.pause(&check, Duration::from_secs(age)).as_secs();
        let mut history = History::default();
        assert_eq!([0, 59, 60].map(|age| pause(&history, check(), age)), [5, 5, 30]);
        assert_eq!(pause(&history, HealthCheck { grace: Duration::ZERO, ..check() }, 0), 30);
        history.record(&check(), Duration::ZERO, true);
        assert_eq!(pause(&history, check(), 1), 30);
    }

    #[test]
    fn only_failures_in_a_row_after_the_start_count() {
        let (seconds, check) = (Duration::from_secs, check());
        let verdicts = |results: &[(u64, bool)]| {
            let mut history = History::default();
            results.iter().map(|(age, is_passed)| history.record(&check, seconds(*age), *is_passed)).collect::<Vec<_>>()
        };
        let never = verdicts(&[(1, false), (59, false), (60, false), (90, false)]);
        assert_eq!(never, [Starting, Starting, Starting, Unhealthy]);
        let later = verdicts(&[(1, true), (2, false), (3, true), (4, false), (5, false), (6, true)]);
        assert_eq!(later, [Healthy, Healthy, Healthy, Healthy, Unhealthy, Healthy]);
    }

    #[test]
    fn the_output_of_a_check_is_only_in_the_log() {
        let failure = CheckFailure::of_command(1, b"PW=s3cret\n<!channel>\n", Duration::from_secs(5));
        assert_eq!(failure.reason(), "its health check fails (status 1)");
        assert_eq!(failure.log_line(), "its health check fails (status 1): PW=s3cret <!channel>");
    }

    #[test]
    fn the_path_of_a_check_is_only_in_the_log() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let (mut server, _from) = listener.accept().expect("a client");
        server.write_all(b"HTTP/1.1 503 Busy\r\n").expect("sent");
        let failure = get(client, "/health?token=s3cret", Duration::from_secs(5)).expect_err("it is busy");
        assert_eq!(failure.reason(), "its health check fails (HTTP status 503)");
        assert!(failure.log_line().ends_with("GET /health?token=s3cret"), "{failure:?}");
    }
}
