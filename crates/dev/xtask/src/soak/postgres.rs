//! Container image of PostgreSQL, from the packages of the mirror that this machine's apt uses.
//!
//! **Invariant**: the archive is complete or absent.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};

use super::debian::mirror;
use crate::{
    command::{command, output, workspace},
    packages,
};

/// The server, and the programs of the entry point. Their files are only extracted.
const PACKAGES: &str = "postgresql-15,dash,coreutils,util-linux,base-files,libc-bin";

/// Creates the archive of the image if it does not exist. Returns its path.
pub(super) fn image(note: &mut String) -> Result<PathBuf> {
    let archive = workspace().join("target/debian/postgres.tar");
    if archive.exists() {
        "there".clone_into(note);
        return Ok(archive);
    }
    *note = packages::ensure(&["mmdebstrap", "umoci"])?;
    let work = archive.with_extension(std::process::id().to_string());
    fs::create_dir_all(&work).with_context(|| format!("cannot make {}", work.display()))?;
    let mut filled = command("mmdebstrap", &["--mode=root", "--variant=extract", "--include", PACKAGES, "bookworm"]);
    output(filled.arg(work.join("tree")).arg(mirror()?))?;
    fs::write(work.join("entrypoint.sh"), include_str!("postgres/entrypoint.sh"))?;
    output(command("sh", &["-c", include_str!("postgres/pack.sh")]).current_dir(&work))?;
    fs::rename(work.join("image.tar"), &archive)?;
    fs::remove_dir_all(&work).context("cannot remove the work directory of the image")?;
    Ok(archive)
}
