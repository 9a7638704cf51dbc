//! Opens a connection and performs the handshake.

use std::time::Duration;

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::broadcast,
};

use crate::{
    client::{Client, EVENTS_MAX, Events},
    codec::{self, Decoder, Greeting, Message},
    driver::Driver,
    error::ConnectError,
};

/// ID of the handshake command. The driver continues from it.
pub(crate) const HANDSHAKE_ID: u64 = 0;

/// Number of bytes that are read at once. A usual message is smaller than 1 KiB.
pub(crate) const READ_BYTES: usize = 4096;

/// An open connection.
#[derive(Debug)]
pub struct Session {
    /// First message of the server.
    pub greeting: Greeting,
    /// Executes commands.
    pub client: Client,
    /// Receives events.
    pub events: Events,
    /// Transfers the data. Its `run` method must run in a task.
    pub driver: Driver,
}

/// Opens a connection on `stream`: waits for the greeting, which QEMU sends when it accepts the connection, and leaves
/// the negotiation mode.
pub async fn connect(stream: UnixStream, timeout: Duration) -> Result<Session, ConnectError> {
    tokio::time::timeout(timeout, handshake(stream)).await.map_err(|_elapsed| ConnectError::TimedOut(timeout))?
}

async fn handshake(mut stream: UnixStream) -> Result<Session, ConnectError> {
    let mut decoder = Decoder::default();
    let greeting = loop {
        let message = receive(&mut stream, &mut decoder).await?;
        match message {
            Message::Greeting(greeting) => break greeting,
            // An event, or the reply to an earlier client, can overtake the greeting.
            Message::Event(_) | Message::Return { id: Some(_), .. } | Message::Error { id: Some(_), .. } => {}
            Message::Return { .. } | Message::Error { .. } | Message::Unknown => return Err(ConnectError::NotQmp),
        }
    };
    let line = codec::encode("qmp_capabilities", &Value::Null, HANDSHAKE_ID);
    stream.write_all(&line).await.map_err(ConnectError::Io)?;
    loop {
        let message = receive(&mut stream, &mut decoder).await?;
        match message {
            Message::Return { id: Some(HANDSHAKE_ID), .. } => break,
            Message::Error { class, desc, .. } => return Err(ConnectError::Refused { class, desc }),
            Message::Return { .. } | Message::Greeting(_) | Message::Event(_) | Message::Unknown => {}
        }
    }
    let (client, requests) = Client::new();
    let (sender, receiver) = broadcast::channel(EVENTS_MAX);
    let driver = Driver::new(stream, decoder, requests, sender);
    Ok(Session { greeting, client, events: Events(receiver), driver })
}

async fn receive(stream: &mut UnixStream, decoder: &mut Decoder) -> Result<Message, ConnectError> {
    let mut chunk = [0; READ_BYTES];
    loop {
        if let Some(message) = decoder.next_message().map_err(ConnectError::Decode)? {
            return Ok(message);
        }
        match stream.read(&mut chunk).await.map_err(ConnectError::Io)? {
            0 => return Err(ConnectError::Closed),
            count => decoder.push(&chunk[..count]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO: &str =
        r#"{"QMP": {"version": {"qemu": {"micro": 2, "minor": 0, "major": 10}, "package": ""}, "capabilities": []}}"#;

    async fn connect_after(first: &str) -> Result<Session, ConnectError> {
        let (client, mut server) = UnixStream::pair().expect("a pair of sockets");
        let lines = format!("{first}\r\n{HELLO}\r\n{{\"return\": {{}}, \"id\": {HANDSHAKE_ID}}}\r\n");
        server.write_all(lines.as_bytes()).await.expect("the socket has room");
        connect(client, Duration::from_secs(20)).await
    }

    #[tokio::test]
    async fn only_messages_of_qmp_may_come_before_the_greeting() {
        for first in [
            r#"{"timestamp": {"seconds": 1, "microseconds": 2}, "event": "RESUME"}"#,
            r#"{"return": {}, "id": 7}"#,
            r#"{"error": {"class": "GenericError", "desc": "late"}, "id": 7}"#,
        ] {
            assert_eq!(connect_after(first).await.expect(first).greeting.version, "10.0.2");
        }
        assert!(matches!(connect_after(r#"{"hello": 1}"#).await, Err(ConnectError::NotQmp)));
    }
}
