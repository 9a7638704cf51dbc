//! Failpoints of debug builds. The available ones are learned from a trace.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::{Context as _, Result};

use crate::fixtures::{random::Random, world::World};

fn directory(world: &World) -> PathBuf {
    world.node.layout().run().join("failpoints")
}

/// Starts to record every failpoint that is passed.
pub(super) fn trace(world: &World) -> Result<()> {
    let (directory, trace) = (directory(world), directory(world).join("trace"));
    fs::create_dir_all(&directory)?;
    // Daemons run as different users, and each one renames its file.
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o777))?;
    fs::write(&trace, "")?;
    fs::set_permissions(&trace, fs::Permissions::from_mode(0o666)).context("cannot open the trace for all")
}

/// Returns the failpoints that were passed so far; none in a release build.
pub(super) fn known(world: &World) -> BTreeSet<String> {
    let text = fs::read_to_string(directory(world).join("trace")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Activates one of the known failpoints once, with an error or a crash.
pub(super) fn arm(world: &World, random: &mut Random) -> Result<Option<String>> {
    let points: Vec<String> = known(world).into_iter().collect();
    let Some(point) = random.pick(&points) else { return Ok(None) };
    let deed = if random.below(2) == 0 { "error" } else { "kill" };
    fs::write(directory(world).join(point), deed)?;
    Ok(Some(format!("{deed} at {point}")))
}

/// Deactivates all failpoints, and removes remaining files. Returns the failpoints that have acted since the last call.
pub(super) fn disarm(world: &World) -> Result<Vec<String>> {
    let mut fired = Vec::new();
    let Ok(entries) = fs::read_dir(directory(world)) else { return Ok(fired) };
    for entry in entries {
        let entry = entry?;
        fired.extend(entry.file_name().to_string_lossy().strip_suffix(".fired").map(str::to_owned));
        let path = entry.path();
        if !path.ends_with("trace") && fs::remove_file(&path).is_err() && path.exists() {
            anyhow::bail!("cannot remove {}", path.display());
        }
    }
    Ok(fired)
}

/// Stops recording.
pub(super) fn end(world: &World) -> Result<()> {
    match fs::remove_dir_all(directory(world)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).context("the failpoints stay"),
        _removed_or_absent => Ok(()),
    }
}
