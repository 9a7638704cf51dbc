//! Runs Debian's etcd and LXD in the node's network namespace, and removes all traces afterwards.

use std::{
    fs::File,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use acp_dev_testkit::{namespace::Namespace, wait_for};
use anyhow::Result;

use crate::{
    block_on,
    http::{HttpRequest, ServerAddress},
    programs::{ChildProcess, Peers},
};

/// Time limit for the first answer after a start. LXD loads its database and checks the kernel's features first.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Addresses for clients and for other members, of which there are none.
const ETCD: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2_379);
const ETCD_PEERS: &str = "http://127.0.0.1:2380";
/// The key `key`, and three bytes of a value, in Base64.
const KEY: &str = "a2V5";
const THREE_BYTES: &str = "YWFh";

/// An etcd cluster with a single member.
pub(super) struct Etcd {
    _process: ChildProcess,
}

impl Etcd {
    /// Starts etcd with one key, whose value makes an answer about this long.
    pub(super) fn start(peers: &Peers, namespace: &Namespace, dir: &Path, answer_bytes: usize) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        let client = format!("http://{ETCD}");
        let mut command = peers.command("usr/bin/etcd")?;
        command.arg("--data-dir").arg(dir.join("data"));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", ETCD_PEERS, "--initial-advertise-peer-urls", ETCD_PEERS]);
        command.args(["--initial-cluster", &format!("default={ETCD_PEERS}"), "--logger", "zap"]);
        let process = start(command, namespace, dir)?;
        let value = THREE_BYTES.repeat(answer_bytes / THREE_BYTES.len());
        let put = HttpRequest::post(
            ServerAddress::Tcp(ETCD),
            "/v3/kv/put",
            &format!(r#"{{"key":"{KEY}","value":"{value}"}}"#),
        );
        wait_answer("etcd", namespace, &put)?;
        Ok(Self { _process: process })
    }

    pub(super) fn question(&self) -> HttpRequest {
        HttpRequest::post(ServerAddress::Tcp(ETCD), "/v3/kv/range", &format!(r#"{{"key":"{KEY}"}}"#))
    }
}

/// LXD without any configuration.
pub(super) struct Lxd {
    socket: PathBuf,
    _process: ChildProcess,
}

impl Lxd {
    /// Starts LXD with a private mount namespace, so that its mounts end with it.
    pub(super) fn start(peers: &Peers, namespace: &Namespace, dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        let program = peers.command("usr/bin/lxd")?;
        let mut command = Command::new("unshare");
        command.arg("--mount").arg(program.get_program()).env("LXD_DIR", dir);
        command.envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let this = Self { socket: dir.join("unix.socket"), _process: start(command, namespace, dir)? };
        wait_answer("LXD", namespace, &this.question())?;
        Ok(this)
    }

    /// The request of `lxc query /1.0/profiles/default`.
    pub(super) fn question(&self) -> HttpRequest {
        HttpRequest::get(ServerAddress::Unix(self.socket.clone()), "/1.0/profiles/default", "")
    }
}

/// Starts a program in a namespace, with its output in a file.
fn start(mut command: Command, namespace: &Namespace, dir: &Path) -> Result<ChildProcess> {
    let log = File::create(dir.join("log"))?;
    command.stdout(log.try_clone()?).stderr(log);
    namespace.run(|| ChildProcess::start(&mut command))
}

fn wait_answer(who: &str, namespace: &Namespace, question: &HttpRequest) -> Result<()> {
    wait_for(&format!("{who} to answer"), START_LIMIT, || {
        namespace.run(|| block_on(question.ask())).map(drop).map_err(|error| format!("{error:#}"))
    })
}
