//! Serial console and screen of a system, for browsers and other programs. The system's monitor is called with their
//! API key, on the node where the system runs.

use std::sync::Arc;

use acp_base::{Failure, Name};
use acp_client::{Connection, home};
use acp_io_rpc::{DEADLINE_DEFAULT, ServiceClient, UpgradedStream};
use acp_wire_api::{
    Empty,
    vmm::{AttachConsole, AttachConsoleRequest, AttachDisplay, ScreenRequest},
};
use axum::{
    body::{Body, Bytes},
    extract::{
        FromRequestParts as _, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    http::{Response, Uri, request::Parts},
    response::IntoResponse as _,
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
    time::timeout,
};

use crate::{
    app::App,
    limits::{FRAME_BYTES_MAX, WRITE_TIMEOUT},
    messages::{key, unauthenticated},
    session::Key,
    socket::{TaskMessage, TaskSender, text_of},
    upstream::problem,
};

/// Maximum number of output bytes that are read at once.
pub(crate) const CHUNK_BYTES: usize = 8192;

/// Initial output: the current screen of the guest, and some lines before it.
const SCREEN: ScreenRequest = ScreenRequest { rows: 24, columns: 80, lines_before: 200, is_text: false };

/// WebSocket subprotocol that VNC clients request.
const PROTOCOL: &str = "binary";

/// Returns a client for the monitor of a running system, on the node where it runs.
pub(crate) async fn monitor(app: &App, key: &Key, system: &Name) -> Result<ServiceClient, Failure> {
    let client = key.client(&app.client);
    let home = home::of_system(&client.service(home::CLUSTER), system).await?;
    Connection::over(client.on(Some(&home)), home, DEADLINE_DEFAULT).systems().monitor(system).await
}

/// An open serial console, or a screen over VNC.
#[derive(Debug)]
pub(crate) struct ConsoleConnection {
    name: String,
    first: Vec<u8>,
    io: UpgradedStream,
}

impl ConsoleConnection {
    /// Opens the console or the screen of a system.
    pub(crate) async fn new(app: &App, key: &Key, system: &Name, is_screen: bool) -> Result<Self, Failure> {
        let monitor = monitor(app, key, system).await?;
        if is_screen {
            let (_empty, io) = monitor.upgrade::<AttachDisplay>(Empty {}).await?;
            return Ok(Self { name: format!("the screen of {system}"), first: Vec::new(), io });
        }
        let request = AttachConsoleRequest { screen: Some(SCREEN), ..Default::default() };
        let (reply, io) = monitor.upgrade::<AttachConsole>(request).await?;
        Ok(Self { name: format!("the console of {system}"), first: reply.screen.into_bytes(), io })
    }

    /// Returns the next output.
    async fn read(&mut self) -> Result<Vec<u8>, Failure> {
        if !self.first.is_empty() {
            return Ok(std::mem::take(&mut self.first));
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        match self.io.read(&mut chunk).await {
            Ok(count @ 1..) => {
                chunk.truncate(count);
                Ok(chunk)
            }
            Ok(0) | Err(_) => Err(self.ended()),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.io.write_all(bytes).await.map_err(|_gone| self.ended())
    }

    fn ended(&self) -> Failure {
        Failure::unavailable(format!("{} has ended", self.name))
    }

    /// Forwards data over the browser's common connection, until the guest or the browser ends it.
    pub(crate) async fn forward(
        mut self,
        id: u32,
        mut pressed: mpsc::Receiver<Bytes>,
        tell: &TaskSender,
    ) -> Result<(), Failure> {
        let say = async |message| tell.send(TaskMessage::Frame(message)).await.is_ok();
        let mut is_watched = say(text_of(&json!({ "id": id, "open": true }))).await;
        while is_watched {
            tokio::select! {
                shown = self.read() => {
                    let frame = [&id.to_be_bytes()[..], &shown?].concat();
                    is_watched = say(Message::Binary(frame.into())).await;
                }
                typed = pressed.recv() => match typed {
                    Some(bytes) => self.write(&bytes).await?,
                    None => return Ok(()),
                },
            }
        }
        Ok(())
    }

    /// Forwards data over a separate WebSocket.
    async fn serve_socket(mut self, mut socket: WebSocket) {
        loop {
            let message = tokio::select! {
                shown = self.read() => match shown {
                    Ok(bytes) => Message::Binary(bytes.into()),
                    Err(_ended) => return,
                },
                received = socket.recv() => {
                    let written = match received {
                        Some(Ok(Message::Binary(bytes))) => self.write(&bytes).await,
                        Some(Ok(Message::Text(text))) => self.write(text.as_bytes()).await,
                        Some(Ok(Message::Ping(_) | Message::Pong(_))) => Ok(()),
                        Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                    };
                    match written {
                        Ok(()) => continue,
                        Err(_ended) => return,
                    }
                }
            };
            if !matches!(timeout(WRITE_TIMEOUT, socket.send(message)).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

/// Parses an address such as `/v1/systems/web/console?screen=true`. Returns the system, and whether its screen is
/// requested.
pub(crate) fn of(uri: &Uri) -> Option<(Name, bool)> {
    let name = uri.path().strip_prefix("/v1/systems/")?.strip_suffix("/console")?;
    Some((name.parse().ok()?, uri.query() == Some("screen=true")))
}

/// Opens a console for a program with an API key. Errors are returned before the upgrade to a WebSocket.
pub(crate) async fn open(app: &Arc<App>, parts: &mut Parts, system: &Name, is_screen: bool) -> Response<Body> {
    let Some(key) = key(parts) else { return unauthenticated("exec") };
    let upgrade = match WebSocketUpgrade::from_request_parts(parts, &()).await {
        Ok(upgrade) => upgrade.max_message_size(FRAME_BYTES_MAX).max_frame_size(FRAME_BYTES_MAX),
        Err(rejection) => return rejection.into_response(),
    };
    match ConsoleConnection::new(app, &key, system, is_screen).await {
        Ok(attached) => {
            let drain = app.drain.clone();
            upgrade.protocols([PROTOCOL]).on_upgrade(async move |socket| {
                tokio::select! {
                    () = drain.cancelled() => {}
                    () = attached.serve_socket(socket) => {}
                }
            })
        }
        Err(failure) => problem(&failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn console_url_is_parsed() {
        let of = |uri: &'static str| of(&Uri::from_static(uri)).map(|(name, is_screen)| (name.to_string(), is_screen));
        assert_eq!(of("/v1/systems/web/console"), Some(("web".into(), false)));
        assert_eq!(of("/v1/systems/web/console?screen=true"), Some(("web".into(), true)));
        for other in ["/v1/systems/web", "/v1/systems/a/b/console", "/v1/systems//console", "/systems/web/console"] {
            assert_eq!(of(other), None, "{other}");
        }
    }
}
