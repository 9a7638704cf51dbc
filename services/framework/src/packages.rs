//! Fetches and installs packages for the `cluster` service, with the program `host`.
//!
//! **Invariant**: the caller cannot make root run a program of its choice. A package is installed only if the host's
//! package sources offer it, if a key of the installed package has signed it, or if it was installed before. An uploaded
//! package is copied before it is checked.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::fd::OwnedFd,
    path::Path,
    sync::Arc,
};

use acp_base::Failure;
use acp_io_pki::is_package_signed_by;
use acp_wire_api::framework::{FetchPackagesRequest, HostPackages, Install, InstallState};
use acp_wire_model::upgrade::{UpgradeTurn, UpgradeWork};
use tokio::{sync::Mutex, task::spawn_blocking};

use crate::{host::reboot_needed, host_program, unit_environment::UnitEnvironment};

/// File next to the programs with the public keys that may sign packages, one per line.
const KEYS: &str = "package-keys";

/// File in which the program `host` expects a package whose origin is verified.
const VERIFIED: &str = "verified.deb";

/// Maximum size of a package, in bytes.
const PACKAGE_BYTES_MAX: u64 = 512 << 20;

/// Maximum length of a version.
const VERSION_BYTES_MAX: usize = 64;

/// Packages of this host. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Packages {
    site: Arc<UnitEnvironment>,
    /// Held while the directory of the packages is changed.
    changing: Arc<Mutex<()>>,
}

impl Packages {
    pub(crate) fn new(site: Arc<UnitEnvironment>) -> Self {
        Self { site, changing: Arc::default() }
    }

    pub(crate) async fn fetch(self, request: FetchPackagesRequest, fds: Vec<OwnedFd>) -> Result<HostPackages, Failure> {
        let FetchPackagesRequest { work, newest, level } = request;
        let (asked, level) = (version(&work)?, level.to_string());
        let _changing = self.changing.lock().await;
        let installed = self.host(&["version"]).await?;
        let upload = fds.into_iter().next();
        let is_from_sources = upload.is_none() && !work.rollback && asked.map_or(newest, |asked| asked != installed);
        if work.host || is_from_sources {
            self.host(&["refresh"]).await?;
        }
        let version = match (upload, asked) {
            (_, Some(asked)) if work.rollback => self.host(&["check-previous", asked, &level]).await?,
            (Some(upload), _) => {
                let site = Arc::clone(&self.site);
                let verified = spawn_blocking(move || verify(&site, upload)).await;
                verified.map_err(|error| Failure::internal(error.to_string()))??;
                self.host(&["check", &level]).await?
            }
            (None, _) if is_from_sources => self.host(&["download", &level, asked.unwrap_or_default()]).await?,
            (None, _) => installed.clone(),
        };
        if let Some(asked) = asked.filter(|asked| *asked != version && !work.rollback) {
            return Err(Failure::precondition(format!("the package has version {version}, not {asked}")));
        }
        let updates = if work.host { self.host(&["updates"]).await?.lines().count() } else { 0 };
        let updates = u32::try_from(updates).unwrap_or(u32::MAX);
        Ok(HostPackages { installed, version, updates, needs_reboot: needs_reboot() })
    }

    pub(crate) async fn begin(self, turn: UpgradeTurn) -> Result<(), Failure> {
        let version = version(&turn.work)?;
        let which = match version {
            Some(_version) if turn.work.rollback => "previous",
            Some(_version) => "new",
            None => "none",
        };
        let updates = if turn.work.host { "yes" } else { "no" };
        let _changing = self.changing.lock().await;
        self.host(&["install", &turn.number.to_string(), which, updates, version.unwrap_or_default()]).await.map(drop)
    }

    pub(crate) async fn progress(self, turn: UpgradeTurn) -> Result<Install, Failure> {
        let text = if turn.work.installs() {
            self.host(&["progress", &turn.number.to_string()]).await?
        } else {
            "done".to_owned()
        };
        let (state, reason) = match text.as_str() {
            "new" => (InstallState::New, ""),
            "running" => (InstallState::Running, ""),
            "done" => (InstallState::Done, ""),
            text => (InstallState::Failed, text.strip_prefix("failed ").unwrap_or(text)),
        };
        Ok(Install { state, reason: reason.to_owned(), needs_reboot: needs_reboot() })
    }

    async fn host(&self, arguments: &[&str]) -> Result<String, Failure> {
        host_program::run(&self.site, arguments).await
    }
}

fn needs_reboot() -> bool {
    reboot_needed(Path::new("/")).is_some()
}

/// Returns the version of the work. It becomes an argument of the package manager, so it must be nothing else.
fn version(work: &UpgradeWork) -> Result<Option<&str>, Failure> {
    let is_valid = |version: &str| {
        version.len() <= VERSION_BYTES_MAX
            && version.starts_with(|first: char| first.is_ascii_digit())
            && version.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+~:-".contains(&byte))
    };
    match work.version.as_deref() {
        Some(version) if !is_valid(version) => Err(Failure::invalid("version: write it like 1.5.0")),
        version => Ok(version),
    }
}

/// Copies an uploaded package into the directory of the packages, if its signature is valid.
fn verify(site: &UnitEnvironment, upload: OwnedFd) -> Result<(), Failure> {
    let (dir, keys) = (host_program::package_dir(site), site.paths.bin.join(KEYS));
    let (copy, upload) = (dir.join("uploaded"), File::from(upload));
    let check = || -> io::Result<bool> {
        // A pipe or a device would never end.
        if !upload.metadata()?.is_file() {
            return Ok(false);
        }
        fs::create_dir_all(&dir)?;
        io::copy(&mut (&upload).take(PACKAGE_BYTES_MAX), &mut File::create(&copy)?)?;
        let is_signed = is_package_signed_by(fs::read_to_string(&keys)?.lines(), &File::open(&copy)?)?;
        if is_signed {
            fs::rename(&copy, dir.join(VERIFIED))?;
        }
        Ok(is_signed)
    };
    let is_signed = check();
    drop(fs::remove_file(&copy));
    match is_signed {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::precondition(format!(
            "the package is damaged, or not signed by a key in {}; if you trust it, install it on each host with apt",
            keys.display()
        ))),
        Err(error) => Err(Failure::precondition(format!("cannot check the package in {}: {error}", dir.display()))),
    }
}
