//! Sends a file of a backup or a snapshot, and the whole log of a container, to browsers and to programs with an API key.
//!
//! **Invariant**: a response that could not be completed is cut off, so that no client mistakes it for the whole file.

use std::io;

use acp_base::{Failure, Name};
use acp_client::{Connection, home};
use acp_io_sparse_transfer::read_change;
use acp_wire_api::{
    backup::{FilesRequest, ReadFiles},
    hypervisor::{ReadOutput, ReadOutputRequest},
};
use acp_wire_model::output::OutputRecord;
use axum::{
    body::Body,
    http::{HeaderValue, Method, Response, header},
};
use futures_util::{Stream, StreamExt as _, stream};

use crate::{
    app::App,
    limits::{FILES_TIMEOUT, FRAME_BYTES_MAX, IDENTIFY_TIMEOUT},
    messages,
    session::Key,
};

/// Returns the system and the part of a path like `/v1/systems/web/log/content`.
pub(crate) fn of(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix("/v1/systems/")?.strip_suffix("/content")?.split_once('/')
}

pub(crate) async fn answer(
    app: &App,
    key: &Key,
    method: &Method,
    (system, part): (&str, &str),
    body: Body,
) -> Result<Response<Body>, Failure> {
    let system: Name = system.parse().map_err(|error| Failure::invalid(format!("the system {system:?}: {error}")))?;
    match (method, part) {
        (&Method::GET, "log") => log(app, key, system).await,
        (&Method::POST, "files") => {
            let invalid = || Failure::invalid("the body must be that of POST /v1/systems/{name}/files");
            let body = messages::read(body, FRAME_BYTES_MAX).await.ok_or_else(invalid)?;
            let mut fields: serde_json::Map<_, _> = serde_json::from_slice(&body).map_err(|_error| invalid())?;
            fields.insert("system".to_owned(), system.as_str().into());
            files(app, key, serde_json::from_value(fields.into()).map_err(|_error| invalid())?).await
        }
        _ => Err(Failure::not_found("a system has GET log/content and POST files/content")),
    }
}

async fn files(app: &App, key: &Key, request: FilesRequest) -> Result<Response<Body>, Failure> {
    let client = key.client(&app.client);
    let acp = Connection::over(client.clone(), app.node_file.identity().name, IDENTIFY_TIMEOUT);
    let node = match &request.repository {
        Some(repository) => home::of_backups(&acp, repository, &request.system).await,
        None => Some(home::of_system(&client.service("cluster"), &request.system).await?),
    };
    let backup = client.on(node.as_ref()).service("backup").bulk().deadline(FILES_TIMEOUT);
    let (reply, from) = backup.upgrade::<ReadFiles>(request).await?;
    let pieces = stream::try_unfold(from, |mut from| async move {
        let mut data = Vec::new();
        let is_end = read_change(&mut from, &mut data, FILES_TIMEOUT).await?.is_end();
        Ok((!is_end).then_some((data, from)))
    });
    Ok(attachment(app, pieces, if reply.is_archive { "application/x-tar" } else { "application/octet-stream" }))
}

async fn log(app: &App, key: &Key, name: Name) -> Result<Response<Body>, Failure> {
    let client = key.client(&app.client);
    let node = home::of_system(&client.service("cluster"), &name).await?;
    let request = ReadOutputRequest { name, since_us: None, until_us: None, tail: None, follow: false };
    let mut replies = client.on(Some(&node)).service("hypervisor").stream::<ReadOutput>(request).await?;
    // A refusal must become the status of the response.
    let first = replies.next().await.transpose()?;
    let rest = stream::unfold(replies, |mut replies| async move { replies.next().await.map(|reply| (reply, replies)) });
    let line = |record: &OutputRecord| record.text.clone() + if record.is_partial { "" } else { "\n" };
    let lines = stream::iter(first.map(Ok)).chain(rest).map(move |reply| {
        reply.map(|reply| reply.records.iter().map(line).collect::<String>().into_bytes()).map_err(io::Error::other)
    });
    Ok(attachment(app, lines, "text/plain; charset=utf-8"))
}

fn attachment(
    app: &App,
    pieces: impl Stream<Item = io::Result<Vec<u8>>> + Send + 'static,
    media_type: &'static str,
) -> Response<Body> {
    let pieces = stream::try_unfold((Box::pin(pieces), app.drain.clone()), |(mut pieces, drain)| async move {
        let next =
            drain.run_until_cancelled(pieces.next()).await.ok_or_else(|| io::Error::other("this server was ended"))?;
        next.transpose().map(|next| next.map(|bytes| (bytes, (pieces, drain))))
    });
    let mut response = Response::new(Body::from_stream(pieces));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    response
}
