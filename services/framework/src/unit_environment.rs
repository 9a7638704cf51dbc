//! Shared data of all units: the host, directories and accounts.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::{Name, sentence};
use acp_io_daemon::{Context, Fatal, NodeFile, NodeIdentity, Paths};
use acp_io_linux::cgroup::Cgroups;
use acp_io_supervised_process::{Ownership, ensure_directory, procfs};
use acp_wire_api::framework::Host;
use rustix::fs::{FlockOperation, flock};

use crate::{
    account::{Account, Accounts},
    catalog::{Catalog, OWN_GROUP},
    config::Config,
};

/// File name of the units' notification socket in the run directory.
const NOTIFY_SOCKET: &str = "notify";

/// File in the run directory that the running framework keeps locked.
const LOCK: &str = "framework.lock";

/// Shared data of all units.
#[derive(Debug)]
pub(crate) struct UnitEnvironment {
    pub(crate) catalog: Catalog,
    pub(crate) accounts: Accounts,
    pub(crate) cgroups: Cgroups,
    pub(crate) paths: Paths,
    node_file: NodeFile,
    /// Missing features of the host, in one sentence.
    pub(crate) lacks: Option<String>,
    pub(crate) boot_id: String,
    pub(crate) log_bytes_max: u64,
    pub(crate) log_files: u32,
    /// Held while this process runs, because two frameworks would compete for the units.
    _lock: fs::File,
}

impl UnitEnvironment {
    /// Examines the host and creates the common directories.
    pub(crate) fn open(config: &Config, context: &Context) -> Result<Arc<Self>, Fatal> {
        let catalog = Catalog::new(config).map_err(Fatal::config)?;
        let accounts = Accounts::open(config.uid_base)
            .map_err(|error| Fatal::temporary(format!("cannot read the system's users: {error}")))?;
        make_directories(&context.paths, &accounts)?;
        let lock = lock(&context.paths.run)?;
        let (cgroups, lacks) = open_cgroups(config);
        let boot_id = procfs::boot_id().map_err(|error| Fatal::config(format!("/proc must be mounted: {error}")))?;
        Ok(Arc::new(Self {
            catalog,
            accounts,
            cgroups,
            paths: context.paths.clone(),
            node_file: context.node_file.clone(),
            lacks,
            boot_id,
            log_bytes_max: config.log_bytes_max,
            log_files: config.log_files,
            _lock: lock,
        }))
    }

    pub(crate) fn host(&self) -> Host {
        Host {
            cgroups: self.cgroups.layout().version().to_string(),
            controllers: self.cgroups.layout().controllers(),
            boot_id: self.boot_id.clone(),
            node: self.node().to_string(),
        }
    }

    /// Returns the current name of this node.
    pub(crate) fn node(&self) -> Name {
        self.node_file.identity().name
    }

    /// Sets the ID and the name of this node for all its daemons.
    pub(crate) fn identify(&self, identity: NodeIdentity) {
        if let Err(error) = self.node_file.replace(identity) {
            tracing::error!(%error, "cannot tell the daemons the new name of this node");
        }
    }

    pub(crate) fn notify_socket(&self) -> PathBuf {
        self.paths.run.join(NOTIFY_SOCKET)
    }

    /// Returns the directory for the records of a unit's shim.
    pub(crate) fn records(&self, unit: &str) -> PathBuf {
        self.paths.run.join("units").join(unit)
    }

    /// Returns the log file of a unit.
    pub(crate) fn log(&self, unit: &str) -> PathBuf {
        self.paths.log.join(format!("{unit}.log"))
    }
}

fn make_directories(paths: &Paths, accounts: &Accounts) -> Result<(), Fatal> {
    let units = paths.run.join("units");
    let shim = accounts.shim();
    let plan: [(&Path, Account, u32); 5] = [
        (&paths.run, Account::ROOT, 0o755),
        (&units, Account::ROOT, 0o755),
        // Daemons only pass through this directory to their own.
        (&paths.state_root, Account::ROOT, 0o711),
        (&paths.state, Account::ROOT, 0o700),
        (&paths.log, shim, 0o750),
    ];
    // Each daemon reads its own file there. The file and the directory are optional.
    let config = paths.config.is_dir().then_some((paths.config.as_path(), Account::ROOT, 0o755));
    for (path, account, mode) in plan.into_iter().chain(config) {
        let ownership = Ownership { uid: account.uid, gid: account.gid, mode };
        // These directories may be links to another disk. Links are not followed below them, where units own
        // directories.
        let made = fs::create_dir_all(path)
            .and_then(|()| fs::canonicalize(path))
            .and_then(|place| ensure_directory(&place, ownership));
        made.map_err(|error| Fatal::temporary(format!("cannot create the directory {}: {error}", path.display())))?;
    }
    Ok(())
}

fn lock(run: &Path) -> Result<fs::File, Fatal> {
    let path = run.join(LOCK);
    let open = || -> io::Result<fs::File> {
        let file = fs::File::options().create(true).truncate(false).write(true).open(&path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(file)
    };
    open().map_err(|error| {
        let advice = "another framework of this node is still running or stopping";
        Fatal::temporary(format!("cannot lock {}: {error}: {advice}", path.display()))
    })
}

/// Opens the control groups. On a host without usable ones, units run without them, and the missing features are
/// reported.
fn open_cgroups(config: &Config) -> (Cgroups, Option<String>) {
    let opened = Cgroups::open(&config.cgroup_root, OWN_GROUP).and_then(|cgroups| {
        cgroups.adopt_self(OWN_GROUP)?;
        Ok(cgroups)
    });
    let (cgroups, missing) = match opened {
        Ok(cgroups) => {
            let present = cgroups.layout().controllers();
            let missing: Vec<_> =
                ["memory", "cpu", "pids"].into_iter().filter(|name| !present.iter().any(|has| has == name)).collect();
            let reason = format!(
                "this host has no control group controller for {}: these limits are not enforced",
                missing.join(", ")
            );
            (cgroups, (!missing.is_empty()).then_some(reason))
        }
        Err(error) => {
            let reason = format!("cannot use control groups ({}): no limits are enforced", sentence(&error));
            (Cgroups::none(), Some(reason))
        }
    };
    if let Some(reason) = &missing {
        tracing::warn!(reason, "cannot use all features of control groups");
    }
    (cgroups, missing)
}
