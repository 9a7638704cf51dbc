//! Prepares the programs and packages of `up` and `lab up`: first those for a virtual machine, then all others.

use std::{path::PathBuf, thread};

use anyhow::{Context as _, Result};
use clap::Args;

use crate::{
    packages,
    programs::{BACKUP_WORKER, Build, PROGRAMS},
};

/// Options that select the programs of a node or a lab.
#[derive(Args, Debug)]
pub(crate) struct Programs {
    /// Builds optimised programs: the build takes three times as long, and daemons are two to five times as fast.
    #[arg(long)]
    release: bool,
    /// Uses the programs in this directory, and builds none.
    #[arg(long, conflicts_with = "release")]
    bin_dir: Option<PathBuf>,
}

impl Programs {
    /// Returns the directory of the programs, after [`ready`](Self::ready) has built them.
    pub(crate) fn dir(&self) -> Result<PathBuf> {
        match &self.bin_dir {
            Some(dir) => std::fs::canonicalize(dir).with_context(|| format!("cannot find {}", dir.display())),
            None => Ok(Build::of(self.release).dir()),
        }
    }

    /// Builds the programs that a first guest needs, while these packages are installed and `rest` runs.
    pub(crate) fn ready<T: Send>(&self, packages: &[&str], rest: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        // An existing backup worker is rebuilt with the others, because their interfaces must match.
        let has_worker = self.dir()?.join(BACKUP_WORKER).exists();
        let programs: Vec<&str> = PROGRAMS.into_iter().filter(|name| has_worker || *name != BACKUP_WORKER).collect();
        self.build_beside("ACP's programs", &programs, || packages::install(packages).and_then(|()| rest()))
    }

    /// Adds everything for containers, backups, ingresses, UEFI and TPMs.
    pub(crate) fn complete(&self) -> Result<()> {
        let step = "the rest: backups, containers, ingresses, UEFI and TPMs";
        self.build_beside(step, &[BACKUP_WORKER], packages::install_features)?;
        if self.bin_dir.is_none() { crate::image::install(&self.dir()?) } else { Ok(()) }
    }

    fn build_beside<T: Send>(&self, step: &str, names: &[&str], rest: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        thread::scope(|scope| {
            let rest = scope.spawn(rest);
            let built = if self.bin_dir.is_none() { Build::of(self.release).only(step, names) } else { Ok(()) };
            let made = rest.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            built.and(made)
        })
    }
}
