//! Runs OpenSSH with `acpctl tunnel` as its proxy, so that it reaches a guest behind NAT from any machine.

use std::{
    fs, io,
    os::unix::{
        fs::DirBuilderExt,
        process::{CommandExt, ExitStatusExt},
    },
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use acp_base::{Code, Failure, Name};
use acp_wire_model::{
    Kind, Object,
    system::{SystemSpec, SystemState, SystemStatus},
};
use tokio::{process::Command, time::Instant};

use crate::{
    args::{SshArgs, quoted},
    commands::guest_login,
    contexts,
    output::now_ms,
    progress::Progress,
    session::Session,
};

/// Time after its start in which a guest may still be booting. Under emulation, that takes minutes.
const BOOT_TIME: Duration = Duration::from_secs(300);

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
    /// Options of OpenSSH with their values.
    options: Vec<(&'static str, String)>,
}

pub(crate) async fn run(session: &mut Session, SshArgs { target, config, command }: SshArgs) -> Result<u8, Failure> {
    let (user, name) = target.rsplit_once('@').map_or((None, target.as_str()), |(user, name)| (Some(user), name));
    let name: Name = name.parse().map_err(|error| Failure::invalid(format!("{name:?}: {error}")))?;
    let (system, _spec) = super::find(session, &name).await?;
    let login = Login::wait(session, &system, user).await?;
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

/// Returns an exit status as a shell reports it.
pub(super) fn status(status: ExitStatus) -> u8 {
    u8::try_from(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())).unwrap_or(u8::MAX)
}

/// Returns the public key next to the contexts. It is created if it is missing.
pub(crate) async fn own_key() -> Result<String, Failure> {
    let (directory, public) = (directory()?, format!("{KEY_FILE}.pub"));
    let failed =
        |error: io::Error| Failure::precondition(format!("cannot create a key in {}: {error}", directory.display()));
    // Several commands may need the first key at the same time.
    let lock = fs::File::open(&directory).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if !directory.join(&public).exists() {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", "acpctl", "-f"]).arg(directory.join(KEY_FILE));
        keygen.stdin(Stdio::null()).output().await.map_err(not_started)?;
    }
    fs::read_to_string(directory.join(public)).map(|key| key.trim().to_owned()).map_err(failed)
}

impl Login {
    /// Finds the way to a running guest, and waits until it has booted.
    pub(super) async fn wait(session: &Session, system: &Object, user: Option<&str>) -> Result<Self, Failure> {
        let (name, spec) = (&system.name, super::spec_of(system)?);
        let status = system
            .status_as::<SystemStatus>()
            .filter(|status| matches!(status.state, SystemState::Running | SystemState::Starting));
        let off = || Failure::precondition(format!("system {name} is not running; to start it: acpctl start {name}"));
        let since_ms = status.ok_or_else(off)?.since_ms;
        // The file has the user, and the start of the guest in which a login has worked.
        let memo = directory()?.join(format!("{}.login", system.uid));
        let known = fs::read_to_string(&memo).unwrap_or_default();
        let (known_user, known_run) = known.trim().split_once(' ').unwrap_or_default();
        let of_image = match spec.image().filter(|_| user.is_none()) {
            Some(image) => session
                .get(Kind::Image, image.as_str())
                .await
                .ok()
                .and_then(|image| Some(image.spec["template"]["login"].as_str()?.to_owned())),
            None => None,
        };
        let chosen = user
            .map(str::to_owned)
            .or(of_image)
            .or_else(|| Some(known_user.to_owned()).filter(|user| !user.is_empty()));
        let (is_chosen, options) = (chosen.is_some(), options(session, system, &spec).await?);
        let mut login = Self { host: name.clone(), user: chosen.unwrap_or_else(|| "root".to_owned()), options };
        let booting = session
            .timeout()
            .unwrap_or(BOOT_TIME.saturating_sub(Duration::from_millis(now_ms().saturating_sub(since_ms))));
        if is_chosen && known_run == since_ms.to_string() {
            return Ok(login);
        }
        let until = Instant::now() + if super::has_ssh_key(&spec) { booting } else { Duration::ZERO };
        let (progress, mut pause) = (Progress::new(), acp_io_rpc::Backoff::new(BOOT_PAUSE, BOOT_PAUSE));
        while let Some(reason) = login.probe(is_chosen).await? {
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
            drop(fs::write(memo, format!("{} {since_ms}\n", login.user)));
        }
        Ok(login)
    }

    /// Tries a login, and learns the user from the answer unless it `is_chosen`. Returns why the guest is not ready yet.
    async fn probe(&mut self, is_chosen: bool) -> Result<Option<String>, Failure> {
        let mut ssh = self.command(&["-o", "BatchMode=yes", "-o", "ConnectTimeout=20"]);
        let ended = ssh.arg("true").stdin(Stdio::null()).output().await.map_err(not_started)?;
        let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        let other =
            said.split_once(OTHER_USER).and_then(|(_before, rest)| rest.split('"').next()?.parse::<Name>().ok());
        if let Some(other) = other.filter(|other| !is_chosen && other.as_str() != self.user) {
            self.user = other.to_string();
            return Box::pin(self.probe(true)).await;
        }
        // OpenSSH itself explains a refused key, and can ask for a passphrase.
        let has_answered = ended.status.code() != Some(255)
            || ["Permission denied", "HOST IDENTIFICATION"].iter().any(|text| said.contains(text));
        let reason =
            said.lines().next().unwrap_or_default().trim_start_matches("error: ").replace(char::is_control, "");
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
        Err(not_started(self.command(&[]).args(words).as_std_mut().exec()))
    }
}

async fn options(
    session: &Session,
    system: &Object,
    spec: &SystemSpec,
) -> Result<Vec<(&'static str, String)>, Failure> {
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
    let mut direct = None;
    for (network, address) in spec.nics.0.values().filter_map(|nic| nic.network.as_ref().zip(nic.address.as_ref())) {
        if session.get(Kind::Network, network.as_str()).await?.spec["address"].is_string() {
            let program = std::env::current_exe()
                .map_err(|error| Failure::internal(format!("cannot find this program: {error}")))?;
            let tunnel = ["tunnel".to_owned(), system.uid.to_string(), "22".to_owned()];
            let words =
                [program.display().to_string()].into_iter().chain(session.options().iter().cloned()).chain(tunnel);
            options.push((
                "ProxyCommand",
                words.map(|word| quoted(&word).replace('%', "%%")).collect::<Vec<_>>().join(" "),
            ));
            return Ok(options);
        }
        direct = direct.or(address.parse::<std::net::Ipv4Addr>().ok());
    }
    let unknown = || {
        Failure::precondition(format!(
            "ACP knows no address of {name}; to give it one: acpctl set {name} --nic default"
        ))
    };
    options.push(("HostName", direct.ok_or_else(unknown)?.to_string()));
    Ok(options)
}
