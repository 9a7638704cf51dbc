//! `acpctl backup files`.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use acp_base::{ByteSize, Failure};
use acp_io_platform::OpenOptionsExt as _;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::read_change;
use acp_wire_api::backup::{FilesRequest, ListFiles, ReadFiles};
use acp_wire_model::resource::Secret;
use serde_json::json;

use super::{BACKUP, reader_of};
use crate::{
    args::{FilesArgs, FilesSource},
    error::say,
    session::Session,
};

/// Time limit for opening the disks, and maximum time without data. The first use builds the appliance of libguestfs.
const LIMIT: Duration = Duration::from_secs(960);

/// Lists or downloads files.
pub(crate) async fn run(session: &mut Session, arguments: FilesArgs) -> Result<u8, Failure> {
    let FilesArgs { source, path, to, at, from, filesystem, passphrase_file } = arguments;
    let kind = if let FilesSource::Backup(name) = &source { name.kind } else { None };
    let (system, repository, snapshot) = match source {
        FilesSource::Backup(name) => (name.system, Some(name.repository), None),
        FilesSource::Snapshot(system, snapshot) => (system, None, Some(snapshot)),
    };
    let passphrase = passphrase_file.as_deref().map(read_passphrase).transpose()?;
    let acp = match &repository {
        Some(repository) => reader_of(session, repository, &system).await,
        None => session.home_of(&system).await,
    };
    let backup = acp.service(BACKUP)?.deadline(session.timeout().unwrap_or(LIMIT));
    let request =
        FilesRequest { system, repository, at, from, snapshot, path: path.clone(), filesystem, passphrase, kind };
    let Some(to) = to else {
        let reply = backup.call::<ListFiles>(request).await?;
        reply.notes.iter().for_each(|note| say(note));
        session.out.done(&reply.lines.join("\n"), &reply)?;
        return Ok(crate::DONE);
    };
    let unwritten = |error| Failure::invalid(format!("{} cannot be created: {error}", to.display()));
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&to).map_err(unwritten)?;
    let downloaded = async {
        let (reply, stream) = backup.bulk().upgrade::<ReadFiles>(request).await?;
        reply.notes.iter().for_each(|note| say(note));
        let failed = |error| Failure::unavailable(format!("{path} was not copied completely: {error}"));
        Ok((reply.is_archive, receive(stream, file).await.map_err(failed)?))
    };
    // An incomplete file must not be mistaken for the result.
    let (is_archive, size) = downloaded.await.inspect_err(|_failure: &Failure| drop(fs::remove_file(&to)))?;
    let (file, form) = (to.display().to_string(), if is_archive { " as a tar archive" } else { "" });
    let fields = json!({ "file": file, "is_archive": is_archive, "size_bytes": size });
    session.out.done(&format!("{path} is in {file}{form} ({size})"), &fields)?;
    Ok(crate::DONE)
}

fn read_passphrase(file: &Path) -> Result<Secret, Failure> {
    let unreadable = |error: io::Error| Failure::invalid(format!("{} cannot be read: {error}", file.display()));
    let text = fs::read_to_string(file).map_err(unreadable)?;
    serde_json::from_value(json!(text.trim_end_matches(['\r', '\n']))).map_err(|error| unreadable(error.into()))
}

async fn receive(mut stream: UpgradedStream, mut file: File) -> io::Result<ByteSize> {
    let (mut data, mut size) = (Vec::new(), 0);
    while !read_change(&mut stream, &mut data, LIMIT).await?.is_end() {
        file.write_all(&data)?;
        size += data.len() as u64;
    }
    file.sync_all().map(|()| ByteSize(size))
}
