//! Container images from registries. `skopeo` downloads an image to the staging directory, and `tar` packs it into one file.
//!
//! **Invariant**: the same image results in the same bytes on every node, so that nodes can copy it from each other.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::fd::{AsFd as _, AsRawFd as _, OwnedFd},
    path::PathBuf,
    time::Duration,
};

use acp_base::{ByteSize, to_hex};
use acp_core_storage::{Archive, Source};
use acp_io_command::{Command, Process, ProcessError};
use acp_wire_model::registry::RegistrySpec;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{download::addresses, proxy::Proxy};
use crate::worker::{WorkerConfig, WorkerError, blocking, directory::Directory, staged::StagedFile};

/// Members of the archive, in this order.
const MEMBERS: [&str; 3] = ["oci-layout", "index.json", "blobs"];

/// Options that remove differences between nodes that are not part of the image.
const ALIKE: [&str; 6] =
    ["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"];

/// Further attempts after a failed download. The pause doubles each time, and complete layers are kept.
const RETRIES: &str = "--retry-times=4";

/// Type of a manifest that does not name its own.
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Interval between checks of the pool's free space during a download. Filling the reserve takes longer than that.
const SPACE_PAUSE: Duration = Duration::from_millis(500);

/// Unpacked image in a directory of the staging area. The directory is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Layout {
    directory: Directory,
    name: String,
}

impl Layout {
    /// Downloads the image for this host's architecture. `allow_local` also allows registries on this node.
    pub(crate) async fn fetch(
        source: &Source,
        allow_local: bool,
        registry: Option<&RegistrySpec>,
        config: &WorkerConfig,
        directory: &Directory,
    ) -> Result<Self, WorkerError> {
        addresses(source, allow_local, config).await?;
        let layout = Self { directory: directory.clone(), name: acp_io_daemon::new_uid().simple() };
        let no_proxy = || WorkerError::io("start the proxy of the download");
        let proxy = Proxy::open(allow_local, Duration::from_secs(config.connect_limit_s)).await.map_err(no_proxy())?;
        let command = Command::new("skopeo").time_limit(config.download_limit());
        let mut command = proxy.configure(command).map_err(no_proxy())?;
        let staging = layout.staging(&mut command)?;
        let login = login_option(registry, &mut command).map_err(WorkerError::io("prepare the login"))?;
        let authority =
            registry.and_then(|registry| registry.ca.as_deref()).map(|ca| Self::of_authority(directory, ca));
        let authority = authority.transpose().map_err(WorkerError::io("write the certificate of the registry"))?;
        let trusted = authority.as_ref().map(|authority| format!("--src-cert-dir={staging}/{}", authority.name));
        let is_verified = source.needs_verified_tls(registry);
        let command = command.args(["--insecure-policy", "--tmpdir"]).arg(&staging).args([
            "copy",
            "--quiet",
            "--remove-signatures",
            RETRIES,
        ]);
        let command =
            command.arg(login).args(trusted).arg(format!("--src-tls-verify={is_verified}")).arg(source.secret());
        let fetched = tokio::select! {
            fetched = command.args(["--dest-compress", &format!("dir:{staging}/{}", layout.name)]).run_ok() => fetched,
            error = full(directory) => return Err(error),
            error = proxy.serve() => return Err(error),
        };
        fetched.map(|_output| layout).map_err(|error| refused(source, registry, error))
    }

    /// Creates a directory with the certificate of an authority, because `skopeo` takes no single file.
    fn of_authority(directory: &Directory, certificate: &str) -> io::Result<Self> {
        let made = Self { directory: directory.clone(), name: acp_io_daemon::new_uid().simple() };
        fs::create_dir(made.path())?;
        fs::write(format!("{}/ca.crt", made.path()), certificate).map(|()| made)
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}/{}", self.directory.staging().as_raw_fd(), self.name)
    }

    /// Unpacks an image from an archive. Missing or damaged parts cause an error.
    pub(crate) async fn unpack(
        staged: &StagedFile,
        archive: Archive,
        config: &WorkerConfig,
        directory: &Directory,
    ) -> Result<Self, WorkerError> {
        let layout = Self { directory: directory.clone(), name: acp_io_daemon::new_uid().simple() };
        let mut taken = layout.take(staged, archive, config).await?;
        // `docker save` writes two kinds of index. If an image has two names, only the Docker index lists it once.
        if taken.as_ref().is_err_and(has_several) && layout.take(staged, Archive::Docker, config).await?.is_ok() {
            taken = Ok(());
        }
        if taken.is_ok() && archive == Archive::RootFiles {
            layout.start_init().map_err(WorkerError::io("make an image of the root file system"))?;
        }
        taken.map(|()| layout).map_err(|error| match error {
            error if has_several(&error) => {
                let cure = "save each image to a separate file: docker save -o FILE IMAGE";
                WorkerError::Invalid(format!("the archive has several images; {cure}"))
            }
            ProcessError::Failed { .. } => {
                let said = message(error.stderr());
                WorkerError::Invalid(format!("the archive of the container image cannot be used: {said}"))
            }
            other => WorkerError::Tool { doing: "unpacking the image", source: other },
        })
    }

    /// Makes `skopeo` unpack the only image in an archive, with the given kind of index.
    async fn take(
        &self,
        staged: &StagedFile,
        archive: Archive,
        config: &WorkerConfig,
    ) -> Result<Result<(), ProcessError>, WorkerError> {
        let mut command = Command::new("skopeo").time_limit(config.check_limit());
        let staging = self.staging(&mut command)?;
        let source = format!("{}:/proc/self/fd/{}", archive.transport(), command.inherit(staged.descriptor()?));
        let command =
            command.args(["--insecure-policy", "--tmpdir"]).arg(&staging).args(["copy", "--quiet"]).arg(source);
        tokio::select! {
            taken = command.args(["--dest-compress", &format!("dir:{staging}/{}", self.name)]).run_ok() => Ok(taken.map(drop)),
            error = full(&self.directory) => Err(error),
        }
    }

    /// Gives the image of a root file system the command of a system container.
    fn start_init(&self) -> io::Result<()> {
        let root = PathBuf::from(self.path());
        let mut manifest: serde_json::Value = serde_json::from_slice(&fs::read(root.join("manifest.json"))?)?;
        let old = root.join(manifest["config"]["digest"].as_str().unwrap_or_default().trim_start_matches("sha256:"));
        let made: serde_json::Value = serde_json::from_slice(&fs::read(&old)?)?;
        // The other fields have the time of the import.
        let (architecture, settings) = (&made["architecture"], json!({ "Cmd": ["/sbin/init"] }));
        let config =
            json!({ "architecture": architecture, "os": "linux", "rootfs": made["rootfs"], "config": settings })
                .to_string();
        let digest = to_hex(&Sha256::digest(&config));
        (manifest["config"]["digest"], manifest["config"]["size"]) =
            (json!(format!("sha256:{digest}")), json!(config.len()));
        fs::remove_file(old).and_then(|()| fs::write(root.join(digest), config))?;
        fs::write(root.join("manifest.json"), manifest.to_string())
    }

    /// Turns the directory of `skopeo` into an OCI layout. If `skopeo` did that, it would also convert Docker's format, which
    /// changes the ID of the image and drops its health check.
    fn arrange(&self) -> io::Result<()> {
        let root = PathBuf::from(self.path());
        let (manifest, blobs) = (fs::read(root.join("manifest.json"))?, root.join("blobs/sha256"));
        let files = fs::read_dir(&root)?.collect::<io::Result<Vec<_>>>()?;
        fs::create_dir_all(&blobs)?;
        for file in files.iter().filter(|file| file.file_name().len() == 2 * Sha256::output_size()) {
            fs::rename(file.path(), blobs.join(file.file_name()))?;
        }
        let (digest, fields) =
            (to_hex(&Sha256::digest(&manifest)), serde_json::from_slice::<serde_json::Value>(&manifest)?);
        let media_type = fields["mediaType"].as_str().unwrap_or(OCI_MANIFEST);
        let entry = json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": manifest.len() });
        fs::write(blobs.join(digest), manifest)?;
        fs::write(root.join("index.json"), json!({ "schemaVersion": 2, "manifests": [entry] }).to_string())?;
        fs::write(root.join("oci-layout"), json!({ "imageLayoutVersion": "1.0.0" }).to_string())
    }

    /// Starts to pack the image into one file. Returns the output of `tar` and its process.
    pub(crate) fn pack(&self, config: &WorkerConfig) -> Result<(OwnedFd, Process), WorkerError> {
        self.arrange().map_err(WorkerError::io("arrange the files of the image"))?;
        let mut command = Command::new("tar").time_limit(config.download_limit());
        let staging = self.staging(&mut command)?;
        let command = command.arg("--create").arg(format!("--directory={staging}/{}", self.name)).args(ALIKE);
        let failed = |source| WorkerError::Tool { doing: "packing the image", source };
        let mut process = command.args(MEMBERS).start().map_err(failed)?;
        let archive = process.take_stdout().map_err(WorkerError::io("read the packed image"))?;
        Ok((archive.ok_or_else(|| WorkerError::Defect("the packed image has no output".into()))?, process))
    }

    /// Returns the path of the staging directory for a tool.
    fn staging(&self, command: &mut Command) -> Result<String, WorkerError> {
        let staging = self.directory.staging().as_fd().try_clone_to_owned();
        let staging = staging.map_err(WorkerError::io("duplicate a descriptor"))?;
        Ok(format!("/proc/self/fd/{}", command.inherit(staging)))
    }
}

impl Drop for Layout {
    fn drop(&mut self) {
        match fs::remove_dir_all(self.path()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(name = self.name, %error, "cannot remove a downloaded image; the next worker will remove it");
            }
            Ok(()) | Err(_) => {}
        }
    }
}

/// Returns an error as soon as only the reserve of the pool is left. Tools do not respect the reserve.
pub(crate) async fn full(directory: &Directory) -> WorkerError {
    loop {
        tokio::time::sleep(SPACE_PAUSE).await;
        let directory = directory.clone();
        match blocking(move || directory.space()).await {
            Ok(space) if space.usable_bytes() > 0 => {}
            Ok(_full) => return WorkerError::NoSpace { free: ByteSize(0), needed: None },
            Err(error) => return error,
        }
    }
}

/// Returns the option of `skopeo` for the login. Without either option, it looks for logins in `/run/containers`, and fails
/// if Podman has created that directory for root.
fn login_option(registry: Option<&RegistrySpec>, command: &mut Command) -> io::Result<String> {
    Ok(match registry.and_then(login_file).transpose()? {
        Some(file) => format!("--src-authfile=/proc/self/fd/{}", command.inherit(file)),
        None => "--src-no-creds".to_owned(),
    })
}

/// Returns the login as a file in memory, so that the password is neither in arguments nor on a disk.
fn login_file(registry: &RegistrySpec) -> Option<io::Result<OwnedFd>> {
    let login = format!("{}:{}", registry.user.as_ref()?, registry.password.as_ref()?.reveal());
    let text = json!({ "auths": { &registry.host: { "auth": STANDARD.encode(login) } } }).to_string();
    let file = memfd_create("login", MemfdFlags::CLOEXEC).map(File::from).map_err(io::Error::from);
    Some(file.and_then(|mut file| file.write_all(text.as_bytes()).map(|()| file.into())))
}

/// Translates the error message of a registry.
fn refused(source: &Source, registry: Option<&RegistrySpec>, error: ProcessError) -> WorkerError {
    let (host, said) = (source.secret().split('/').nth(2).unwrap_or_default(), message(error.stderr()));
    let declare = match registry {
        Some(_) => format!("acpctl registry set NAME --host {host}"),
        None => format!("acpctl registry create NAME --host {host}"),
    };
    let is_said = |words: &[&str]| words.iter().any(|word| said.contains(word));
    if is_said(&["manifest unknown", "name unknown"]) {
        return WorkerError::NotInRegistry(source.to_string());
    }
    if asks_for_login(&said) {
        let reason =
            if registry.is_some_and(|registry| registry.user.is_some()) { "rejects the" } else { "requires a" };
        let text = format!("{host} does not have the image, or {reason} login: {declare} --user USER --password @FILE");
        return WorkerError::Download(text);
    }
    if is_said(&["HTTP response to HTTPS client"]) {
        return WorkerError::Download(format!("{host} does not use TLS; to accept this: {declare} --insecure"));
    }
    if is_said(&["x509:"]) {
        let text =
            format!("the certificate of {host} is not trusted ({said}); to trust its authority: {declare} --ca @FILE");
        return WorkerError::Download(text);
    }
    if is_said(&["toomanyrequests", "429"]) {
        return WorkerError::Download(format!("{host} limits the number of downloads: try again in an hour"));
    }
    match error {
        ProcessError::Failed { .. } => WorkerError::Download(said),
        other => WorkerError::Tool { doing: "fetching the image", source: other },
    }
}

/// Returns whether a message of `skopeo` is a registry's refusal. "permission denied" is an error of this host.
fn asks_for_login(said: &str) -> bool {
    let said = said.replace("permission denied", "");
    ["unauthorized", "denied", "authentication required", "invalid username"].iter().any(|word| said.contains(word))
}

/// Returns whether `skopeo` rejected an archive because it contains several images.
fn has_several(error: &ProcessError) -> bool {
    let said = error.stderr();
    said.contains("more than one image") || said.contains("expected 1 item")
}

/// Returns the last message of `skopeo`, without time and level.
fn message(stderr: &str) -> String {
    let line = stderr.lines().last().unwrap_or_default();
    let said = line.split_once("msg=\"").map_or(line, |(_before, said)| said.trim_end_matches('"'));
    said.replace("\\\"", "\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_without_a_login_reads_no_logins_of_the_host() {
        let option = |spec: Option<serde_json::Value>| {
            let spec: Option<RegistrySpec> = spec.map(|spec| serde_json::from_value(spec).expect("a registry"));
            login_option(spec.as_ref(), &mut Command::new("skopeo")).expect("a file in memory")
        };
        assert_eq!(option(None), "--src-no-creds");
        assert_eq!(option(Some(json!({ "host": "example.org" }))), "--src-no-creds");
        let with_login = json!({ "host": "example.org", "user": "anna", "password": "secret" });
        assert!(option(Some(with_login)).starts_with("--src-authfile="));
    }

    #[test]
    fn an_unreadable_file_is_no_refusal_of_the_registry() {
        assert!(asks_for_login("reading manifest 1 in example.org/a: requested access to the resource is denied"));
        assert!(!asks_for_login("getting username and password: open /run/containers/9/auth.json: permission denied"));
    }

    #[test]
    fn errors_of_skopeo_are_shown_without_the_log_format() {
        let said = "time=\"2026-01-01T00:00:00Z\" level=fatal msg=\"pinging: Get \\\"https://h/v2/\\\": refused\"";
        assert_eq!(message(said), "pinging: Get \"https://h/v2/\": refused");
        assert_eq!(message("plain"), "plain");
    }
}
