//! Makes the installer image with the scripts in `deploy/installer`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use super::remove;
use crate::{
    command::{command, lock, output, workspace},
    out,
    package_tests::install,
    packages,
};

/// Options of `installer`.
#[derive(Args, Debug)]
pub(crate) struct Installer {
    /// The new image
    image: PathBuf,
    /// ACP's package [default: one for tests, without the manual and the tools, and signed with the keys of tests]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
}

/// Makes an image outside a release.
pub(crate) fn installer(options: &Installer) -> Result<()> {
    write(&options.package.clone().map_or_else(|| install::pack("test1"), Ok)?, &options.image, false)
}

/// Writes an image with this package. Without `is_fresh`, Debian's packages are those of an earlier run, if there was one.
pub(super) fn write(package: &Path, image: &Path, is_fresh: bool) -> Result<()> {
    check_user()?;
    let _lock = lock("installer")?;
    packages::ensure(&["mmdebstrap", "zstd", "xorriso", "dosfstools", "mtools"])?;
    let (scripts, parts) = (workspace().join("deploy/installer"), workspace().join("target/installer"));
    let relations = |field| output(command("dpkg-deb", &["--field"]).arg(package).arg(field));
    let wanted = first_choices(&format!("{},{}", relations("Depends")?, relations("Recommends")?));
    let recipe = fs::read_to_string(scripts.join("debian.sh"))? + &wanted;
    if is_fresh || !fs::read_to_string(parts.join("recipe")).is_ok_and(|earlier| earlier == recipe) {
        remove(&parts)?;
        fs::create_dir_all(&parts).with_context(|| format!("cannot make {}", parts.display()))?;
        fs::write(parts.join("recipe"), recipe)?;
    }
    let script = |name: &str| {
        let mut bash = command("bash", &[]);
        bash.arg(scripts.join(name)).arg(&parts);
        bash
    };
    out::step("Debian for the installer", |_note| output(script("debian.sh").arg(wanted)))?;
    out::step("installer image", |_note| output(script("image.sh").arg(package).arg(image))).map(drop)
}

pub(super) fn check_user() -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "only root can make the installer image, because that mounts file systems"
    );
    Ok(())
}

/// Returns the first package of each relation in a control file, without versions.
fn first_choices(relations: &str) -> String {
    relations.split(',').filter_map(|relation| relation.split_whitespace().next()).collect::<Vec<_>>().join(",")
}
