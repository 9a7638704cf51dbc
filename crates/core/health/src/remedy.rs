//! The remedies of the rules.

use acp_wire_api::backup::RunScheduleRequest;
use acp_wire_model::repository::BackupKind;
use std::collections::BTreeSet;

use acp_base::{Name, Remedy, RemedyView, Risk, Uid};
pub(crate) use acp_wire_api::remedy::{start_system, system_log};
use acp_wire_api::{
    Empty,
    backup::{CreateBackup, CreateBackupRequest, ReplicaRequest, SyncReplica},
    cluster::{ResumeUpgrade, SkipUpgradeNode, SkipUpgradeNodeRequest, StartUpgrade, UndrainNode, UndrainNodeRequest},
    framework::{RestartUnit, StartUnit, UnitRequest},
    hub::{ExportKit, NodeRequest, Park, RoleRequest, RotateKey, SetRole},
    hypervisor::{MoveSystem, ShutdownSystem},
    network::{SetLink, SetLinkRequest},
    orchestrator::{RecoverPool, pool::RecoverPoolRequest},
    remedy::{Request, abandon_job, cancel_job, restart_system, resume_job, view},
    storage::DeleteVolume,
};
use acp_wire_model::{
    Kind,
    repository::{LOST_COPY, LOST_RESERVE, NO_BACKUP, second_copy_patch},
};
use serde_json::{Value, json};

/// Returns the remedies that a service may suggest for its own object. A report only selects among them, because it can
/// quote a guest.
pub(crate) fn candidates(kind: Kind, name: &str, node: &Name) -> Vec<Remedy> {
    match (kind, name.parse::<Name>(), name.parse::<Uid>()) {
        (Kind::Job, _, Ok(id)) => vec![resume_job(id), cancel_job(id), abandon_job(id)],
        (Kind::System, Ok(system), _) => {
            vec![start_system(&system), restart_system(&system), system_log(name), set_memory(name)]
        }
        (Kind::Service, ..) => {
            vec![start_service(node, name), restart_service(node, name), service_log(node, name), roles()]
        }
        (Kind::Pool, Ok(pool), _) => vec![recover_pool(&pool, node)],
        (Kind::Schedule, ..) => vec![protect(name, None)],
        (Kind::Pipeline, ..) => vec![start_pipeline(name)],
        (Kind::Ingress, ..) => vec![roles()],
        _ => Vec::new(),
    }
}

fn start_pipeline(name: &str) -> Remedy {
    let (path, command) = (format!("/pipelines/{name}/start"), format!("pipeline start {name}"));
    Request { operation: "startPipeline".to_owned(), method: "POST", path, body: Value::Null, command, inputs: &[] }
        .remedy("Try again", Risk::Safe)
}

fn set_memory(system: &str) -> Remedy {
    let request = Request::patch(Kind::System, system, json!({}), "--memory SIZE");
    Request { inputs: &["memory_bytes"], ..request }.remedy("Change memory", Risk::Safe)
}

pub(crate) fn compose_file(stack: &str) -> Remedy {
    view("Edit application", (Kind::Stack, Some(stack)), RemedyView::Compose, &format!("stack config {stack}"))
}

/// Trusts a guest's interface. Only somebody who knows the guest can decide this.
pub(crate) fn trust(system: &str, nic: &Name) -> Remedy {
    let patch = json!({ "nics": { nic.as_str(): { "trusted": true } } });
    Request::patch(Kind::System, system, patch, &format!("--nic {nic},trusted=yes"))
        .remedy("Trust interface", Risk::Disruptive)
}

/// Gives an interface a static address from the range of its network. The guest configures it at its next boot.
pub(crate) fn assign_address(system: &str, nic: &Name) -> Remedy {
    let patch = json!({ "nics": { nic.as_str(): { "address": "auto" } } });
    Request::patch(Kind::System, system, patch, &format!("--nic {nic},address=auto"))
        .remedy("Assign address", Risk::Disruptive)
}

/// Lets a guest use the address that it has.
pub(crate) fn release_address(system: &str, nic: &Name) -> Remedy {
    let patch = json!({ "nics": { nic.as_str(): { "address": "dhcp" } } });
    Request::patch(Kind::System, system, patch, &format!("--nic {nic},address=dhcp"))
        .remedy("Use DHCP", Risk::Disruptive)
}

pub(crate) fn links(node: &Name) -> Remedy {
    view("Show ports", (Kind::Node, Some(node.as_str())), RemedyView::Ports, &format!("node link list {node}"))
}

/// Applies the edited configuration of a card. It is rolled back if the host loses its connection.
pub(crate) fn copy_link_again(node: &Name, link: &str) -> Remedy {
    let request = Request::of::<SetLink>(&SetLinkRequest {
        link: link.to_owned(),
        copy_again: true,
        ..SetLinkRequest::default()
    });
    request
        .on(node)
        .with_command(format!("node link set {node} {link} --copy-again"))
        .remedy("Apply the edit", Risk::Disruptive)
}

pub(crate) fn load_kvm(node: &Name) -> Remedy {
    Remedy::host("Load KVM", Risk::Safe, Some(node), "modprobe kvm_intel || modprobe kvm_amd")
}

pub(crate) fn start_service(node: &Name, unit: &str) -> Remedy {
    Request::of::<StartUnit>(&UnitRequest { name: unit.to_owned() })
        .on(node)
        .remedy(&format!("Start {unit}"), Risk::Safe)
}

/// Restarts a service. Guests keep running.
pub(crate) fn restart_service(node: &Name, unit: &str) -> Remedy {
    Request::of::<RestartUnit>(&UnitRequest { name: unit.to_owned() })
        .on(node)
        .remedy(&format!("Restart {unit}"), Risk::Safe)
}

pub(crate) fn pipeline_log(name: &str) -> Remedy {
    view("Show log", (Kind::Pipeline, Some(name)), RemedyView::Log, &format!("pipeline log {name}"))
}

pub(crate) fn service_log(node: &Name, unit: &str) -> Remedy {
    let command = format!("--node {node} service log {unit}");
    Remedy { node: Some(node.clone()), ..view("Show log", (Kind::Service, Some(unit)), RemedyView::Log, &command) }
}

pub(crate) fn delete_volume(node: &Name, pool: &str, volume: &str) -> Remedy {
    let request = Request::with_inputs::<DeleteVolume>(&json!({ "pool": pool, "volume": volume }), &[]);
    request.on(node).remedy("Delete volume", Risk::Destructive)
}

pub(crate) fn back_up(repository: &str, kind: BackupKind, name: &str) -> Option<Remedy> {
    let (command, kind) = (
        format!("backup create {repository}/{}", kind.path(name)),
        Some(kind).filter(|kind| *kind != BackupKind::System),
    );
    let request = CreateBackupRequest {
        repository: repository.parse().ok()?,
        system: name.parse().ok()?,
        keep_ms: None,
        kind,
        snapshot: None,
    };
    Some(Request::of::<CreateBackup>(&request).with_command(command).remedy("Back up now", Risk::Safe))
}

pub(crate) fn run_schedule(name: &str, test: bool) -> Option<Remedy> {
    let request =
        Request::of::<acp_wire_api::orchestrator::RunSchedule>(&RunScheduleRequest { name: name.parse().ok()?, test });
    let (option, label) = if test { (" --test", "Back up and test now") } else { ("", "Back up now") };
    Some(request.with_command(format!("schedule run {name}{option}")).remedy(label, Risk::Safe))
}

pub(crate) fn sync_replica(node: &str, system: &str) -> Option<Remedy> {
    let request = ReplicaRequest { target: node.parse().ok()?, system: system.parse().ok()? };
    Some(Request::of::<SyncReplica>(&request).remedy("Sync now", Risk::Safe))
}

/// Adds a node to a schedule of replicas. The operator has to choose the node.
pub(crate) fn add_replica_node(schedule: &str, nodes: &[String]) -> Remedy {
    let options = format!("--replicate {},NODE", nodes.join(","));
    let request = Request::patch(Kind::Schedule, schedule, json!({ "replicate": nodes }), &options);
    Request { inputs: &["replicate"], ..request }.remedy("Add node", Risk::Safe)
}

/// Changes the systems of a schedule; without a filter, the operator has to give one. Backups need space, so it is confirmed.
pub(crate) fn protect(schedule: &str, systems: Option<&str>) -> Remedy {
    let request = match systems {
        Some(systems) => {
            Request::patch(Kind::Schedule, schedule, json!({ "systems": systems }), &format!("--systems '{systems}'"))
        }
        None => {
            Request { inputs: &["systems"], ..Request::patch(Kind::Schedule, schedule, json!({}), "--systems FILTER") }
        }
    };
    request.remedy("Change schedule", Risk::Disruptive)
}

/// Creates a schedule of daily backups. Backups need space, so it is confirmed.
pub(crate) fn add_schedule(schedule: &str, systems: &str, repository: &str) -> Remedy {
    let (spec, options) =
        (json!({ "systems": systems, "backup": repository }), format!("--systems '{systems}' --backup {repository}"));
    Request::create(Kind::Schedule, schedule, &spec, &options).remedy("Create schedule", Risk::Disruptive)
}

/// Declares that an object needs no backup.
pub(crate) fn accept_no_backup(kind: Kind, name: &str) -> Remedy {
    let patch = json!({ "notes": { "tags": { NO_BACKUP: "" } } });
    Request::patch(kind, name, patch, &format!("--tag {NO_BACKUP}")).remedy("Needs no backup", Risk::Destructive)
}

/// Gives a restored system its second copy, or accepts that it has one. A container restarts for the former.
pub(crate) fn regain_copy(system: &str) -> [Remedy; 2] {
    let options = format!("--copies 2 --unset tag.{LOST_COPY}");
    let request = Request::patch(Kind::System, system, second_copy_patch(), &options);
    [request.remedy("Add second copy", Risk::Disruptive), accept_loss(system, LOST_COPY, "Keep one copy")]
}

/// Reserves the space of a restored disk, or accepts that it is not reserved.
pub(crate) fn regain_reserve(system: &str, disk: &Name) -> [Remedy; 2] {
    let patch = json!({ "disks": { disk.as_str(): { "reserve": true } } });
    let request = Request::patch(Kind::System, system, patch, &format!("--disk {disk},reserve=yes"));
    [request.remedy("Reserve space", Risk::Safe), accept_loss(system, LOST_RESERVE, "Keep it thin")]
}

fn accept_loss(system: &str, tag: &str, label: &str) -> Remedy {
    let patch = json!({ "notes": { "tags": { tag: null } } });
    Request::patch(Kind::System, system, patch, &format!("--unset tag.{tag}")).remedy(label, Risk::Disruptive)
}

pub(crate) fn add_repository() -> Remedy {
    let request = Request::create(Kind::Repository, "far", &json!({}), "--location nfs:SERVER:/PATH");
    Request { inputs: &["spec.location"], ..request }.remedy("Add a repository", Risk::Safe)
}

/// Declares that all backups with the ID of this cluster are its own.
pub(crate) fn keep_site(repository: &str) -> Remedy {
    Remedy::host("Keep this site", Risk::Destructive, None, format!("acpctl repository adopt {repository} --from this"))
}

pub(crate) fn export_kit(repository: &str) -> Remedy {
    let request = Request::with_inputs::<ExportKit>(&json!({ "name": repository }), &[]);
    request
        .with_command(format!("repository kit {repository} > {repository}.kit"))
        .remedy("Download recovery kit", Risk::Safe)
}

/// Gives a key a new secret, which the caller has to pass on to its program.
pub(crate) fn renew_key(name: &str) -> Remedy {
    Request::with_inputs::<RotateKey>(&json!({ "name": name }), &[]).remedy("Renew key", Risk::Disruptive)
}

/// Joins a third machine, on which the command has to run.
pub(crate) fn add_witness() -> Remedy {
    Remedy::host("Add a witness", Risk::Safe, None, "acpctl node join ADDRESS --witness # on a third machine")
}

pub(crate) fn roles() -> Remedy {
    view("Show roles", (Kind::Node, None), RemedyView::Roles, "role list")
}

fn role(name: &Name) -> RoleRequest {
    RoleRequest { name: name.clone(), units: None, nodes: None, requires: None, bootstrap: None }
}

/// Sets the units of a role.
pub(crate) fn set_units(name: &Name, units: &BTreeSet<&str>) -> Remedy {
    let units = Some(units.iter().filter_map(|unit| unit.parse().ok()).collect());
    Request::of::<SetRole>(&RoleRequest { units, ..role(name) }).remedy("Correct role", Risk::Disruptive)
}

/// Sets the nodes of a role.
pub(crate) fn set_role<'a>(name: &Name, nodes: impl Iterator<Item = &'a Name>) -> Remedy {
    let nodes = Some(nodes.cloned().collect());
    Request::of::<SetRole>(&RoleRequest { nodes, ..role(name) }).remedy("Add node to role", Risk::Disruptive)
}

/// Lists the volumes of a pool, to find some to delete or move.
pub(crate) fn volumes(node: &Name, pool: &str) -> Remedy {
    let command = format!("--node {node} volume list --where pool={pool}");
    Remedy { node: Some(node.clone()), ..view("Show volumes", (Kind::Pool, Some(pool)), RemedyView::Volumes, &command) }
}

/// Lists the systems of a node, to find some to move or to give less memory.
pub(crate) fn systems(node: &Name) -> Remedy {
    view(
        "Show systems",
        (Kind::Node, Some(node.as_str())),
        RemedyView::Systems,
        &format!("system list --where node={node}"),
    )
}

/// Parks a node, which also ends its alarms.
pub(crate) fn park(node: &Name) -> Remedy {
    Request::of::<Park>(&NodeRequest { name: node.clone() }).remedy("Park", Risk::Disruptive)
}

/// Continues the systems of a node from their copies. Later changes are lost.
pub(crate) fn recover_node(node: &Name) -> Remedy {
    let request =
        acp_wire_api::cluster::RecoverNodeRequest { name: node.clone(), systems: None, on: None, no_start: false };
    let request = Request::of::<acp_wire_api::orchestrator::RecoverNode>(&request);
    request.with_command(format!("recover node {node}")).remedy("Recover", Risk::Destructive)
}

/// Lets a pool begin empty, and restores its data from backups. Later changes are lost.
fn recover_pool(pool: &Name, node: &Name) -> Remedy {
    let request = RecoverPoolRequest { name: pool.clone(), on: Some(node.clone()), no_start: false };
    Request::of::<RecoverPool>(&request)
        .with_command(format!("recover pool {pool} --on {node}"))
        .remedy("Recover", Risk::Destructive)
}

pub(crate) fn undrain(node: &Name) -> Remedy {
    let request = Request::of::<UndrainNode>(&UndrainNodeRequest { node: node.clone() });
    request.with_command(format!("node undrain {node}")).remedy("Undrain", Risk::Safe)
}

pub(crate) fn resume_upgrade() -> Remedy {
    Request::of::<ResumeUpgrade>(&Empty {}).with_command("upgrade resume").remedy("Resume", Risk::Disruptive)
}

pub(crate) fn skip_upgrade(node: &Name) -> Remedy {
    let request = Request::of::<SkipUpgradeNode>(&SkipUpgradeNodeRequest { name: node.clone() });
    request.with_command(format!("upgrade skip {node}")).remedy(&format!("Skip {node}"), Risk::Disruptive)
}

pub(crate) fn upgrade_hosts() -> Remedy {
    let request =
        Request::with_inputs::<StartUpgrade>(&json!({ "keep_version": true, "host": true, "reboot": "needed" }), &[]);
    request.with_command("upgrade start --keep-version --host --reboot needed").remedy("Update hosts", Risk::Disruptive)
}

pub(crate) fn move_system(system: &str) -> Remedy {
    let request = Request::with_inputs::<MoveSystem>(&json!({ "name": system }), &["to"]);
    request.with_command(format!("system move {system}")).remedy("Move", Risk::Disruptive)
}

/// Confirms that a stopped system should be off.
pub(crate) fn keep_off(system: &Name) -> Remedy {
    Request::with_inputs::<ShutdownSystem>(&json!({ "name": system }), &[]).remedy("Keep it off", Risk::Disruptive)
}

/// Takes a system out of the group in this field of its placement.
pub(crate) fn leave_group(system: &str, field: &str) -> Remedy {
    let (patch, options) = (json!({ "placement": { field: null } }), format!("--unset {}", field.replace('_', "-")));
    Request::patch(Kind::System, system, patch, &options).remedy("Leave group", Risk::Disruptive)
}

/// Lists the nodes that can run a system.
pub(crate) fn placement(system: &str) -> Remedy {
    view("Show placement", (Kind::System, Some(system)), RemedyView::Placement, &format!("why {system}"))
}

pub(crate) fn undo(index: u64) -> Remedy {
    let (path, command) = (format!("/events/{index}/undo"), format!("--yes event undo {index}"));
    Request { operation: "undoEvent".to_owned(), method: "POST", path, body: Value::Null, command, inputs: &[] }
        .remedy("Undo", Risk::Safe)
}

/// Reverses the change after which a system has failed. The system does not start by itself.
pub(crate) fn undo_and_restart(system: &str, index: u64) -> Remedy {
    let request = json!({ "name": system, "index": index });
    Request::with_inputs::<acp_wire_api::orchestrator::UndoAndRestart>(&request, &[])
        .remedy("Undo and restart", Risk::Safe)
}

pub(crate) fn quorum() -> Remedy {
    view("Show voters", (Kind::Node, None), RemedyView::Quorum, "hub status")
}

/// Shows the packet loss between the nodes.
pub(crate) fn connectivity() -> Remedy {
    view("Show connectivity", (Kind::Node, None), RemedyView::Connectivity, "network doctor")
}

/// Renews the membership of a node that the others refuse. It keeps its systems, gets a new certificate and prompts for the
/// token.
pub(crate) fn rejoin(node: &Name, member: &str) -> Remedy {
    let command = format!("acpctl node rejoin {member} --token-file - # of acpctl node token create on another node");
    Remedy::host("Rejoin", Risk::Safe, Some(node), command)
}

/// Lists the largest directories on the file system of this directory.
pub(crate) fn largest(node: &Name, directory: &str) -> Remedy {
    let command = format!("du -xahd3 $(findmnt -no TARGET -T {directory}) | sort -h | tail");
    Remedy::host("Find large files", Risk::Safe, Some(node), command)
}

/// Lets the traffic of guests pass the firewall of a host, as its network service has reported it.
pub(crate) fn allow_guests(node: &Name, command: &str) -> Remedy {
    Remedy::host("Open the host's firewall", Risk::Disruptive, Some(node), command)
}

/// Creates the directory of a pool, with the arguments that its storage service has reported. Only admins declare pools.
pub(crate) fn create_directory(node: &Name, arguments: &str) -> Remedy {
    Remedy::host("Create directory", Risk::Safe, Some(node), format!("install -d {arguments}"))
}

/// Corrects the clock with chrony or systemd-timesyncd. ACP does not set clocks itself.
pub(crate) fn set_clock(node: &Name) -> Remedy {
    Remedy::host("Set clock", Risk::Safe, Some(node), "chronyc makestep || systemctl restart systemd-timesyncd")
}

/// Starts the agent. It must run on the host, because the node is unreachable without its agent.
pub(crate) fn start_agent(node: &Name) -> Remedy {
    Remedy::host("Start agent", Risk::Safe, Some(node), "acpctl service start agent")
}

/// Restarts the framework. Units and guests keep running.
pub(crate) fn reload(node: &Name) -> Remedy {
    Remedy::host("Reload ACP", Risk::Safe, Some(node), "systemctl reload acp")
}

/// Returns the command that an operator has specified in a rule, if any. Its risk is unknown.
pub(crate) fn of_operators(command: &str) -> Vec<Remedy> {
    Vec::from_iter((!command.is_empty()).then(|| Remedy::host("Run command", Risk::Disruptive, None, command)))
}

/// Returns one example of each remedy. Tests of the command line and of the HTTP API check them.
pub fn examples() -> Vec<Remedy> {
    let node: Name = "n3".parse().expect("a name");
    let mut all = vec![
        placement("web"),
        volumes(&node, "bulk"),
        systems(&node),
        park(&node),
        recover_pool(&node, &node),
        undrain(&node),
        resume_upgrade(),
        skip_upgrade(&node),
        upgrade_hosts(),
        move_system("web"),
        keep_off(&node),
        leave_group("web", "anti_affinity"),
        undo(17),
        undo_and_restart("web", 17),
        renew_key("ci"),
        add_witness(),
        quorum(),
        set_role(&node, [&node].into_iter()),
        rejoin(&node, "10.0.0.1:9932"),
        largest(&node, "/var/lib/acp/cluster"),
        set_clock(&node),
        start_agent(&node),
        connectivity(),
        reload(&node),
        trust("web", &node),
        assign_address("web", &node),
        release_address("web", &node),
        load_kvm(&node),
        links(&node),
        copy_link_again(&node, "eno1"),
        pipeline_log("eth"),
        delete_volume(&node, "bulk", "web-root"),
        set_units(&node, &["dns", "ingress"].into()),
        protect("nightly", Some("db-*,web")),
        add_schedule("nightly", "web", "nas"),
        accept_no_backup(Kind::Share, "media"),
        add_replica_node("dr", &["n2".to_owned()]),
        add_repository(),
        keep_site("nas"),
        export_kit("nas"),
    ];
    all.extend(
        back_up("nas", BackupKind::Share, "media")
            .into_iter()
            .chain(run_schedule("nightly", true))
            .chain(sync_replica("n2", "web")),
    );
    all.extend(regain_copy("web").into_iter().chain(regain_reserve("web", &node)));
    let job = Uid::from_u128(7).to_string();
    let subjects =
        [(Kind::Job, job.as_str()), (Kind::System, "web"), (Kind::Service, "storage"), (Kind::Schedule, "nightly")];
    all.extend(subjects.into_iter().flat_map(|(kind, name)| candidates(kind, name, &node)));
    all
}
