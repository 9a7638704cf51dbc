//! WebSockets of `acpctl` on other hosts: `/v1/open` for calls, and `/v1/login` for a session.
//!
//! **Invariant**: no connection reaches a service without a key or a token. It would have the rights of this daemon.

use std::{future::ready, net::IpAddr, sync::Arc};

use acp_base::{Code, Failure};
use acp_io_rpc::{
    UpgradedStream,
    remote::{End, FRAME_BYTES_MAX, carry},
};
use acp_wire_api::{
    agent::{Open, OpenReply},
    auth::{Origin, SignIn, SignInReply, SignInRequest},
    webapi::{LoginRequest, LoginStep, RemoteOpen},
};
use axum::{
    body::Body,
    extract::{
        FromRequestParts as _, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    http::{Response, request::Parts},
    response::IntoResponse as _,
};
use futures_util::{SinkExt as _, StreamExt as _};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    app::App,
    limits::{
        CODE_LIFETIME, CONNECTIONS_MAX, CONNECTIONS_PER_OWNER_MAX, CONNECTIONS_RESERVED, HEAD_TIMEOUT, OPEN_TIMEOUT,
        WRITE_TIMEOUT,
    },
    routes::client_address,
    socket::text_of,
};

/// Path of the WebSocket for calls.
pub(crate) const OPEN: &str = "/v1/open";
/// Path of the WebSocket for a session.
pub(crate) const LOGIN: &str = "/v1/login";

/// The owner of a quota of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    User(acp_base::Uid),
    AdminAt(IpAddr),
}

/// Accepts one of the two WebSockets.
pub(crate) async fn accept(app: &Arc<App>, parts: &mut Parts) -> Response<Body> {
    let (app, from, is_login) = (Arc::clone(app), client_address(parts), parts.uri.path() == LOGIN);
    let upgrade = match WebSocketUpgrade::from_request_parts(parts, &()).await {
        Ok(upgrade) => upgrade.max_message_size(FRAME_BYTES_MAX).max_frame_size(FRAME_BYTES_MAX),
        Err(rejection) => return rejection.into_response(),
    };
    upgrade.on_upgrade(async move |socket| {
        let serve = async { if is_login { login(&app, from, socket).await } else { open(&app, from, socket).await } };
        app.drain.run_until_cancelled(serve).await;
    })
}

fn too_many() -> Failure {
    Failure::new(Code::ResourceExhausted, "there are too many connections of acpctl: try again")
}

async fn as_stranger<T>(app: &App, from: IpAddr, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    app.strangers.admit(from, work).ok_or_else(too_many)?.await.ok_or_else(too_many)?
}

async fn first_frame<T: DeserializeOwned>(socket: &mut WebSocket) -> Result<T, Failure> {
    let Ok(Some(Ok(Message::Text(text)))) = timeout(HEAD_TIMEOUT, socket.recv()).await else {
        return Err(Failure::invalid("the first frame must be a request in JSON"));
    };
    serde_json::from_str(&text).map_err(|error| Failure::invalid(format!("the first frame: {error}")))
}

/// Sends a reply. If that fails, the next use of the socket fails too.
async fn reply(socket: &mut WebSocket, result: Result<&impl Serialize, &Failure>) {
    drop(timeout(WRITE_TIMEOUT, socket.send(text_of(&result))).await);
}

async fn open(app: &App, from: IpAddr, mut socket: WebSocket) {
    let opened = as_stranger(app, from, async { connect(app, from, first_frame(&mut socket).await?).await }).await;
    let opened = opened.and_then(|opened| {
        let (owner, max) = match opened.0.user {
            Some(user) => (Owner::User(user), CONNECTIONS_MAX - CONNECTIONS_RESERVED),
            None => (Owner::AdminAt(from), CONNECTIONS_MAX),
        };
        Ok((opened, app.remotes.take(owner, CONNECTIONS_PER_OWNER_MAX, max).map_err(|_full| too_many())?))
    });
    reply(&mut socket, opened.as_ref().map(|((reply, _service), _permit)| reply)).await;
    let Ok(((_reply, service), _permit)) = opened else { return };
    let (output, input) = socket.split();
    let input = input.take_while(|frame| ready(matches!(frame, Ok(frame) if !matches!(frame, Message::Close(_)))));
    let input = input
        .filter_map(|frame| ready(if let Ok(Message::Binary(bytes)) = frame { Some(bytes.to_vec()) } else { None }));
    let output = output.with(|bytes: Vec<u8>| ready(Ok::<_, axum::Error>(Message::Binary(bytes.into()))));
    carry(End::Server, service, input, output).await;
}

async fn connect(app: &App, from: IpAddr, open: RemoteOpen) -> Result<(OpenReply, UpgradedStream), Failure> {
    let RemoteOpen { mut request, is_own } = open;
    if request.key.is_none() {
        return Err(Failure::new(Code::PermissionDenied, "the request has neither an API key nor a session token"));
    }
    request.from = Some(from.to_string());
    if is_own {
        request.node = Some(app.node_file.identity().name);
    }
    app.client.own("agent").deadline(OPEN_TIMEOUT).upgrade::<Open>(request).await
}

async fn login(app: &App, from: IpAddr, mut socket: WebSocket) {
    let result = as_stranger(app, from, sign_in(app, from, &mut socket)).await;
    reply(&mut socket, result.as_ref()).await;
}

async fn sign_in(app: &App, from: IpAddr, socket: &mut WebSocket) -> Result<LoginStep, Failure> {
    let LoginRequest { program, password, code } = first_frame(socket).await?;
    let origin = Origin { from: from.to_string(), program: Some(program) };
    let Some((user, password)) = password else {
        let (code, approval) = app.devices.add(from, origin)?;
        reply(socket, Ok(&LoginStep::Approve(code))).await;
        let refused = |text: &str| Failure::new(Code::PermissionDenied, text);
        return tokio::select! {
            _closed = socket.recv() => Err(refused("the sign-in was cancelled")),
            approval = timeout(CODE_LIFETIME, approval) => match approval {
                Ok(Ok(token)) => Ok(LoginStep::Token(token)),
                Ok(Err(_denied)) => Err(refused("the sign-in was denied in the browser")),
                Err(_late) => Err(refused("nobody has entered the code within 10 minutes")),
            },
        };
    };
    let request = SignInRequest { origin, user, password, code, enrol: false, ticket: None, new_password: None };
    match app.auth().call::<SignIn>(request).await? {
        SignInReply { token: Some(token), .. } => Ok(LoginStep::Token(token)),
        SignInReply { enrolment: Some(_), .. } => {
            Err(Failure::precondition("you need a second factor: sign in once in a browser to set it up"))
        }
        SignInReply { .. } => Ok(LoginStep::NeedsCode),
    }
}
