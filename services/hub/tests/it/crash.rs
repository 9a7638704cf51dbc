//! Tests that kill the process between any two effects and repeat the request: no confirmed change is lost, and nothing
//! prevents the second attempt.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use acp_base::{Code, Failure};
use acp_dev_wait::wait_for;
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{
    Method,
    hub::{self as api, BootstrapRequest, CreateTokenRequest, InitClusterRequest, JoinRequest},
};

use crate::{
    node::{LIMIT, directory, secret, valid},
    peer::{Peer, certificate},
};

/// A hub in its own process. It is restarted after it was killed.
struct Process<'a> {
    directory: &'a Path,
    child: Child,
    deaths: u32,
}

impl<'a> Process<'a> {
    fn start(directory: &'a Path) -> Self {
        fs::create_dir_all(directory.join("failpoints")).expect("made");
        Self { directory, child: Self::spawn(directory), deaths: 0 }
    }

    fn spawn(directory: &Path) -> Child {
        let mut command = Command::new(env!("CARGO_BIN_EXE_acp-hub"));
        for option in ["--run-dir", "--state-dir", "--log-dir", "--config-dir"] {
            command.arg(option).arg(directory);
        }
        command.args(["--node", "n1"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts")
    }

    fn service(&self) -> ServiceClient {
        Client::new(self.directory).own("hub").deadline(LIMIT)
    }

    /// Calls the hub. If the process is killed meanwhile, restarts it and repeats the call.
    async fn call<M: Method>(&mut self, request: M::Request) -> Result<M::Reply, Failure>
    where
        M::Request: Clone,
    {
        let failure = match self.service().call::<M>(request.clone()).await {
            Err(failure) if failure.code == Code::Unavailable => failure,
            answered => return answered,
        };
        wait_for("the process to end", LIMIT, || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?} after {failure}")),
        })
        .expect("it was killed");
        self.deaths += 1;
        self.child = Self::spawn(self.directory);
        self.service().call::<M>(request).await
    }
}

impl Drop for Process<'_> {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("it can be killed");
    }
}

/// Creates a cluster, and lets a node join and leave.
async fn live(process: &mut Process<'_>) {
    let (first, second) = (Peer::new("n1", 1), Peer { root_key_hash: Some("ab".repeat(32)), ..Peer::new("n2", 2) });
    let found = BootstrapRequest { node: first.uid, name: valid("n1"), image: None };
    process.call::<api::Bootstrap>(found).await.expect("a log");
    let init = InitClusterRequest { cluster: valid("prod"), node: first.presents() };
    let made = process.call::<api::InitCluster>(init).await.expect("a cluster");
    assert_eq!(certificate(&made.certificate).identity.cluster, made.directory.cluster.uid);
    let token = CreateTokenRequest { lifetime_ms: None, uses: Some(1), no_root_key: false };
    let token = process.call::<api::CreateToken>(token).await.expect("a token").secret;
    let join = JoinRequest { token: secret(&token), node: second.presents() };
    let joined = process.call::<api::Join>(join).await.expect("it joins");
    assert_eq!((joined.directory.nodes.len(), joined.directory.keys.len()), (2, 1));
    assert_eq!(joined.directory.authority, made.directory.authority);
    match process.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n2"), force: false }).await {
        Err(failure) if failure.code == Code::NotFound && process.deaths > 0 => {}
        removed => drop(removed.expect("it is a member")),
    }
    let nodes = process.call::<api::ListNodes>(api::NodeFilter::default()).await.expect("a list").nodes;
    assert_eq!(nodes.iter().map(|node| node.node.name.as_str()).collect::<Vec<_>>(), ["n1"]);
    let directory =
        process.call::<api::WatchDirectory>(api::WatchDirectoryRequest { known: None, epoch: String::new() }).await;
    let directory = directory.expect("there is a cluster").directory.expect("it comes first");
    assert_eq!((directory.revision, directory.removed, directory.keys), (4, vec![second.uid], Vec::new()));
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn hub_recovers_from_a_crash_at_any_step_without_data_loss() {
    // In a slow run, the leader also logs verdicts on the members.
    let trace = async || {
        let directory = directory();
        let mut process = Process::start(directory.path());
        fs::write(directory.path().join("failpoints/trace"), "").expect("written");
        live(&mut process).await;
        let trace = fs::read_to_string(directory.path().join("failpoints/trace")).expect("a trace");
        acp_dev_wait::seen(trace, |trace| trace.lines().count() == 15)
    };
    let what = "two steps for the record, two each for six batches, and one for the authority";
    let steps = acp_dev_wait::wait_for_async(what, LIMIT, trace).await.expect("these are its steps");
    let steps: Vec<&str> = steps.lines().collect();
    for (index, step) in steps.iter().enumerate() {
        let pass = steps[..=index].iter().filter(|earlier| *earlier == step).count();
        let directory = directory();
        let mut process = Process::start(directory.path());
        fs::write(directory.path().join("failpoints").join(step), format!("kill {pass}")).expect("written");
        live(&mut process).await;
        assert_eq!(process.deaths, 1, "{step}, the {pass}. time");
    }
}
