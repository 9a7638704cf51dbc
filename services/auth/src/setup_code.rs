//! The code with which a browser creates the first admin of a single node.
//!
//! **Invariant**: the code exists only in a file that root and this daemon can read. It is deleted as soon as somebody can sign
//! in, or the node is in a cluster.

use std::{fs, io, path::PathBuf, sync::Arc};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty,
    auth::{CreateFirstAdmin, SetUpReply},
    cluster::{Create, CreateRequest},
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

fn path(app: &App) -> PathBuf {
    app.context.paths.state.join("setup.issue")
}

fn normal(code: &str) -> String {
    code.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_uppercase()).collect()
}

/// Creates or deletes the code, and returns it if it is valid now. The caller holds the lock `setup`.
async fn current(app: &App) -> Result<Option<String>, Failure> {
    let broken = |error: io::Error| Failure::unavailable(format!("{}: {error}", path(app).display()));
    let (users, cluster) = (app.users().await?, app.hub().call::<GetStatus>(Empty {}).await?.cluster);
    let stored = fs::read_to_string(path(app)).ok().and_then(|text| text.strip_prefix(TEXT).map(normal));
    // An interrupted setup leaves a user without a password, so the code stays valid for another attempt.
    let can_sign_in = users.iter().any(|user| user.account.credentials.has_password || user.spec.provider.is_some());
    if cluster.is_some() || can_sign_in {
        return stored.map_or(Ok(()), |_code| acp_io_state_file::remove(&path(app))).map(|()| None).map_err(broken);
    } else if stored.is_some() || !users.is_empty() {
        return Ok(stored);
    }
    let code: String = random::<12>()?.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect();
    let text = format!("{TEXT}{}-{}-{}\n\n", &code[..4], &code[4..8], &code[8..]);
    acp_io_state_file::replace(&path(app), text.as_bytes(), 0o600).map_err(broken)?;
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
    let code = current(&app).await?.ok_or_else(|| denied("this node is set up already: sign in"))?;
    if !is_same(code.as_bytes(), normal(request.code.reveal()).as_bytes()) {
        return Err(denied("the setup code is wrong; the text console of the host shows it"));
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
