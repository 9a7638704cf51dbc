//! Commands for users and their access, beyond those that all kinds have.

use acp_base::{Failure, Name};
use acp_wire_api::{
    Empty, Scope,
    auth::{ExplainAccess, GetCaller, ResetUser, ResetUserRequest, UserRequest},
    hub::ListKeys,
};
use acp_wire_model::{Kind, user::AUTH};
use serde_json::{Value, json};

use super::{cluster::HUB, declare, web};
use crate::{error, session::Session};

/// Creates a user. One without a provider gets a link for a password.
pub(super) async fn create(session: &mut Session, name: Name, spec: Value, is_waiting: bool) -> Result<u8, Failure> {
    let written = declare::declare(session, Kind::User, &name, spec, is_waiting).await?;
    let (mut text, mut fields) = (format!("user {name} is created"), declare::fields(&name, &written));
    if written.spec["service"] == true {
        text = format!("{text}; to give it a key: acpctl key create {name} --user {name} --scope read");
    } else if written.spec["provider"].is_null() {
        let again =
            |failure: Failure| failure.context(format!("{text}, but has no link yet (acpctl user reset {name})"));
        let link = link(session, &name).await.map_err(again)?;
        text = format!("{text}; this link sets the password, once and within a day:\n{link}");
        fields["link"] = json!(link);
    }
    session.out.done(&text, &fields)?;
    if written.spec["may"].is_null() && session.out.is_for_people() {
        error::say(&format!(
            "{name} has only the access that grants give; to give a scope: acpctl user set {name} --may read"
        ));
    }
    Ok(crate::DONE)
}

async fn link(session: &Session, name: &Name) -> Result<String, Failure> {
    let mut origin = web::origin(session).await?;
    if !session.acp().is_remote() {
        // The link is for somebody on another machine.
        origin = origin.replace("localhost", &acp_io_platform::host_name());
    }
    let reply = session.call::<ResetUser>(AUTH, ResetUserRequest { name: name.clone(), second_factor: false }).await?;
    crate::private_file::restrict_stdout();
    Ok(format!("{origin}/#setup={}", reply.secret.reveal()))
}

pub(super) async fn reset(session: &mut Session, name: Name, second_factor: bool) -> Result<u8, Failure> {
    let provider = session.get(Kind::User, name.as_str()).await?.spec["provider"].as_str().map(str::to_owned);
    let (what, done) = match provider {
        _ if second_factor => ("remove the second factor, ", Some(format!("the second factor of {name} is removed"))),
        Some(provider) => ("", Some(format!("{name} is signed out; the password must be changed at {provider}"))),
        None => ("remove the password, ", None),
    };
    let request = ResetUserRequest { name: name.clone(), second_factor };
    if !session.is_plan() && !session.is_agreed() {
        let plan = session.service(AUTH)?.plan::<ResetUser>(request.clone()).await?;
        let keys = Some(plan.details::<ResetUser>()?.keys.join(", ")).filter(|keys| !keys.is_empty());
        let keys = keys.unwrap_or_else(|| "there are none".to_owned());
        session.confirm(&format!("{what}end all sessions of {name}, and revoke the API keys ({keys})"))?;
    }
    if let Some(done) = done {
        session.call::<ResetUser>(AUTH, request).await?;
        session.out.done(&done, &json!({ "name": name }))?;
    } else {
        let link = link(session, &name).await?;
        let text = format!("this link sets the password of {name}, once and within a day:\n{link}");
        session.out.done(&text, &json!({ "name": name, "link": link }))?;
    }
    Ok(crate::DONE)
}

/// Lists the API keys that end with these users, as an addition to the confirmation.
pub(super) async fn lost_keys(session: &Session, names: &[Name]) -> Result<String, Failure> {
    let (mut keys, mut lost) = (session.call::<ListKeys>(HUB, Empty {}).await?.keys, Vec::new());
    for name in names {
        let user = session.get(Kind::User, name.as_str()).await?.uid;
        lost.extend(keys.extract_if(.., |key| key.owner == Some(user)).map(|key| key.name));
    }
    Ok(format!(" ({})", if lost.is_empty() { "there are none".to_owned() } else { lost.join(", ") }))
}

pub(super) async fn whoami(session: &mut Session) -> Result<u8, Failure> {
    let caller = session.call::<GetCaller>(AUTH, Empty {}).await?;
    let mut lines = vec![format!("You are {}, with the scope {}.", caller.actor, caller.scope)];
    lines.extend(
        caller
            .user
            .as_ref()
            .filter(|_| caller.actor.starts_with("key "))
            .map(|user| format!("The key belongs to {user}.")),
    );
    if let Some(rights) = &caller.rights {
        lines.extend(rights.cluster.map(|scope| format!("On the cluster: {scope}")));
        lines.extend(rights.projects.iter().map(|(name, scope)| format!("In project {name}: {scope}")));
        lines.extend(rights.systems.iter().map(|(name, scope)| format!("On system {name}: {scope}")));
        lines.extend(rights.mode.map(|mode| format!("Mode: {}", json!(mode).as_str().unwrap_or_default())));
    }
    lines.extend((!caller.groups.is_empty()).then(|| format!("Groups: {}", caller.groups.join(", "))));
    lines.extend(caller.is_unconfirmed.then(|| format!("Note: {}", crate::session::SIGN_IN_AGAIN)));
    session.out.done(&lines.join("\n"), &caller).map(|()| crate::DONE)
}

pub(super) async fn reason(session: &mut Session, name: Name, object: Option<String>) -> Result<u8, Failure> {
    let (mut on, mut kind) = ("the cluster".to_owned(), None);
    if let Some(object) = &object {
        let parts = object.split_once('/').and_then(|(kind, name)| Some((kind.parse::<Kind>().ok()?, name)));
        let (of, called) =
            parts.ok_or_else(|| Failure::invalid(format!("{object}: use the form KIND/NAME, like system/web")))?;
        (on, kind) = (format!("{of} {}", session.get(of, called).await?.name), Some(of));
    }
    let explanation = session.call::<ExplainAccess>(AUTH, UserRequest { name: name.clone() }).await?;
    let to_change = if kind.is_some_and(Kind::is_admins) { Scope::Admin } else { Scope::Write };
    let text = match explanation.scope {
        // Grants on projects and systems name their own scopes.
        Some(_) if explanation.reason.contains(" (grant ") => format!("{name} has: {}.", explanation.reason),
        None => format!("{name} has no access to {on}: {}.", explanation.reason),
        Some(scope) => {
            let limit =
                if scope < to_change { format!(" Changing it needs the scope {to_change}.") } else { String::new() };
            format!("{name} has the scope {scope} on {on}: {}.{limit}", explanation.reason)
        }
    };
    session.out.done(&text, &explanation)?;
    Ok(crate::DONE)
}
