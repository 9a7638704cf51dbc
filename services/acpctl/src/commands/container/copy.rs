//! `acpctl cp`: copies files into a container or out of it, as a tar archive. Virtual machines are in `guest/copy.rs`.
//!
//! **Invariant**: a container cannot choose where its files are written. They are unpacked in a new directory, and only
//! the requested one is moved to its place.

#[cfg(target_os = "linux")]
mod tree;

use std::{
    io::{self, BufWriter},
    path::{Path, PathBuf},
};

use acp_base::{Change, Failure, Name};
use acp_client::UpgradedStream;
use acp_io_platform::{BlockingSocket, socket_pair};
use acp_wire_api::vmm::AttachProgram;
use acp_wire_model::{
    Kind,
    program::{FRAME_BYTES_MAX, FileCopy, Frame, Program},
};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};

use super::spec_of;
use crate::{
    commands::guest::{
        copy::{Machine, place_at},
        pump,
    },
    console,
    session::Session,
};

/// Path that stands for standard input or output.
const STREAM: &str = "-";

pub(crate) async fn run(session: &mut Session, from: &str, to: &str, keeps_owners: bool) -> Result<u8, Failure> {
    let inside =
        |text: &str| text.split_once(':').and_then(|(name, path)| Some((name.parse::<Name>().ok()?, path.to_owned())));
    let no_stream = || Failure::invalid("only a container accepts - for a tar archive; give a path");
    match (inside(from), inside(to)) {
        (None, Some((name, path))) => match Machine::find(session, &name).await? {
            Some(_machine) if from == STREAM => return Err(no_stream()),
            Some(machine) => machine.upload(Path::new(from), &path, keeps_owners).await?,
            None => {
                upload(
                    session,
                    &name,
                    Path::new(from),
                    FileCopy { path, is_upload: true, keeps_owners, replaces: false },
                )
                .await?
            }
        },
        (Some((name, path)), None) => match Machine::find(session, &name).await? {
            Some(_machine) if to == STREAM => return Err(no_stream()),
            Some(machine) => machine.download(&path, Path::new(to)).await?,
            None => download(session, &name, &path, Path::new(to)).await?,
        },
        (None, None) | (Some(_), Some(_)) => {
            let text = "exactly one of the two paths must be in a system, like web:/etc/app.ini; to copy a whole \
                        system: acpctl clone NAME NEW";
            return Err(Failure::invalid(text));
        }
    }
    if to != STREAM {
        session.out.done(&format!("{from} is copied to {to}"), &json!({ "from": from, "to": to }))?;
    }
    Ok(crate::DONE)
}

/// Copies a local file or directory into a container. A path that ends with `/.` stands for the content.
pub(crate) async fn upload(session: &mut Session, name: &Name, from: &Path, copy: FileCopy) -> Result<(), Failure> {
    let (source, unreadable) =
        (from.to_owned(), |error| Failure::invalid(format!("cannot read {}: {error}", from.display())));
    if from != Path::new(STREAM) {
        from.metadata().map_err(unreadable)?;
    }
    let (local, remote) = transfer(session, name, copy, move |archive| pack(&source, archive)).await?;
    match local {
        // The container has closed the connection, and says why.
        Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => remote,
        local => local.map_err(unreadable).and(remote),
    }
    .map_err(|failure| failure.changed(Change::Partial))
}

async fn download(session: &mut Session, name: &Name, path: &str, to: &Path) -> Result<(), Failure> {
    let top = Path::new("/").join(path).file_name().map(PathBuf::from);
    let top = top.ok_or_else(|| Failure::invalid("name a file or a directory below /"))?;
    let (target, copy) =
        (to.to_owned(), FileCopy { path: path.to_owned(), is_upload: false, keeps_owners: false, replaces: false });
    let (local, remote) = transfer(session, name, copy, move |archive| unpack(archive, &target)).await?;
    let unwritable = |error| Failure::invalid(format!("cannot write {}: {error}", to.display()));
    let unpacked = remote.and_then(|()| local.map_err(unwritable))?;
    let Some(directory) = unpacked else { return Ok(()) };
    let target = if to.is_dir() { to.join(&top) } else { to.to_owned() };
    place_at(&directory.path().join(top), &target).map_err(unwritable)
}

fn pack(from: &Path, mut archive: BlockingSocket) -> io::Result<()> {
    if from == Path::new(STREAM) {
        return pump(io::stdin(), &mut archive);
    }
    let is_content = from.as_os_str().as_encoded_bytes().ends_with(b"/.");
    let top = from.file_name().filter(|_| !is_content).unwrap_or(".".as_ref());
    let mut builder = tar::Builder::new(BufWriter::new(archive));
    #[cfg(target_os = "linux")]
    let packed = tree::append(&mut builder, Path::new(top), from);
    #[cfg(not(target_os = "linux"))]
    let packed = {
        builder.follow_symlinks(!from.is_dir());
        if from.is_dir() { builder.append_dir_all(top, from) } else { builder.append_path_with_name(from, top) }
    };
    if packed.is_err() {
        // Otherwise the builder would end the archive, and the container would take it for complete.
        drop(builder.get_ref().get_ref().shutdown(std::net::Shutdown::Write));
    }
    packed?;
    io::Write::flush(&mut builder.into_inner()?)
}

/// Unpacks an archive in a new directory on the file system of `to`.
fn unpack(mut archive: BlockingSocket, to: &Path) -> io::Result<Option<tempfile::TempDir>> {
    if to == Path::new(STREAM) {
        return pump(&mut archive, io::stdout()).map(|()| None);
    }
    let beside =
        if to.is_dir() { to } else { to.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new(".")) };
    let directory = tempfile::tempdir_in(beside)?;
    tar::Archive::new(&mut archive).unpack(directory.path())?;
    // The padding at the end.
    io::copy(&mut archive, &mut io::sink())?;
    Ok(Some(directory))
}

/// Runs a copy, while `work` writes or reads the archive in its own thread. Returns the result of each side.
async fn transfer<T: Send + 'static>(
    session: &mut Session,
    name: &Name,
    copy: FileCopy,
    work: impl FnOnce(BlockingSocket) -> io::Result<T> + Send + 'static,
) -> Result<(io::Result<T>, Result<(), Failure>), Failure> {
    session.go_to_system(name).await?;
    let system = session.get(Kind::System, name.as_str()).await?;
    spec_of(&system)?;
    let monitor = console::monitor(session, &system).map_err(|mut failure| {
        failure
            .message
            .push_str(&format!("; to start it without its program, first: acpctl system start {name} --hold"));
        failure
    })?;
    let (_empty, stream) = monitor.upgrade::<AttachProgram>(Program { copy: Some(copy), ..Program::default() }).await?;
    exchange(name, stream, work).await
}

/// Exchanges frames with a system, while `work` writes or reads the data in its own thread.
pub(crate) async fn exchange<T: Send + 'static>(
    name: &Name,
    stream: UpgradedStream,
    work: impl FnOnce(BlockingSocket) -> io::Result<T> + Send + 'static,
) -> Result<(io::Result<T>, Result<(), Failure>), Failure> {
    let (mut near, far) =
        socket_pair().map_err(|error| Failure::internal(format!("cannot create a socket: {error}")))?;
    let local = tokio::task::spawn_blocking(move || work(far));
    let ((from_container, to_container), (from_work, to_work)) = (tokio::io::split(stream), near.split());
    let remote = tokio::select! {
        ended = receive(from_container, to_work) => ended,
        never = send(from_work, to_container) => never,
    };
    drop(near);
    let local = local.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    Ok((local, remote.map_err(|failure| failure.context(format!("system {name}")))))
}

/// Sends the archive. The result of the copy arrives in the other direction, so this never returns.
async fn send(mut archive: impl AsyncRead + Unpin, mut container: WriteHalf<UpgradedStream>) -> ! {
    let mut chunk = vec![0; FRAME_BYTES_MAX];
    loop {
        let count = archive.read(&mut chunk).await.unwrap_or(0);
        let frame = if count == 0 { Frame::InputEnds } else { Frame::Bytes(chunk[..count].to_vec()) };
        if container.write_all(&frame.encode()).await.and(container.flush().await).is_err() || count == 0 {
            break;
        }
    }
    std::future::pending().await
}

/// Receives the archive, if there is one, and the result.
pub(crate) async fn receive(
    mut container: ReadHalf<UpgradedStream>,
    mut archive: impl AsyncWrite + Unpin,
) -> Result<(), Failure> {
    let (mut buffer, mut chunk, mut errors) = (Vec::new(), vec![0; FRAME_BYTES_MAX], Vec::new());
    loop {
        match Frame::take(&mut buffer).map_err(|error| Failure::internal(error.to_string()))? {
            // The local side has failed, and says why.
            Some(Frame::Bytes(bytes)) if archive.write_all(&bytes).await.is_err() => return Ok(()),
            Some(Frame::Errors(bytes)) => errors = bytes,
            Some(Frame::Ended(0)) => return Ok(()),
            Some(Frame::Ended(_)) => {
                return Err(Failure::precondition(
                    String::from_utf8_lossy(&errors).replace(char::is_control, " ").trim(),
                ));
            }
            Some(_) => {}
            None => match container.read(&mut chunk).await {
                Ok(count @ 1..) => buffer.extend_from_slice(&chunk[..count]),
                Ok(0) | Err(_) => {
                    return Err(Failure::unavailable("the connection was lost, so the copy is incomplete"));
                }
            },
        }
    }
}
