//! Runs OpenSSH with `acpctl tunnel` as its proxy, so that it reaches a guest behind NAT from any machine.

use std::{fs, io, path::PathBuf, process::Stdio, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_platform::{DirBuilderExt as _, exit_code, hand_over};
use acp_wire_model::{
    Kind, Object,
    system::{SystemSpec, SystemState, SystemStatus},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::Command,
    time::Instant,
};

use crate::{
    args::{SshArgs, quoted},
    commands::guest_login,
    contexts,
    output::now_ms,
    progress::Progress,
    session::Session,
};

/// Time after its start in which a guest may still be booting: with KVM, and under emulation.
const BOOT_TIME: Duration = Duration::from_secs(300);
const EMULATED_BOOT_TIME: Duration = Duration::from_secs(1_200);

/// Time for one attempt to log in, and the maximum length of its output that is read.
const PROBE_TIME: Duration = Duration::from_secs(90);
const PROBE_BYTES_MAX: u64 = 4_096;

/// Pause between two attempts while it boots.
const BOOT_PAUSE: Duration = Duration::from_millis(500);

/// Name of the key that is created for a user without one.
const KEY_FILE: &str = "id_ed25519";

/// Beginning of the answer of a guest with cloud-init to a login as root. The name of the right user follows.
const OTHER_USER: &str = "Please login as the user \"";

/// The way to a guest.
#[derive(Debug)]
pub(crate) struct Login {
    host: String,
    user: String,
    /// Whether the user is known, and no guess.
    is_chosen: bool,
    /// Options of OpenSSH with their values.
    options: Vec<(&'static str, String)>,
}

pub(crate) async fn run(session: &mut Session, SshArgs { target, config, command }: SshArgs) -> Result<u8, Failure> {
    let (user, name) = target.rsplit_once('@').map_or((None, target.as_str()), |(user, name)| (Some(user), name));
    let name: Name = name.parse().map_err(|error| Failure::invalid(format!("{name:?}: {error}")))?;
    let (system, _spec) = super::find(session, &name).await?;
    let login = match Login::find(session, &system, user).await {
        Ok(login) if config && login.is_chosen => login,
        _ => Login::wait(session, &system, user).await?,
    };
    if !config {
        return login.interact(&command);
    }
    let lines: String = login.options.iter().map(|(option, value)| format!("    {option} {value}\n")).collect();
    session.out.writer().text(&format!("Host {}\n    User {}\n{lines}", login.host, login.user)).map(|()| crate::DONE)
}

fn directory() -> Result<PathBuf, Failure> {
    let directory = contexts::directory().ok_or_else(|| Failure::precondition("HOME is not set"))?.join("ssh");
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    created.map_err(|error| Failure::precondition(format!("cannot create {}: {error}", directory.display())))?;
    Ok(directory)
}

pub(super) fn not_started(error: io::Error) -> Failure {
    Failure::precondition(format!("cannot run OpenSSH: {error}; install the package openssh-client"))
}

/// Returns the public key next to the contexts. It is created if it is missing.
pub(crate) async fn own_key() -> Result<String, Failure> {
    let (directory, public) = (directory()?, format!("{KEY_FILE}.pub"));
    let failed =
        |error: io::Error| Failure::precondition(format!("cannot create a key in {}: {error}", directory.display()));
    // Several commands may need the first key at the same time.
    let lock = fs::File::create(directory.join("lock")).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if !directory.join(&public).exists() {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", "acpctl", "-f"]).arg(directory.join(KEY_FILE));
        keygen.stdin(Stdio::null()).output().await.map_err(not_started)?;
    }
    fs::read_to_string(directory.join(public)).map(|key| key.trim().to_owned()).map_err(failed)
}

/// Returns the file with the user of a system, and the start of the guest in which a login has worked.
fn memo(system: &Object) -> Result<PathBuf, Failure> {
    Ok(directory()?.join(format!("{}.login", system.uid)))
}

impl Login {
    /// Finds the way to a guest, without connecting to it.
    async fn find(session: &Session, system: &Object, user: Option<&str>) -> Result<Self, Failure> {
        let spec = super::spec_of(system)?;
        let image = match spec.image().filter(|_| user.is_none()) {
            Some(image) => session.get(Kind::Image, image.as_str()).await.ok(),
            None => None,
        };
        let of_image = image.as_ref().and_then(|image| image.spec["template"]["login"].as_str());
        let known = fs::read_to_string(memo(system)?).unwrap_or_default();
        let chosen = user.or(of_image).or_else(|| known.split_whitespace().next());
        let (user, options) = (chosen.unwrap_or("root").to_owned(), options(session, system, &spec)?);
        Ok(Self { host: system.name.clone(), user, is_chosen: chosen.is_some(), options })
    }

    /// Finds the way to a running guest, and waits until it has booted.
    pub(super) async fn wait(session: &Session, system: &Object, user: Option<&str>) -> Result<Self, Failure> {
        let (name, spec) = (&system.name, super::spec_of(system)?);
        let status = system
            .status_as::<SystemStatus>()
            .filter(|status| matches!(status.state, SystemState::Running | SystemState::Starting));
        let off = || Failure::precondition(format!("system {name} is not running; to start it: acpctl start {name}"));
        let SystemStatus { since_ms, accelerator, .. } = status.ok_or_else(off)?;
        let mut login = Self::find(session, system, user).await?;
        if fs::read_to_string(memo(system)?).is_ok_and(|known| known.ends_with(&format!(" {since_ms}\n"))) {
            return Ok(login);
        }
        // A system that is still starting has no accelerator yet.
        let booting = if accelerator.as_deref() == Some("kvm") { BOOT_TIME } else { EMULATED_BOOT_TIME };
        let left = booting.saturating_sub(Duration::from_millis(now_ms().saturating_sub(since_ms)));
        let until =
            Instant::now() + if super::has_ssh_key(&spec) { session.timeout().unwrap_or(left) } else { Duration::ZERO };
        let (progress, mut pause) = (Progress::new(), acp_io_rpc::Backoff::new(BOOT_PAUSE, BOOT_PAUSE));
        while let Some(reason) = login.probe().await? {
            progress.say(&format!("waiting for {name} to boot"));
            if !pause.until(until).await {
                let text = format!(
                    "{name} has no SSH server that answers ({reason}); to use its console: acpctl console {name}"
                );
                return Err(Failure::new(Code::Unavailable, text));
            }
        }
        if user.is_none() {
            // Without the file, the next command only takes longer.
            drop(fs::write(memo(system)?, format!("{} {since_ms}\n", login.user)));
        }
        Ok(login)
    }

    /// Tries a login, and learns the user from the answer unless it is chosen. Returns why the guest is not ready yet.
    async fn probe(&mut self) -> Result<Option<String>, Failure> {
        let mut ssh = self.command(&["-o", "BatchMode=yes", "-o", "ConnectTimeout=60"]);
        let ssh = ssh.arg("true").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let (mut ssh, mut first, mut errors) = (ssh.spawn().map_err(not_started)?, String::new(), Vec::new());
        let attempt = async {
            BufReader::new(ssh.stdout.as_mut()?.take(PROBE_BYTES_MAX)).read_line(&mut first).await.ok()?;
            // The guest waits ten seconds after this line.
            if first.contains(OTHER_USER) {
                return Some(0);
            }
            ssh.stderr.as_mut()?.take(PROBE_BYTES_MAX).read_to_end(&mut errors).await.ok()?;
            ssh.wait().await.ok()?.code()
        };
        let code = tokio::time::timeout(PROBE_TIME, attempt).await.ok().flatten();
        let other =
            first.split_once(OTHER_USER).and_then(|(_before, rest)| rest.split('"').next()?.parse::<Name>().ok());
        if let Some(other) = other.filter(|_| !self.is_chosen) {
            (self.user, self.is_chosen) = (other.to_string(), true);
            return Box::pin(self.probe()).await;
        }
        // OpenSSH itself explains a refused key, and can ask for a passphrase.
        let said = String::from_utf8_lossy(&errors);
        let has_answered = code.is_some_and(|code| code != 255)
            || ["Permission denied", "HOST IDENTIFICATION"].iter().any(|text| said.contains(text));
        let reason =
            said.lines().next().unwrap_or("no answer").trim_start_matches("error: ").replace(char::is_control, "");
        Ok((!has_answered || said.contains("System is booting up")).then_some(reason))
    }

    fn command(&self, more: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        for (option, value) in &self.options {
            ssh.arg("-o").arg(format!("{option}={value}"));
        }
        ssh.args(more).args(["-l", &self.user, "--", &self.host]).kill_on_drop(true);
        ssh
    }

    /// Returns the command that runs a program as root.
    pub(super) fn as_root(&self, words: &[String]) -> Command {
        let sudo = ["sudo", "-n"].into_iter().filter(|_| self.user != "root").map(str::to_owned);
        let mut ssh = self.command(&["-T"]);
        ssh.arg(sudo.chain(words.iter().map(|word| quoted(word))).collect::<Vec<_>>().join(" "));
        ssh
    }

    /// Replaces this process with OpenSSH.
    pub(super) fn interact(&self, words: &[String]) -> Result<u8, Failure> {
        hand_over(self.command(&[]).args(words).as_std_mut()).map(exit_code).map_err(not_started)
    }
}

fn options(session: &Session, system: &Object, spec: &SystemSpec) -> Result<Vec<(&'static str, String)>, Failure> {
    let (name, directory) = (&system.name, directory()?);
    let file = |path: PathBuf| format!("\"{}\"", path.display().to_string().replace('%', "%%"));
    // A rebuilt system has another boot volume, and new host keys.
    let volume = spec.first_disk().and_then(|(_name, disk)| disk.volume.as_ref()).map(|volume| format!(".{volume}"));
    let mut options = vec![
        ("HostKeyAlias", format!("{}{}", system.uid, volume.unwrap_or_default())),
        ("UserKnownHostsFile", file(directory.join("known_hosts"))),
        ("StrictHostKeyChecking", "accept-new".to_owned()),
        ("LogLevel", "ERROR".to_owned()),
    ];
    let keys =
        guest_login::key_files().into_iter().map(|public| public.with_extension("")).chain([directory.join(KEY_FILE)]);
    options.extend(keys.filter(|key| key.exists()).map(|key| ("IdentityFile", file(key))));
    if spec.nics.is_empty() {
        return Err(Failure::precondition(format!(
            "{name} has no network; to give it one: acpctl set {name} --nic default"
        )));
    }
    let program =
        std::env::current_exe().map_err(|error| Failure::internal(format!("cannot find this program: {error}")))?;
    let tunnel = ["tunnel".to_owned(), system.uid.to_string(), "22".to_owned()];
    let words = [program.display().to_string()].into_iter().chain(session.options().iter().cloned()).chain(tunnel);
    let quote = |word: String| if cfg!(windows) { format!("\"{word}\"") } else { quoted(&word) };
    options.push(("ProxyCommand", words.map(|word| quote(word).replace('%', "%%")).collect::<Vec<_>>().join(" ")));
    Ok(options)
}
