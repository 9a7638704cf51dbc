//! Backups of a writing guest that is migrated, while its node loses power or is cut off, or the repository is away.

use std::{collections::BTreeMap, fs, process::Command, thread, time::Duration};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::USER;
use crate::{
    fixtures::{
        cluster::{Cluster, NodeId},
        random::Random,
        seed, times,
        world::BOOT_LIMIT,
    },
    migration::begin_to_count,
    replicas::{contents, file, layers, volumes},
};

cases! {
    slow {
        backups_survive_lost_nodes_and_migrations: at_random;
    }
}

const NAME: &str = "rover";

/// Event during a backup.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Migration,
    Partition,
    RepositoryAway,
    PowerLoss,
}

/// Faults of the first rounds. The guest writes only until its first restart. Further rounds choose among them at random.
const FAULTS: [Fault; 8] = {
    use Fault::{Migration, Partition, PowerLoss, RepositoryAway};
    [Migration, Partition, Migration, RepositoryAway, Migration, PowerLoss, PowerLoss, Migration]
};

/// Number of backups with a fault.
const ROUNDS: u32 = 20;

/// Maximum time from the beginning of a backup to the fault, in milliseconds.
const FAULT_MS_MAX: u64 = 1_500;

fn at_random(cluster: &Cluster) -> Result<()> {
    let mut random = Random::stream(seed()?, 0);
    let patiently = |at: NodeId, arguments: &[&str]| {
        wait_for(&arguments.join(" "), BOOT_LIMIT, || cluster.run(at, arguments).map_err(|error| format!("{error:#}")))
    };
    let rounds = usize::try_from(ROUNDS * times()?)?;
    let directory = cluster.scratch("repository")?;
    std::os::unix::fs::chown(&directory, Some(USER), None)?;
    patiently(NodeId::N1, &["repository", "create", "far", "--location", directory.to_str().context("UTF-8")?])?;
    begin_to_count(cluster, NAME)?;
    let (mut home, mut other, mut known) = (NodeId::N1, NodeId::N2, BTreeMap::new());
    for round in 0..rounds {
        let fault = *FAULTS.get(round).or_else(|| random.pick(&FAULTS)).context("there are faults")?;
        thread::scope(|scope| {
            let at = home;
            let backup = scope.spawn(move || cluster.acpctl(at, &["backup", "create", "far/rover"]));
            let pause = Duration::from_millis(random.below(FAULT_MS_MAX));
            drop(wait_for("the backup", pause, || backup.is_finished().then_some(()).ok_or("it runs")));
            match fault {
                Fault::Migration => {
                    patiently(home, &["system", "move", NAME, other.name()])?;
                    (home, other) = (other, home);
                }
                Fault::Partition => {
                    cluster.cut(&format!("{}|{},n3", home.name(), other.name()))?;
                    drop(backup.join());
                    cluster.heal()?;
                }
                Fault::RepositoryAway => {
                    let away = directory.with_extension("away");
                    fs::rename(&directory, &away)?;
                    drop(backup.join());
                    fs::rename(&away, &directory)?;
                }
                Fault::PowerLoss => cluster.kill(home).and_then(|()| cluster.start_again(home))?,
            }
            cluster.wait_united()
        })
        .with_context(|| format!("round {round}: {fault:?}"))?;
        patiently(home, &["system", "start", NAME])?;
        patiently(home, &["backup", "create", "far/rover"])?;
        let all = cluster.json(home, &["backup", "list", "far/rover"])?;
        let newest = all.as_array().and_then(|all| all.last()).context("a backup is listed")?;
        let read = newest["statistics"]["read_bytes"].as_u64().context("it has an effort")?;
        ensure!(round == 0 || read <= 32 << 20, "round {round}: the increment has read {read} bytes");
        known.insert(newest["id"].as_str().context("an id")?.to_owned(), frozen(cluster, home, newest)?);
    }
    for (id, disks) in &known {
        patiently(NodeId::N3, &["backup", "restore", "far/rover", "--at", id, "--as", "copy"])?;
        let copies = [file(cluster, NodeId::N3, "copy-data")?, file(cluster, NodeId::N3, "copy-root")?];
        ensure!(contents(cluster, copies)? == *disks, "backup {id} differs from the disks at its restore point");
        patiently(NodeId::N3, &["--yes", "system", "delete", "--purge", "copy"])?;
    }
    patiently(home, &["--yes", "system", "delete", "--purge", "--force", NAME])?;
    let key = patiently(NodeId::N1, &["repository", "key", "far"])?;
    let mut check = Command::new("restic");
    check.env("RESTIC_PASSWORD", key.trim()).args(["--no-cache", "--no-lock", "check", "--read-data", "-r"]);
    let checked = check.arg(&directory).output()?;
    ensure!(checked.status.success(), "{checked:?}");
    patiently(NodeId::N1, &["--yes", "repository", "delete", "far"]).map(drop)
}

/// Reads the disks of a backup from the layers that were frozen for it.
fn frozen(cluster: &Cluster, at: NodeId, backup: &Value) -> Result<Vec<Vec<u8>>> {
    let (directory, mut files) = (volumes(cluster, at)?, Vec::new());
    for name in layers(cluster, at, NAME)?.into_iter().filter(|name| name.ends_with(".label")) {
        let label: Value = serde_json::from_slice(&fs::read(directory.join(&name))?)?;
        if label["restore_point"] == backup["state"]["restore_point"] {
            files.push(directory.join(name).with_extension("qcow2"));
        }
    }
    files.sort();
    ensure!(files.len() == 2, "backup {backup} has the layers {files:?}");
    contents(cluster, files)
}
