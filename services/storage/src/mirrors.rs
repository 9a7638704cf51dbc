//! Mirrors: XFS on DRBD on two files in a local pool (ADR 0052). Each copy on this node has a task, which follows the rules of
//! [`acp_core_storage::mirror`].

mod attachment;
mod copy;
mod disk_moves;
mod file_system;
mod files;
pub mod helper;
mod replication;
pub(crate) mod verification;

use std::{collections::BTreeMap, path::Path, sync::Arc};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_core_storage::{PoolFile, mirror::status::MirroredSystem};
use acp_wire_api::storage::{CheckMirrorReply, CheckMirrorRequest};
use acp_wire_model::{Kind, Object, Slot, mirror::CopyStatus};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{MissedTickBehavior, interval},
};

use self::copy::{FAST_PACE, MirrorCopy};
use crate::{api::Api, slots::ready_scan, view::View};
use acp_io_rpc::Change;

/// Programs that a mirror needs, with their packages.
const TOOLS: [(&str, &str); 3] =
    [(helper::DRBDSETUP, "drbd-utils"), ("/sbin/mkfs.xfs", "xfsprogs"), ("/usr/bin/wg", "wireguard-tools")];

/// A system of any node that has a mirror.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DeclaredMirror {
    pub(crate) uid: Uid,
    pub(crate) system: MirroredSystem,
}

impl DeclaredMirror {
    pub(crate) fn of(object: &Object) -> Option<Self> {
        let mirror = object.runtime.mirror.clone()?;
        let name = object
            .runtime
            .deleted
            .as_ref()
            .map_or_else(|| object.name.parse().ok(), |deleted| Some(deleted.name.clone()))?;
        Some(Self { uid: object.uid, system: MirroredSystem { name, spec: object.spec_as().ok()?, mirror } })
    }
}

impl View {
    /// Follows the systems of all nodes.
    pub(crate) fn follow_mirrors(&mut self, change: &Change) {
        let (Change::Put(object) | Change::Ended(object) | Change::Missing(object)) = change else {
            self.knows_all_systems = true;
            return;
        };
        self.mirrors.retain(|_mirror, declared| declared.uid != object.uid);
        let declared = DeclaredMirror::of(object).filter(|_| matches!(change, Change::Put(_)));
        self.mirrors.extend(declared.map(|declared| (declared.system.mirror.uid, Arc::new(declared))));
    }

    /// Follows the reports of all nodes about the pools of this one.
    pub(crate) fn follow_remote_copies(&mut self, change: &Change) {
        match change {
            Change::Put(pool) if pool.spec["driver"] == "mirror" => {
                let copy = |slot: &Slot| {
                    Some((slot.node()?.to_owned(), CopyStatus::deserialize(slot.data.get("mirror")?).ok()?))
                };
                self.remote_copies.insert(pool.uid, pool.slots.iter().filter_map(copy).collect());
            }
            Change::Ended(pool) | Change::Missing(pool) => drop(self.remote_copies.remove(&pool.uid)),
            Change::Put(_) | Change::Whole => {}
        }
    }
}

/// Report of the task of a copy.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CopyReport {
    pub(crate) status: CopyStatus,
    /// Whether the pool's worker may use the file system.
    pub(crate) is_mounted: bool,
    /// Reason of the pool, as a sentence; empty if all is well.
    pub(crate) reason: String,
}

/// The reports of all copies on this node, by the IDs of their mirrors.
pub(crate) type CopyReports = watch::Sender<BTreeMap<Uid, CopyReport>>;

/// File that remembers a copy, so that it is deleted even if its mirror ends while this node is offline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CopyRecord {
    pub(crate) mirror: Uid,
    number: u32,
    /// ID of the local pool.
    local_pool: Name,
    /// Epoch in which the mirror was last seen. Only in that log does its absence mean that it was deleted.
    epoch: String,
    /// The container that was stopped to move its disks, and has to be started again.
    stopped: Option<Uid>,
    /// Whether this node has had the system since the copies were last equal. Its copy may then have writes that no other one has.
    may_be_newer: bool,
    /// Time at which this node has got the copy, or has last begun to compare it, in milliseconds since 1970.
    verified_ms: u64,
}

/// Starts a task for each copy that this node has or should have, and reads the state of DRBD for all of them.
pub(crate) async fn run(api: Api, reports: CopyReports) {
    let (mut view, mut tasks) = (api.watch(), BTreeMap::<Uid, (Arc<MirrorCopy>, AbortHandle)>::new());
    let (mut stored, mut looks) = (api.records.mirrors(), interval(FAST_PACE));
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return },
            _tick = looks.tick(), if !tasks.is_empty() => {
                let states = std::fs::read_to_string(helper::STATES).unwrap_or_default();
                tasks.retain(|_mirror, (_copy, task)| !task.is_finished());
                tasks.values().for_each(|(copy, _task)| copy.check_idle(&states));
                continue;
            }
        }
        let Some(here) = api.context.node_uid().filter(|_| view.borrow().is_synced && view.borrow().knows_all_systems)
        else {
            continue;
        };
        let declared = api.look(|view| {
            let mirrors = view.mirrors.values().map(|one| &one.system.mirror);
            let own = mirrors.filter(|mirror| mirror.owner == here || mirror.partner == Some(here));
            let new = own.map(|mirror| CopyRecord {
                mirror: mirror.uid,
                number: mirror.number,
                local_pool: view.pools.id(&mirror.local_pool),
                epoch: String::new(),
                stopped: None,
                may_be_newer: false,
                verified_ms: acp_io_daemon::wall_now().0,
            });
            new.collect::<Vec<_>>()
        });
        tasks.retain(|_mirror, (_copy, task)| !task.is_finished());
        for record in std::mem::take(&mut stored).into_iter().chain(declared) {
            tasks.entry(record.mirror).or_insert_with(|| {
                let copy = Arc::new(MirrorCopy::new(api.clone(), here, record, reports.clone()));
                (copy.clone(), api.context.spawn("mirror", copy.run()))
            });
        }
    }
}

/// Says whether this node could store a copy.
pub(crate) async fn check(api: Api, request: CheckMirrorRequest) -> Result<CheckMirrorReply, Failure> {
    let packages: Vec<&str> =
        TOOLS.iter().filter(|(program, _)| !Path::new(program).exists()).map(|(_, package)| *package).collect();
    let mut obstacles =
        Vec::from_iter((!packages.is_empty()).then(|| format!("lacks packages: apt install {}", packages.join(" "))));
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let modules = std::fs::read_to_string(format!("/lib/modules/{release}/modules.dep")).unwrap_or_default();
    for module in ["drbd", "wireguard"] {
        if !Path::new("/sys/module").join(module).exists() && !modules.contains(&format!("/{module}.ko")) {
            obstacles.push(format!("has no kernel module {module}: boot Debian's kernel"));
        }
    }
    if std::fs::read_to_string(helper::STATES).is_ok_and(|text| !text.starts_with("version: 8.4.")) {
        obstacles.push("has another version of DRBD than 8.4: use the module of Debian's kernel".to_owned());
    }
    let mut free_bytes = ByteSize(0);
    match api.fresh_pool(&request.pool).await {
        Ok(pool) => free_bytes.0 = ready_scan(&pool.status).map_or(0, |scan| scan.stats.free_bytes),
        Err(failure) => obstacles.push(format!("cannot store it: {}", failure.message)),
    }
    let used = |place: &String| {
        let (pool, volume) = place.split_once('/')?;
        let pool = api.look(|view| view.pools.get(&pool.parse().ok()?).cloned())?;
        let is_its = |name: &str| {
            PoolFile::of_volume(name).is_some_and(|file| file.volume_name().is_some_and(|its| its.as_str() == volume))
        };
        let files = pool.status.files();
        let own = files.iter().filter(|info| info.file.kind == Kind::Volume && is_its(&info.file.name));
        let image = |info: &acp_wire_api::worker::FileInfo| {
            files.iter().find(|below| below.file.kind == Kind::Image && Some(&below.file) == info.backing.as_ref())
        };
        Some(own.flat_map(|info| [Some(info), image(info)]).flatten().map(|info| info.allocated_bytes.0).sum::<u64>())
    };
    Ok(CheckMirrorReply { obstacles, free_bytes, used_bytes: ByteSize(request.volumes.iter().filter_map(used).sum()) })
}
