//! The comparison: a QEMU guest that migrates to another process over a TLS connection between two nodes, without ACP.

use std::{fs, net::SocketAddr, os::unix::net::UnixListener, time::Duration};

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result};
use serde_json::json;

use super::MOVE_LIMIT;
use crate::{
    bare_tls::{Certificates, Server},
    block_on,
    by_hand::{ByHand, QemuProcess},
    cluster::Cluster,
};

const NAME: &str = "by-hand";
const PORT: u16 = 7_001;

/// Two QEMU processes in the namespaces of two nodes, one of which runs the guest.
pub(super) struct Raw<'a> {
    cluster: &'a Cluster,
    sides: [ByHand; 2],
    certificates: Certificates,
    server: Server,
    now: QemuProcess,
    at: usize,
}

impl<'a> Raw<'a> {
    /// Starts the processes with the arguments and the image of our system.
    pub(super) fn start(cluster: &'a Cluster) -> Result<Self> {
        cluster.run(1, &["system", "create", NAME, "--on", "n1", "--image", "demo", "--network", "default"])?;
        cluster.run(1, &["system", "start", NAME])?;
        let shown = objects::find(&cluster.member(1)?.layout, "system", NAME)?.context("cannot find the system")?;
        let uid = shown["uid"].as_str().context("a system has a uid")?.replace('-', "");
        let pid = cluster.process(1, &format!("qemu@{uid}"))?.pid;
        let side = |number: usize| {
            let directory = cluster.dir().join(format!("by-hand-{number}"));
            fs::create_dir_all(&directory)?;
            ByHand::like(pid, &directory).map(ByHand::running_at_once)
        };
        let sides = [side(1)?, side(2)?];
        cluster.run(1, &["--yes", "system", "stop", "--force", NAME])?;
        let certificates = Certificates::make(&cluster.dir().join("certificates"))?;
        let far = cluster.member(2)?;
        let server = Server::start(&certificates, &far.layout.namespace(), SocketAddr::from((far.address(), PORT)))?;
        let now = cluster.member(1)?.layout.namespace().run(|| sides[0].spawn(&[]))?;
        let console = sides[0].console().context("its console is kept")?;
        wait_for("the guest to greet", MOVE_LIMIT, || {
            let said = fs::read(console).map_err(|error| error.to_string())?;
            let said = String::from_utf8_lossy(&said).into_owned();
            if said.contains("Welcome to ACP") { Ok(()) } else { Err(said) }
        })?;
        Ok(Self { cluster, sides, certificates, server, now, at: 0 })
    }

    /// Migrates the guest to the other process. Returns the pause between the events of both processes.
    pub(super) fn pause(&mut self) -> Result<Duration> {
        let next = 1 - self.at;
        let (near, far) = (self.cluster.dir().join("near.sock"), self.certificates.beside());
        for socket in [&near, &far] {
            // The socket does not exist the first time.
            drop(fs::remove_file(socket));
        }
        let incoming = format!("unix:{}", far.display());
        let spawn = || self.sides[next].spawn(&["-incoming", &incoming]);
        let mut there = self.cluster.member(next + 1)?.layout.namespace().run(spawn)?;
        let listener = UnixListener::bind(&near).context("cannot listen for QEMU")?;
        self.now.monitor.execute("migrate", json!({ "uri": format!("unix:{}", near.display()) }))?;
        let (from, _address) = listener.accept()?;
        from.set_nonblocking(true)?;
        let server = &self.server;
        self.cluster
            .member(1)?
            .layout
            .namespace()
            .run(|| block_on(async { server.forward_connection(tokio::net::UnixStream::from_std(from)?).await }))?;
        let stood = self.now.monitor.wait_for_event("STOP")?;
        let ran = there.monitor.wait_for_event("RESUME")?;
        (self.now, self.at) = (there, next);
        Ok(ran.saturating_sub(stood))
    }
}
