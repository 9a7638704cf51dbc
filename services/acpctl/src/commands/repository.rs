//! `acpctl repository`: its kit, its key, and its history.

use acp_base::{Code, Failure, Name, Uid};
use acp_wire_api::{
    Empty,
    backup::{Kit, RewindRepository, RewindRequest, SetUpBackupsRequest},
    cluster::{GetStatus, SetUpBackups},
    hub::{ExportKit, ExportKitRequest},
};
use acp_wire_model::{
    Kind, Object,
    notes::NOTES,
    repository::{BackupStatus, KIT_EXPORTED},
    resource::CONCEALED,
};
use serde_json::json;

use super::declare;
use crate::{
    args::{KitArgs, RepositoryVerb},
    error::say,
    session::Session,
};

pub(super) async fn run(session: &mut Session, verb: RepositoryVerb) -> Result<u8, Failure> {
    match verb {
        RepositoryVerb::Kit { name } => export_kit(session, name).await?,
        RepositoryVerb::Adopt { name, from } => adopt(session, &name, &from).await?,
        RepositoryVerb::Rewind { kit, to, plan: is_plan } => {
            let (request, backup) = (RewindRequest { kit: read_kit(&kit)?, to }, session.patient().service("backup")?);
            let plan = backup.plan::<RewindRepository>(request.clone()).await?;
            if is_plan {
                return session
                    .out
                    .done(&plan.effects.join("; "), &plan.details::<RewindRepository>()?)
                    .map(|()| crate::DONE);
            }
            session.confirm(&format!("rewind {}: {}", request.kit.location, plan.effects.join("; ")))?;
            let done = backup.call::<RewindRepository>(request).await?;
            let next = "next, on an empty host: acpctl recover site --kit FILE --new-secrets";
            session.out.done(
                &format!("{} files are back, and {} later ones are hidden; {next}", done.restored, done.hidden),
                &done,
            )?;
        }
        RepositoryVerb::Key { name } => {
            let object = session.get(Kind::Repository, name.as_str()).await?;
            let denied =
                || Failure::new(Code::PermissionDenied, "only root and keys with the scope admin can read this key");
            let key = object.spec["key"].as_str().filter(|key| *key != CONCEALED).ok_or_else(denied)?;
            crate::private_file::restrict_stdout();
            session.out.done(key, &json!({ "name": name, "key": key }))?;
        }
    }
    Ok(crate::DONE)
}

/// `acpctl backup setup`. It waits until the nodes have opened the repository.
pub(super) async fn set_up(session: &mut Session, mut request: SetUpBackupsRequest) -> Result<u8, Failure> {
    let read = declare::with_secrets(Kind::Repository, json!({ "login": request.login }))?;
    request.login = read["login"].as_str().map(|login| login.to_owned().into());
    let reply = session.service("cluster")?.of_controller().call::<SetUpBackups>(request).await?;
    declare::settle(session, Kind::Repository, reply.uid, reply.version, true).await?;
    let name = &reply.repository;
    let done = format!(
        "the first backups begin now; store the kit outside this site: acpctl repository kit {name} > {name}.kit"
    );
    session.out.done(&done, &reply).map(|()| crate::DONE)
}

async fn export_kit(session: &mut Session, name: Name) -> Result<(), Failure> {
    let object = session.acp().objects().get_consistent(Kind::Repository, name.as_str()).await?;
    let kit = session.call::<ExportKit>("hub", ExportKitRequest { name }).await?;
    crate::private_file::restrict_stdout();
    session
        .out
        .done(&serde_json::to_string_pretty(&kit).map_err(|error| Failure::internal(error.to_string()))?, &kit)?;
    if object.spec[NOTES]["tags"][KIT_EXPORTED].is_null() {
        // The kit was printed, so the command has succeeded. If this fails, `health` continues to remind people.
        drop(
            session
                .acp()
                .objects()
                .change(Kind::Repository, object.uid, json!({ NOTES: { "tags": { KIT_EXPORTED: "" } } }), None)
                .await,
        );
    }
    say("keep the kit secret, and away from this site");
    Ok(())
}

async fn adopt(session: &mut Session, name: &Name, from: &str) -> Result<(), Failure> {
    let (object, listed) =
        (session.get(Kind::Repository, name.as_str()).await?, session.list(Kind::Backup, Vec::new()).await?);
    let own = listed.iter().filter_map(Object::status_as::<BackupStatus>).filter(|status| status.repository == *name);
    let cluster: Uid = match from {
        "this" => session.call::<GetStatus>("cluster", Empty {}).await?.cluster,
        text => acp_core_system::series::find_cluster(&own.filter_map(|status| status.from).collect(), text)?,
    };
    session.confirm(&format!(
        "treat the backups of cluster {cluster} as this cluster's, so that its retention deletes them too"
    ))?;
    let mut all = object.spec["adopt"].as_array().cloned().unwrap_or_default();
    all.extend(Some(json!(cluster)).filter(|new| !all.contains(new)));
    session.acp().objects().change(Kind::Repository, object.uid, json!({ "adopt": all }), None).await?;
    session.out.done(
        &format!("the backups of cluster {cluster} in {name} are this cluster's now"),
        &json!({ "cluster": cluster }),
    )
}

/// Reads a kit, and replaces the parts that differ from here.
pub(super) fn read_kit(KitArgs { kit: file, location, login }: &KitArgs) -> Result<Kit, Failure> {
    let read = |path: &std::path::Path| {
        crate::text_file::read(path)
            .map_err(|error| Failure::invalid(format!("cannot read {}: {error}", path.display())))
    };
    // The error of the parser may quote a key.
    let broken = |error: serde_json::Error| {
        Failure::invalid(format!("{} is not a whole kit; see line {}", file.display(), error.line()))
    };
    let mut kit = Kit::read(&serde_json::from_str(&read(file)?).map_err(broken)?)?;
    if let Some(location) = location {
        let has_login = location
            .parse::<acp_wire_model::repository::Location>()
            .is_ok_and(|new| new.check_login(kit.login.as_ref().map(|login| login.reveal())).is_ok());
        (kit.location, kit.login) = (location.clone(), kit.login.filter(|_login| has_login));
    }
    if let Some(login) = login {
        let path = login
            .strip_prefix('@')
            .ok_or_else(|| Failure::invalid("--login: give a file as @FILE, because others can see arguments"))?;
        kit.login = Some(read(path.as_ref())?.into());
    }
    Ok(kit)
}
