//! Lets Docker Compose resolve a project, in the unit `compose@`. The program of that unit is [`main`].
//!
//! **Invariant**: Docker Compose sees only the files that the client has sent, at the client's paths.

mod unsent;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::{chroot, symlink},
    path::Path,
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_core_compose::{Project, yaml};
use acp_io_daemon::Context;
use acp_io_rpc::{Unit, socket_pair};
use acp_wire_api::{
    framework::SpawnUnitRequest,
    orchestrator::stack::{CheckStackRequest, StackSource},
};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    mount::{MountFlags, mount, mount_bind_recursive},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{io::AsyncReadExt as _, sync::Mutex, time::timeout};

/// Time limit for reading a project. It usually takes a third of a second.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Maximum size of a resolved project. The stack stores it in one log entry.
const PROJECT_BYTES_MAX: usize = 192 << 10;

/// Maximum size of the unit's answer.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Held while the unit runs.
static TURN: Mutex<()> = Mutex::const_new(());

/// Places of Docker Compose: the one of ACP's package, and that of Debian 13.
const PLACES: [&str; 2] = ["/mnt/programs/docker-compose", "/usr/libexec/docker/cli-plugins/docker-compose"];

/// The root directory of Docker Compose, and its own path there.
const ROOT: &str = "/tmp";
const PROGRAM: &str = "/.docker-compose";

/// The result of the unit.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Resolved {
        document: Value,
        all_services: Vec<String>,
        warnings: Vec<String>,
    },
    /// Paths that the client has not described yet.
    Missing(Vec<String>),
    Failed(String),
}

/// Returns the project with the warnings of Docker Compose, or the paths that it still needs.
pub(crate) async fn resolve(
    context: &Context,
    request: &CheckStackRequest,
) -> Result<Result<(Project, Vec<String>), Vec<String>>, Failure> {
    if let Some(reason) = unsent::input(&request.source) {
        return Err(Failure::invalid(reason));
    }
    let broken = |error: io::Error| Failure::unavailable(format!("cannot run Docker Compose: {error}"));
    let (unit, _turn) = (Unit::new(&context.client, "compose", "config"), TURN.lock().await);
    let ask = async {
        unit.remove().await?;
        let ((near, far), mut text) = (socket_pair()?, Vec::new());
        let spawn =
            SpawnUnitRequest { fds: ["order", "answer"].map(str::to_owned).into(), ..SpawnUnitRequest::default() };
        unit.spawn_fds(spawn, vec![in_memory(request).map_err(broken)?.into(), far]).await?;
        near.take(ANSWER_BYTES_MAX).read_to_end(&mut text).await.map_err(broken)?;
        serde_json::from_slice(&text).map_err(|_none| Failure::invalid("the compose file needs too much memory"))
    };
    let answer = timeout(TIME_LIMIT, ask).await;
    unit.remove().await?;
    let late = |_late| {
        Failure::new(
            Code::DeadlineExceeded,
            format!("Docker Compose has not read the file within {} s", TIME_LIMIT.as_secs()),
        )
    };
    match answer.map_err(late)?? {
        Answer::Resolved { document, all_services, warnings } => Ok(Ok((Project { document, all_services }, warnings))),
        Answer::Missing(paths) => Ok(Err(paths)),
        Answer::Failed(reason) => Err(Failure::invalid(reason)),
    }
}

fn in_memory(request: &CheckStackRequest) -> io::Result<File> {
    let mut file = File::from(memfd_create("compose", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(request)?)?;
    file.rewind().map(|()| file)
}

/// Reads an order from the file descriptor in the first argument, and writes the answer to that in the second one.
pub fn main() -> ExitCode {
    let serve = || -> io::Result<()> {
        if std::env::args().nth(1).is_some_and(|first| first == "--version") {
            return writeln!(io::stdout(), "acp-compose {}", env!("CARGO_PKG_VERSION"));
        }
        let own = rustix::process::pidfd_open(rustix::process::getpid(), rustix::process::PidfdFlags::empty())?;
        let take = |index: usize| -> io::Result<File> {
            let number =
                std::env::args().nth(index).and_then(|text| text.parse().ok()).ok_or(io::ErrorKind::InvalidInput)?;
            Ok(rustix::process::pidfd_getfd(&own, number, rustix::process::PidfdGetfdFlags::empty())?.into())
        };
        let mut order = Vec::new();
        take(1)?.read_to_end(&mut order)?;
        let request: CheckStackRequest = serde_json::from_slice(&order)?;
        let answer = enter(&request.source).and_then(|()| read(&request));
        let (answer, mut way) = (answer.unwrap_or_else(|error| Answer::Failed(error.to_string())), take(2)?);
        way.write_all(&serde_json::to_vec(&answer)?)?;
        Ok(rustix::net::shutdown(way, rustix::net::Shutdown::Write)?)
    };
    serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Makes a directory with the files of the client the root directory.
fn enter(source: &StackSource) -> io::Result<()> {
    let program = PLACES.into_iter().find(|place| Path::new(place).exists());
    let program = program
        .ok_or_else(|| io::Error::other("this node has no Docker Compose; on Debian 13: apt install docker-compose"))?;
    mount("project", ROOT, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"size=16m")?;
    fs::write([ROOT, PROGRAM].concat(), "")?;
    mount_bind_recursive(program, [ROOT, PROGRAM].concat())?;
    // Debian's build needs the C library.
    for name in ["lib", "lib64"].into_iter().filter(|name| Path::new("/usr").join(name).exists()) {
        fs::create_dir_all(format!("{ROOT}/usr/{name}"))?;
        mount_bind_recursive(format!("/usr/{name}"), format!("{ROOT}/usr/{name}"))?;
        symlink(format!("usr/{name}"), format!("{ROOT}/{name}"))?;
    }
    chroot(ROOT)?;
    std::env::set_current_dir("/")?;
    for (path, text) in source.files.iter().filter_map(|(path, file)| Some((Path::new(path), file.text.as_ref()?))) {
        let written = fs::create_dir_all(path.parent().unwrap_or(path)).and_then(|()| fs::write(path, text));
        written.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    }
    fs::create_dir_all(&source.directory).and_then(|()| std::env::set_current_dir(&source.directory))
}

/// Runs `docker-compose config`. Returns its output and its warnings, or the answer after a failure.
fn config(
    CheckStackRequest { name, source }: &CheckStackRequest,
    before: &[&str],
    after: &[&str],
) -> io::Result<Result<(String, Vec<String>), Answer>> {
    let mut command = Command::new(PROGRAM);
    command
        .env_clear()
        .envs(source.variables.iter().filter(|(name, _value)| !unsent::is_for_loader(name)))
        .args(before);
    // Docker Compose allows no dot, so it gets the name without the project.
    command.args(
        name.iter().flat_map(|name| name.as_str().split('.').next()).map(|name| format!("--project-name={name}")),
    );
    for (option, values) in
        [("file", &source.compose_files), ("env-file", &source.env_files), ("profile", &source.profiles)]
    {
        command.args(values.iter().map(|value| format!("--{option}={value}")));
    }
    let output = command.arg("config").args(after).stdin(Stdio::piped()).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let (warnings, rest): (Vec<&str>, Vec<&str>) = errors.lines().partition(|line| line.contains("level=warning"));
    if output.status.success() {
        let message = |line: &&str| Some(line.split_once("msg=")?.1.trim_matches('"').replace("\\\"", ""));
        return Ok(Ok((
            String::from_utf8_lossy(&output.stdout).into_owned(),
            warnings.iter().filter_map(message).collect(),
        )));
    }
    let reason = if rest.is_empty() { "it needs too much memory".to_owned() } else { rest.join("\n") };
    Ok(Err(match missing_path(&reason) {
        Some(path) if !source.files.contains_key(path) => Answer::Missing(vec![path.to_owned()]),
        Some(path) if let Some(reason) = unsent::file(source, path) => Answer::Failed(reason),
        _ => Answer::Failed(format!("Docker Compose refuses the file: {reason}")),
    }))
}

/// Returns the file that an error of Docker Compose names as missing.
fn missing_path(error: &str) -> Option<&str> {
    if let Some((_start, path)) = error.split_once("couldn't find env file: ") {
        return Some(path.trim());
    }
    let (start, _end) = error.rsplit_once(": no such file or directory")?;
    start.get(["open /", "stat /"].iter().filter_map(|call| start.rfind(call)).max()? + "open ".len()..)
}

/// Returns the value that a variable has for the project, also from `.env`. Docker Compose prints only the name for a secret.
fn variable(request: &CheckStackRequest, name: &str) -> io::Result<Value> {
    const FILE: &str = "/.variable.json";
    fs::write(FILE, json!({ "services": { "a": { "image": "a", "environment": { name: null } } } }).to_string())?;
    let mut alone = request.clone();
    alone.source.compose_files = vec![FILE.to_owned()];
    let output = config(&alone, &["--project-directory", &request.source.directory], &["--format=json"])?;
    let (text, _warnings) = output.map_err(|_answer| io::Error::other(format!("cannot read the variable {name}")))?;
    Ok(serde_json::from_str::<Value>(&text.replace("$$", "$"))?["services"]["a"]["environment"][name].take())
}

fn read(request: &CheckStackRequest) -> io::Result<Answer> {
    let parse = |text: &str| {
        yaml::read_typed(text).map(|all| all.into_iter().next().unwrap_or_default()).map_err(io::Error::other)
    };
    let has = |word: &str| {
        request.source.files.values().any(|file| file.text.as_ref().is_some_and(|text| text.contains(word)))
    };
    // Docker Compose would skip an optional file without a word.
    if has("env_file") {
        let unresolved = match config(request, &[], &["--no-env-resolution"])? {
            Ok((text, _warnings)) => parse(&text)?,
            Err(answer) => return Ok(answer),
        };
        let services = unresolved["services"].as_object().into_iter().flat_map(|all| all.values());
        let files = services.flat_map(|service| service["env_file"].as_array().into_iter().flatten());
        let paths = files.filter_map(|file| file.as_str().or(file["path"].as_str()));
        if let Some(reason) = paths.clone().find_map(|path| unsent::file(&request.source, path)) {
            return Ok(Answer::Failed(reason));
        }
        let missing: BTreeSet<&str> = paths.filter(|path| !request.source.files.contains_key(*path)).collect();
        if !missing.is_empty() {
            return Ok(Answer::Missing(missing.into_iter().map(str::to_owned).collect()));
        }
    }
    // Only the output in YAML has the keys `x-acp` of services.
    let (text, warnings) = match config(request, &[], &[])? {
        Ok((text, _warnings)) if text.len() > PROJECT_BYTES_MAX => {
            return Ok(Answer::Failed(format!(
                "the resolved file has {} bytes; the maximum is {PROJECT_BYTES_MAX}",
                text.len()
            )));
        }
        Ok(output) => output,
        Err(answer) => return Ok(answer),
    };
    let mut document = parse(&text.replace("$$", "$"))?;
    for kind in ["configs", "secrets"] {
        for definition in
            document.get_mut(kind).and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut())
        {
            if let Some(name) = definition["environment"].as_str().filter(|_| definition["content"].is_null()) {
                definition["content"] = variable(request, name)?;
            }
        }
    }
    let all_services = match has("profiles").then(|| config(request, &["--profile=*"], &["--services"])).transpose()? {
        Some(Ok((names, _warnings))) => names.lines().map(str::to_owned).collect(),
        Some(Err(answer)) => return Ok(answer),
        None => document["services"].as_object().into_iter().flat_map(|all| all.keys().cloned()).collect(),
    };
    Ok(Answer::Resolved { document, all_services, warnings })
}
