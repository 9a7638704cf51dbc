//! `acpctl object`: shows, watches and compares objects of any kind, also at earlier log entries.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Failure, Uid, WallTime};
use acp_client::{ObjectNews, view};
use acp_wire_api::cluster::{GetAtReply, ListAtReply, PastObject, Selector, WatchChange, WatchEvent};
use acp_wire_model::{Kind, diff::diff};
use serde_json::{Value, json};

use super::{conditions_on, fields, in_turn, print as print_object, rows, show};
use crate::{
    args::ObjectVerb,
    columns, error,
    output::{Column, Style, to_value},
    session::Session,
};

pub(super) async fn run(session: &mut Session, verb: ObjectVerb) -> Result<u8, Failure> {
    match verb {
        ObjectVerb::Get { kind, names, at: Some(index), .. } => {
            let show = async |session: &mut Session, name: &String| show_at(session, kind, name, index).await;
            in_turn(session, kind, &names, show).await
        }
        ObjectVerb::Get { kind, names, consistent: true, .. } => {
            let show = async |session: &mut Session, name: &String| {
                let object = session.acp().objects().get_consistent(kind, name).await?;
                print_object(session, &object).await
            };
            in_turn(session, kind, &names, show).await
        }
        ObjectVerb::Get { kind, names, .. } => show(session, kind, &names).await,
        ObjectVerb::Diff { from, to, kind, name } => compare(session, (from, to), kind, name.as_deref()).await,
        ObjectVerb::List { kind, which, at } => {
            let (selectors, fields) = (conditions_on(kind, &which.conditions)?, fields(kind, &which)?);
            if let Some(index) = at {
                return list_at(session, kind, selectors, index).await;
            }
            let objects = session.list(kind, selectors).await?;
            rows(session, kind, &objects, &fields, which.by.as_deref()).await
        }
        ObjectVerb::Watch { kind, cursor } => watch(session, kind, cursor).await,
    }
}

/// Prints the spec that an object had at a log index. The status is not stored in the log.
async fn show_at(session: &mut Session, kind: Kind, name: &str, index: u64) -> Result<u8, Failure> {
    let GetAtReply { uid, name, version, spec, time_ms } = session.acp().objects().get_at(kind, name, index).await?;
    session.out.object(&past(&PastObject { kind, uid, name, version, spec }, index, time_ms))?;
    Ok(crate::DONE)
}

/// Prints the specs that all objects of a kind had at a log index.
async fn list_at(session: &mut Session, kind: Kind, selectors: Vec<Selector>, index: u64) -> Result<u8, Failure> {
    let ListAtReply { objects, time_ms } = session.acp().objects().list_at(Some(kind), selectors, index).await?;
    let rows: Vec<_> = objects.iter().map(|object| past(object, index, time_ms)).collect();
    session.out.list(&rows, &columns::of_past(kind))?;
    if session.out.is_for_people() {
        error::say(&format!("configuration at index {index}, written at {}", WallTime(time_ms)));
    }
    Ok(crate::DONE)
}

/// Returns a past object in the common format of objects.
fn past(object: &PastObject, index: u64, time_ms: u64) -> Value {
    json!({
        "kind": object.kind, "name": object.name, "uid": object.uid, "version": object.version, "spec": object.spec,
        "status": null, "stats": null, "reporter": null, "age_ms": null, "index": index, "time_ms": time_ms,
    })
}

const CHANGES: &[Column] = &[
    Column("KIND", "/kind", Style::Plain),
    Column("NAME", "/name", Style::Plain),
    Column("NODE", "/node", Style::Plain),
    Column("CHANGE", "/change", Style::Plain),
    Column("FIELD", "/path", Style::Plain),
    Column("OLD", "/old", Style::Plain),
    Column("NEW", "/new", Style::Plain),
];

/// Prints the differences between two log indexes: one row for each changed field, and for each created or deleted
/// object.
async fn compare(
    session: &mut Session,
    (from, to): (u64, u64),
    kind: Option<Kind>,
    name: Option<&str>,
) -> Result<u8, Failure> {
    let objects = session.acp().objects();
    let at = async |index| {
        let listed = objects.list_at(kind, Vec::new(), index).await;
        let objects = listed.map_err(|failure| failure.context(format!("at {index}")))?.objects;
        Ok::<BTreeMap<Uid, PastObject>, Failure>(objects.into_iter().map(|object| (object.uid, object)).collect())
    };
    let (old, new) = tokio::try_join!(at(from), at(to))?;
    let is_meant =
        |uid: &Uid| name.is_none_or(|name| [&old, &new].iter().any(|at| at.get(uid).is_some_and(|o| o.name == name)));
    let uids: BTreeSet<Uid> = old.keys().chain(new.keys()).copied().filter(is_meant).collect();
    if let Some(name) = name.filter(|_| uids.is_empty()) {
        return Err(Failure::not_found(format!("{name} exists neither at index {from} nor at {to}")));
    }
    let mut rows: Vec<Value> = uids.iter().flat_map(|uid| differences(old.get(uid), new.get(uid))).collect();
    rows.sort_by_key(|row| (row["kind"].to_string(), row["name"].to_string()));
    session.out.list(&rows, CHANGES)?;
    Ok(crate::DONE)
}

/// Returns the differences between two versions of an object.
fn differences(old: Option<&PastObject>, new: Option<&PastObject>) -> Vec<Value> {
    let row = |object: &PastObject, change: &str| json!({ "kind": object.kind, "name": object.name, "uid": object.uid, "node": object.spec.get("node"), "change": change });
    let (old, new) = match (old, new) {
        (Some(old), Some(new)) => (old, new),
        (Some(old), None) => return vec![row(old, "deleted")],
        (None, Some(new)) => return vec![row(new, "created")],
        (None, None) => return Vec::new(),
    };
    let renamed = (old.name != new.name).then(|| ("name".to_owned(), Some(json!(old.name)), Some(json!(new.name))));
    let fields = diff(&old.spec, &new.spec).into_iter().map(|one| (one.path, one.old, one.new));
    let row = |(path, was, is)| {
        let mut row = row(new, "changed");
        (row["path"], row["old"], row["new"]) = (json!(path), json!(was), json!(is));
        row
    };
    renamed.into_iter().chain(fields).map(row).collect()
}

/// Prints changes until the program is stopped.
async fn watch(session: &mut Session, kind: Kind, cursor: Option<String>) -> Result<u8, Failure> {
    let mut watch = session.acp().objects().watch(vec![kind], cursor);
    let mut is_told = false;
    loop {
        match watch.next().await? {
            ObjectNews::Events(events, cursor) => {
                is_told = false;
                for event in &events {
                    print(session, event, &cursor)?;
                }
            }
            ObjectNews::Lost(failure) => {
                if !is_told {
                    error::say(&format!("watch lost ({failure}); continuing"));
                }
                is_told = true;
            }
        }
    }
}

fn print(session: &mut Session, event: &WatchEvent, cursor: &str) -> Result<(), Failure> {
    let mut object = event.object.as_ref().map(view).unwrap_or_default();
    if let Some(kind) = event.object.as_ref().map(|one| one.kind).filter(|_| !session.shows_secrets) {
        object.get_mut("spec").into_iter().for_each(|spec| acp_wire_model::resource::conceal(kind, spec));
    }
    let fields = json!({ "change": to_value(&event.change)?, "object": object, "cursor": cursor });
    session.out.item(&line(event.change, &object), &fields)
}

fn line(change: WatchChange, object: &Value) -> String {
    let text = |key: &str| object[key].as_str().unwrap_or_default().to_owned();
    let state = object["status"]["state"].as_str().unwrap_or_default();
    match change {
        WatchChange::Put => format!("put     {} {} {state}", text("kind"), text("name")).trim_end().to_owned(),
        WatchChange::Delete => format!("delete  {} {}", text("kind"), text("name")),
        WatchChange::Synced => "synced  changes follow".to_owned(),
        WatchChange::Resync => "resync  all objects follow again".to_owned(),
    }
}
