//! Fake agent, and the DHCP servers in the fake framework.

use std::{
    collections::BTreeMap,
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command},
    sync::Arc,
};

use acp_base::{Mutex, Uid};
use acp_dev_fakes::{ClusterStandIn, FrameworkStandIn, only};
use acp_io_daemon::{Context, Router, wall_now};
use acp_wire_api::agent;
use acp_wire_model::unit::UnitState;
use serde_json::json;

/// ID of the node whose daemon is tested.
pub(crate) const HERE: Uid = ClusterStandIn::NODE;

/// The agent, which knows the members.
pub(crate) struct FakeAgent;

impl FakeAgent {
    pub(crate) fn start(directory: &Path, members: &[(Uid, &str)]) -> Context {
        let context = Context::for_test("agent", directory, vec![only::<agent::ListMembers>(agent::interface())]);
        let member = |(uid, address): &(Uid, &str)| {
            let name = uid.simple().to_string();
            let member = json!({ "uid": uid, "name": name, "address": address, "fingerprint": "", "controller": true, "joined_ms": 1 });
            serde_json::from_value(member).expect("a member")
        };
        let nodes: Vec<_> = members.iter().map(member).collect();
        let reply = agent::ListMembersReply { nodes, revision: 1, epoch: String::new(), age_ms: None };
        let mut router = Router::new();
        router.once::<agent::ListMembers, _, _>(move |_call| std::future::ready(Ok(reply.clone())));
        drop(context.serve(router).expect("the socket is free"));
        context
    }
}

/// The framework with the units of DHCP servers. It can run real dnsmasq processes.
pub(crate) struct Framework {
    units: FrameworkStandIn,
    /// Processes by the label of the call that removes their unit; `None` while no programs are run.
    processes: Arc<Mutex<Option<BTreeMap<String, Process>>>>,
}

/// Process that is killed when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// State of a unit for tests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct UnitView {
    pub(crate) arguments: Vec<String>,
    /// ID, which is different for each created unit.
    pub(crate) uid: Uid,
}

impl Framework {
    pub(crate) fn start(directory: &Path) -> Self {
        let processes = Arc::new(Mutex::new(None::<BTreeMap<String, Process>>));
        let (started, removed) = (Arc::clone(&processes), Arc::clone(&processes));
        let units = FrameworkStandIn::start(directory, move |request| {
            assert_eq!(request.template, "dnsmasq");
            let label = format!("RemoveUnit dnsmasq@{}", request.instance);
            started.lock().as_mut()?.insert(label, Process(dnsmasq(&request.arguments)));
            None
        });
        units.intercept(move |label| {
            drop(removed.lock().as_mut().and_then(|processes| processes.remove(&label)));
            std::future::ready(Ok(()))
        });
        Self { units, processes }
    }

    /// Runs real programs for units from now on.
    pub(crate) fn run_programs(&self) {
        self.processes.lock().get_or_insert_default();
    }

    pub(crate) fn unit(&self, network: Uid) -> Option<UnitView> {
        let (unit, request) = self.units.unit(&format!("dnsmasq@{}", network.simple()))?;
        Some(UnitView { arguments: request.arguments, uid: unit.uid })
    }

    /// Keeps all units in this state from now on, whatever is requested.
    pub(crate) fn keep_in(&self, state: UnitState) {
        self.units.adjust(move |unit| unit.status.state = state);
    }

    /// Moves the start times of all units into the future, as if the clock had been set back.
    pub(crate) fn age_units(&self) {
        for name in self.units.units().keys() {
            self.units.change(name, |unit| unit.status.since_ms = wall_now().0 + 3_600_000);
        }
    }

    /// Loses all units.
    pub(crate) fn lose_units(&self) {
        self.units.units().keys().for_each(|name| drop(self.units.remove(name)));
    }
}

/// Runs dnsmasq as its template does: as an unprivileged user with three capabilities.
fn dnsmasq(arguments: &[String]) -> Child {
    const CAPABILITIES: &str = "+net_admin,+net_raw,+net_bind_service";
    let mut command = Command::new("setpriv");
    command
        .args(["--reuid=61006", "--regid=61006", "--clear-groups", "--no-new-privs", "--pdeathsig=KILL"])
        .args(["--inh-caps", "--ambient-caps", "--bounding-set"].map(|set| format!("{set}=-all,{CAPABILITIES}")))
        .args(["dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null"])
        .args(arguments)
        .process_group(0);
    command.spawn().expect("util-linux is installed")
}
