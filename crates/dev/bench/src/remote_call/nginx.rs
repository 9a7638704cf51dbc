//! Runs nginx in place of the agents: one beside the caller, one beside the daemon, with mutual TLS 1.3 between them.
//!
//! Nginx forwards the same call to the same daemon. Its stream module opens a new TLS connection for each connection
//! of the caller.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_dev_lab::Member;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result};

use crate::{
    bare_tls::{Certificates, NAME},
    programs::{ChildProcess, Peers},
};

/// Time limit for nginx to listen.
const LISTEN_LIMIT: Duration = Duration::from_secs(10);
/// Paths of the program and its stream module in the Debian packages.
const PROGRAM: &str = "usr/sbin/nginx";
const MODULE: &str = "usr/lib/nginx/modules/ngx_stream_module.so";

/// Both running nginx processes.
pub(super) struct Nginx {
    run_dir: PathBuf,
    _near: ChildProcess,
    _far: ChildProcess,
}

impl Nginx {
    pub(super) fn start(
        peers: &Peers,
        certificates: &Certificates,
        dir: &Path,
        near: &Member,
        far: &Member,
        port: u16,
        noun: &str,
    ) -> Result<Self> {
        let run_dir = dir.join("nginx");
        std::fs::create_dir_all(&run_dir)?;
        let address = SocketAddr::from((far.address(), port));
        let socket = run_dir.join(format!("{noun}.sock"));
        let (authority, certificate, key) = (certificates.authority(), certificates.certificate(), certificates.key());
        let (authority, certificate, key) = (authority.display(), certificate.display(), key.display());
        let far_server = format!(
            "listen {address} ssl; ssl_protocols TLSv1.3; ssl_certificate {certificate}; ssl_certificate_key {key}; \
             ssl_client_certificate {authority}; ssl_verify_client on; proxy_pass unix:{};",
            far.layout.socket(noun).display()
        );
        let near_server = format!(
            "listen unix:{}; proxy_pass {address}; proxy_ssl on; proxy_ssl_protocols TLSv1.3; proxy_ssl_name {NAME}; \
             proxy_ssl_certificate {certificate}; proxy_ssl_certificate_key {key}; proxy_ssl_verify on; \
             proxy_ssl_trusted_certificate {authority};",
            socket.display()
        );
        let far_process = start(peers, &run_dir.join("far"), far, &far_server)?;
        let near_process = start(peers, &run_dir.join("near"), near, &near_server)?;
        wait_for("nginx", LISTEN_LIMIT, || {
            if !socket.exists() {
                return Err("its socket does not exist".to_owned());
            }
            let listening =
                || std::net::TcpStream::connect(address).map(drop).context("the remote nginx does not listen");
            near.layout.namespace().run(listening).map_err(|error| format!("{error:#}"))
        })?;
        Ok(Self { run_dir, _near: near_process, _far: far_process })
    }

    /// Returns the directory of the socket that leads to the daemon.
    pub(super) fn run_dir(&self) -> &Path {
        &self.run_dir
    }
}

/// Starts a single nginx process in a node's network. It runs as root, because the daemon only answers root.
fn start(peers: &Peers, dir: &Path, member: &Member, server: &str) -> Result<ChildProcess> {
    std::fs::create_dir_all(dir)?;
    let configuration = format!(
        "user root; daemon off; master_process off; pid {0}/pid; error_log {0}/log; load_module {1};\n\
         events {{}}\nstream {{ server {{ {server} }} }}\n",
        dir.display(),
        peers.file(MODULE)?.display()
    );
    let file = dir.join("nginx.conf");
    std::fs::write(&file, configuration)?;
    let mut command = peers.command(PROGRAM)?;
    command.arg("-p").arg(dir).arg("-e").arg(dir.join("log")).arg("-c").arg(&file);
    member.layout.namespace().run(|| ChildProcess::start(&mut command))
}
