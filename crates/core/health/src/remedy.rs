//! Remedies: commands that fix or examine a problem, and the equivalent HTTP calls.

use std::collections::BTreeSet;

use acp_base::Name;
use acp_wire_api::monitor::Step;
use acp_wire_model::{Kind, repository::NO_BACKUP};

fn step(command: String, path: &str) -> Step {
    Step { command: format!("acpctl {command}"), host: None, post: Some(format!("/v1/{path}")) }
}

pub(crate) fn start_system(name: &str) -> Step {
    step(format!("system start {name}"), &format!("systems/{name}/start"))
}

/// Command that trusts a guest's interface. There is no button for it, because only somebody who knows the guest can
/// decide this.
pub(crate) fn trust(system: &str, nic: &Name) -> Step {
    Step { command: format!("acpctl system set {system} --nic {nic},trusted=yes"), host: None, post: None }
}

pub(crate) fn service(node: &Name, verb: &str, unit: &str) -> Step {
    step(format!("--node {node} service {verb} {unit}"), &format!("nodes/{node}/services/{unit}/{verb}"))
}

/// Command that prints the console log of a virtual machine or the output of a container.
pub(crate) fn system_log(name: &str) -> Step {
    Step { command: format!("acpctl system log {name}"), host: None, post: None }
}

/// Command that prints the log of a pipeline's program.
pub(crate) fn pipeline_log(name: &str) -> Step {
    Step { command: format!("acpctl pipeline log {name}"), host: None, post: None }
}

/// Command that deletes a volume. There is no button for it, because the data is lost.
pub(crate) fn delete_volume(node: &Name, volume: &str) -> Step {
    Step { command: format!("acpctl --node {node} volume delete {volume}"), host: None, post: None }
}

/// Command that backs up a system now.
pub(crate) fn back_up(repository: &str, system: &str) -> Step {
    step(format!("backup create {repository}/{system}"), &format!("backups/{repository}/{system}/create"))
}

/// Command that updates a replica now.
pub(crate) fn sync_replica(node: &str, system: &str) -> Step {
    step(format!("replica sync {node}/{system}"), &format!("replicas/{node}/{system}/sync"))
}

/// Command that adds a node to a schedule of replicas. The operator has to choose the node.
pub(crate) fn add_replica_node(schedule: &str, nodes: &str) -> Step {
    Step { command: format!("acpctl schedule set {schedule} --replicate {nodes},NODE"), host: None, post: None }
}

/// Command that changes the systems of a schedule. There is no button for it, because backups need space.
pub(crate) fn protect(schedule: &str, systems: &str) -> Step {
    Step { command: format!("acpctl schedule set {schedule} --systems '{systems}'"), host: None, post: None }
}

/// Command that creates a schedule of daily backups. There is no button for it, because backups need space.
pub(crate) fn add_schedule(schedule: &str, systems: &str, repository: &str) -> Step {
    let command = format!("acpctl schedule create {schedule} --systems '{systems}' --backup {repository}");
    Step { command, host: None, post: None }
}

/// Command that declares that an object needs no backup. There is no button for it, because its data can be lost.
pub(crate) fn accept_no_backup(kind: Kind, name: &str) -> Step {
    Step { command: format!("acpctl {kind} set {name} --tag {NO_BACKUP}"), host: None, post: None }
}

/// Command that saves the configuration of the cluster.
pub(crate) fn save_configuration() -> Step {
    Step { command: "acpctl cluster backup FILE".to_owned(), host: None, post: None }
}

/// Command that exports the key of a repository.
pub(crate) fn export_key(repository: &str) -> Step {
    Step { command: format!("acpctl repository key {repository} > {repository}.key"), host: None, post: None }
}

/// Command that lists the roles, to choose a node.
pub(crate) fn roles() -> Step {
    Step { command: "acpctl role list".to_owned(), host: None, post: None }
}

/// Command that sets the units of a role.
pub(crate) fn set_units(role: &Name, units: &BTreeSet<&str>) -> Step {
    let units: Vec<&str> = units.iter().copied().collect();
    Step { command: format!("acpctl role set {role} --units {}", units.join(",")), host: None, post: None }
}

/// Command that prints the log of a service, which has more details than its status.
pub(crate) fn service_log(node: &Name, unit: &str) -> Step {
    Step { command: format!("acpctl --node {node} service log {unit}"), host: None, post: None }
}

/// Command that lists the volumes of a pool, to find some to delete or move.
pub(crate) fn volumes(node: &Name, pool: &str) -> Step {
    Step { command: format!("acpctl --node {node} volume list --where pool={pool}"), host: None, post: None }
}

/// Command that lists the systems of a node, to find some to move or to give less memory.
pub(crate) fn systems(node: &Name) -> Step {
    Step { command: format!("acpctl system list --where node={node}"), host: None, post: None }
}

pub(crate) fn park(node: &Name) -> Step {
    step(format!("node park {node}"), &format!("nodes/{node}/park"))
}

pub(crate) fn undrain(node: &Name) -> Step {
    step(format!("node undrain {node}"), &format!("nodes/{node}/undrain"))
}

pub(crate) fn resume_upgrade() -> Step {
    step("upgrade resume".to_owned(), "upgrade/resume")
}

pub(crate) fn plan_host_upgrade() -> Step {
    Step { command: "acpctl upgrade plan --keep-version --host --reboot needed".to_owned(), host: None, post: None }
}

pub(crate) fn move_system(system: &str) -> Step {
    Step { command: format!("acpctl system move {system}"), host: None, post: None }
}

/// Command that lists the nodes that can run a system.
pub(crate) fn reason(system: &str) -> Step {
    Step { command: format!("acpctl why {system}"), host: None, post: None }
}

pub(crate) fn skip_upgrade(node: &Name) -> Step {
    Step { command: format!("acpctl upgrade skip {node}"), host: None, post: None }
}

pub(crate) fn undo(index: u64) -> Step {
    step(format!("--yes event undo {index}"), &format!("events/{index}/undo"))
}

pub(crate) fn quorum() -> Step {
    Step { command: "acpctl hub status".to_owned(), host: None, post: None }
}

/// Command that sets the nodes of a role.
pub(crate) fn set_role<'a>(role: &Name, nodes: impl Iterator<Item = &'a Name>) -> Step {
    let nodes: Vec<&str> = nodes.map(Name::as_str).collect();
    Step { command: format!("acpctl role set {role} --nodes {}", nodes.join(",")), host: None, post: None }
}

/// Command that renews the membership of a node that the others refuse. It keeps its systems, gets a new certificate
/// and prompts for the token.
pub(crate) fn rejoin(node: &Name, member: &str) -> Step {
    let command = format!("acpctl node rejoin {member} --token-file - # of acpctl node token create on another node");
    Step { command, host: Some(node.clone()), post: None }
}

/// Command that lists the largest directories on the file system of this directory.
pub(crate) fn largest(node: &Name, directory: &str) -> Step {
    let command = format!("du -xahd3 $(findmnt -no TARGET -T {directory}) | sort -h | tail");
    Step { command, host: Some(node.clone()), post: None }
}

/// Command that lets the traffic of guests pass the firewall of a host, as its network service has reported it.
pub(crate) fn allow_guests(node: &Name, command: &str) -> Step {
    Step { command: command.to_owned(), host: Some(node.clone()), post: None }
}

/// Command that corrects the clock with chrony or systemd-timesyncd. ACP does not set clocks itself.
pub(crate) fn set_clock(node: &Name) -> Step {
    let command = "chronyc makestep || systemctl restart systemd-timesyncd".to_owned();
    Step { command, host: Some(node.clone()), post: None }
}

/// Command that starts the agent. It must run on the host, because the node is unreachable without its agent.
pub(crate) fn start_agent(node: &Name) -> Step {
    Step { command: "acpctl service start agent".to_owned(), host: Some(node.clone()), post: None }
}

/// Command that restarts the framework. Units and guests keep running.
pub(crate) fn reload(node: &Name) -> Step {
    Step { command: "systemctl reload acp".to_owned(), host: Some(node.clone()), post: None }
}

/// Command that shows the packet loss between the nodes.
pub(crate) fn ways() -> Step {
    Step { command: "acpctl network doctor".to_owned(), host: None, post: None }
}

/// Command that an operator has specified in a rule, if any.
pub(crate) fn of_operators(command: &str) -> Vec<Step> {
    let given = (!command.is_empty()).then(|| Step { command: command.to_owned(), host: None, post: None });
    given.into_iter().collect()
}

/// Returns one example of each remedy. Tests of the command line and of the HTTP API check them.
pub fn examples() -> Vec<Step> {
    let node: Name = "n3".parse().expect("a name");
    vec![
        start_system("web"),
        reason("web"),
        service(&node, "start", "storage"),
        service(&node, "restart", "storage"),
        service_log(&node, "storage"),
        volumes(&node, "bulk"),
        systems(&node),
        park(&node),
        undo(17),
        quorum(),
        set_role(&node, [&node].into_iter()),
        rejoin(&node, "10.0.0.1:9932"),
        largest(&node, "/var/lib/acp/cluster"),
        set_clock(&node),
        start_agent(&node),
        ways(),
        reload(&node),
        trust("web", &node),
        system_log("web"),
        pipeline_log("eth"),
        delete_volume(&node, "bulk/web-root"),
        roles(),
        set_units(&node, &["dns", "ingress"].into()),
        back_up("nas", "web"),
        protect("nightly", "db-*,web"),
        sync_replica("n2", "web"),
        add_replica_node("dr", "n2"),
        export_key("nas"),
    ]
}
