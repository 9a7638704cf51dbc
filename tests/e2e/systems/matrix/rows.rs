//! The commands of the matrix, each with the states in which it is accepted.
//!
//! In a command, `SYSTEM` is the name of the system, `DISK` its disk with data, `VERSION` the version of its spec, and
//! `FILE` an archive. A command is repeated where its second round meets what the first one has left.

use std::{collections::BTreeSet, process::Command};

use anyhow::{Result, ensure};

use super::subject::{Power, Setup, State};
use crate::fixtures::world::programs;

/// Steps that depend on each other. A row begins without copies, and with no snapshot but `old`.
pub(super) type Row = &'static [Step];

pub(super) enum Step {
    /// Brings the system into the state of the test, and runs a command.
    Run(Operation),
    /// Writes a new mark to all disks.
    Write,
    /// Boots a running machine again, and waits until its guest reacts to its power button.
    WaitForGuest,
    /// Lets the machine run, and takes the snapshot `live` with its memory.
    SaveMemory,
}

pub(super) struct Operation {
    pub(super) line: &'static str,
    /// Whether the command succeeds. Without this, a node that refuses everything would pass.
    pub(super) is_accepted: fn(State) -> bool,
    /// Whether the command has `--plan`. One without it must change no system.
    pub(super) has_plan: bool,
}

const fn run(line: &'static str, is_accepted: fn(State) -> bool) -> Step {
    Step::Run(Operation { line, is_accepted, has_plan: true })
}

const fn run_without_plan(line: &'static str, is_accepted: fn(State) -> bool) -> Step {
    Step::Run(Operation { line, is_accepted, has_plan: false })
}

fn always(_state: State) -> bool {
    true
}

fn never(_state: State) -> bool {
    false
}

fn is_off(state: State) -> bool {
    state.power == Power::Stopped
}

fn is_on(state: State) -> bool {
    !is_off(state)
}

fn is_machine(state: State) -> bool {
    matches!(state.setup, Setup::Machine | Setup::MachineWithShare)
}

fn is_container(state: State) -> bool {
    !is_machine(state)
}

fn is_alone(state: State) -> bool {
    state.setup != Setup::Stack
}

fn can_shut_down(state: State) -> bool {
    is_container(state) || state.power != Power::Paused
}

fn can_save_memory(state: State) -> bool {
    state.setup == Setup::Machine && state.power == Power::Running
}

fn can_move_disk(state: State) -> bool {
    is_alone(state) && (is_off(state) || (is_machine(state) && state.power == Power::Running))
}

/// A revert needs the disks for itself, and the other service of the stack mounts one.
fn has_disks_alone(state: State) -> bool {
    is_alone(state) || is_off(state)
}

fn can_update(state: State) -> bool {
    is_container(state) && has_disks_alone(state)
}

fn can_export(state: State) -> bool {
    matches!(state.setup, Setup::Machine | Setup::Stack)
}

pub(super) const CONTROL: &[Row] = &[POWER, SETTINGS, NAMES, DISK_MOVES, IMAGES, DELETION];
pub(super) const DATA: &[Row] = &[SNAPSHOTS, BACKUPS, CLONES, ARCHIVES];

const POWER: Row = &[
    run("system start SYSTEM", always),
    run("system pause SYSTEM", is_on),
    run("system resume SYSTEM", is_on),
    run("system move SYSTEM n1", always),
    run("system move SYSTEM nowhere", never),
    Step::WaitForGuest,
    run("system restart SYSTEM", can_shut_down),
    Step::WaitForGuest,
    run("system stop SYSTEM", can_shut_down),
    Step::WaitForGuest,
    run("system restart SYSTEM --force", always),
    run("system reset SYSTEM", is_on),
    run("system stop SYSTEM --force", always),
];

const SETTINGS: Row = &[
    run("system set SYSTEM --tag matrix", always),
    run("system set SYSTEM --tag matrix", always),
    run("system set SYSTEM --cpus 0", never),
    run("system set SYSTEM --memory 96MiB", is_alone),
    run("system stop SYSTEM --force", always),
    run("system set SYSTEM --unset tag.matrix", always),
    Step::WaitForGuest,
    run("system undo SYSTEM VERSION", is_alone),
    run_without_plan("system adapt SYSTEM", never),
];

const NAMES: Row = &[
    run("system rename SYSTEM other", is_alone),
    run("system rename other SYSTEM", is_alone),
    run("system rename SYSTEM other", is_alone),
    run("system rename other SYSTEM", is_alone),
];

const DISK_MOVES: Row = &[
    Step::Write,
    run("system move-disk SYSTEM DISK shelf", can_move_disk),
    run("system move-disk SYSTEM DISK default", always),
    run("system move-disk SYSTEM DISK shelf", can_move_disk),
    run("system move-disk SYSTEM DISK default", always),
    run("system move-disk SYSTEM none shelf", never),
    run("system forget-copy SYSTEM DISK", never),
];

const IMAGES: Row = &[
    run("system rebuild SYSTEM", |state| is_machine(state) && is_off(state)),
    run("system rebuild SYSTEM", |state| is_machine(state) && is_off(state)),
    run("system update SYSTEM --rollback", never),
    run("system update SYSTEM --image newer", can_update),
    run("system update SYSTEM --rollback", can_update),
];

/// The last row of its test: it may leave no system.
const DELETION: Row = &[
    run("protect SYSTEM", always),
    run("system delete SYSTEM --force", never),
    run("unprotect SYSTEM", always),
    run("system delete SYSTEM", |state| is_alone(state) && is_off(state)),
    run("undelete SYSTEM", |state| is_alone(state) && is_off(state)),
    run("system delete SYSTEM --force", is_alone),
    run("system stop SYSTEM --force", |state| !is_alone(state)),
    run("undelete SYSTEM", is_alone),
    // No start follows, because not every kernel lets a test grow the file system of a container.
    run("system set SYSTEM --disk DISK,size=128MiB", always),
    run("system delete SYSTEM --force", is_alone),
    run("trash purge SYSTEM", is_alone),
    run("undelete SYSTEM", never),
];

const SNAPSHOTS: Row = &[
    Step::Write,
    run("snapshot create SYSTEM new", always),
    run("snapshot create SYSTEM new", never),
    run("snapshot create SYSTEM live --memory", can_save_memory),
    run("snapshot restore SYSTEM none", never),
    run("snapshot restore SYSTEM old --disk DISK", has_disks_alone),
    run("snapshot restore SYSTEM old", always),
    run("snapshot restore SYSTEM new", always),
    run("snapshot restore SYSTEM before-revert-2", is_alone),
    run("snapshot delete SYSTEM/new", always),
    run("snapshot delete SYSTEM/new", never),
];

/// Only for a machine without shares.
pub(super) const MEMORY: Row = &[
    Step::SaveMemory,
    run("snapshot restore SYSTEM live", always),
    run("snapshot restore SYSTEM live --no-memory", always),
    run("snapshot restore SYSTEM live", always),
];

pub(super) const BACKUPS: Row = &[
    Step::Write,
    run("backup create nas/SYSTEM", always),
    run("backup create nas/SYSTEM", always),
    run("backup create nas/SYSTEM", always),
    Step::Write,
    run("backup restore nas/SYSTEM", is_off),
    run("backup restore nas/SYSTEM --restart", always),
    run("backup restore nas/SYSTEM --as copy", always),
    run("backup restore nas/SYSTEM --as copy", never),
    run("backup delete nas/SYSTEM all", always),
    run("backup restore nas/SYSTEM --restart", never),
];

pub(super) const CLONES: Row = &[
    run("system clone SYSTEM copy", always),
    run("system clone SYSTEM copy", never),
    run("system delete copy --purge", always),
    run("system clone SYSTEM copy --snapshot old", always),
];

const ARCHIVES: Row = &[
    run_without_plan("system export SYSTEM FILE", can_export),
    run("system import FILE copy --trust", can_export),
    run("image publish golden --from SYSTEM", is_machine),
    run("image publish golden --from SYSTEM", never),
];

/// Groups of the commands for a system.
const GROUPS: [&str; 4] = ["system", "snapshot", "backup", "trash"];

/// Commands without a row, by the reason.
const WITHOUT_ROW: [(&str, &[&str]); 4] = [
    (
        "they only read",
        &[
            "system list",
            "system logs",
            "system screenshot",
            "system show",
            "snapshot list",
            "snapshot show",
            "backup coverage",
            "backup files",
            "backup list",
            "backup show",
            "trash list",
        ],
    ),
    (
        "they act inside of a guest",
        &["system console", "system cp", "system exec", "system shell", "system ssh", "system tunnel"],
    ),
    ("they need no system", &["system create", "system run", "backup setup", "trash set"]),
    ("it acts on a copy of its own, whatever the state of the system", &["backup test"]),
];

/// Checks the rows against the commands that `acpctl` describes.
pub(super) fn cover_all_commands() -> Result<()> {
    let lines = [CONTROL, DATA].concat().into_iter().flatten().filter_map(|step| match step {
        Step::Run(operation) => Some(operation.line),
        Step::Write | Step::WaitForGuest | Step::SaveMemory => None,
    });
    let lines: Vec<&str> = lines.collect();
    let mut commands = Vec::new();
    for group in GROUPS {
        commands.extend(verbs_of(group)?.iter().map(|verb| format!("{group} {verb}")));
    }
    let has_row = |command: &str| lines.iter().any(|line| line.starts_with(&format!("{command} ")));
    let without_row: BTreeSet<&str> = commands.iter().map(String::as_str).filter(|command| !has_row(command)).collect();
    let listed: BTreeSet<&str> = WITHOUT_ROW.iter().flat_map(|(_reason, commands)| commands.iter().copied()).collect();
    ensure!(
        without_row == listed,
        "add a row or a reason, or remove one: {:?}",
        without_row.symmetric_difference(&listed)
    );
    Ok(())
}

/// Reads the verbs of a group from its help.
fn verbs_of(group: &str) -> Result<Vec<String>> {
    let help = String::from_utf8(Command::new(programs().join("acpctl")).args([group, "--help"]).output()?.stdout)?;
    let table = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // A line that continues a description has no first word.
    let verbs = table.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    Ok(verbs.filter(|verb| !["", "help"].contains(verb)).map(str::to_owned).collect())
}
