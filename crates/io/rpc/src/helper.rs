//! Helpers: units that perform the privileged steps of a service. They answer one line of JSON with another one, and end
//! when their connection closes.

use std::{io, time::Duration};

use acp_base::{Code, Failure};
use acp_io_platform::{OwnedFd, Socket};
use acp_wire_api::framework::SpawnUnitRequest;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    time::timeout,
};

use crate::{Unit, socket_pair};

/// Maximum size of a request or a reply. It is enough for the ports of 10,000 guests.
const LINE_BYTES_MAX: u64 = 4 << 20;

/// One end of the connection between a service and its helper.
#[derive(Debug)]
pub struct HelperChannel(BufReader<Socket>);

impl HelperChannel {
    /// Uses a connected socket.
    pub fn new(socket: Socket) -> Self {
        Self(BufReader::new(socket))
    }

    /// Sends a message.
    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        self.0.write_all(line.as_bytes()).await
    }

    /// Receives a message. Fails if the connection is closed.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut line = Vec::new();
        match (&mut self.0).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(serde_json::from_slice(&line)?),
        }
    }
}

/// A helper that is started when it is needed. Its template takes the descriptor `channel`.
#[derive(Debug)]
pub struct Helper {
    unit: Unit,
    channel: Option<HelperChannel>,
    /// Further descriptors for the helper. Its arguments are their numbers.
    files: Vec<OwnedFd>,
}

impl Helper {
    /// Selects the unit.
    pub const fn new(unit: Unit) -> Self {
        Self { unit, channel: None, files: Vec::new() }
    }

    /// Passes open files to the helper. It gets their numbers as arguments.
    #[must_use]
    pub fn with_files(self, files: Vec<OwnedFd>) -> Self {
        Self { files, ..self }
    }

    /// Sends a request, which must be idempotent. A helper that has ended is replaced.
    ///
    /// # Errors
    /// `FailedPrecondition` with the sentence of the helper, or another code if it does not answer.
    pub async fn call<T: DeserializeOwned>(&mut self, request: &impl Serialize, limit: Duration) -> Result<T, Failure> {
        let was_running = self.channel.is_some();
        match self.try_call(request, limit).await {
            Err(failure) if was_running && failure.code == Code::Unavailable => {}
            result => return result,
        }
        self.try_call(request, limit).await
    }

    /// Removes the unit, if it exists.
    pub async fn stop(&mut self) -> Result<(), Failure> {
        self.channel = None;
        self.unit.remove().await
    }

    async fn try_call<T: DeserializeOwned>(&mut self, request: &impl Serialize, limit: Duration) -> Result<T, Failure> {
        // An interrupted call drops the channel, so that its reply is not taken for the next one.
        let mut channel = match self.channel.take() {
            Some(channel) => channel,
            None => self.start().await?,
        };
        let exchange = async {
            channel.send(request).await?;
            channel.receive::<Result<T, String>>().await
        };
        let name = self.unit.name();
        let late = || Failure::new(Code::DeadlineExceeded, format!("{name} has not answered within {limit:?}"));
        let reply = timeout(limit, exchange).await.map_err(|_elapsed| late())?;
        let reply = reply.map_err(|error| Failure::unavailable(format!("{name} has ended: {error}")))?;
        self.channel = Some(channel);
        reply.map_err(Failure::precondition)
    }

    async fn start(&mut self) -> Result<HelperChannel, Failure> {
        self.stop().await?;
        let (ours, theirs) = socket_pair()?;
        let (mut request, mut fds) =
            (SpawnUnitRequest { fds: vec!["channel".to_owned()], ..SpawnUnitRequest::default() }, vec![theirs]);
        for (number, file) in self.files.iter().enumerate() {
            request.fds.push(format!("file{number}"));
            request.arguments.push(format!("{{fd:file{number}}}"));
            fds.push(
                file.try_clone()
                    .map_err(|error| Failure::unavailable(format!("cannot pass a file to a helper: {error}")))?,
            );
        }
        self.unit.spawn_fds(request, fds).await?;
        Ok(HelperChannel::new(ours))
    }
}
