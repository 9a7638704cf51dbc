//! Reads the output of a command with `--plan`.

use acp_dev_testkit::node::CommandOutput;
use acp_wire_api::{backup::PlannedDisk, plan::Plan};
use anyhow::{Context as _, Result};

use crate::fixtures::world::World;

/// A plan that accepts its command.
#[derive(Debug)]
pub(super) struct AcceptedPlan {
    pub(super) plan: Plan,
    /// Rows of `backup restore`.
    pub(super) disks: Vec<PlannedDisk>,
}

/// Returns the plan of a command, or the output with which it refuses.
pub(super) fn read(world: &World, words: &[&str]) -> Result<Result<AcceptedPlan, CommandOutput>> {
    let output = world.node.acpctl(&[&["--output", "json"], words, &["--plan"]].concat())?;
    if output.status != 0 {
        return Ok(Err(output));
    }
    let Ok(disks) = serde_json::from_str(&output.stdout) else {
        let plan = serde_json::from_str(&output.stdout).with_context(|| format!("this is no plan: {output:?}"))?;
        return Ok(Ok(AcceptedPlan { plan, disks: Vec::new() }));
    };
    // `backup restore` prints its notes, a line about the backup, and then its other effects.
    let mut warnings: Vec<String> = output.stderr.lines().map(str::to_owned).collect();
    let about_backup = warnings.iter().position(|line| line.contains(" from its backup of "));
    let effects = warnings.split_off(about_backup.with_context(|| format!("it names no backup: {output:?}"))?);
    Ok(Ok(AcceptedPlan { plan: Plan { effects, warnings, ..Plan::default() }, disks }))
}
