//! `acpctl system`: creates and controls virtual machines and containers.

use acp_base::{Code, Failure, Name};
use acp_client::Connection;
use acp_wire_api::{
    framework::{ReadLog, ReadLogRequest},
    hypervisor::{MoveSystem, ShutdownSystem, StopSystem},
    orchestrator::{
        CloneSystem, CloneSystemRequest, LaunchSystem, LaunchSystemRequest, RebuildSystem, RebuildSystemRequest,
    },
    vmm::{ReadConsole, ReadConsoleRequest},
};
use acp_wire_model::{Kind, Object, job::Job, program::Program, system::SystemStatus};
use anstream::adapter::StripStr;
use serde_json::{Map, Value, json};

use super::{archive, container, declare, guest, guest_login, in_turn, method, per_node, procedure, service, why};
use crate::{
    args::{FIRST, MethodCalls, ServiceVerb, StopArgs, SystemVerb, UnitArg, Verb, Wait},
    console, error,
    session::Session,
};

/// Name of the console log in the template of QEMU's unit.
const CONSOLE_LOG: &str = "consolelog";

/// Maximum number of log lines that the framework returns.
const LINES_MAX: u32 = 10_000;

/// Number of lines printed from the log of QEMU itself, which is short.
const QEMU_LINES: u32 = 1_000;

pub(super) async fn run(session: &mut Session, verb: SystemVerb) -> Result<u8, Failure> {
    // Commands for several systems explain each failure themselves.
    let only = match &verb {
        SystemVerb::Clone { name, .. }
        | SystemVerb::Console { name, .. }
        | SystemVerb::Exec { name, .. }
        | SystemVerb::Screenshot { name, .. } => Some(name.clone()),
        SystemVerb::Log(args) if args.names.len() == 1 => args.names.first().cloned(),
        _ => None,
    };
    let acp = session.acp().clone();
    match (run_verb(session, verb).await, only) {
        (Err(failure), Some(name)) => Err(acp.systems().explain(&name, failure).await),
        (result, _) => result,
    }
}

/// Runs a command. Commands that change a system are executed on its node. Reading works on every node.
async fn run_verb(session: &mut Session, verb: SystemVerb) -> Result<u8, Failure> {
    match verb {
        SystemVerb::Move { name, node, pause_max, wait } => {
            let node = match node {
                Some(node) => node,
                None => why::best_other(session, &name).await?,
            };

            session.acp().nodes().check_online(&node).await?;
            let limit = pause_max.map(|time| ("pause_max_ms".to_owned(), json!(time.millis())));
            let fields = limit.into_iter().chain([("to".to_owned(), json!(node))]).collect();
            method::run(session, MethodCalls::of::<MoveSystem>(&[name], &fields, wait)).await
        }
        SystemVerb::Rebuild { systems, image, wait } => {
            let rebuild = async |session: &mut Session, name: &Name| {
                let (home, request) =
                    (session.home_of(name).await, RebuildSystemRequest { name: name.clone(), image: image.clone() });
                let Some(job) = procedure::perform::<RebuildSystem>(session, &home, request, wait).await? else {
                    return Ok(crate::DONE);
                };
                let fields = json!({ "name": name, "image": procedure::output(&job, "image"), "before": procedure::output(&job, "before") });
                session.out.done(procedure::summary(&job), &fields).map(|()| crate::DONE)
            };
            in_turn(session, Kind::System, &systems.names, rebuild).await
        }
        SystemVerb::Clone { name, to, snapshot, from_replica, wait } => {
            // The node of the original may be lost.
            let acp = if from_replica.is_some() { session.acp().clone() } else { session.home_of(&name).await };
            let job = procedure::perform::<CloneSystem>(
                session,
                &acp,
                CloneSystemRequest { name, to, snapshot, from_replica },
                wait,
            )
            .await?;
            show_new(session, &acp, job).await
        }
        SystemVerb::Stop(StopArgs { names, force, within, conditions, wait }) => {
            let mut calls = match within {
                None if force => MethodCalls::of::<StopSystem>(&names, &Map::new(), wait),
                _ => {
                    let within = within.map(|time| ("within_ms".to_owned(), json!(time.millis())));
                    MethodCalls::of::<ShutdownSystem>(
                        &names,
                        &within.into_iter().chain([("force".to_owned(), json!(force))]).collect(),
                        wait,
                    )
                }
            };
            calls.conditions = conditions;
            method::run(session, calls).await
        }
        SystemVerb::Shell { name } => guest::shell(session, &name).await,
        SystemVerb::Ssh(args) => guest::ssh::run(session, args).await,
        SystemVerb::Tunnel(args) => guest::tunnel::run(session, args).await,
        SystemVerb::Export(args) => archive::export::run(session, args).await,
        SystemVerb::Import(args) if archive::is_one(&args.file) => archive::import::run(session, *args).await,
        SystemVerb::Import(args) if args.trust => Err(Failure::invalid("--trust is only for an exported system")),
        #[cfg(target_os = "linux")]
        SystemVerb::Import(args) => super::import::run(session, *args).await,
        #[cfg(not(target_os = "linux"))]
        SystemVerb::Import(_) => Err(Failure::precondition(
            "only the client for Linux converts machines of other platforms: upload the files in the web interface, or run this command on a node",
        )),
        SystemVerb::Console { name, screen: true, .. } => console::print(session, &name).await,
        SystemVerb::Console { name, backlog, .. } => console::run(session, &name, backlog).await,
        SystemVerb::Exec { name, within, user, workdir, command } => {
            let program = Program { command, user, workdir, ..Program::default() };
            guest::execute(session, &name, program, within.map(|span| span.0)).await
        }
        SystemVerb::Copy { from, to, archive } => container::copy::run(session, &from, &to, archive).await,
        SystemVerb::Update(args) => container::update::run(session, args).await,
        SystemVerb::Screenshot { name, file } => {
            session.go_to_system(&name).await?;
            let picture = session.acp().systems().screenshot(&name).await?;
            let unwritten = |error| Failure::invalid(format!("{} cannot be written: {error}", file.display()));
            std::fs::write(&file, picture).map_err(unwritten)?;
            let file = file.display().to_string();
            session
                .out
                .done(&format!("the screenshot of {name} is in {file}"), &json!({ "name": name, "file": file }))?;
            Ok(crate::DONE)
        }
        SystemVerb::Log(args) => super::logs::run(session, args).await,
    }
}

/// Prints the messages of the process in which a system runs.
pub(super) async fn process_log(session: &mut Session, system: &Object, follow: bool) -> Result<u8, Failure> {
    let unit = UnitArg { name: format!("{}@{}", template(system), system.name) };
    service::run(session, ServiceVerb::Log { unit, lines: QEMU_LINES, follow }).await
}

/// Creates or changes systems.
pub(super) async fn object(session: &mut Session, verb: Verb) -> Result<u8, Failure> {
    match verb {
        Verb::Create { name, mut spec, is_waiting, is_started, count } => {
            let has_image = guest_login::prepare(session, name.as_str(), &mut spec).await?;
            if is_started || !has_image || count.is_some() {
                let count = serde_json::from_value(json!(count))
                    .map_err(|error| Failure::invalid(format!("--count: {error}")))?;
                let request =
                    LaunchSystemRequest { no_start: !is_started, count, ..super::run::request(session, name, spec)? };
                let acp = session.acp().clone();
                let job =
                    procedure::perform::<LaunchSystem>(session, &acp, request, Wait { no_wait: !is_waiting }).await?;
                return show_new(session, &acp, job).await;
            }
            let is_placed = spec["node"].is_null();
            let written = declare::declare(session, Kind::System, &name, spec, is_waiting).await?;
            if is_waiting {
                super::mirror::wait(session, &name, &written.spec).await?;
            }
            per_node::note_overcommit(session, &written.spec).await;
            // Name the node if the cluster has chosen it.
            let place = written.spec["node"].as_str().filter(|_| is_placed).map(|node| format!(" on {node}"));
            let place = place.unwrap_or_default();
            session.out.done(&format!("system {name} is created{place}"), &declare::fields(&name, &written))?;
            Ok(crate::DONE)
        }
        Verb::Set { names, mut patch, is_waiting } => {
            container::image::resolve(session, &mut patch).await?;
            let set = async |session: &mut Session, name: &Name| {
                let patch = with_parts_named(session, name, patch.clone()).await?;
                let before = if patch.get("disks").is_some() {
                    session.get(Kind::System, name.as_str()).await?.spec
                } else {
                    Value::Null
                };
                let (written, done) = declare::change(session, Kind::System, name, &patch, is_waiting).await?;
                if is_waiting {
                    super::mirror::wait(session, name, &patch).await?;
                }
                if patch.get("disks").is_some() {
                    per_node::note_overcommit(session, &written.spec).await;
                }
                let status: Option<SystemStatus> = session.get(Kind::System, name.as_str()).await?.status_as();
                let later = status.map(|status| pending_changes(&status)).unwrap_or_default();
                let later = later + grown_disk_hint(&before, &written.spec);
                session.out.done(&format!("system {name} {done}{later}"), &declare::fields(name, &written))?;
                Ok(crate::DONE)
            };
            in_turn(session, Kind::System, &names, set).await
        }
        Verb::Run(_) | Verb::Summarize(_) | Verb::Rename { .. } | Verb::List(_) | Verb::Show(_) | Verb::Delete(_) => {
            Err(Failure::internal("these commands are the same for all kinds"))
        }
    }
}

/// Gives the disk of `--size` and the network interface of `--port` the names that they have in this system.
async fn with_parts_named(session: &Session, name: &Name, mut patch: Value) -> Result<Value, Failure> {
    for parts in ["disks", "nics"] {
        let Some(change) = patch.get_mut(parts).and_then(Value::as_object_mut).and_then(|parts| parts.remove(FIRST))
        else {
            continue;
        };
        let spec = guest::spec_of(&session.get(Kind::System, name.as_str()).await?)?;
        let (part, missing) = match parts {
            "nics" => (
                spec.nics.0.iter().min_by_key(|(_name, nic)| nic.slot).map(|nic| nic.0),
                "network; to add one: --nic default",
            ),
            _ if spec.is_container() => {
                let own = spec.disks.0.iter().find(|(_name, disk)| disk.mount.as_deref() == Some("/"));
                (own.map(|disk| disk.0), "disk at /; to add one: --disk own,size=10G,mount=/")
            }
            _ => (spec.first_disk().map(|disk| disk.0), "disk; to add one: --disk root,size=20G"),
        };
        let part = part.ok_or_else(|| Failure::precondition(format!("system {name} has no {missing}")))?;
        acp_wire_model::merge(&mut patch, &json!({ parts: { part.as_str(): change } }));
    }
    Ok(patch)
}

/// Says how the guest of a virtual machine uses the space of a disk that was resized.
fn grown_disk_hint(before: &Value, after: &Value) -> &'static str {
    let mut disks = before["disks"].as_object().into_iter().flatten();
    match after["type"] != "container"
        && disks.any(|(name, disk)| disk["size_bytes"].as_u64() < after["disks"][name]["size_bytes"].as_u64())
    {
        true => {
            "; cloud-init enlarges the root file system at the next boot, others need growpart and resize2fs in the guest"
        }
        false => "",
    }
}

/// Prints the system that a job has created.
async fn show_new(session: &mut Session, acp: &Connection, job: Option<Job>) -> Result<u8, Failure> {
    let Some(job) = job else { return Ok(crate::DONE) };
    let system =
        acp.objects().get(Kind::System, procedure::output(&job, "system").as_str().unwrap_or_default()).await?;
    per_node::note_overcommit(session, &system.spec).await;
    let fields = json!({ "name": system.name, "uid": system.uid, "version": system.version, "spec": system.spec });
    session.out.done(procedure::summary(&job), &fields).map(|()| crate::DONE)
}

/// Describes the settings that a running guest only gets with its next start, with the present values.
fn pending_changes(status: &SystemStatus) -> String {
    let now = |field: &str| match field {
        "cpus" => status.cpus_now.map(|cpus| cpus.to_string()),
        "memory" => status.memory_now_bytes.map(|memory| memory.to_string()),
        _ => None,
    };
    let field = |field: &String| match now(field) {
        Some(now) => format!("{field} (now {now})"),
        None => field.clone(),
    };
    let pending: Vec<String> = status.pending.iter().map(field).collect();
    if pending.is_empty() { String::new() } else { format!("; with its next start or reboot: {}", pending.join(", ")) }
}

/// Returns the template of the unit in which a system runs.
fn template(system: &Object) -> &'static str {
    if system.spec["type"] == "container" { "container" } else { "qemu" }
}

pub(super) async fn log(session: &mut Session, name: &Name, bytes: u32, follow: bool) -> Result<u8, Failure> {
    let system = session.get(Kind::System, name.as_str()).await?;
    let mut plain = StripStr::new();
    let Ok(vmm) = console::monitor(session, &system) else {
        let text = console_log_tail(session, &system, bytes).await?;
        say_output(session, &mut plain, &text)?;
        if follow {
            error::say(&format!("[acp: system {name} is not running: there is no new output]"));
        }
        return Ok(crate::DONE);
    };
    let replies = vmm.stream::<ReadConsole>(ReadConsoleRequest { bytes, follow }).await?;
    let (mut replies, mut is_silent) = (if follow { replies } else { replies.bounded() }, true);
    while let Some(reply) = replies.next().await {
        let text = reply?.text;
        is_silent &= text.is_empty();
        say_output(session, &mut plain, &text)?;
    }
    if is_silent && session.out.is_for_people() {
        error::say(&format!("[acp: system {name} has no console output yet; --follow waits for it]"));
    }
    Ok(crate::DONE)
}

/// Prints the output of a guest. On a terminal, control sequences are removed, which could change colours, move the
/// cursor or trigger a response.
fn say_output(session: &mut Session, plain: &mut StripStr, text: &str) -> Result<(), Failure> {
    if session.out.is_for_people() {
        let is_text = |c: &char| !c.is_control() || matches!(c, '\n' | '\r' | '\t');
        let text: String = plain.strip_next(text).flat_map(str::chars).filter(is_text).collect();
        session.out.writer().text(&text)
    } else {
        session.out.item("", &json!({ "text": text }))
    }
}

/// Returns the end of the console log of a stopped system. The framework keeps this log, because it has opened it for
/// QEMU.
async fn console_log_tail(session: &Session, system: &Object, bytes: u32) -> Result<String, Failure> {
    let (name, log) = (format!("{}@{}", template(system), system.uid.simple()), Some(CONSOLE_LOG.to_owned()));
    let request = ReadLogRequest { name, lines: LINES_MAX, follow: false, log };
    let mut replies = session.service(service::FRAMEWORK)?.stream::<ReadLog>(request).await?.bounded();
    let mut text = String::new();
    while let Some(reply) = replies.next().await {
        let reply = reply.map_err(|failure| match failure.code {
            Code::NotFound => {
                Failure::precondition(format!("system {} has not run yet, so there is no console output", system.name))
            }
            _ => failure,
        })?;
        reply.lines.iter().for_each(|line| text.extend([line.as_str(), "\n"]));
    }
    let surplus = text.len().saturating_sub(usize::try_from(bytes).unwrap_or(usize::MAX));
    Ok(text.split_off(text.ceil_char_boundary(surplus)))
}
