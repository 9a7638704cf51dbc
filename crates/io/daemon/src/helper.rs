//! Entry point of the programs that [`acp_io_rpc::Helper`] calls.

use std::{
    io::{self, Write as _},
    os::{fd::AsFd as _, unix::net::UnixStream},
    process::ExitCode,
};

use acp_io_rpc::HelperChannel;
use serde::{Serialize, de::DeserializeOwned};
use tokio::signal::unix::{SignalKind, signal};

/// Answers the requests on the socket that is the standard input. `SIGTERM` ends the program between two requests.
pub fn helper_main<Q: DeserializeOwned, R: Serialize>(
    program: &str,
    answer: impl AsyncFnMut(Q) -> Result<R, String>,
) -> ExitCode {
    let ended = if std::env::args().any(|argument| argument == "--version") {
        writeln!(io::stdout(), "{program} {}", env!("CARGO_PKG_VERSION"))
    } else {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.and_then(|runtime| runtime.block_on(serve(answer)))
    };
    let closed = [io::ErrorKind::UnexpectedEof, io::ErrorKind::BrokenPipe, io::ErrorKind::ConnectionReset];
    let Some(error) = ended.err().filter(|error| !closed.contains(&error.kind())) else { return ExitCode::SUCCESS };
    eprintln!("{program}: {error}");
    ExitCode::FAILURE
}

async fn serve<Q: DeserializeOwned, R: Serialize>(
    mut answer: impl AsyncFnMut(Q) -> Result<R, String>,
) -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    let (mut channel, mut terminated) = (HelperChannel::new(socket.try_into()?), signal(SignalKind::terminate())?);
    loop {
        let request = tokio::select! {
            _signal = terminated.recv() => return Ok(()),
            request = channel.receive() => request?,
        };
        channel.send(&answer(request).await).await?;
    }
}
