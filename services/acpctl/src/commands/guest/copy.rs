//! `acpctl cp` for virtual machines: with the guest agent if there is one, otherwise with SSH. Scripts in the guest do the rest.
//!
//! **Invariants**: nothing appears under its final name before all of it has arrived. A guest cannot choose where its files
//! are written.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, PipeReader, PipeWriter, Read, Write},
    path::{Path, PathBuf},
    process::Stdio,
};

use acp_base::{Code, Failure, Name};
use acp_io_platform::{BlockingSocket, MetadataExt as _, set_mode};
use acp_wire_api::vmm::{TransferFile, TransferFileRequest};
use acp_wire_model::{Object, system::SystemSpec};

use super::{PROGRAM_LIMIT, needs_ssh, ssh};
use crate::{commands::container::copy::exchange, console, interruption::interruption, session::Session};

const UPLOAD: &str = include_str!("upload.sh");
const DOWNLOAD: &str = include_str!("download.sh");

/// Maximum length of the first line of a download, and of the error message of a guest.
const HEAD_BYTES_MAX: u64 = 16;
const MESSAGE_CHARS_MAX: usize = 500;

/// Size of the buffer for archives.
const BUFFER_BYTES: usize = 256 << 10;

/// A running virtual machine.
pub(crate) struct Machine<'a> {
    session: &'a Session,
    system: Object,
    spec: SystemSpec,
    name: Name,
}

impl<'a> Machine<'a> {
    /// Returns `None` for a container.
    pub(crate) async fn find(session: &'a mut Session, name: &Name) -> Result<Option<Self>, Failure> {
        let (system, spec) = super::find(session, name).await?;
        if spec.is_windows() {
            return Err(Failure::precondition(format!(
                "cannot copy files of {name}: that needs a POSIX shell, which Windows lacks"
            )));
        }
        Ok((!spec.is_container()).then(|| Self { session, system, spec, name: name.clone() }))
    }

    pub(crate) async fn upload(&self, from: &Path, to: &str, keeps_owners: bool) -> Result<(), Failure> {
        let unreadable = |error| Failure::invalid(format!("cannot read {}: {error}", from.display()));
        let (file, source) = (from.metadata().map_err(unreadable)?, from.to_owned());
        if !file.is_dir() && !file.is_file() {
            return Err(unreadable(io::Error::other("it is neither a file nor a directory")));
        }
        let is_content = from.as_os_str().as_encoded_bytes().ends_with(b"/.");
        let name = from
            .file_name()
            .filter(|_| !is_content)
            .map_or_else(|| ".".to_owned(), |name| name.to_string_lossy().into_owned());
        let mode = if file.is_dir() { "d".to_owned() } else { format!("{:o}", file.mode() & 0o777) };
        let owners = if keeps_owners { format!("{}:{}", file.uid(), file.gid()) } else { "root".to_owned() };
        let script =
            |step: &str, stage: &str| words(UPLOAD, &[step, to, &name, &mode, &file.len().to_string(), &owners, stage]);
        let top = name.clone();
        let (local, remote) = match self.execute(script("begin", "")).await {
            Err(failure) if needs_ssh(&failure, &self.spec) => {
                self.over_ssh(&script("all", ""), true, move |_input, output| pack(&source, &top, output)).await?
            }
            stage => {
                let stage = stage?.trim_end_matches('\n').to_owned();
                let (local, remote) =
                    self.over_agent(format!("{stage}/data"), true, move |stream| pack(&source, &top, stream)).await;
                if local.is_err() || remote.is_err() {
                    self.remove(&stage).await;
                    (local, remote)
                } else {
                    (local, self.execute(script("end", &stage)).await.map(drop))
                }
            }
        };
        match local {
            // The guest has closed the connection, and says why.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
                    && remote.is_err() =>
            {
                remote
            }
            local => local.map_err(unreadable).and(remote),
        }
    }

    pub(crate) async fn download(&self, from: &str, to: &Path) -> Result<(), Failure> {
        let top = Path::new("/").join(from).file_name().map(PathBuf::from);
        let top = top.ok_or_else(|| Failure::invalid("name a file or a directory below /"))?;
        let target = match to.is_dir() {
            true if from.ends_with("/.") => to.to_owned(),
            true => to.join(top),
            false => to.to_owned(),
        };
        let unwritable = |error| Failure::invalid(format!("cannot write {}: {error}", target.display()));
        let beside = if to.is_dir() {
            to
        } else {
            to.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
        };
        let stage = tempfile::Builder::new().prefix(".acp-copy.").tempdir_in(beside).map_err(unwritable)?;
        let (data, place) = (stage.path().join("data"), stage.path().join("data"));
        let (local, remote) = match self.execute(words(DOWNLOAD, &["begin", from])).await {
            Err(failure) if needs_ssh(&failure, &self.spec) => {
                self.over_ssh(&words(DOWNLOAD, &["all", from]), false, move |input, _output| unpack(input, &place))
                    .await?
            }
            said => {
                let said = said?;
                let (mode, path) = said.split_once('\n').unwrap_or_default();
                let head = io::Cursor::new(format!("{mode}\n"));
                let ended =
                    self.over_agent(path.to_owned(), false, move |stream| unpack(head.chain(stream), &place)).await;
                if let Some(stage) = path.strip_suffix("/data").filter(|_| mode == "d") {
                    self.remove(stage).await;
                }
                ended
            }
        };
        match local {
            // The guest only sees a closed connection.
            Err(error) if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull => {
                Err(unwritable(error))
            }
            local => remote.and_then(|()| local.and_then(|()| place_at(&data, &target)).map_err(unwritable)),
        }
    }

    /// Runs a program with the guest agent, and returns its output.
    async fn execute(&self, mut words: Vec<String>) -> Result<String, Failure> {
        let ended = self.session.acp().systems().execute(&self.name, words.remove(0), words, PROGRAM_LIMIT).await?;
        if ended.status == 0 {
            Ok(String::from_utf8_lossy(&ended.output).into_owned())
        } else {
            Err(self.refusal(&ended.errors))
        }
    }

    /// Removes a temporary directory. If that fails, the first failure says more.
    async fn remove(&self, stage: &str) {
        drop(self.execute(["rm", "-rf", stage].map(str::to_owned).into()).await);
    }

    fn refusal(&self, errors: &[u8]) -> Failure {
        let text = String::from_utf8_lossy(errors).trim().replace(char::is_control, " ");
        Failure::precondition(format!(
            "system {}: {}",
            self.name,
            text.chars().take(MESSAGE_CHARS_MAX).collect::<String>()
        ))
    }

    /// Transfers a file with the guest agent, while `work` writes or reads it in its own thread.
    async fn over_agent(
        &self,
        path: String,
        is_upload: bool,
        work: impl FnOnce(BlockingSocket) -> io::Result<()> + Send + 'static,
    ) -> Sides {
        let transferred = async {
            let monitor = console::monitor(self.session, &self.system)?.bulk();
            let (_empty, stream) = monitor.upgrade::<TransferFile>(TransferFileRequest { path, is_upload }).await?;
            exchange(&self.name, stream, work).await
        };
        tokio::select! {
            sides = transferred => sides.unwrap_or_else(|failure| (Ok(()), Err(failure))),
            failure = interruption() => (Ok(()), Err(Failure { code: Code::Cancelled, ..failure })),
        }
    }

    /// Runs a script with SSH, while `work` writes its input or reads its output in its own thread.
    async fn over_ssh(
        &self,
        words: &[String],
        is_upload: bool,
        work: impl FnOnce(PipeReader, PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<Sides, Failure> {
        let mut ssh = ssh::Login::wait(self.session, &self.system, None).await?.as_root(words);
        let pipe = || io::pipe().map_err(|error| Failure::internal(format!("cannot create a pipe: {error}")));
        let ((input, to_ssh), (from_ssh, output)) = (pipe()?, pipe()?);
        let (input, output): (Stdio, Stdio) =
            if is_upload { (input.into(), Stdio::null()) } else { (Stdio::null(), output.into()) };
        let child = ssh.stdin(input).stdout(output).stderr(Stdio::piped()).spawn().map_err(ssh::not_started)?;
        drop(ssh);
        let local = tokio::task::spawn_blocking(move || work(from_ssh, to_ssh));
        let remote = tokio::select! {
            ended = child.wait_with_output() => {
                ended.map_err(ssh::not_started).and_then(|ended| if ended.status.success() { Ok(()) } else { Err(self.refusal(&ended.stderr)) })
            }
            failure = interruption() => Err(Failure { code: Code::Cancelled, ..failure }),
        };
        Ok((local.await.unwrap_or_else(|error| Err(io::Error::other(error))), remote))
    }
}

/// The results of the local side of a copy, and of the guest.
type Sides = (io::Result<()>, Result<(), Failure>);

fn words(script: &str, arguments: &[&str]) -> Vec<String> {
    ["sh", "-c", script, "sh"].iter().chain(arguments).map(|word| (*word).to_owned()).collect()
}

fn pack(from: &Path, name: &str, mut stream: impl Write) -> io::Result<()> {
    if !from.is_dir() {
        return super::pump(File::open(from)?, &mut stream);
    }
    let mut builder = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, stream));
    builder.follow_symlinks(false);
    builder.append_dir_all(Path::new("files").join(name), from.join("."))?;
    let mut end = tar::Header::new_gnu();
    end.set_size(0);
    end.set_mode(0o600);
    end.set_mtime(1);
    builder.append_data(&mut end, "end", io::empty())?;
    builder.into_inner()?.flush()
}

/// Stores the output of the script `download.sh` as a new file or directory.
fn unpack(stream: impl Read, place: &Path) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::with_capacity(BUFFER_BYTES, stream), String::new());
    (&mut stream).take(HEAD_BYTES_MAX).read_line(&mut head)?;
    if head.trim_end() == "d" {
        tar::Archive::new(&mut stream).unpack(place)?;
        // The padding at the end.
        return io::copy(&mut stream, &mut io::sink()).map(drop);
    }
    let mode =
        u32::from_str_radix(head.trim_end(), 8).map_err(|_error| io::Error::other("the guest has sent no file"))?;
    let mut file = File::create_new(place)?;
    super::pump(&mut stream, &mut file)?;
    set_mode(&file, mode & 0o777)
}

/// Moves a file or a directory to its place. Directories are merged, but never through a link.
pub(crate) fn place_at(from: &Path, to: &Path) -> io::Result<()> {
    let is_directory = |path: &Path| path.symlink_metadata().is_ok_and(|file| file.is_dir());
    if !is_directory(from) || !is_directory(to) {
        return fs::rename(from, to);
    }
    fs::read_dir(from)?
        .try_for_each(|entry| entry.and_then(|entry| place_at(&entry.path(), &to.join(entry.file_name()))))
}
