//! Commands that only call a method: for each object, or once.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Failure, Name, Uid, listed};
use acp_client::Connection;
use acp_wire_api::{
    Method as _, MethodDescription, Scope, Target, Verb,
    auth::EndSession,
    backup::DeleteBackup,
    hub::SetRole,
    hypervisor::{DeleteSystem, RestartSystem, RevertSystem, ShutdownSystem, StartSystem},
    plan::Plan,
    storage::DeleteVolume,
};
use acp_wire_model::{
    Kind,
    deletion::keep_in_words,
    system::{Phase, SystemSpec},
};
use serde_json::{Map, Value, json};

use super::{conditions_on, in_turn, short_id::select};
use crate::{
    args::{MethodCalls, Wait, has_ids},
    columns, error,
    session::Session,
    wait,
};

/// Time to wait until a floating system starts on another node because its own does not answer.
const ELSEWHERE_MAX: Duration = Duration::from_secs(60);

/// Time after which `stop` fails, and the time limit for finding out whether a system has a time of its own.
const STOP_TIME: Duration = Duration::from_secs(60);
const LOOKUP_LIMIT: Duration = Duration::from_secs(2);

/// Fields of a request or a reply.
type Fields = Map<String, Value>;

/// Request with its reply.
#[derive(Clone, Debug)]
struct CompletedCall {
    /// Connection to the node that has replied.
    acp: Connection,
    request: Fields,
    reply: Value,
}

pub(super) async fn run(session: &mut Session, calls: MethodCalls) -> Result<u8, Failure> {
    let MethodCalls { method, requests, conditions, wait } = calls;
    if let Some(status) = super::stack::back_up(session, method.name, &requests, wait).await? {
        return Ok(status);
    }
    let Some(verb) = method.verb else { return Err(Failure::internal(format!("{} has no command", method.name))) };
    let kind = match method.target {
        Target::Object { kind, .. } => kind,
        Target::Internal | Target::Cluster | Target::Rows => "",
    };
    let requests = if conditions.is_empty() { requests } else { matching(session, &requests, &conditions).await? };
    let names: Vec<String> = requests.iter().map(|(name, _request)| name.clone()).collect();
    let keep_ms = check_and_confirm(session, &method, verb, kind, &requests).await?;
    // Start all jobs before waiting for the first one.
    let mut started = BTreeMap::new();
    for (name, request) in requests.iter().filter(|_request| method.starts_job()) {
        started.insert(name, ask(session, &method, kind, request.clone(), wait).await);
    }
    let act = async |session: &mut Session, name: &String| {
        let answer = match started.get(name) {
            Some(answer) => answer.clone()?,
            None => {
                let request =
                    requests.iter().find(|(object, _request)| object == name).map(|(_object, request)| request);
                ask(session, &method, kind, request.cloned().unwrap_or_default(), wait).await?
            }
        };
        if keep_ms > 0 {
            let sentence = format!(
                "Moved {name} to the recycle bin for {}. To get it back: acpctl undelete {name}",
                keep_in_words(keep_ms)
            );
            // Wait until this node knows it, so that the next command does not find it. It is deleted even if this read fails.
            drop(session.acp().objects().get_consistent(Kind::System, name).await);
            return session.out.done(&sentence, &answer.request).map(|()| crate::DONE);
        }
        conclude(session, &method, verb, kind, answer, wait).await
    };
    in_turn(session, kind, &names, act).await
}

/// Asks for confirmation if the calls cannot be undone, but not if they would be refused. Returns the time for which the
/// recycle bin keeps their objects, or 0.
async fn check_and_confirm(
    session: &mut Session,
    method: &MethodDescription,
    verb: Verb,
    kind: &str,
    requests: &[(String, Fields)],
) -> Result<u64, Failure> {
    if method.name == EndSession::NAME {
        return confirm_revoked_keys(session, method, kind, requests).await.map(|()| 0);
    }
    let has_bin = [DeleteSystem::NAME, DeleteVolume::NAME].contains(&method.name);
    if (!has_bin && !verb.command.starts_with("--yes")) || session.is_plan() {
        return Ok(0);
    }
    let names: Vec<&String> = requests.iter().map(|(name, _request)| name).collect();
    if kind == Kind::System.name() {
        session.check_known(Kind::System, &names).await?;
    }
    let (mut keep_ms, mut loss, mut refusal) = (None, None, None);
    let is_checked = method.has_plan && (has_bin || !session.is_agreed());
    for (_name, request) in requests.iter().filter(|_request| is_checked) {
        match plan(session, method, kind, request).await {
            Ok(plan) => {
                let kept = plan.details.as_ref().and_then(|details| details["keep_ms"].as_u64()).unwrap_or_default();
                keep_ms = Some(kept.min(keep_ms.unwrap_or(kept)));
                loss = loss.or(plan.changes.into_iter().flat_map(|change| change.data_loss).next());
            }
            Err(failure) => refusal = refusal.or(Some(failure)),
        }
    }
    match (keep_ms, refusal) {
        // The call itself reports a refusal for each of several objects.
        (None, Some(failure)) if names.len() == 1 || !session.is_agreed() => Err(failure),
        (Some(keep_ms @ 1..), _) => Ok(keep_ms),
        _ => {
            let deed = verb.command.rsplit(' ').next().unwrap_or_default();
            let doc = method.doc.concat();
            let more = doc
                .split_once(". ")
                .filter(|_| !has_bin)
                .map(|(_first, more)| format!(" ({})", more.trim_end_matches('.')));
            let more = more.or(loss.map(|loss| format!(" and {loss}, without the recycle bin"))).unwrap_or_default();
            session.confirm(&format!("{deed} {kind} {}{more}", listed(&names, usize::MAX))).map(|()| 0)
        }
    }
}

/// Asks for confirmation if the end of these sessions revokes API keys.
async fn confirm_revoked_keys(
    session: &mut Session,
    method: &MethodDescription,
    kind: &str,
    requests: &[(String, Fields)],
) -> Result<(), Failure> {
    if session.is_plan() || session.is_agreed() {
        return Ok(());
    }
    let mut keys = Vec::new();
    for (_name, request) in requests {
        keys.extend(plan(session, method, kind, request).await?.details::<EndSession>()?.keys);
    }
    if keys.is_empty() { Ok(()) } else { session.confirm(&format!("revoke the API keys {}", keys.join(", "))) }
}

/// Returns the plan of a call.
async fn plan(
    session: &mut Session,
    method: &MethodDescription,
    kind: &str,
    request: &Fields,
) -> Result<Plan, Failure> {
    let place = session.place();
    session.return_to(&(place.0.planning(), place.1));
    let planned = ask(session, method, kind, request.clone(), Wait::default()).await;
    session.return_to(&place);
    planned.map_or_else(|failure| Plan::of_interruption(&failure).ok_or(failure), |_unchanged| Ok(Plan::default()))
}

/// Returns the time that `stop` gives a guest, if that is not the stop time of its system.
async fn usual_stop_time(session: &Session, name: &Value) -> Option<Duration> {
    let system = tokio::time::timeout(LOOKUP_LIMIT, session.get(Kind::System, name.as_str()?)).await.ok()?.ok()?;
    let spec: SystemSpec = system.spec_as().ok()?;
    (!spec.is_container() && !spec.is_windows() && spec.stop_timeout_s.is_none()).then_some(STOP_TIME)
}

/// Returns the requests for the systems that meet these conditions. If the command names systems, only for those.
async fn matching(
    session: &Session,
    requests: &[(String, Fields)],
    conditions: &[String],
) -> Result<Vec<(String, Fields)>, Failure> {
    let mut conditions = conditions_on(Kind::System, conditions)?;
    if conditions.is_empty() {
        return Err(Failure::invalid("--where is empty; to select all systems, use '*'"));
    }
    let names: Vec<&str> = requests.iter().map(|(name, _request)| name.as_str()).collect();
    conditions.extend(conditions_on(Kind::System, &[names.join(",")])?);
    let systems = session.list(Kind::System, conditions).await?;
    if systems.is_empty() {
        return Err(Failure::not_found("no system matches --where; see: acpctl system list"));
    }
    let request = |name: String| {
        let mut request = requests.first().map(|(_name, request)| request.clone()).unwrap_or_default();
        request.insert("name".to_owned(), name.as_str().into());
        (name, request)
    };
    Ok(systems.into_iter().map(|system| request(system.name)).collect())
}

/// Calls the method where it has to be executed. A system is looked for on its node.
async fn ask(
    session: &Session,
    method: &MethodDescription,
    kind: &str,
    mut request: Fields,
    wait: Wait,
) -> Result<CompletedCall, Failure> {
    if let ([field], true) = (method.target.fields(), has_ids(method)) {
        let id = full_id(session, method, kind, request[*field].as_str().unwrap_or_default()).await?;
        request.insert((*field).to_owned(), id.into());
    }
    if method.name == ShutdownSystem::NAME
        && !request.contains_key("within_ms")
        && let Some(time) = usual_stop_time(session, &request["name"]).await
    {
        request.insert("within_ms".to_owned(), json!(time.as_millis()));
    }
    if method.name == SetRole::NAME {
        let units: Vec<Name> = serde_json::from_value(request.get("units").cloned().unwrap_or_else(|| json!([])))
            .map_err(|error| Failure::invalid(format!("--units: {error}")))?;
        session.acp().nodes().check_units(&units).await?;
    }
    let body = Value::Object(request.clone());
    // Backups of shares, images and the configuration belong to no system.
    let is_data = method.service() == "backup" && body["kind"].as_str().is_some_and(|kind| kind != "system");
    let system = method.target.system_field().and_then(|field| body[field].as_str()).filter(|_name| !is_data);
    let Some(system) = system.and_then(|system| system.parse::<Name>().ok()) else {
        let acp = session.acp().clone();
        let reply = call(session, &acp, method, &body).await?;
        return Ok(CompletedCall { acp, request, reply });
    };
    if let Some(repository) = body["repository"].as_str().filter(|_| method.name == DeleteBackup::NAME)
        && let Ok(repository) = repository.parse()
    {
        let acp = super::backup::reader_of(session, &repository, &system).await;
        let reply = call(session, &acp, method, &body).await?;
        return Ok(CompletedCall { acp, request, reply });
    }
    let patience = if wait.no_wait { Duration::ZERO } else { ELSEWHERE_MAX };
    let call = async |acp: &Connection| match call(session, acp, method, &body).await {
        // If `acp` is this node itself, there is no other node to ask.
        Err(failure) if acp.node().is_some() => {
            let elsewhere = session
                .acp()
                .systems()
                .request_power_in_log(&system, method.name, body["hold"] == true, patience, failure)
                .await;
            elsewhere.map(|()| json!({}))
        }
        replied => replied,
    };
    match session.at_home(&system, call).await {
        Ok((acp, reply)) => Ok(CompletedCall { acp, request, reply }),
        Err(failure) => Err(session.acp().systems().explain(&system, failure).await),
    }
}

/// Waits for the job of a call, if there is one, and prints the result.
async fn conclude(
    session: &mut Session,
    method: &MethodDescription,
    verb: Verb,
    kind: &str,
    CompletedCall { acp, mut request, reply }: CompletedCall,
    wait: Wait,
) -> Result<u8, Failure> {
    if let Some(field) = method.list() {
        let rows = reply[field].as_array().cloned().unwrap_or_default();
        session.out.list(&rows, &columns::of_list(verb.command))?;
        return Ok(crate::DONE);
    }
    if let Some(secret) = reply["secret"].as_str() {
        crate::private_file::restrict_stdout();
        session.out.done(secret, &reply)?;
        if session.out.is_for_people() {
            error::say("this secret is shown only once");
        }
        return Ok(crate::DONE);
    }
    if let Some(wanted) = request.get("voters").and_then(Value::as_u64) {
        let nodes = session.list(Kind::Node, Vec::new()).await?.len() as u64;
        let lack = if nodes < wanted {
            format!("; that needs {wanted} nodes, and it has {nodes}: acpctl node token create")
        } else {
            String::new()
        };
        return session
            .out
            .done(&format!("the maximum number of voters is {wanted}{lack}"), &reply)
            .map(|()| crate::DONE);
    }
    let is_empty = reply.as_object().is_none_or(Map::is_empty);
    if kind.is_empty() && !is_empty {
        session.out.reply(&reply)?;
        return Ok(crate::DONE);
    }
    let names: Vec<&str> = method.target.fields().iter().filter_map(|field| request[*field].as_str()).collect();
    let object = format!("{kind} {}", names.join("/"));
    let notes = reply["notes"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let done = [sentence(verb.id, kind, &object, &request)].into_iter().chain(notes.map(str::to_owned));
    let mut done = done.collect::<Vec<_>>().join("; ");
    if !session.out.is_for_people() && reply["job"].is_string() && !wait.no_wait {
        // The output is then the job, which lacks the notes.
        reply["notes"].as_array().into_iter().flatten().filter_map(Value::as_str).for_each(error::say);
    }
    if let Some(job) = reply["job"].as_str().and_then(|job| job.parse().ok()) {
        if !wait.no_wait {
            let ended = wait::follow_there(session, &acp, method.service(), job)
                .await
                .map_err(|failure| failure.about(&object))?;
            if [StartSystem::NAME, RestartSystem::NAME].contains(&method.name)
                && let Ok(name) = names.concat().parse()
                && super::container::start::wait(session, &acp, &name, &ended).await? == Some(Phase::Completed)
            {
                done = format!("{object} has finished");
            }
            let note =
                super::procedure::output(&ended, "note").as_str().map(|note| format!("; {note}")).unwrap_or_default();
            session.out.done(&(done + &note), &ended)?;
            return Ok(crate::DONE);
        }
        done = format!("{object}: job {job} continues; {}", wait::how_to_follow(&acp, job));
    }
    request.extend(reply.as_object().cloned().unwrap_or_default());
    session.out.done(&done, &request)?;
    Ok(crate::DONE)
}

async fn call(
    session: &Session,
    acp: &Connection,
    method: &MethodDescription,
    request: &Value,
) -> Result<Value, Failure> {
    // Methods that start a job reply at once, except for those that may have to stop a system first.
    let stops = [DeleteSystem::NAME, RevertSystem::NAME].contains(&method.name);
    let is_quick = method.access.scope == Scope::Read || (method.starts_job() && !stops);
    let acp = if is_quick { acp.clone() } else { session.patiently(acp) };
    let service = acp.service(method.service())?;
    let service = if method.is_for_controllers() { service.of_controller() } else { service };
    service.call_described(method, request).await
}

/// Returns the ID that begins or ends with this text. The IDs come from the method that lists the objects: its REST
/// path is the first part of the path of this method.
async fn full_id(session: &Session, method: &MethodDescription, kind: &str, text: &str) -> Result<String, Failure> {
    if let Ok(id) = text.parse::<Uid>() {
        return Ok(id.to_string());
    }
    let folder = |method: &MethodDescription| method.verb.and_then(|verb| verb.path.split('/').nth(1));
    let all = acp_wire_api::all().into_iter().flat_map(|interface| interface.methods);
    let found = all.filter_map(|other| Some((other, other.list()?, other.verb?.command)));
    let Some((lister, field, command)) = found.into_iter().find(|(other, ..)| folder(other) == folder(method)) else {
        return Err(Failure::internal(format!("{kind}s cannot be listed")));
    };
    let reply = call(session, session.acp(), &lister, &json!({})).await?;
    let items = reply[field].as_array().into_iter().flatten();
    let ids: Vec<&str> = items.filter_map(|item| item.get(kind).or_else(|| item.get("uid"))?.as_str()).collect();
    select(&ids, text, kind, command).map(str::to_owned)
}

/// Describes the result by the ID of the operation: `parkNode` becomes `node n1 is parked`, and `takeSnapshot` becomes
/// `snapshot early of system web is taken`.
fn sentence(id: &str, kind: &str, object: &str, request: &Fields) -> String {
    let (verb, noun) = id.split_at(id.find(char::is_uppercase).unwrap_or(id.len()));
    let noun = noun.to_lowercase();
    let done = match verb {
        "set" | "reset" => verb.to_owned(),
        "take" => "taken".to_owned(),
        "undo" => "changed back, and running".to_owned(),
        "verify" => "verified".to_owned(),
        "revert" => "restored".to_owned(),
        "start" | "resume" => "running".to_owned(),
        "restart" => "running again".to_owned(),
        "stop" | "shutdown" => "stopped".to_owned(),
        "vouch" => "confirmed to be off".to_owned(),
        verb => format!("{}ed", verb.trim_end_matches('e')),
    };
    let to = request
        .get(if verb == "revert" { "snapshot" } else { "to" })
        .and_then(Value::as_str)
        .map(|to| format!(" to {to}"))
        .unwrap_or_default();
    // The backups of a share are `nas/share/media`.
    let part = request.get("kind").and_then(Value::as_str).filter(|part| kind == "backup" && *part != "system");
    let object = part.map_or_else(|| object.to_owned(), |part| object.replacen('/', &format!("/{part}/"), 1));
    match request.get(&noun).and_then(Value::as_str) {
        _ if kind.is_empty() => format!("{noun} is {done}"),
        Some(part) if noun != kind => format!("{noun} {part} of {object} is {done}{to}"),
        _ if noun == "tpm" => format!("the TPM of {object} is {done}"),
        _ => format!("{object} is {done}{to}"),
    }
}
