//! `acpctl protect`, `undelete` and `trash`.

use acp_base::{Change, Failure, Name, listed};
use acp_wire_api::{
    Empty, Method,
    cluster::{
        GetRetention, ListTrash, ProtectionRequest, PurgeTrash, PurgeTrashRequest, Retention, SetRetention, TrashItem,
        Undelete, UndeleteRequest,
    },
    hypervisor::StartSystem,
};
use acp_wire_model::{Kind, deletion::keep_in_words};
use serde_json::{Map, json};

use super::{in_turn::in_turn, method};
use crate::{
    args::{MethodCalls, ProtectArgs, TrashVerb, UndeleteArgs, Wait},
    error,
    output::{Column, to_value},
    session::Session,
};

const CLUSTER: &str = "cluster";

/// Number of digits of an ID that the list shows.
const ID_DIGITS: usize = 8;

/// Maximum number of entries that a question names.
const NAMED_MAX: usize = 12;

const COLUMNS: [(&str, &str); 7] = [
    ("NAME", "/name"),
    ("KIND", "/kind"),
    ("NODE", "/node"),
    ("DELETED", "/deleted_ms"),
    ("BY", "/by"),
    ("PURGE", "/purge"),
    ("ID", "/id"),
];

async fn order<M: Method>(session: &Session, request: M::Request) -> Result<M::Reply, Failure> {
    session.patient().service(CLUSTER)?.of_controller().call::<M>(request).await
}

pub(super) async fn protect<M: Method<Request = ProtectionRequest>>(
    session: &mut Session,
    args: ProtectArgs,
    done: &str,
) -> Result<u8, Failure> {
    let names: Vec<String> = args.objects.iter().map(|(kind, name)| format!("{kind}/{name}")).collect();
    let change = async |session: &mut Session, object: &String| {
        let (kind, name) = object.split_once('/').unwrap_or_default();
        let kind: Kind = kind.parse()?;
        let node = session.acp().node().cloned().filter(|_| kind == Kind::Volume);
        let request = ProtectionRequest { kind, name: name.to_owned(), node };
        order::<M>(session, request.clone()).await?;
        session.out.done(&format!("{kind} {name} {done}"), &request).map(|()| crate::DONE)
    };
    in_turn(session, "object", &names, change).await
}

pub(super) async fn undelete(
    session: &mut Session,
    UndeleteArgs { name, to, reassign, start }: UndeleteArgs,
) -> Result<u8, Failure> {
    if start && name.contains('/') {
        return Err(Failure::invalid("--start: only a system can be started"));
    }
    let item = order::<Undelete>(session, UndeleteRequest { name, r#as: to, reassign }).await?;
    let (kind, name) = (item.kind, &item.name);
    // Wait until this node knows it, so that the next command finds it. It is undeleted even if this read fails.
    drop(session.acp().objects().get_consistent(Kind::System, &item.uid.to_string()).await);
    let Some(system) = name.parse::<Name>().ok().filter(|_| kind == Kind::System) else {
        return session.out.done(&format!("Undeleted volume {name}."), &item).map(|()| crate::DONE);
    };
    if !start {
        return session
            .out
            .done(&format!("Undeleted {name}. To start it: acpctl start {name}"), &item)
            .map(|()| crate::DONE);
    }
    let started = method::run(session, MethodCalls::of::<StartSystem>(&[system], &Map::new(), Wait::default())).await;
    started.map_err(|failure| failure.context(format!("{name} is undeleted, but not started")).changed(Change::Partial))
}

pub(super) async fn run(session: &mut Session, verb: TrashVerb) -> Result<u8, Failure> {
    match verb {
        TrashVerb::List => list(session).await,
        TrashVerb::Purge { names, all: _ } => purge(session, &names).await,
        TrashVerb::Set { keep: keep_ms } => {
            order::<SetRetention>(session, Retention { keep_ms }).await?;
            session.out.done(&retention(keep_ms), &Retention { keep_ms }).map(|()| crate::DONE)
        }
    }
}

fn retention(keep_ms: u64) -> String {
    match keep_ms {
        0 => "The recycle bin is off: deletions destroy data at once.".to_owned(),
        _ => format!("The recycle bin keeps new entries for {}.", keep_in_words(keep_ms)),
    }
}

async fn list(session: &mut Session) -> Result<u8, Failure> {
    let entries = session.call::<ListTrash>(CLUSTER, Empty {}).await?.entries;
    let mut rows = entries.iter().map(to_value).collect::<Result<Vec<_>, _>>()?;
    if session.out.is_for_people() {
        for (row, entry) in rows.iter_mut().zip(&entries) {
            let purge = if entry.is_purging {
                "now".to_owned()
            } else {
                crate::output::until(entry.until_ms, crate::output::now_ms())
            };
            (row["id"], row["purge"]) = (json!(entry.uid.tail(ID_DIGITS)), json!(purge));
        }
    }
    session.out.list(&rows, &COLUMNS.map(|(heading, path)| Column::of(heading, path)))?;
    if session.out.is_for_people() {
        error::say(&retention(session.call::<GetRetention>(CLUSTER, Empty {}).await?.keep_ms));
    }
    Ok(crate::DONE)
}

/// Purges the entries with these names or IDs, or all of them.
async fn purge(session: &mut Session, names: &[String]) -> Result<u8, Failure> {
    let mut entries = session.call::<ListTrash>(CLUSTER, Empty {}).await?.entries;
    let is_named = |entry: &TrashItem, name: &String| {
        entry.name == *name || (name.len() >= ID_DIGITS && entry.uid.to_string().ends_with(name))
    };
    if let Some(name) = names.iter().find(|name| !entries.iter().any(|entry| is_named(entry, name))) {
        return Err(Failure::not_found(format!("{name} is not in the recycle bin; see: acpctl trash list")));
    }
    if let Some(name) = names.iter().find(|name| entries.iter().filter(|entry| is_named(entry, name)).count() > 1) {
        return Err(Failure::invalid(format!(
            "the recycle bin has several entries named {name}; give an ID from: acpctl trash list"
        )));
    }
    entries.retain(|entry| names.is_empty() || names.iter().any(|name| is_named(entry, name)));
    let request = |entry: &TrashItem| PurgeTrashRequest { name: entry.uid.to_string() };
    let Some(first) = entries.first() else {
        return session.out.done("The recycle bin is empty.", &json!([])).map(|()| crate::DONE);
    };
    session.service(CLUSTER)?.of_controller().plan::<PurgeTrash>(request(first)).await?;
    let all: Vec<String> = entries.iter().map(|entry| format!("{} {}", entry.kind, entry.name)).collect();
    session
        .confirm(&format!("delete the disks and snapshots of {}, which cannot be undone", listed(&all, NAMED_MAX)))?;
    let ids: Vec<String> = entries.iter().map(|entry| entry.uid.to_string()).collect();
    let purge = async |session: &mut Session, id: &String| {
        let Some(entry) = entries.iter().find(|entry| entry.uid.to_string() == *id) else { return Ok(crate::DONE) };
        let name = &entry.name;
        if !order::<PurgeTrash>(session, request(entry)).await?.is_done {
            let text =
                format!("the purge of {name} has begun, but its node has not deleted the data yet; see: acpctl health");
            return Err(Failure::new(acp_base::Code::DeadlineExceeded, text).changed(Change::Partial));
        }
        session.out.done(&format!("Purged {name}."), entry).map(|()| crate::DONE)
    };
    in_turn(session, "entry", &ids, purge).await
}
