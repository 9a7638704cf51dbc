//! Sends the node the files that Docker Compose asks for.
//!
//! **Invariant**: nothing outside the project's directory is read unless the user has named it. Links do not lead around that.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use acp_base::{ByteSize, Failure, Name};
use acp_io_platform::MetadataExt as _;
use acp_wire_api::orchestrator::{
    CheckStack, ORCHESTRATOR,
    stack::{BuildContext, CheckStackRequest, LocalFile, StackReport, StackSource},
};
use sha2::{Digest as _, Sha256};

use crate::{
    args::UpArgs,
    build_context::{self, PackedContext},
    error::say,
    session::Session,
};

/// Usual names of a compose file, and of its overrides.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
const OVERRIDES: [&str; 4] =
    ["compose.override.yaml", "compose.override.yml", "docker-compose.override.yaml", "docker-compose.override.yml"];

/// Maximum size of a file that is sent as text.
const TEXT_BYTES_MAX: u64 = 256 << 10;

/// Maximum number of times that the node asks for more files.
const ROUNDS_MAX: usize = 100;

/// Maximum depth of directories that are measured.
const DEPTH_MAX: usize = 256;

/// Returns whether a path is a compose file, or a directory with one.
pub(crate) fn is_compose(path: &Path) -> bool {
    let has = |text: &str, key: &str| {
        text.lines().any(|line| line.starts_with(&format!("{key}:"))) || (text.starts_with('{') && text.contains(key))
    };
    match fs::read_to_string(path) {
        Ok(text) => (has(&text, "services") || has(&text, "include")) && !has(&text, "kind"),
        Err(_directory) => NAMES.iter().any(|name| path.join(name).is_file()),
    }
}

fn real(path: &Path) -> Result<PathBuf, Failure> {
    path.canonicalize().map_err(|error| Failure::invalid(format!("cannot read {}: {error}", path.display())))
}

/// Returns the path of a file without links in its directory. Docker Compose does not follow a link to the file either.
fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    real(path)?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(real(directory)?.join(path.file_name().unwrap_or_default()))
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}

/// A project on this machine.
pub(super) struct LocalProject {
    pub(super) source: StackSource,
    name: Option<Name>,
    /// Paths that may be read, with everything below them.
    allowed: Vec<PathBuf>,
    packed: BTreeMap<String, PackedContext>,
    is_plan: bool,
}

impl LocalProject {
    pub(super) fn find(args: &UpArgs) -> Result<Self, Failure> {
        let UpArgs { name, files, env_file, profile, skip, grant, accept, copy, data: _, allow_read, plan } =
            args.clone();
        let (directory, files) = match files.split_first() {
            Some((first, [])) if first.is_dir() => (real(first)?, Vec::new()),
            Some((first, _rest)) => (
                absolute(first)?.parent().map(Path::to_owned).unwrap_or_default(),
                files.iter().map(|file| absolute(file)).collect::<Result<_, _>>()?,
            ),
            None => {
                let here = real(Path::new("."))?;
                let found = here.ancestors().find(|place| {
                    is_compose(place)
                        || (*place == here && here.join(".env").exists() && !here.ancestors().any(is_compose))
                });
                let missing = || {
                    Failure::not_found("there is no compose.yaml here or in a directory above; give it with -f FILE")
                };
                (found.ok_or_else(missing)?.to_owned(), Vec::new())
            }
        };
        let env_files: Vec<PathBuf> = env_file.iter().map(|file| absolute(file)).collect::<Result<_, _>>()?;
        let named = files.iter().chain(&env_files).chain(&allow_read).chain([&directory]);
        let source = StackSource {
            directory: text_of(&directory),
            compose_files: files.iter().map(|file| text_of(file)).collect(),
            env_files: env_files.iter().map(|file| text_of(file)).collect(),
            profiles: profile,
            skip,
            grant,
            accept,
            copy,
            ..StackSource::default()
        };
        let allowed = named.map(|path| real(path)).collect::<Result<_, _>>()?;
        let mut project = Self { source, name, allowed, packed: BTreeMap::new(), is_plan: plan };
        let usual = NAMES
            .iter()
            .chain(&OVERRIDES)
            .filter(|_| files.is_empty())
            .chain(&[".env"])
            .map(|name| directory.join(name));
        for path in files.iter().chain(&env_files).cloned().chain(usual.filter(|path| path.exists() && !path.is_dir()))
        {
            project.add(&path)?;
        }
        Ok(project)
    }

    fn check_allowed(&self, path: &Path) -> Result<(), Failure> {
        match path.canonicalize() {
            Ok(real) if !self.allowed.iter().any(|allowed| real.starts_with(allowed)) => {
                Err(Failure::precondition(format!(
                    "the compose file reads {0}, which is outside its directory; to send it to the cluster, add --allow-read {0}",
                    real.display()
                )))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Describes a path, with the variables of the shell that its text names.
    fn add(&mut self, path: &Path) -> Result<(), Failure> {
        self.check_allowed(path)?;
        let unreadable = |error| Failure::invalid(format!("cannot read {}: {error}", path.display()));
        let file = match path.metadata() {
            Ok(found) if found.is_dir() => {
                let (digest, size) = measure(path);
                LocalFile { digest: Some(digest), size_bytes: Some(size), ..LocalFile::default() }
            }
            Ok(found) => {
                let bytes = (found.is_file() && found.len() <= TEXT_BYTES_MAX)
                    .then(|| fs::read(path))
                    .transpose()
                    .map_err(unreadable)?;
                let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok()).filter(|text| !text.contains('\0'));
                LocalFile {
                    text,
                    mode: Some(found.mode() & 0o777),
                    owner: Some(format!("{}:{}", found.uid(), found.gid())),
                    ..LocalFile::default()
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => LocalFile::default(),
            Err(error) => return Err(unreadable(error)),
        };
        let text = file.text.as_deref().unwrap_or_default();
        let words: BTreeSet<&str> =
            text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').collect();
        let shell = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let is_named = |name: &str| words.contains(name) || name.starts_with("COMPOSE_") || name == "HOME";
        for (name, value) in shell.filter(|(name, _value)| is_named(name)) {
            let invalid = |_bytes| Failure::invalid(format!("cannot send the variable {name}: its value is not UTF-8"));
            let value = value.into_string().map_err(invalid)?;
            self.source.variables.insert(name, value);
        }
        if words.contains("PWD") {
            self.source
                .variables
                .insert("PWD".to_owned(), std::env::current_dir().map(|here| text_of(&here)).unwrap_or_default());
        }
        self.source.files.insert(text_of(path), file);
        // An included project has its own variables.
        let beside = path.with_file_name(".env");
        let is_included = path.extension().is_some_and(|end| end == "yaml" || end == "yml")
            && !self.source.files.contains_key(&text_of(&beside));
        if is_included && beside.is_file() && self.check_allowed(&beside).is_ok() { self.add(&beside) } else { Ok(()) }
    }

    /// Asks the node for its report until it needs nothing more.
    pub(super) async fn complete(&mut self, session: &Session) -> Result<StackReport, Failure> {
        for _round in 0..ROUNDS_MAX {
            let request = CheckStackRequest { name: self.name.clone(), source: self.source.clone() };
            let report = session.call_patiently::<CheckStack>(ORCHESTRATOR, request).await?;
            if let Some(short) = report.name.as_ref().filter(|_| self.name.is_none())
                && let Some(project) = session.project().await?
            {
                self.name = Some(project.qualify(short.as_str())?);
                continue;
            }
            let new: Vec<_> =
                report.needs.contexts.iter().filter(|(key, _place)| !self.source.contexts.contains_key(*key)).collect();
            if report.needs.files.is_empty() && new.is_empty() {
                return Ok(report);
            }
            report.needs.files.iter().try_for_each(|path| self.add(Path::new(path)))?;
            for (key, place) in new {
                let context = match self.pack(&place.directory, place.dockerfile.as_deref()).await {
                    Ok(packed) => {
                        let (digest, dockerfile, size_bytes) =
                            (packed.sha256.clone(), packed.dockerfile.clone(), Some(packed.file_bytes));
                        self.packed.insert(key.clone(), packed);
                        BuildContext { digest, dockerfile, size_bytes, upload: None }
                    }
                    Err(failure) if self.is_plan => {
                        say(&format!("note: {}", failure.message));
                        BuildContext::default()
                    }
                    Err(failure) => return Err(failure),
                };
                self.source.contexts.insert(key.clone(), context);
            }
        }
        Err(Failure::invalid(format!("the compose file needs more than {ROUNDS_MAX} other files")))
    }

    /// Packs the context of a build: a directory, or `URL#REVISION:DIRECTORY` of a Git repository.
    async fn pack(&self, place: &str, dockerfile: Option<&str>) -> Result<PackedContext, Failure> {
        if place.starts_with('/') {
            self.check_allowed(place.as_ref())?;
            self.check_allowed(&Path::new(place).join(dockerfile.unwrap_or_default()))?;
            return build_context::pack(place.as_ref(), dockerfile);
        }
        let (url, fragment) = place.split_once('#').unwrap_or((place, ""));
        let (revision, below) = fragment.split_once(':').unwrap_or((fragment, ""));
        let failed =
            |reason: &dyn std::fmt::Display| Failure::precondition(format!("cannot fetch {place} with git: {reason}"));
        let clone = tempfile::tempdir().map_err(|error| failed(&error))?;
        let fetch = ["fetch", "--depth=1", "--", url, if revision.is_empty() { "HEAD" } else { revision }];
        for arguments in [
            &["init"][..],
            &fetch,
            &["checkout", "FETCH_HEAD"],
            &["submodule", "update", "--init", "--recursive", "--depth=1"],
        ] {
            let mut git = tokio::process::Command::new("git");
            let output =
                git.args(arguments).env("GIT_ALLOW_PROTOCOL", "git:http:https:ssh").current_dir(&clone).output().await;
            let output = output.map_err(|error| failed(&error))?;
            if !output.status.success() {
                return Err(failed(&String::from_utf8_lossy(&output.stderr).trim()));
            }
        }
        fs::remove_dir_all(clone.path().join(".git")).map_err(|error| failed(&error))?;
        let (top, directory) = (real(clone.path())?, real(&clone.path().join(below))?);
        if !directory.starts_with(&top) || !real(&directory.join(dockerfile.unwrap_or_default()))?.starts_with(&top) {
            return Err(failed(&"its directory or its Dockerfile is outside the repository"));
        }
        build_context::pack(&directory, dockerfile)
    }

    /// Tells the user what has left this machine.
    pub(super) fn announce(&self, session: &Session) {
        let sent = self.source.files.iter().filter(|(_path, file)| file.text.is_some());
        let files = sent.map(|(path, _file)| {
            Path::new(path).strip_prefix(&self.source.directory).map_or_else(|_| path.clone(), text_of)
        });
        let variables = self.source.variables.keys().filter(|name| *name != "HOME").map(|name| format!("${name}"));
        if session.out.is_for_people() {
            say(&format!("sent {}", files.chain(variables).collect::<Vec<_>>().join(", ")));
        }
    }

    /// Uploads the contexts of the images that have to be built.
    pub(super) async fn upload_contexts(&mut self, session: &Session, report: &StackReport) -> Result<(), Failure> {
        for key in &report.needs.uploads {
            if let Some((context, packed)) = self.source.contexts.get_mut(key).zip(self.packed.get(key)) {
                context.upload = Some(build_context::upload(session, packed).await?);
            }
        }
        Ok(())
    }
}

/// Returns a digest of the names, sizes, modes and times below a directory, and the space that its files need. Unreadable ones fail the
/// copy later.
pub(super) fn measure(directory: &Path) -> (String, ByteSize) {
    fn add(directory: &Path, depth: usize, hash: &mut Sha256) -> u64 {
        let mut entries: Vec<_> = fs::read_dir(directory).into_iter().flatten().flatten().collect();
        entries.sort_by_key(fs::DirEntry::file_name);
        let size = |entry: &fs::DirEntry| {
            let Ok(found) = entry.metadata() else { return 0 };
            let of_file = (!found.is_dir()).then(|| (found.len(), found.modified().ok()));
            hash.update(format!("{:?}", (depth, entry.file_name(), found.mode(), of_file)));
            found.len().next_multiple_of(4096)
                + if found.is_dir() && depth > 0 { add(&entry.path(), depth - 1, hash) } else { 0 }
        };
        entries.iter().map(size).sum()
    }
    let mut hash = Sha256::new();
    let size = add(directory, DEPTH_MAX, &mut hash);
    (
        format!("{:016x}", hash.finalize().iter().take(8).fold(0_u64, |all, byte| all << 8 | u64::from(*byte))),
        ByteSize(size),
    )
}
