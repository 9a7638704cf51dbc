//! Fake of `acp.storage`: volumes are names in a set.

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_io_daemon::Router;
use acp_wire_api::{
    Empty,
    jobs::StartedJob,
    storage::{
        CopyLayers, CreateVolume, DeleteSnapshot, DeleteVolume, EndMerge, ExpandVolume, FetchImage, FindMerge,
        FindMergeReply, FreezeVolume, FrozenLayer, KeepLayer, Layer, ListLayers, ListLayersReply, Merge, OpenImage,
        OpenShare, OpenVolume, OpenVolumeReply, ReadFirmware, ReadFirmwareReply, VolumeReply,
    },
    worker::CopyReply,
};
use acp_wire_model::{Kind, image::DiskFormat, share::OpenedShare, snapshot::Label};
use serde_json::json;

use super::World;

impl World {
    /// Returns `POOL/VOLUME` with the name of the pool. The hypervisor refers to pools by their IDs.
    fn volume(&self, pool: &Name, volume: &Name) -> String {
        format!("{}/{volume}", self.cluster.object(Kind::Pool, pool.as_str()).name)
    }

    /// Records the snapshot that a layer is labelled with.
    fn note_label(&self, label: Option<&Label>) {
        let snapshot = label.and_then(|label| Some((label.system, label.snapshot.as_ref()?.to_string())));
        self.change(|state| state.snapshots.extend(snapshot));
    }
}

pub(crate) fn router(world: &World) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(world);
    routes.once::<CreateVolume, _>(|world, call| async move {
        let name = world.volume(&call.request.pool, &call.request.volume);
        world.called::<CreateVolume>(&name).await?;
        world.change(|state| {
            state.owners.insert(name.clone(), call.request.system);
            state.volumes.insert(name)
        });
        let size_bytes = call.request.size_bytes.unwrap_or(ByteSize(0));
        Ok(VolumeReply { format: DiskFormat::Qcow2, size_bytes })
    });
    routes.once::<ExpandVolume, _>(|world, call| async move {
        let name = world.volume(&call.request.pool, &call.request.volume);
        world.called::<ExpandVolume>(&name).await?;
        Ok(VolumeReply { format: DiskFormat::Qcow2, size_bytes: call.request.size_bytes })
    });
    router.once::<FetchImage, _, _>(|_call| std::future::ready(Ok(StartedJob::default())));
    let mut routes = router.with(world);
    routes.once::<DeleteVolume, _>(|world, call| async move {
        let name = world.volume(&call.request.pool, &call.request.volume);
        world.called::<DeleteVolume>(&name).await?;
        let was_there = match call.request.only_check {
            true => world.lock().volumes.contains(&name),
            false => world.change(|state| state.volumes.remove(&name)),
        };
        if was_there || call.request.if_exists { Ok(Empty {}) } else { Err(Failure::not_found("no such volume")) }
    });
    routes.once_fds::<FreezeVolume, _>(|world, call| async move {
        let back = call.request.revert_to.map(|snapshot| format!(" to {snapshot}")).unwrap_or_default();
        world.change(|state| state.frozen_with.extend(call.request.label.clone()));
        world.called::<FreezeVolume>(&(world.volume(&call.request.pool, &call.request.volume) + &back)).await?;
        world.note_label(call.request.label.as_ref());
        // Running guests get the new top layer and the previous one.
        let open = || std::fs::File::open("/dev/null").expect("it is always there").into();
        let mut fds = if call.request.is_running { vec![open(), open()] } else { Vec::new() };
        fds.extend(call.request.memory_bytes.map(|_bytes| tempfile::tempfile().expect("a temporary file").into()));
        Ok((OpenVolumeReply { bases: Vec::new(), layers: Vec::new() }, fds))
    });
    routes.once::<KeepLayer, _>(|world, call| async move {
        let label = call
            .request
            .label
            .as_ref()
            .map_or("nobody", |label| if label.started_ms.is_some() { "begun" } else { "whole" });
        world.called::<KeepLayer>(&format!("{} {label}", call.request.volume)).await?;
        world.note_label(call.request.label.as_ref());
        Ok(Empty {})
    });
    routes.stream::<CopyLayers, _>(|world, call, _sink| async move {
        let name = world.volume(&call.request.to, &call.request.volume);
        world.called::<CopyLayers>(&name).await?;
        world.change(|state| {
            state.owners.insert(name.clone(), Some(call.request.owner.system));
            state.volumes.insert(name)
        });
        let copy = json!({
            "file": { "kind": "volume", "name": call.request.volume }, "format": "qcow2",
            "virtual_size_bytes": 0, "allocated_bytes": 0, "file_bytes": 0,
        });
        Ok(CopyReply { percent: 100, done: Some(serde_json::from_value(copy).expect("a file")) })
    });
    routes.once_fds::<OpenShare, _>(|_world, _call| {
        let directory = std::fs::File::open("/dev/null").expect("it is always there").into();
        std::future::ready(Ok((OpenedShare::default(), vec![directory])))
    });
    routes.once::<ListLayers, _>(|world, _call| {
        // Another node has taken this snapshot, so only a new scan of the pool finds it.
        let (volume, label) = ("demo-root".parse().expect("a name"), Label::for_test("elsewhere"));
        let layer = FrozenLayer { depth: None, pool: Uid::from_u128(1), volume, size_bytes: ByteSize::mib(1), label };
        let layers = [vec![layer], world.lock().layers.clone()].concat();
        std::future::ready(Ok(ListLayersReply { layers }))
    });
    routes.once::<ReadFirmware, _>(|world, _call| {
        std::future::ready(Ok(ReadFirmwareReply { firmware: world.lock().firmware.clone() }))
    });
    routes.once::<DeleteSnapshot, _>(|world, _call| async move {
        world.called::<DeleteSnapshot>("").await.map(|()| Empty {})
    });
    routes.once_fds::<FindMerge, _>(|w, _call| {
        // Each snapshot adds a layer to the two initial ones. The lowest two can be merged, once.
        let files = 2 + u32::try_from(w.count("SwitchDisks")).expect("few");
        let (upper, lower) = ("demo-root@00000002".to_owned(), "demo-root@00000001".to_owned());
        let merge = Merge { files, at: files - 1, backing: "demo-root@00000002.qcow2".to_owned(), upper, lower };
        let merge = (!w.was_called("EndMerge")).then_some(merge);
        // A merge writes to the lower layer, and to the header of the layer above both, unless that is the top.
        let written = if merge.is_none() { 0 } else { 1 + usize::from(files > 3) };
        let fds = (0..written).map(|_| std::fs::File::open("/dev/null").expect("it is always there").into()).collect();
        std::future::ready(Ok((FindMergeReply { merge }, fds)))
    });
    routes.once::<EndMerge, _>(|world, _call| async move { world.called::<EndMerge>("").await.map(|()| Empty {}) });
    router.once_fds::<OpenImage, _, _>(|_call| {
        let image = std::fs::File::open("/dev/null").expect("it is always there").into();
        std::future::ready(Ok((OpenVolumeReply { bases: Vec::new(), layers: Vec::new() }, vec![image])))
    });
    let mut routes = router.with(world);
    routes.once_fds::<OpenVolume, _>(|world, call| async move {
        let name = world.volume(&call.request.pool, &call.request.volume);
        world.called::<OpenVolume>(&name).await?;
        if !world.lock().volumes.contains(&name) {
            return Err(Failure::not_found(format!("there is no volume {name}")));
        }
        if let Some(owner) = call.request.created_for {
            let is_own = world.lock().owners.get(&name) == Some(&Some(owner.system));
            let taken = || Failure::new(Code::AlreadyExists, format!("volume {name} exists already"));
            return if is_own {
                Ok((OpenVolumeReply { bases: Vec::new(), layers: Vec::new() }, Vec::new()))
            } else {
                Err(taken())
            };
        }
        if let Some(owner) = call.request.owner {
            world.change(|state| state.owners.insert(name, Some(owner.system)));
        }
        let open = || std::fs::File::open("/dev/null").expect("it is always there").into();
        if world.lock().has_raw_volumes {
            let layers = vec![Layer { format: DiskFormat::Raw, writable: true, label: None }];
            return Ok((OpenVolumeReply { bases: Vec::new(), layers }, vec![open()]));
        }
        let layer = |writable| Layer { format: DiskFormat::Qcow2, writable, label: None };
        Ok((OpenVolumeReply { bases: Vec::new(), layers: vec![layer(true), layer(false)] }, vec![open(), open()]))
    });
    router
}
