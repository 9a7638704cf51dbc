//! Soak test of backups: a guest writes, and backups, restores, deletions and prunes follow in random order while processes
//! are killed and the repository is full.
//!
//! **Invariants**: a backup that was reported as complete stays until it is deleted. Each restored disk equals the disk at
//! its restore point. Restic can read everything.

use std::{collections::BTreeMap, fs, time::Duration};

use acp_dev_testkit::{mount::Mount, node, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::{report, rounds};
use crate::{
    backups::{Disks, Repository, write},
    fixtures::{
        random::Random,
        seed,
        world::{LIMIT, World},
    },
};

cases! {
    alone {
        backups_survive_crashes_and_a_full_repository: with_a_small_repository;
    }
}

/// Processes that are killed.
const UNITS: [&str; 6] = ["backup-worker@nas", "backup", "storage", "storage-worker@default", "hypervisor", "cluster"];

/// Size of the repository's file system.
const SIZE: &str = "256m";

/// Time within which an operation succeeds after the last failure.
const RECOVERY_LIMIT: Duration = Duration::from_secs(180);

/// Maximum time until a process is killed during an operation, in milliseconds.
const KILL_MS_MAX: u64 = 4_000;

/// Number of backups that are restored at the end.
const RESTORED_MAX: usize = 6;

/// Operation of a round.
#[derive(Clone, Copy, Debug)]
enum BackupOperation {
    BackUp,
    Restore,
    Copy,
    Delete,
    Prune,
    FillUp,
}

const WEIGHTS: [(u64, BackupOperation); 6] = [
    (6, BackupOperation::BackUp),
    (3, BackupOperation::Restore),
    (2, BackupOperation::Copy),
    (1, BackupOperation::Delete),
    (2, BackupOperation::Prune),
    (2, BackupOperation::FillUp),
];

struct Soak<'a> {
    world: &'a World,
    random: Random,
    nas: Repository<'a>,
    space: &'a Mount,
    /// Disks of each backup, by its id.
    known: BTreeMap<String, Disks>,
    /// Number of starts of the guest.
    starts: usize,
    words: u32,
    kills: u32,
}

fn with_a_small_repository(world: &World) -> Result<()> {
    let space = Mount::small(&world.scratch("nas")?, SIZE)?;
    run(world, &space, rounds()?, seed()?).map(|summary| report(&summary))
}

fn run(world: &World, space: &Mount, rounds: u64, seed: u64) -> Result<String> {
    let nas = Repository::create(world, "nas", &space.path.join("repository"))?;
    world.create("safe")?;
    world.node.run(&["system", "set", "safe", "--disk", "data,size=16MiB"])?;
    let (random, known) = (Random::stream(seed, 0), BTreeMap::new());
    let mut soak = Soak { world, random, nas, space, known, starts: 0, words: 0, kills: 0 };
    soak.start()?;
    for round in 1..=rounds {
        let deed = soak.random.weighed(&WEIGHTS).context("there are operations")?;
        println!("round {round}: {deed:?}, {} backups", soak.known.len());
        soak.perform(deed).with_context(|| format!("round {round}: {deed:?}"))?;
        soak.verify().with_context(|| format!("after round {round}: {deed:?}"))?;
    }
    let known: Vec<String> = soak.known.keys().cloned().collect();
    for id in known.iter().rev().take(RESTORED_MAX) {
        soak.copy(id)?;
    }
    soak.nas.restic(&["check", "--read-data"])?;
    world.node.run(&["--yes", "repository", "delete", "nas"])?;
    Ok(format!("{} backups, {} processes killed: every restored disk is as it was", soak.words, soak.kills))
}

impl Soak<'_> {
    fn perform(&mut self, deed: BackupOperation) -> Result<()> {
        let known: Vec<String> = self.known.keys().cloned().collect();
        let chosen = self.random.pick(&known).cloned();
        match (deed, chosen) {
            (BackupOperation::BackUp, _) | (_, None) => self.back_up(),
            (BackupOperation::Restore, Some(id)) => self.restore(&id),
            (BackupOperation::Copy, Some(id)) => self.copy(&id),
            (BackupOperation::Delete, Some(id)) => {
                self.patiently(&["--yes", "backup", "delete", "nas/safe", &id])?;
                self.known.remove(&id);
                Ok(())
            }
            (BackupOperation::Prune, Some(_)) => self.prune(),
            (BackupOperation::FillUp, Some(_)) => {
                self.space.fill()?;
                self.guest_writes()?;
                let full = self.world.node.acpctl(&["backup", "create", "nas/safe"])?;
                self.space.make_room()?;
                ensure!(full.status != 0, "a backup in a full repository succeeded: {full:?}");
                self.back_up()
            }
        }
    }

    fn start(&mut self) -> Result<()> {
        self.patiently(&["system", "start", "safe"])?;
        self.starts += 1;
        self.world.wait_greeting("safe", self.starts).map(drop)
    }

    fn guest_writes(&mut self) -> Result<()> {
        self.words += 1;
        let word = format!("word{}", self.words);
        write(&mut self.world.terminal("safe")?, &word)
    }

    /// Runs a command, and may kill a process meanwhile. Repeats the command until it succeeds.
    fn with_failures(&mut self, arguments: &[&str]) -> Result<()> {
        let victim = self.random.pick(&UNITS).copied().filter(|_| self.random.below(2) == 0);
        if let Some(unit) = victim {
            let pause = Duration::from_millis(self.random.below(KILL_MS_MAX));
            let mut command = node::acpctl_command(self.world.node.layout(), arguments);
            let mut running =
                command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null()).spawn()?;
            let has_ended = || running.try_wait().ok().flatten().ok_or("it runs");
            drop(wait_for("the end of the command", pause, has_ended));
            // The process may have ended already, or not run yet.
            if let Ok(process) = self.world.node.unit_process(unit) {
                process.signal(Signal::KILL)?;
                self.kills += 1;
            }
            if running.wait()?.success() {
                // The signal may have come after the job, and the caller lists the backups next.
                return self.patiently(&["backup", "list", "nas/safe"]);
            }
            // An interrupted job continues after the restart of its daemon.
            self.wait_for_jobs()?;
        }
        self.patiently(arguments)
    }

    fn wait_for_jobs(&self) -> Result<()> {
        wait_for("the jobs to end", RECOVERY_LIMIT, || {
            let jobs = self.world.node.json(&["job", "list"]).map_err(|error| format!("{error:#}"))?;
            let is_running = |job: &&Value| job["status"]["state"] == "running" || job["status"]["state"] == "pending";
            let running: Vec<&Value> = jobs.as_array().into_iter().flatten().filter(is_running).collect();
            if running.is_empty() { Ok(()) } else { Err(format!("{running:?}")) }
        })
    }

    fn patiently(&self, arguments: &[&str]) -> Result<()> {
        wait_for(&format!("acpctl {} to succeed", arguments.join(" ")), RECOVERY_LIMIT, || {
            self.world.node.run(arguments).map(drop).map_err(|error| format!("{error:#}"))
        })
    }

    fn back_up(&mut self) -> Result<()> {
        self.guest_writes()?;
        self.with_failures(&["backup", "create", "nas/safe"])?;
        let all = self.nas.list("safe")?;
        let newest = all.last().context("a backup is listed")?;
        let disks = self.nas.frozen(newest)?;
        let word = format!("word{}", self.words);
        ensure!(
            disks["safe-data"][9 * 512..].starts_with(word.as_bytes()),
            "the newest backup does not contain {word}"
        );
        // Backups whose job was interrupted after the end have no layers any more.
        self.known.insert(id(newest)?, disks);
        Ok(())
    }

    fn restore(&mut self, id: &str) -> Result<()> {
        self.patiently(&["--yes", "system", "stop", "--force", "safe"])?;
        self.with_failures(&["--yes", "backup", "restore", "nas/safe", "--at", id])?;
        let (present, then) = (self.nas.present("safe")?, &self.known[id]);
        ensure!(present["root"] == then["safe-root"], "disk root differs from backup {id}");
        ensure!(present["data"] == then["safe-data"], "disk data differs from backup {id}");
        self.start()
    }

    fn copy(&mut self, id: &str) -> Result<()> {
        self.patiently(&["backup", "restore", "nas/safe", "--at", id, "--as", "copy"])?;
        let (copied, then) = (self.nas.present("copy")?, &self.known[id]);
        ensure!(copied["root"] == then["safe-root"], "disk root of the copy differs from backup {id}");
        ensure!(copied["data"] == then["safe-data"], "disk data of the copy differs from backup {id}");
        self.patiently(&["--yes", "system", "delete", "--purge", "copy"])
    }

    /// Makes the daemon believe that it has not deleted unused data for a long time. It does so after the next backup.
    fn prune(&mut self) -> Result<()> {
        let records = self.world.node.layout().state().join("backup/repositories");
        for entry in fs::read_dir(records)? {
            let path = entry?.path();
            let mut record: Value = serde_json::from_slice(&fs::read(&path)?)?;
            (record["pruned_ms"], record["checked_ms"]) = (0.into(), 0.into());
            fs::write(&path, record.to_string())?;
        }
        self.back_up()
    }

    /// Checks that no backup has disappeared.
    fn verify(&self) -> Result<()> {
        wait_for("all backups to be listed", LIMIT, || {
            let all = self.nas.list("safe").map_err(|error| format!("{error:#}"))?;
            let listed: Vec<&str> = all.iter().filter_map(|backup| backup["id"].as_str()).collect();
            match self.known.keys().find(|id| !listed.contains(&id.as_str())) {
                Some(id) => Err(format!("backup {id} is not among {listed:?}")),
                None => Ok(()),
            }
        })
    }
}

fn id(backup: &Value) -> Result<String> {
    Ok(backup["id"].as_str().with_context(|| backup.to_string())?.to_owned())
}
