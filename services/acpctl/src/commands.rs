//! Commands of acpctl: each one calls the services and prints the result.

mod alarm;
mod apply;
mod archive;
mod backup;
mod cluster;
mod container;
mod declare;
mod doctor;
mod domain;
mod event;
mod guest;
mod guest_login;
mod ha;
mod health;
mod history;
mod hub;
mod image;
#[cfg(target_os = "linux")]
mod import;
mod in_turn;
pub(crate) mod installer;
mod job;
pub(crate) mod login;
mod logs;
mod method;
mod metrics;
mod mirror;
mod node;
mod object;
mod per_node;
mod pipeline;
mod procedure;
mod recover;
mod replica;
mod repository;
mod run;
mod selftest;
mod service;
mod short_id;
mod snapshot;
mod source;
mod stack;
mod status;
mod summary;
pub(crate) mod support_bundle;
mod system;
pub(crate) mod tools;
mod top;
mod trash;
mod undo;
mod upgrade;
mod user;
mod volume;
mod web;
mod why;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use acp_base::Failure;
use acp_client::{Fields, home::CLUSTER, view};
use acp_wire_api::{
    Empty,
    cluster::{GetStatus, Selector},
};
use acp_wire_model::{Kind, Object};
use serde_json::Value;

use self::in_turn::in_turn;
use crate::{
    args::{self, AccessVerb, BackupVerb, Command, HaVerb, ListFilter, NetworkVerb, ReplicaVerb, UserVerb},
    columns, error,
    output::Column,
    session::Session,
};

/// Runs a command and returns the exit status.
pub(crate) async fn run(session: &mut Session, command: Command) -> Result<u8, Failure> {
    match command {
        Command::Alarm(verb) => alarm::run(session, verb).await,
        Command::Apply(args) => apply::run(session, args).await,
        Command::Stack(verb) => stack::run(session, verb).await,
        Command::Health(args) => health::run(session, args).await,
        Command::History(args) => history::run(session, args).await,
        Command::Status => status::run(session).await,
        Command::Top(args) => top::run(session, args).await,
        Command::Cluster(verb) => cluster::run(session, verb).await,
        Command::Hub(verb) => hub::run(session, verb).await,
        Command::Node(verb) => node::run(session, verb).await,
        Command::Upgrade { verb } => upgrade::run(session, verb).await,
        Command::Domain(verb) => domain::run(session, verb).await,
        Command::Service(verb) => service::run(session, verb).await,
        Command::Image(verb) => image::run(session, verb).await,
        Command::Volume(verb) => volume::run(session, verb).await,
        Command::Network(NetworkVerb::Doctor) => doctor::run(session).await,
        Command::Repository(verb) => repository::run(session, verb).await,
        Command::Schedule(args::ScheduleVerb::Run { name, test, wait }) => {
            let request = acp_wire_api::backup::RunScheduleRequest { name, test };
            procedure::run::<acp_wire_api::orchestrator::RunSchedule>(session, &session.acp().clone(), request, wait)
                .await
        }
        Command::Backup(BackupVerb::Setup { location, login, repository, schedule, at, time_zone, keep }) => {
            let login = login.map(Into::into);
            repository::set_up(
                session,
                acp_wire_api::backup::SetUpBackupsRequest {
                    location,
                    login,
                    repository,
                    schedule,
                    at,
                    time_zone,
                    keep,
                },
            )
            .await
        }
        Command::Backup(BackupVerb::List { name, from, which }) => backup::list(session, name, from, &which).await,
        Command::Backup(BackupVerb::Restore(arguments)) => backup::restore(session, arguments).await,
        Command::Backup(BackupVerb::Files(arguments)) => backup::files::run(session, arguments).await,
        Command::Backup(BackupVerb::Test(arguments)) => backup::boot_test::run(session, arguments).await,
        Command::Replica(ReplicaVerb::Promote { name, no_start }) => replica::promote(session, name, no_start).await,
        Command::Mirror(args::MirrorVerb::Promote { name }) => mirror::promote(session, name).await,
        Command::Recover(verb) => recover::run(session, verb).await,
        Command::System(verb) => system::run(session, verb).await,
        Command::Pipeline(verb) => pipeline::run(session, verb).await,
        Command::Source(verb) => source::run(session, verb).await,
        Command::Job(verb) => job::run(session, verb).await,
        Command::Object(verb) => object::run(session, verb).await,
        Command::Event(verb) => event::run(session, verb).await,
        Command::Ha(HaVerb::Status) => ha::run(session).await,
        Command::Selftest { nodes, wait } => selftest::run(session, nodes, wait).await,
        Command::Tools(args::ToolsVerb::Install) => tools::install(session).await,
        Command::Login(_)
        | Command::Logout
        | Command::Context(_)
        | Command::Installer(_)
        | Command::SupportBundle { .. } => Err(Failure::internal("this command needs no session")),
        Command::User(UserVerb::Reset { name, second_factor }) => user::reset(session, name, second_factor).await,
        Command::Access(AccessVerb::Why { user, object }) => user::reason(session, user, object).await,
        Command::Whoami => user::whoami(session).await,
        Command::Metrics(verb) => metrics::run(session, verb).await,
        Command::Web { certificate: None, self_signed: false } => web::run(session).await,
        Command::Web { certificate, .. } => web::set_certificate(session, certificate.as_deref()).await,
        Command::Kind(command) => declare::run(session, command).await,
        Command::Method(calls) => method::run(session, calls).await,
        Command::Why(systems) => in_turn(session, Kind::System, &systems.names, why::run).await,
        Command::WhatIf { change } => why::what_if(session, change.join(" ")).await,
        Command::Snapshot(verb) => snapshot::run(session, verb).await,
        Command::Protect(args) => {
            trash::protect::<acp_wire_api::cluster::Protect>(session, args, "is protected against deletion").await
        }
        Command::Unprotect(args) => {
            trash::protect::<acp_wire_api::cluster::Unprotect>(session, args, "can be deleted again").await
        }
        Command::Undo(args) => undo::undo(session, args).await,
        Command::Proposal(args::ProposalVerb::Approve { name }) => undo::approve(session, name).await,
        Command::Undelete(args) => trash::undelete(session, args).await,
        Command::Trash(verb) => trash::run(session, verb).await,
        Command::Completion { shell } => {
            session.out.writer().bytes(&crate::completion::script(&shell.to_string())?).map(|()| crate::DONE)
        }
        Command::Manual { directory } => manual(&directory),
    }
}

fn manual(directory: &Path) -> Result<u8, Failure> {
    let unwritten = |error| Failure::invalid(format!("cannot write the manual to {}: {error}", directory.display()));
    clap_mangen::generate_to(args::command(), directory).map_err(unwritten)?;
    Ok(crate::DONE)
}

/// Prints the objects of a kind that meet all conditions.
async fn list(session: &mut Session, kind: Kind, which: &ListFilter) -> Result<u8, Failure> {
    let project = session.given_project.as_ref().filter(|_| kind.is_in_project()).map(|name| format!("project={name}"));
    let words: Vec<String> = which.conditions.iter().cloned().chain(project).collect();
    if session.given_project.is_some() {
        session.project().await?;
    }
    let (conditions, fields) = (conditions_on(kind, &words)?, fields(kind, which)?);
    let tag =
        conditions.iter().find_map(|condition| condition.path.strip_prefix("spec.notes.tags.").map(str::to_owned));
    let objects = session.list(kind, conditions).await?;
    if let Some(tag) = tag.filter(|_| objects.is_empty() && session.out.is_for_people()) {
        error::say(&format!("{tag} is not a field of {}, so objects with this tag were looked for", kind.one()));
    }
    rows(session, kind, &objects, &fields, which.by.as_deref()).await
}

/// Parses the fields of `--fields`.
fn fields(kind: Kind, which: &ListFilter) -> Result<Fields, Failure> {
    let fields = which.fields.as_deref().map(|text| Fields::read(kind, text)).transpose();
    fields.map(Option::unwrap_or_default).map_err(|failure| failure.context("--fields"))
}

/// Parses the conditions of `--where`.
fn conditions_on(kind: Kind, conditions: &[String]) -> Result<Vec<Selector>, Failure> {
    acp_client::conditions(kind, &conditions.join(" ")).map_err(|failure| failure.context("--where"))
}

/// Prints objects of a kind, with a note if the status of some is not known on this node.
async fn rows(
    session: &mut Session,
    kind: Kind,
    objects: &[Object],
    fields: &Fields,
    by: Option<&str>,
) -> Result<u8, Failure> {
    let mut rows: Vec<_> = objects.iter().map(view).collect();
    rows.iter_mut()
        .filter(|row| !session.shows_secrets && row["spec"].is_object())
        .for_each(|row| acp_wire_model::resource::conceal(kind, &mut row["spec"]));
    if kind.is_per_node() {
        rows.sort_by_cached_key(|row| ["name", "node"].map(|field| row[field].as_str().map(str::to_owned)));
    }
    let shown = rows.iter().map(|row| fields.of(row.clone())).collect();
    print_list(session, kind, &rows, shown, &columns::chosen(kind, fields), by)?;
    if let Some(hint) = unknown_states(session, kind, &rows).await {
        error::say(&hint);
    }
    Ok(crate::DONE)
}

/// Prints a list of objects. With `by`, it has a heading for each value of this field. `shown` contains the selected
/// fields of each row.
fn print_list(
    session: &mut Session,
    kind: Kind,
    rows: &[Value],
    shown: Vec<Value>,
    columns: &[Column],
    by: Option<&str>,
) -> Result<(), Failure> {
    let Some(by) = by else { return session.out.list(&shown, columns) };
    let field = Fields::read(kind, by).map_err(|failure| failure.context("--by"))?;
    let mut groups: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for (row, shown) in rows.iter().zip(shown) {
        let values: Vec<String> = columns::chosen(kind, &field).iter().map(|column| column.text(row)).collect();
        groups.entry(values.join(", ")).or_default().push(shown);
    }
    if !session.out.is_for_people() {
        return session.out.list(&groups.into_values().flatten().collect::<Vec<_>>(), columns);
    }
    for (at, (value, rows)) in groups.iter().enumerate() {
        let gap = if at == 0 { "" } else { "\n" };
        session.out.writer().text(&format!("{gap}{by}: {value}\n"))?;
        session.out.list(rows, columns)?;
    }
    Ok(())
}

/// Prints objects by their names.
async fn show(session: &mut Session, kind: Kind, names: &[String]) -> Result<u8, Failure> {
    let show = async |session: &mut Session, name: &String| {
        let name = if kind == Kind::Job { job::find(session, name).await?.to_string() } else { name.clone() };
        let object = if kind.is_per_node() && session.acp().node().is_none() {
            session.acp().objects().find_anywhere(kind, &name).await?
        } else {
            session.get(kind, &name).await?
        };
        print(session, &object).await
    };
    in_turn(session, kind, names, show).await
}

async fn print(session: &mut Session, object: &Object) -> Result<u8, Failure> {
    if object.kind == Kind::Stack && session.out.is_for_people() {
        return Box::pin(stack::show(session, object)).await;
    }
    let mut row = view(object);
    if !session.shows_secrets {
        acp_wire_model::resource::conceal(object.kind, &mut row["spec"]);
    }
    per_node::print(session, object.kind, &row)?;
    if object.kind == Kind::Pool && session.out.is_for_people() {
        per_node::print_forecasts(session, object).await?;
    }
    if let Some(hint) = unknown_states(session, object.kind, &[row]).await {
        error::say(&hint);
    }
    Ok(crate::DONE)
}

/// Returns a note about objects on other nodes that have not reported a status yet.
async fn unknown_states(session: &Session, kind: Kind, rows: &[Value]) -> Option<String> {
    let silent = rows.iter().filter(|row| row["status"].is_null()).filter_map(|row| row["spec"]["node"].as_str());
    let mut nodes: BTreeSet<&str> = silent.collect();
    if nodes.is_empty() || !session.out.is_for_people() {
        return None;
    }
    let asked = session.call::<GetStatus>(CLUSTER, Empty {}).await.ok()?.node;
    nodes.remove(asked.as_str());
    let first = *nodes.first()?;
    let names = nodes.into_iter().collect::<Vec<_>>().join(", ");
    Some(format!(
        "no status was received from other nodes ({names}); see: acpctl domain show, acpctl --node {first} {kind} list"
    ))
}
