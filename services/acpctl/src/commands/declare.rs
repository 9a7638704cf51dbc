//! Common commands for declared objects: create, change, rename and delete them, and wait until their nodes have
//! applied it.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_client::{AppliedObject, JOB_LIMIT, in_words};
use acp_wire_api::cluster::{Delete, DeleteRequest, PlanAction, PlanStep, WriteReply};
use acp_wire_model::{
    Kind,
    provider::LOCAL,
    repository::RepositorySpec,
    resource::{KindInfo, Resource as _, secret_pointers},
};
use serde_json::{Value, json};

use super::{in_turn, list, show, snapshot, system, user};
use crate::{
    args::{KindCommand, Verb},
    session::Session,
};

/// Default timeout for the nodes. A bridge with its DHCP server takes some tenths of a second, and ten times that on a
/// busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs a common command.
pub(super) async fn run(session: &mut Session, KindCommand { kind, verb }: KindCommand) -> Result<u8, Failure> {
    match verb {
        Verb::Create { .. } | Verb::Set { .. } if kind == Kind::System => system::object(session, verb).await,
        Verb::Run(command) => super::run::run(session, command).await,
        Verb::Summarize(names) if session.out.is_for_people() => {
            in_turn(session, kind, &names, super::summary::print).await
        }
        Verb::Summarize(names) => show(session, kind, &names.iter().map(Name::to_string).collect::<Vec<_>>()).await,
        Verb::Create { name, spec, is_waiting, .. } if kind == Kind::User => {
            user::create(session, name, spec, is_waiting).await
        }
        Verb::Create { name, spec, is_waiting, .. } => create(session, kind, name, spec, is_waiting).await,
        Verb::Set { names, patch, is_waiting } => {
            let set = async |session: &mut Session, name: &Name| {
                let (written, done) = change(session, kind, name, &patch, is_waiting).await?;
                session.out.done(&format!("{kind} {name} {done}"), &fields(name, &written))?;
                Ok(crate::DONE)
            };
            in_turn(session, kind, &names, set).await
        }
        Verb::Rename { name, to } => rename(session, kind, name, to).await,
        Verb::List(which) => list(session, kind, &which).await,
        Verb::Show(names) => show(session, kind, &names).await,
        Verb::Delete(names) => delete(session, kind, names).await,
    }
}

async fn create(session: &mut Session, kind: Kind, name: Name, spec: Value, is_waiting: bool) -> Result<u8, Failure> {
    if kind == Kind::Pool && spec["driver"] == "lvm" && session.out.is_for_people() {
        crate::error::say(
            "on a SAN, disks are thick, and a failover waits about 2.5 minutes for sanlock; creating the pool takes a minute",
        );
    }
    let written = declare(session, kind, &name, spec, is_waiting).await?;
    let subnet = written.spec["address"]
        .as_str()
        .or(written.spec["address6"].as_str())
        .filter(|_| kind == Kind::Network)
        .map(|address| format!(" with the address {address}"));
    session.out.done(&format!("{kind} {name} is created{}", subnet.unwrap_or_default()), &fields(&name, &written))?;
    Ok(crate::DONE)
}

/// Creates an object and waits for its nodes.
pub(super) async fn declare(
    session: &Session,
    kind: Kind,
    name: &Name,
    spec: Value,
    is_waiting: bool,
) -> Result<WriteReply, Failure> {
    let mut spec = with_secrets(kind, spec)?;
    if let Some(project) = session.given_project.as_ref().filter(|_| kind == Kind::Schedule) {
        spec["project"] = json!(project);
    }
    let written = session.acp().objects().create_new(kind, name.clone(), spec, true).await?;
    settle(session, kind, written.uid, written.index, is_waiting).await?;
    Ok(written)
}

/// Replaces secrets of the form `@FILE` with the content of the file. This keeps them out of the process list and the
/// shell history. Only for values from the command line: others may come from a spec that somebody else has written.
pub(super) fn with_secrets(kind: Kind, mut spec: Value) -> Result<Value, Failure> {
    for pointer in secret_pointers(kind, &spec) {
        let Some(value) = spec.pointer_mut(&pointer) else { continue };
        let Some(file) = value.as_str().and_then(|text| text.strip_prefix('@')) else { continue };
        *value = json!(match file.starts_with('@') {
            // Two of them stand for the character itself.
            true => file.to_owned(),
            false => {
                let unreadable = |error| Failure::invalid(format!("a secret cannot be read from {file}: {error}"));
                if pointer.starts_with("/container/files/") {
                    std::fs::read_to_string(file).map_err(unreadable)?
                } else {
                    crate::text_file::read(file).map_err(unreadable)?.trim_end_matches('\n').to_owned()
                }
            }
        });
    }
    Ok(spec)
}

/// Changes an object with a patch of the given fields only, so that simultaneous changes of different fields all
/// succeed. Also returns a description of the result.
pub(super) async fn change(
    session: &Session,
    kind: Kind,
    name: &Name,
    patch: &Value,
    is_waiting: bool,
) -> Result<(WriteReply, &'static str), Failure> {
    let patch = with_secrets(kind, patch.clone())?;
    let object = match session.get(kind, name.as_str()).await {
        // This provider exists only as defaults until its first change.
        Err(failure) if failure.code == Code::NotFound && (kind, name.as_str()) == (Kind::Provider, LOCAL) => {
            return Ok((declare(session, kind, name, patch, is_waiting).await?, "is changed"));
        }
        found => found?,
    };
    check_unset(&object.spec, &patch)?;
    if kind == Kind::Provider && patch.get("issuer").is_some() {
        let step = PlanStep { spec: Some(patch.clone()), ..PlanStep::new(PlanAction::Update, kind, name.clone()) };
        for plan in session.acp().objects().plan(vec![step]).await? {
            plan.warnings.iter().for_each(|warning| crate::error::say(&format!("note: {warning}")));
            for loss in &plan.data_loss {
                session.confirm(&format!("change the issuer of provider {name}, which loses {loss}"))?;
            }
        }
    }
    if kind == Kind::System && patch.pointer("/disks/root/image").is_some() {
        let step = PlanStep { spec: Some(patch.clone()), ..PlanStep::new(PlanAction::Update, kind, name.clone()) };
        // If the plan fails, so does the change, which then says why.
        let plans = session.acp().objects().plan(vec![step]).await.unwrap_or_default();
        plans.iter().flat_map(|plan| &plan.warnings).for_each(|warning| crate::error::say(&format!("note: {warning}")));
    }
    let written = session.acp().objects().change(kind, object.uid, patch, None).await?;
    // An unchanged spec creates no new version to wait for.
    let (version, done) = match written.spec == object.spec {
        true => (object.version, "is unchanged: it has these settings already"),
        false => (written.index, "is changed"),
    };
    settle(session, kind, object.uid, version, is_waiting).await?;
    Ok((written, done))
}

/// Renames an object and waits for its nodes.
async fn rename(session: &mut Session, kind: Kind, name: Name, to: Name) -> Result<u8, Failure> {
    let object = session.get(kind, name.as_str()).await?;
    let written = session.acp().objects().rename(kind, object.uid, to.clone()).await?;
    let version = if name == to { object.version } else { written.index };
    settle(session, kind, object.uid, version, true).await?;
    session.out.done(&format!("{kind} {name} is called {to} now"), &fields(&to, &written))?;
    Ok(crate::DONE)
}

/// Returns the result of a change for the JSON and YAML output.
pub(super) fn fields(name: &Name, written: &WriteReply) -> Value {
    json!({ "name": name, "uid": written.uid, "version": written.index, "spec": written.spec })
}

/// Ends the question before a deletion. The backups of a repository stay, but its key may be the only one.
fn consequence(kind: Kind, leaves: &str) -> String {
    match kind {
        Kind::Repository => {
            format!(" with {}; to save that first: acpctl repository kit NAME > FILE", RepositorySpec::DATA_LOSS)
        }
        _ => leaves.to_owned(),
    }
}

async fn delete(session: &mut Session, kind: Kind, names: Vec<Name>) -> Result<u8, Failure> {
    let leaves = KindInfo::of(kind).map_or("", |about| about.leaves);
    let leaves = if leaves.is_empty() { String::new() } else { format!("; {leaves}") };
    let all = names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
    session.check_known(kind, &names).await?;
    for name in names.iter().filter(|_name| !session.is_agreed()) {
        // Nobody is asked to confirm what would be refused.
        let request = DeleteRequest { kind, uid: session.get(kind, name.as_str()).await?.uid };
        session.service("cluster")?.of_controller().plan::<Delete>(request).await.map(drop).or_else(|failure| {
            // It may be used only by another one of these objects.
            if names.len() > 1
                && names.iter().any(|other| other != name && failure.message.contains(&format!("{kind} \"{other}\"")))
            {
                Ok(())
            } else {
                Err(failure)
            }
        })?;
    }
    let keys = if kind == Kind::User { user::lost_keys(session, &names).await? } else { String::new() };
    session.confirm(&format!("delete {kind} {all}{}{keys}", consequence(kind, &leaves)))?;
    let delete = async |session: &mut Session, name: &Name| {
        let uid = session.get(kind, name.as_str()).await?.uid;
        session.acp().objects().delete(kind, uid).await?;
        let leaves = if kind == Kind::Schedule { snapshot::left_by(session, uid).await } else { leaves.clone() };
        session.out.done(&format!("{kind} {name} is deleted{leaves}"), &json!({ "name": name }))?;
        Ok(crate::DONE)
    };
    in_turn(session, kind, &names, delete).await
}

/// Time to wait for a network or a pool. The nodes take over their cards one after the other, and a check of one can take 90 seconds.
/// A node needs up to two minutes to join a pool on a SAN.
const LONG_PATIENCE: Duration = Duration::from_secs(300);

/// Waits until the nodes have applied a version of an object.
pub(super) async fn settle(
    session: &Session,
    kind: Kind,
    uid: Uid,
    version: u64,
    is_waiting: bool,
) -> Result<(), Failure> {
    if !is_waiting {
        return Ok(());
    }
    let usual = match kind {
        // Copying an image to other nodes takes much longer.
        Kind::Image => JOB_LIMIT,
        Kind::Network | Kind::Pool => LONG_PATIENCE,
        _ => PATIENCE,
    };
    let patience = session.timeout().unwrap_or(usual);
    let AppliedObject { object, away } = session.acp().objects().settled(kind, uid, version, patience).await?;
    if kind == Kind::Schedule && session.out.is_for_people() {
        let reasons: BTreeSet<&str> = object.slots.iter().filter_map(|slot| slot.data["reason"].as_str()).collect();
        reasons.iter().filter(|reason| !reason.is_empty()).for_each(|reason| crate::error::say(reason));
    }
    if !away.is_empty() && session.out.is_for_people() {
        crate::error::say(&format!("not waited for: {}", in_words(&away)));
    }
    Ok(())
}

/// Rejects `--unset disk.root.typo`, which would remove the disk `root.typo` and so change nothing.
fn check_unset(spec: &Value, patch: &Value) -> Result<(), Failure> {
    for (field, parts) in patch.as_object().into_iter().flatten() {
        let removed = parts
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, value)| value.is_null() && spec[field][name].is_null());
        if let Some((part, key)) =
            removed.filter_map(|(name, _null)| name.rsplit_once('.')).find(|(part, _key)| spec[field][part].is_object())
        {
            return Err(Failure::invalid(format!("--unset: {part} has no setting {key:?}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_question_before_deleting_a_repository_names_its_key() {
        let said = super::consequence(acp_wire_model::Kind::Repository, "; its backups stay");
        assert!(said.contains("its key, without which nobody can read") && said.contains("repository kit"), "{said}");
    }
}
