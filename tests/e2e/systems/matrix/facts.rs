//! Reads everything that a command for a system can change, or leave behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::FileExt as _,
    path::PathBuf,
    process::Command,
};

use acp_base::Uid;
use acp_dev_testkit::{objects, wait_for};
use acp_wire_api::cluster::TrashItem;
use acp_wire_model::{
    Object,
    repository::BackupStatus,
    snapshot::SnapshotStatus,
    system::{SystemState, SystemStatus},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::spec::PlannedSpec;
use crate::fixtures::world::{LIMIT, World};

/// Byte that tells from which moment the data of a volume is. A new volume has 0.
pub(super) type Mark = u8;

/// Position of the mark. Neither the boot sector nor ext4 uses it.
const MARK_OFFSET: u64 = 512;

/// Name of every clone, restored copy and import.
pub(super) const COPY: &str = "copy";

/// Templates of the units that belong to a guest.
const GUEST_UNITS: [&str; 4] = ["qemu", "container", "vmm", "share"];

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Facts {
    pub(super) systems: BTreeMap<String, System>,
    /// Names of the systems in the recycle bin.
    pub(super) recycle_bin: BTreeSet<String>,
    /// Files of the pools, as `POOL/VOLUME`.
    pub(super) volumes: BTreeMap<String, Mark>,
    pub(super) images: BTreeSet<String>,
    /// Number of backups, by names like `nas/web`.
    pub(super) backups: BTreeMap<String, u32>,
    /// Units without a guest, and snapshots without a system.
    pub(super) leftovers: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct System {
    /// See [`comparable`].
    pub(super) spec: PlannedSpec,
    pub(super) state: SystemState,
    /// Number of processes in which the guest was seen.
    pub(super) starts: usize,
    /// Changes that wait for the next start.
    pub(super) pending: BTreeSet<String>,
    pub(super) is_protected: bool,
    /// Names, without the time with which some of them end.
    pub(super) snapshots: BTreeSet<String>,
}

pub(super) fn list(world: &World, kind: &str) -> Result<Vec<Object>> {
    let mut reply = world.call("cluster", "acp.cluster.List", json!({ "kind": kind }))?;
    Ok(serde_json::from_value(reply["objects"].take())?)
}

pub(super) fn find_system(world: &World, name: &str) -> Result<Option<Object>> {
    Ok(list(world, "system")?.into_iter().find(|system| system.name == name))
}

/// Returns the `POOL/VOLUME` of each disk that has a volume.
pub(super) fn volumes_of(spec: &Value) -> BTreeMap<String, String> {
    PlannedSpec::read(spec).volumes()
}

/// Returns the part of a spec that a plan predicts. A copy gets its addresses only when it is created.
pub(super) fn comparable(name: &str, spec: &Value) -> PlannedSpec {
    let spec = PlannedSpec::read(spec);
    if name == COPY { spec.of_copy() } else { spec }
}

pub(super) struct Observer<'a> {
    world: &'a World,
    /// Directories with the volumes, by their pools.
    pools: BTreeMap<&'static str, PathBuf>,
    /// Processes in which each guest was seen.
    processes: BTreeMap<Uid, BTreeSet<u32>>,
}

impl<'a> Observer<'a> {
    pub(super) fn new(world: &'a World) -> Result<Self> {
        let directory = |pool| Ok((pool, objects::pool_dir(world.node.layout(), pool)?.join("volumes")));
        let pools = ["default", "shelf"].into_iter().map(directory).collect::<Result<_>>()?;
        Ok(Self { world, pools, processes: BTreeMap::new() })
    }

    /// Reads all facts, as soon as no system is being changed.
    pub(super) fn read_settled(&mut self) -> Result<Facts> {
        wait_for("the systems to settle", LIMIT, || {
            let facts = self.read_names().and_then(|facts| self.with_marks(facts));
            facts.map_err(|error| format!("{error:#}"))
        })
    }

    /// Does the same, but takes the marks from earlier facts.
    pub(super) fn read_with_marks(&mut self, earlier: &Facts) -> Result<Facts> {
        let facts =
            wait_for("the systems to settle", LIMIT, || self.read_names().map_err(|error| format!("{error:#}")))?;
        Ok(copy_marks(facts, earlier))
    }

    /// Waits until the node has these facts.
    pub(super) fn wait_for(&mut self, expected: &Facts) -> Result<()> {
        wait_for("the effects of the plan", LIMIT, || self.compare(expected).map_err(|error| format!("{error:#}")))
    }

    fn compare(&mut self, expected: &Facts) -> Result<()> {
        let found = copy_marks(self.read_names()?, expected);
        ensure!(found == *expected, "{}", difference(&found, expected));
        let found = self.with_marks(found)?;
        ensure!(found.volumes == expected.volumes, "marks {:?} instead of {:?}", found.volumes, expected.volumes);
        Ok(())
    }

    /// Reads all facts but the marks. Fails while a system is being changed.
    fn read_names(&mut self) -> Result<Facts> {
        let world = self.world;
        let mut facts = Facts::default();
        let mut snapshots: Vec<SnapshotStatus> =
            list(world, "snapshot")?.iter().filter_map(Object::status_as).collect();
        let mut guests = Vec::new();
        for object in list(world, "system")? {
            let own = snapshots.extract_if(.., |snapshot| snapshot.system_uid == object.uid);
            let own = own.map(|snapshot| without_time(snapshot.snapshot.as_str())).collect();
            let system = self.describe(&object, own)?;
            guests.extend((system.state != SystemState::Stopped).then(|| object.uid.simple()));
            facts.systems.insert(object.name, system);
        }
        let mut trash = world.call("cluster", "acp.cluster.ListTrash", json!({}))?;
        for entry in serde_json::from_value::<Vec<TrashItem>>(trash["entries"].take())? {
            snapshots.retain(|snapshot| snapshot.system_uid != entry.uid);
            facts.recycle_bin.insert(entry.name);
        }
        facts.leftovers.extend(snapshots.iter().map(|snapshot| format!("{}/{}", snapshot.system, snapshot.snapshot)));
        for unit in world.units()? {
            let Some((template, instance)) = unit["name"].as_str().and_then(|name| name.split_once('@')) else {
                continue;
            };
            if GUEST_UNITS.contains(&template) && !guests.iter().any(|guest| instance.starts_with(guest)) {
                facts.leftovers.push(format!("{template}@{instance}"));
            }
        }
        facts.images = list(world, "image")?.into_iter().map(|image| image.name).collect();
        // The image of a container is a part of its backup.
        for series in list(world, "backup")?.into_iter().filter(|series| !series.name.starts_with("nas/image/")) {
            let count = series.status_as::<BackupStatus>().map(|status| status.backups).filter(|count| *count > 0);
            facts.backups.extend(count.map(|count| (series.name, count)));
        }
        facts.volumes = self.volume_names()?.into_iter().map(|volume| (volume, 0)).collect();
        Ok(facts)
    }

    fn describe(&mut self, object: &Object, snapshots: BTreeSet<String>) -> Result<System> {
        let status: SystemStatus = object.status_as().with_context(|| format!("{} has no status", object.name))?;
        let is_at_rest = matches!(status.state, SystemState::Stopped | SystemState::Running | SystemState::Paused);
        ensure!(is_at_rest && status.job.is_none() && status.observed == object.version, "{}: {status:?}", object.name);
        let processes = self.processes.entry(object.uid).or_default();
        processes.extend(status.pid);
        Ok(System {
            spec: comparable(&object.name, &object.spec),
            state: status.state,
            starts: processes.len(),
            pending: status.pending.into_iter().collect(),
            is_protected: object.runtime.protected,
            snapshots,
        })
    }

    fn volume_names(&self) -> Result<Vec<String>> {
        let mut volumes = Vec::new();
        for (pool, directory) in &self.pools {
            for entry in fs::read_dir(directory)? {
                let file = entry?.file_name().display().to_string();
                let volume = file.strip_suffix(".qcow2").or_else(|| file.strip_suffix(".raw"));
                // The other files are frozen layers.
                volumes.extend(volume.filter(|name| !name.contains('@')).map(|name| format!("{pool}/{name}")));
            }
        }
        Ok(volumes)
    }

    fn with_marks(&self, mut facts: Facts) -> Result<Facts> {
        for (volume, mark) in &mut facts.volumes {
            *mark = self.read_mark(volume)?;
        }
        Ok(facts)
    }

    fn file(&self, volume: &str, extension: &str) -> Result<PathBuf> {
        let (pool, name) = volume.split_once('/').context("a volume has a pool")?;
        Ok(self.pools[pool].join(format!("{name}.{extension}")))
    }

    fn read_mark(&self, volume: &str) -> Result<Mark> {
        if let Ok(raw) = fs::File::open(self.file(volume, "raw")?) {
            let mut mark = [0];
            raw.read_exact_at(&mut mark, MARK_OFFSET)?;
            return Ok(mark[0]);
        }
        let dump =
            self.qemu_io(volume, &["--read-only", "--force-share", "-c", &format!("read -v {MARK_OFFSET} 1")])?;
        Ok(Mark::from_str_radix(dump.split_whitespace().nth(1).context("qemu-io has printed no byte")?, 16)?)
    }

    /// Writes a mark to a volume that no guest uses.
    pub(super) fn write_mark(&self, volume: &str, mark: Mark) -> Result<()> {
        if let Ok(raw) = fs::File::options().write(true).open(self.file(volume, "raw")?) {
            return Ok(raw.write_all_at(&[mark], MARK_OFFSET)?);
        }
        wait_for("the end of a merge of its layers", LIMIT, || {
            self.qemu_io(volume, &["-c", &format!("write -P {mark} {MARK_OFFSET} 512")]).map(drop)
        })
    }

    fn qemu_io(&self, volume: &str, arguments: &[&str]) -> Result<String> {
        let output = Command::new("qemu-io").args(arguments).arg(self.file(volume, "qcow2")?).output()?;
        ensure!(output.status.success(), "qemu-io for {volume}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

fn copy_marks(mut facts: Facts, from: &Facts) -> Facts {
    for (volume, mark) in &mut facts.volumes {
        *mark = from.volumes.get(volume).copied().unwrap_or_default();
    }
    facts
}

/// Turns a name like `nas-20270109132409` into `nas`.
pub(super) fn without_time(snapshot: &str) -> String {
    let is_time = |end: &str| end.len() >= 8 && end.chars().all(|digit| digit.is_ascii_hexdigit());
    snapshot.rsplit_once('-').filter(|(_name, end)| is_time(end)).map_or(snapshot, |(name, _end)| name).to_owned()
}

/// Returns the lines in which two facts differ.
fn difference(found: &Facts, expected: &Facts) -> String {
    let [found, expected] = [found, expected].map(|facts| {
        let systems = facts.systems.iter().flat_map(|(name, system)| {
            let System { spec, state, starts, pending, is_protected, snapshots } = system;
            [
                format!("{name} has the spec {spec:?}"),
                format!("{name} is {state:?} after {starts} starts, pending {pending:?}, protected: {is_protected}"),
                format!("{name} has the snapshots {snapshots:?}"),
            ]
        });
        let others = format!("{:?}", Facts { systems: BTreeMap::new(), ..facts.clone() });
        systems.chain([others]).collect::<BTreeSet<String>>()
    });
    let found_only = found.difference(&expected).map(|line| format!("\n  found: {line}"));
    found_only.chain(expected.difference(&found).map(|line| format!("\n  expected: {line}"))).collect()
}
