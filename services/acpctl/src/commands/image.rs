//! `acpctl image`: imports, publishes and manages images.

mod containers;

use std::{
    fs::File,
    io::{self, BufRead as _, Read as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use acp_base::{ByteSize, Change, Code, Failure, Name};
use acp_wire_api::{
    Empty,
    orchestrator::{PublishSystem, PublishSystemRequest},
    storage::{
        DeleteImage, FetchImage, FetchImageRequest, ImageRequest, ImportImage, ImportImageRequest, ReadCatalogue,
        UploadImage, UploadImageRequest,
    },
};
use acp_wire_model::Kind;
use serde_json::json;

use super::{declare, in_turn, volume::deliver_file};
use crate::{
    args::{ImageVerb, SystemAtSnapshot},
    output::Column,
    session::Session,
    wait,
};

pub(super) async fn run(session: &mut Session, verb: ImageVerb) -> Result<u8, Failure> {
    match verb {
        ImageVerb::Search { word } => {
            let (mut images, word) = (
                session.call::<ReadCatalogue>("storage", Empty {}).await?.images,
                word.unwrap_or_default().to_lowercase(),
            );
            images.retain(|image| format!("{} {}", image.name, image.description).to_lowercase().contains(&word));
            let columns =
                [("NAME", "/name"), ("DESCRIPTION", "/description")].map(|(heading, path)| Column::of(heading, path));
            session.out.list(&images.iter().map(|image| json!(image)).collect::<Vec<_>>(), &columns)?;
            if images.is_empty() && session.out.is_for_people() {
                crate::error::say(&format!(
                    "the catalogue has no such image; for a container from a registry: acpctl run {word}:latest"
                ));
            }
            Ok(crate::DONE)
        }
        ImageVerb::Set { images, template, nodes, notes, no_wait } => {
            let mut patch = notes.0;
            if let Some(template) = template {
                patch["template"] = template;
            }
            if !nodes.is_empty() {
                patch["nodes"] = json!(nodes);
            }
            // Otherwise the nodes have nothing to do.
            let is_placed = patch.get("nodes").is_some();
            let set = async |session: &mut Session, name: &Name| {
                let (written, done) = declare::change(session, Kind::Image, name, &patch, false).await?;
                if is_placed && !no_wait {
                    follow_copies(session, name, &nodes).await?;
                    let image = session.get(Kind::Image, name.as_str()).await?;
                    declare::settle(session, Kind::Image, image.uid, image.version, true).await?;
                }
                session.out.done(&format!("image {name} {done}"), &declare::fields(name, &written))?;
                Ok(crate::DONE)
            };
            in_turn(session, Kind::Image, &images.names, set).await
        }
        ImageVerb::Import { name, from, pool, checksum, allow_local, wait } => {
            let done = format!("image {name} is imported");
            let (url, source, file) = match from.as_deref() {
                None => (None, None, None),
                Some(STDIN) => address_from_stdin()?,
                Some(from) => open(from)?,
            };
            if file.is_some() && !session.acp().is_direct().await? {
                // An open file can only be passed between processes of one node, and not through an agent.
                upload(session, file, name, pool, source.unwrap_or_default(), checksum).await?;
                session.out.done(&done, &json!({ "job": null }))?;
                return Ok(crate::DONE);
            }
            let request = ImportImageRequest { name, pool, url, volume: None, source, checksum, allow_local };
            let fds = file.and_then(acp_io_platform::descriptor).into_iter().collect();
            let (started, _none) = session.service("storage")?.call_fds::<ImportImage>(request, fds).await?;
            wait::conclude(session, "storage", started, wait, &done).await
        }
        ImageVerb::Build(build) => containers::build(session, build).await,
        ImageVerb::Prune => containers::prune(session).await,
        ImageVerb::Publish { name, from: SystemAtSnapshot { system, snapshot }, wait } => {
            let (home, request) =
                (session.home_of(&system).await, PublishSystemRequest { name: system, image: name, snapshot });
            super::procedure::run::<PublishSystem>(session, &home, request, wait).await
        }
    }
}

/// Timeout for a node to answer that it is fetching a copy.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Shows the progress of the nodes that fetch a copy. They all work at the same time; the output shows one after the
/// other.
async fn follow_copies(session: &Session, name: &Name, nodes: &[Name]) -> Result<(), Failure> {
    for node in nodes {
        let there = session.acp().on(Some(node)).timeout(ANSWER_MAX);
        // A node that is offline fetches the image when it is back. The final message says so.
        let Ok(started) =
            there.call::<FetchImage>("storage", FetchImageRequest { name: name.clone(), pool: None }).await
        else {
            continue;
        };
        if let Some(id) = started.job {
            let ended = wait::follow_there(session, &there, "storage", id).await;
            ended.map_err(|failure| failure.context(node).changed(Change::Partial))?;
        }
    }
    Ok(())
}

type Source = (Option<String>, Option<String>, Option<File>);

/// Value that means that the URL is read from standard input, so that it does not appear in the process list.
const STDIN: &str = "-";

/// Maximum length of the URL in bytes. It is higher than the limit of the storage service.
const ADDRESS_BYTES_MAX: u64 = 8192;

fn is_address(text: &str) -> bool {
    ["http://", "https://", "docker://"].iter().any(|scheme| text.starts_with(scheme))
}

/// Returns whether the URL contains a user name or a password.
fn has_credentials(address: &str) -> bool {
    let rest = address.split_once("://").map_or("", |(_scheme, rest)| rest);
    rest.split(['/', '?', '#', '\\']).next().is_some_and(|authority| authority.contains('@'))
}

/// Reads one line from standard input, which must be a URL.
fn address_from_stdin() -> Result<Source, Failure> {
    let mut line = String::new();
    let read = io::stdin().lock().take(ADDRESS_BYTES_MAX).read_line(&mut line);
    read.map_err(|error| Failure::invalid(format!("cannot read a URL from standard input: {error}")))?;
    let address = line.trim();
    if is_address(address) {
        return Ok((Some(address.to_owned()), None, None));
    }
    Err(Failure::invalid(
        "the first line of standard input is not a URL that begins with http://, https:// or docker://",
    ))
}

/// Returns the source of an import. The service downloads a URL itself. A file is opened here with the rights of the
/// caller and passed to the service.
fn open(from: &str) -> Result<Source, Failure> {
    if is_address(from) && has_credentials(from) {
        return Err(Failure::invalid(
            "an address with credentials is seen by everybody in the list of processes: give - instead, and the address on \
             the standard input",
        ));
    }
    if is_address(from) {
        return Ok((Some(from.to_owned()), None, None));
    }
    if let Some((scheme, _)) = from.split_once("://") {
        return Err(Failure::invalid(format!(
            "images are fetched by http, https or docker, not by {scheme}: download it first"
        )));
    }
    let path = Path::new(from);
    let file = File::open(path).map_err(|error| file_failure(from, &error))?;
    let metadata = file.metadata().map_err(|error| file_failure(from, &error))?;
    if metadata.is_dir() {
        return Err(Failure::invalid(format!("{from} is a directory, not an image file")));
    }
    let source = std::path::absolute(path).map_or_else(|_| from.to_owned(), |path| path.to_string_lossy().into_owned());
    Ok((None, Some(source), Some(file)))
}

/// Sends a file to the node that imports it.
async fn upload(
    session: &Session,
    file: Option<File>,
    name: Name,
    pool: Option<Name>,
    source: String,
    checksum: Option<String>,
) -> Result<(), Failure> {
    let file = Arc::new(file.ok_or_else(|| Failure::internal("a file is sent before it was opened"))?);
    let metadata = file.metadata().map_err(|error| file_failure(&source, &error))?;
    if !metadata.is_file() {
        return Err(Failure::invalid(format!(
            "{source} is not a regular file; only regular files can be sent to another node"
        )));
    }
    let (what, file_bytes) = (format!("upload {name}"), ByteSize(metadata.len()));
    let request = UploadImageRequest { name, pool, source, checksum, file_bytes };
    let (_empty, stream) = session.service("storage")?.bulk().upgrade::<UploadImage>(request).await?;
    deliver_file(&what, &file, file_bytes, stream).await
}

/// Imports a local file, and waits for that.
pub(super) async fn import_file(session: &Session, name: Name, path: &str) -> Result<(), Failure> {
    let (_url, source, file) = open(path)?;
    if session.is_plan() {
        let plan = acp_wire_api::plan::Plan::effect(format!("{path} is imported as image {name} first"));
        return Err(plan.without_checking("the image, and the spec that depends on it").into_interruption());
    }
    upload(session, file, name, None, source.unwrap_or_default(), None).await
}

/// Deletes an image that a command has imported before it failed, and returns the failure. An image that is in use stays.
pub(super) async fn discard(session: &Session, image: Option<&String>, failure: Failure) -> Failure {
    if let Some(name) = image.and_then(|name| name.parse().ok()).filter(|_| !super::procedure::is_interrupted(&failure))
    {
        drop(session.call::<DeleteImage>("storage", ImageRequest { name }).await);
    }
    failure
}

pub(super) fn file_failure(path: &str, error: &io::Error) -> Failure {
    let code = match error.kind() {
        io::ErrorKind::NotFound => Code::NotFound,
        io::ErrorKind::PermissionDenied => Code::PermissionDenied,
        _ => Code::InvalidArgument,
    };
    Failure::new(code, format!("cannot open {path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_opened_and_urls_are_passed_through() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("disk.img");
        std::fs::write(&file, "x").expect("written");
        let name = file.to_str().expect("UTF-8");
        let (url, source, file) = open(name).expect("opened");
        assert_eq!((url, source.as_deref(), file.is_some()), (None, Some(name), true));
        let (url, source, file) = open("https://host/disk.img").expect("passed on");
        assert_eq!((url.as_deref(), source, file.is_some()), (Some("https://host/disk.img"), None, false));
        let code = |from: &str| open(from).expect_err(from).code;
        assert_eq!(code("/no/such/file"), Code::NotFound);
        assert_eq!(code(folder.path().to_str().expect("UTF-8")), Code::InvalidArgument);
        assert_eq!(code("ftp://host/disk.img"), Code::InvalidArgument);
        for secret in ["http://me:x@host/a", "https://me@host", "http://me:x@host?y"] {
            let failure = open(secret).expect_err(secret);
            assert!(failure.message.contains("standard input") && !failure.message.contains("me:"), "{failure}");
        }
        assert!(open("http://host/a@b?c=@").is_ok(), "that is no user");
    }
}
