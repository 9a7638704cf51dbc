//! The WebSocket of a browser. It carries several calls, watches and consoles, each as a task with an id that the
//! browser has selected.
//!
//! **Invariant**: no task outlives the connection, and a browser that does not read blocks only itself.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    future::Future,
    sync::Arc,
};

use acp_base::{Code, Failure, Name};
use acp_wire_model::program::{Frame, TerminalSize};
use axum::{
    body::{Body, Bytes},
    extract::ws::{Message, WebSocket},
    http::{HeaderMap, HeaderName, HeaderValue, Method, header, response::Parts},
};
use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{json, value::RawValue};
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    app::App,
    console::ConsoleConnection,
    events::{Event, Events},
    limits::{CHUNKS_AT_ONCE, OUTGOING_MAX, TASKS_MAX, TOLD_BYTES_MAX, TYPED_MAX, WRITE_TIMEOUT},
    session::Key,
    shell::Shell,
    upstream::{described, status_of, whole},
};

/// Headers that a browser may set, and those that are returned to it.
const ASKED: [HeaderName; 2] = [header::IF_MATCH, header::IF_NONE_MATCH];
const TOLD: [HeaderName; 3] = [header::ETAG, header::LOCATION, header::RETRY_AFTER];
/// Additional headers that a browser may set, which have no constants.
const ASKED_TOO: [&str; 2] = ["idempotency-key", "x-request-timeout"];

/// Request of a browser: a call, a watch, a console, or the end of one of them.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BrowserRequest {
    id: u32,
    #[serde(default)]
    method: Option<String>,
    #[serde(default)]
    path: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: Option<Box<RawValue>>,
    #[serde(default)]
    watch: Option<String>,
    #[serde(default)]
    cursor: Option<String>,
    #[serde(default)]
    console: Option<Name>,
    /// Whether the screen of the system is requested, over VNC.
    #[serde(default)]
    screen: bool,
    /// Requests a shell in a container instead, with a terminal of this size. Without a system: the new size.
    #[serde(default)]
    shell: Option<TerminalSize>,
    #[serde(default)]
    cancel: bool,
}

/// Answer with the body as the API has returned it.
#[derive(Serialize)]
struct CallResponse<'a> {
    id: u32,
    status: u16,
    headers: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a RawValue>,
    /// Whether the body was sent before, in binary frames.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    in_pieces: bool,
    /// Type of a body that is not JSON, like a picture.
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<&'a str>,
}

/// Message of a task to the browser.
#[derive(Debug)]
pub(crate) enum TaskMessage {
    Frame(Message),
    /// Last message of this id.
    Over(u32, Message),
}

pub(crate) type TaskSender = mpsc::Sender<TaskMessage>;

/// A task with its id.
#[derive(Debug)]
struct Task {
    /// Receives the input for a console.
    typed: Option<mpsc::Sender<Bytes>>,
    is_screen: bool,
    is_shell: bool,
    end: CancellationToken,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.end.cancel();
    }
}

/// Serves a browser until it disconnects or the daemon ends.
pub(crate) async fn serve_socket(app: Arc<App>, key: Key, mut socket: WebSocket) {
    let (tell, mut told) = mpsc::channel(OUTGOING_MAX);
    let mut tasks = BTreeMap::new();
    loop {
        let message = tokio::select! {
            () = app.drain.cancelled() => break,
            received = socket.recv() => match received {
                Some(Ok(Message::Text(text))) => match begin(&app, &key, &mut tasks, &tell, text.as_str()) {
                    Ok(()) => continue,
                    Err(refusal) => refusal,
                },
                Some(Ok(Message::Binary(bytes))) => {
                    keystrokes(&mut tasks, &bytes);
                    continue;
                }
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                Some(Ok(Message::Close(_)) | Err(_)) | None => break,
            },
            Some(told) = told.recv() => match told {
                TaskMessage::Frame(message) => message,
                TaskMessage::Over(id, message) => {
                    tasks.remove(&id);
                    message
                }
            },
        };
        if !matches!(timeout(WRITE_TIMEOUT, socket.send(message)).await, Ok(Ok(()))) {
            break;
        }
    }
}

/// Forwards input to a console. The data starts with the id.
fn keystrokes(tasks: &mut BTreeMap<u32, Task>, bytes: &Bytes) {
    let Some((id, typed)) = bytes.split_first_chunk::<4>() else { return };
    let Some(task) = tasks.get_mut(&u32::from_be_bytes(*id)) else { return };
    let input = if task.is_shell { Frame::Bytes(typed.to_vec()).encode().into() } else { bytes.slice(4..) };
    enter(task, input);
}

/// Sends input to a console. If the guest does not read it, the excess is dropped.
fn enter(task: &mut Task, input: Bytes) {
    if task.typed.as_ref().is_some_and(|typed| typed.try_send(input).is_err()) {
        tracing::debug!("a guest does not read its input");
        // VNC does not work with missing data. So the screen is closed, and the browser opens it again.
        task.typed.take_if(|_typed| task.is_screen);
    }
}

/// Starts the requested task. Errors are returned immediately.
fn begin(
    app: &Arc<App>,
    key: &Key,
    tasks: &mut BTreeMap<u32, Task>,
    tell: &TaskSender,
    text: &str,
) -> Result<(), Message> {
    let asked: BrowserRequest =
        serde_json::from_str(text).map_err(|error| end(0, &Failure::invalid(error.to_string())))?;
    let id = asked.id;
    if asked.cancel {
        tasks.remove(&id);
        return Err(text_of(&json!({ "id": id, "end": null })));
    }
    if let BrowserRequest { shell: Some(size), console: None, .. } = asked {
        if let Some(task) = tasks.get_mut(&id).filter(|task| task.is_shell) {
            enter(task, Frame::Size(size).encode().into());
        }
        return Ok(());
    }
    let room = TASKS_MAX.saturating_sub(tasks.len());
    let Entry::Vacant(place) = tasks.entry(id) else {
        return Err(end(id, &Failure::invalid(format!("id {id} is in use"))));
    };
    if room == 0 {
        let text = format!("{TASKS_MAX} things are under way already");
        return Err(end(id, &Failure::new(Code::ResourceExhausted, text)));
    }
    let task = CancellationToken::new();
    let (app_here, key, teller) = (Arc::clone(app), key.clone(), tell.clone());
    let (mut typed, is_screen, is_shell) = (None, asked.screen, asked.shell.is_some());
    match asked {
        BrowserRequest {
            method: Some(method), path: Some(path), headers, body, watch: None, console: None, ..
        } => {
            let telling = tell.clone();
            let work = async move {
                let answered = ask(&app_here, &key, &method, &path, &headers, body.as_deref()).await;
                answer(id, answered, &telling).await
            };
            spawn(app, "call", &task, id, teller, work);
        }
        BrowserRequest { watch: Some(path), cursor, method: None, console: None, .. } => {
            let telling = tell.clone();
            let work = async move { watch(&app_here, &key, id, &path, cursor.as_deref(), &telling).await };
            spawn(app, "watch", &task, id, teller, work);
        }
        BrowserRequest { console: Some(system), screen, shell, method: None, watch: None, .. } => {
            let (keys, pressed) = mpsc::channel(TYPED_MAX);
            typed = Some(keys);
            let telling = tell.clone();
            let work = async move {
                let carried = async {
                    match shell {
                        Some(size) => {
                            Shell::new(&app_here, &key, &system, size).await?.forward(id, pressed, &telling).await
                        }
                        None => {
                            ConsoleConnection::new(&app_here, &key, &system, screen)
                                .await?
                                .forward(id, pressed, &telling)
                                .await
                        }
                    }
                };
                match carried.await {
                    Ok(()) => text_of(&json!({ "id": id, "end": null })),
                    Err(failure) => end(id, &failure),
                }
            };
            spawn(app, "console", &task, id, teller, work);
        }
        _other => {
            return Err(end(id, &Failure::invalid("a call has method and path, a watch a path, a console a system")));
        }
    }
    place.insert(Task { typed, is_screen, is_shell, end: task });
    Ok(())
}

/// Runs a task until it returns its last message or is cancelled.
fn spawn(
    app: &App,
    name: &'static str,
    task: &CancellationToken,
    id: u32,
    tell: TaskSender,
    work: impl Future<Output = Message> + Send + 'static,
) {
    let cancelled = task.clone().cancelled_owned();
    app.tasks.spawn(name, async move {
        tokio::select! {
            () = cancelled => {}
            last = work => drop(tell.send(TaskMessage::Over(id, last)).await),
        }
    });
}

async fn ask(
    app: &App,
    key: &Key,
    method: &str,
    path: &str,
    headers: &BTreeMap<String, String>,
    body: Option<&RawValue>,
) -> Result<(Parts, Bytes), Failure> {
    let method: Method = method.parse().map_err(|_odd| Failure::invalid(format!("method: {method:?} is none")))?;
    let headers = forwarded_headers(headers)?;
    let body = body.map_or_else(Bytes::new, |body| Bytes::copy_from_slice(body.get().as_bytes()));
    let (parts, body) = app.upstream.ask(key, method, within(path)?, headers, body).await?.into_parts();
    Ok((parts, whole(body).await?))
}

/// Returns the last frame of a call. A long body is sent before it in pieces, so that other frames can be sent in
/// between.
async fn answer(id: u32, answered: Result<(Parts, Bytes), Failure>, tell: &TaskSender) -> Message {
    let (parts, bytes) = match answered {
        Ok(answered) => answered,
        Err(failure) => {
            return text_of(
                &json!({ "id": id, "status": status_of(&failure).as_u16(), "headers": {}, "body": described(&failure) }),
            );
        }
    };
    let headers = TOLD.iter().filter_map(|name| Some((name.as_str(), parts.headers.get(name)?.to_str().ok()?)));
    let headers = headers.collect();
    // The answer may have no body, or a picture.
    let body: Option<&RawValue> = serde_json::from_slice(&bytes).ok();
    let is_other = body.is_none() && !bytes.is_empty();
    let media_type = parts.headers.get(header::CONTENT_TYPE).filter(|_type| is_other);
    let media_type = media_type.and_then(|media_type| media_type.to_str().ok());
    let in_pieces = is_other || bytes.len() > TOLD_BYTES_MAX;
    for piece in bytes.chunks(TOLD_BYTES_MAX).filter(|_piece| in_pieces) {
        let frame = [&id.to_be_bytes(), piece].concat();
        // This fails if the browser has disconnected.
        let _gone = tell.send(TaskMessage::Frame(Message::Binary(frame.into()))).await;
    }
    text_of(&CallResponse {
        id,
        status: parts.status.as_u16(),
        headers,
        body: body.filter(|_body| !in_pieces),
        in_pieces,
        media_type,
    })
}

/// Forwards events until the watch ends. Returns the reason, which is the answer of the API if that has rejected the
/// request.
async fn watch(app: &App, key: &Key, id: u32, path: &str, cursor: Option<&str>, tell: &TaskSender) -> Message {
    let watching = async {
        let mut headers = HeaderMap::new();
        if let Some(cursor) = cursor {
            let cursor = HeaderValue::try_from(cursor).map_err(|_odd| Failure::invalid("cursor: it is none"))?;
            headers.insert("last-event-id", cursor);
        }
        let answer = app.upstream.ask(key, Method::GET, within(path)?, headers, Bytes::new()).await?;
        if !answer.status().is_success() {
            let refused = Failure::unavailable(format!("the API answers {}", answer.status()));
            let problem: Option<serde_json::Value> = serde_json::from_slice(&whole(answer.into_body()).await?).ok();
            return Ok(problem.unwrap_or_else(|| described(&refused)));
        }
        let mut body = Body::new(answer.into_body()).into_data_stream().ready_chunks(CHUNKS_AT_ONCE);
        let mut events = Events::default();
        while let Some(chunks) = body.next().await {
            let mut is_over = chunks.iter().any(Result::is_err);
            let mut told = Vec::new();
            for bytes in chunks.into_iter().filter_map(Result::ok) {
                told.extend(events.read(&bytes)?.iter().map(|event| frame_of(id, event)));
            }
            for text in batch_events(&told) {
                is_over |= tell.send(TaskMessage::Frame(Message::Text(text.into()))).await.is_err();
            }
            if is_over {
                break;
            }
        }
        Err::<_, Failure>(Failure::unavailable("the API has ended the watch"))
    };
    let problem = watching.await.unwrap_or_else(|failure| described(&failure));
    text_of(&json!({ "id": id, "end": problem }))
}

/// Combines events into lists, each within the maximum size of a frame.
fn batch_events(events: &[String]) -> Vec<String> {
    let mut frames: Vec<String> = Vec::new();
    for event in events {
        match frames.last_mut().filter(|frame| frame.len() + event.len() < TOLD_BYTES_MAX) {
            Some(frame) => frame.extend([",", event.as_str()]),
            None => frames.push(format!("[{event}")),
        }
    }
    frames.iter_mut().for_each(|frame| frame.push(']'));
    frames
}

/// Builds the frame of an event. The data is appended as text from the API, because parsing it again would take longer
/// than everything else here.
fn frame_of(id: u32, event: &Event) -> String {
    let head = json!({ "id": id, "event": event.name, "cursor": event.cursor }).to_string();
    let data = if event.data.is_empty() { "null" } else { event.data.as_str() };
    format!("{},\"data\":{data}}}", head.trim_end_matches('}'))
}

/// Returns the path if it belongs to the API.
fn within(path: &str) -> Result<&str, Failure> {
    if path.starts_with("/v1/") {
        Ok(path)
    } else {
        Err(Failure::invalid(format!("path: {path:?} does not begin with /v1/")))
    }
}

fn forwarded_headers(headers: &BTreeMap<String, String>) -> Result<HeaderMap, Failure> {
    let read = |(name, value): (&String, &String)| {
        let unknown = || Failure::invalid(format!("headers: {name:?} is not passed on"));
        let name: HeaderName = name.parse().map_err(|_odd| unknown())?;
        if !ASKED.contains(&name) && !ASKED_TOO.contains(&name.as_str()) {
            return Err(unknown());
        }
        Ok((name, HeaderValue::try_from(value).map_err(|_odd| unknown())?))
    };
    headers.iter().map(read).collect()
}

pub(crate) fn text_of(value: &impl Serialize) -> Message {
    Message::Text(serde_json::to_string(value).expect("it has text for keys").into())
}

fn end(id: u32, failure: &Failure) -> Message {
    text_of(&json!({ "id": id, "end": described(failure) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_batched_into_frames_of_bounded_size() {
        let event = |bytes: usize| format!("\"{}\"", "x".repeat(bytes));
        let frames =
            batch_events(&[event(9), event(TOLD_BYTES_MAX - 40), event(TOLD_BYTES_MAX * 2), event(1), event(2)]);
        let counts: Vec<usize> =
            frames.iter().map(|frame| serde_json::from_str::<Vec<String>>(frame).expect("a list").len()).collect();
        assert_eq!(counts, [2, 1, 2], "one that is too long goes alone");
        assert!(batch_events(&[]).is_empty());
    }

    #[tokio::test]
    async fn long_response_is_chunked_and_short_response_is_sent_whole() {
        let parts = || axum::http::Response::new(()).into_parts().0;
        let (tell, mut told) = mpsc::channel(OUTGOING_MAX);
        let long = json!({ "text": "x".repeat(TOLD_BYTES_MAX * 2) }).to_string();
        let Message::Text(last) = answer(7, Ok((parts(), long.clone().into())), &tell).await else { panic!("text") };
        assert_eq!(last.as_str(), r#"{"id":7,"status":200,"headers":{},"in_pieces":true}"#);
        let mut body = Vec::new();
        while let Ok(TaskMessage::Frame(Message::Binary(piece))) = told.try_recv() {
            assert!(piece.len() <= TOLD_BYTES_MAX + 4);
            assert_eq!(piece[..4], 7_u32.to_be_bytes());
            body.extend_from_slice(&piece[4..]);
        }
        assert_eq!(body, long.as_bytes());
        let Message::Text(short) = answer(8, Ok((parts(), "[1]".into())), &tell).await else { panic!("text") };
        assert_eq!(short.as_str(), r#"{"id":8,"status":200,"headers":{},"body":[1]}"#);
        let mut picture = parts();
        picture.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("image/png"));
        let Message::Text(last) = answer(9, Ok((picture, "PNG".into())), &tell).await else { panic!("text") };
        assert_eq!(last.as_str(), r#"{"id":9,"status":200,"headers":{},"in_pieces":true,"media_type":"image/png"}"#);
        assert!(matches!(told.try_recv(), Ok(TaskMessage::Frame(Message::Binary(piece))) if piece[4..] == *b"PNG"));
    }
}
