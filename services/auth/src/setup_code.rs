//! The code with which a browser creates the first admin of a single node.
//!
//! **Invariant**: the code exists only in a file that root and this daemon can read. It is deleted as soon as somebody can sign
//! in, the node is in a cluster, or it has a system. Until then it is replaced each day, because apt's log keeps the first one.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty,
    auth::{CreateFirstAdmin, SetUpReply},
    cluster::{Create, CreateRequest, ListRequest},
    hub::GetStatus,
};
use acp_wire_model::{
    Kind,
    user::{UserScope, UserSpec},
};
use serde_json::json;

use crate::{
    app::{App, actor, check_address, denied},
    credentials::{Credentials, check_new},
    vault::{is_same, random},
};

/// The letters of a code, without those that look alike. Twelve of them are 60 bits.
const LETTERS: &[u8; 32] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";

/// The text before the code. The console shows the file as a part of `/etc/issue`, in which `\4` is the address of the host.
const TEXT: &str = "To set up ACP, open https://\\4:9943 and enter the setup code ";

/// The name under which failed attempts are counted. No user can have it.
const THROTTLED: &str = "setup code";

/// Time after which a code is replaced.
const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The facts about a node that decide whether it has a code.
#[derive(Clone, Copy, Debug, Default)]
struct NodeUse {
    /// Whether somebody can sign in, or the node is in a cluster.
    is_set_up: bool,
    has_users: bool,
    has_systems: bool,
}

fn path(app: &App) -> PathBuf {
    app.context.paths.state.join("setup.issue")
}

fn normal(code: &str) -> String {
    code.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_uppercase()).collect()
}

/// Creates or deletes the code, and returns it if it is valid now. The caller holds the lock `setup`.
async fn current(app: &App) -> Result<Option<String>, Failure> {
    let (users, cluster) = (app.users().await?, app.hub().call::<GetStatus>(Empty {}).await?.cluster);
    // An interrupted setup leaves a user without a password, so the code stays valid for another attempt.
    let can_sign_in = users.iter().any(|user| user.account.credentials.has_password || user.spec.provider.is_some());
    let is_set_up = cluster.is_some() || can_sign_in;
    let systems = ListRequest { kind: Some(Kind::System), selectors: Vec::new(), min_index: None, local: Some(true) };
    let has_systems = !is_set_up
        && !end_marker(&path(app)).exists()
        && !app.context.client.own("cluster").list(systems).await?.is_empty();
    update_file(&path(app), NodeUse { is_set_up, has_users: !users.is_empty(), has_systems })
}

/// Returns the file which records that the node has had a system. Its data can outlast it, so the code never returns.
fn end_marker(path: &Path) -> PathBuf {
    path.with_extension("ended")
}

/// Creates, replaces or deletes the file with the code. Returns the code that is valid now.
fn update_file(path: &Path, node: NodeUse) -> Result<Option<String>, Failure> {
    let broken = |error: io::Error| Failure::unavailable(format!("{}: {error}", path.display()));
    let stored = fs::read_to_string(path).ok().and_then(|text| text.strip_prefix(TEXT).map(normal));
    if node.has_systems {
        acp_io_state_file::replace(&end_marker(path), b"", 0o600).map_err(broken)?;
    }
    // A time in the future means that the clock was set back.
    let age = fs::metadata(path)
        .and_then(|file| file.modified())
        .ok()
        .map(|at| at.elapsed().unwrap_or_else(|ahead| ahead.duration()));
    if node.is_set_up || end_marker(path).exists() {
        return stored.map_or(Ok(()), |_code| acp_io_state_file::remove(path)).map(|()| None).map_err(broken);
    } else if age.map_or(node.has_users, |age| stored.is_some() && age < LIFETIME) {
        return Ok(stored);
    }
    let code: String = random::<12>()?.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect();
    let text = format!("{TEXT}{}-{}-{}\n\n", &code[..4], &code[4..8], &code[8..]);
    acp_io_state_file::replace(path, text.as_bytes(), 0o600).map_err(broken)?;
    Ok(Some(code))
}

/// Brings the file up to date, and returns whether there is a code.
pub(crate) async fn refresh(app: &App) -> Result<bool, Failure> {
    let _turn = app.setup.lock().await;
    match current(app).await {
        // The hub has no log, because this node has joined a cluster and is no controller.
        Err(failure) if failure.code == Code::FailedPrecondition => {
            drop(fs::remove_file(path(app)));
            Ok(false)
        }
        code => code.map(|code| code.is_some()),
    }
}

pub(crate) async fn create_admin(app: Arc<App>, call: Call<CreateFirstAdmin>) -> Result<SetUpReply, Failure> {
    let request = call.request;
    check_address(&request.from)?;
    check_new(&request.password)?;
    let name: Name =
        request.user.trim().to_lowercase().parse().map_err(|error| Failure::invalid(format!("name: {error}")))?;
    let subjects = app.throttle.lock().subjects(THROTTLED.to_owned(), &request.from, false, wall_now().0);
    app.throttle.lock().admit(&subjects, wall_now().0)?;
    let turn = app.setup.lock().await;
    let code = current(&app)
        .await?
        .ok_or_else(|| denied("this node is set up already: sign in, or run as root: acpctl web"))?;
    if !is_same(code.as_bytes(), normal(request.code.reveal()).as_bytes()) {
        return Err(denied(
            "the setup code is wrong, or older than a day; press Enter on the text console of the host to see it",
        ));
    }
    app.throttle.lock().forgive(&subjects, true, wall_now().0);
    let spec = UserSpec { may: Some(UserScope::Admin), ..UserSpec::default() };
    let new = CreateRequest::new(Kind::User, name.clone(), None, json!(spec));
    let created = app.context.client.own("cluster").call::<Create>(new).await;
    let user = match app.user(&name).await {
        Ok(user) if user.spec == spec => user,
        found => return Err(created.err().or(found.err()).unwrap_or_else(|| denied("choose another name"))),
    };
    let (vault, mut credentials) = (app.vault().await?, Credentials::default());
    credentials.password = Some(app.hash(&request.password).await?);
    let change = credentials.stored(&vault, &user, "set a password with the setup code", false)?;
    app.change(user.access.uid, &actor(&user, &request.from), &change).await?;
    drop(turn);
    refresh(&app).await.map(|_none| SetUpReply { user: name })
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_code_ends_for_good_with_the_first_system() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("setup.issue");
        let code = |has_systems| update_file(&path, NodeUse { has_systems, ..NodeUse::default() }).expect("writable");
        assert_eq!([false, true, false].map(|has_systems| code(has_systems).is_some()), [true, false, false]);
        assert!(!path.exists());
    }

    #[test]
    fn the_code_is_replaced_after_a_day() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("setup.issue");
        let code = || update_file(&path, NodeUse::default()).expect("writable").expect("a code");
        let first = code();
        assert_eq!(code(), first);
        fs::File::open(&path)
            .and_then(|file| file.set_modified(SystemTime::now() - LIFETIME))
            .expect("its time is set");
        assert_ne!(code(), first);
    }
}
