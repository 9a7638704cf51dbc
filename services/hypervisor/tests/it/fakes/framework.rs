//! Fake of `acp.framework`: units are entries in a table. For a unit of the template `vmm`, it starts a fake machine
//! monitor.

use std::path::{Path, PathBuf};

use acp_base::Failure;
use acp_io_daemon::{Router, Sink, new_uid};
use acp_wire_api::{
    Empty,
    framework::{
        EraseUnit, GetHost, GetUnit, Host, ListUnits, ListUnitsReply, RemoveUnit, RemoveUnitReply, SpawnUnit,
        SpawnUnitRequest, Unit, UnitReply, WatchUnits, WatchUnitsReply,
    },
    vmm::MachineState,
};
use acp_wire_model::unit::{UnitExit, UnitState, UnitStats, UnitStatus};

use super::{World, hardware, vmm};

pub(crate) fn router(world: &World, directory: &Path) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(&(world.clone(), directory.to_owned()));
    routes.once_fds::<SpawnUnit, _>(|(world, directory), call| async move {
        assert_eq!(call.request.fds.len(), call.fds.len(), "every descriptor has a name");
        spawn(world, directory, call.request).await.map(|reply| (reply, Vec::new()))
    });
    let mut routes = router.with(world);
    routes.once::<RemoveUnit, _>(|w, call| remove(w, call.request.name));
    routes.once::<EraseUnit, _>(|world, call| async move {
        world.called::<EraseUnit>(&call.request.name).await.map(|()| Empty {})
    });
    routes.once::<GetUnit, _>(|w, call| {
        let unit = w.lock().units.get(&call.request.name).cloned();
        std::future::ready(unit.map(|unit| UnitReply { unit }).ok_or_else(|| Failure::not_found("no such unit")))
    });
    routes.once::<ListUnits, _>(|w, _call| {
        std::future::ready(Ok(ListUnitsReply { units: w.lock().units.values().cloned().collect() }))
    });
    router.once::<GetHost, _, _>(move |_call| {
        std::future::ready(Ok(Host {
            cgroups: "v2".to_owned(),
            controllers: Vec::new(),
            boot_id: "b".to_owned(),
            node: "test".to_owned(),
        }))
    });
    let mut routes = router.with(world);
    routes.stream::<WatchUnits, _>(|w, _call, sink| watch(w, sink));
    router
}

async fn spawn(world: World, directory: PathBuf, request: SpawnUnitRequest) -> Result<UnitReply, Failure> {
    world.called::<SpawnUnit>(&request.template).await?;
    let name = format!("{}@{}", request.template, request.instance);
    let running = world.lock().units.get(&name).filter(|unit| unit.status.state == UnitState::Ready).cloned();
    if let Some(unit) = running {
        return Ok(UnitReply { unit });
    }
    let unit = unit(&name, &request.template);
    let instance = request.instance.clone();
    if request.template == "vmm" {
        vmm::serve(&world, &directory, &instance);
    } else {
        vmm::set(&world, &instance, MachineState::Prelaunch, false);
        let hardware = hardware::of(&request.arguments);
        world.lock().hardware.insert(instance.clone(), hardware);
    }
    world.change(|state| {
        state.spawned.push(request);
        state.units.insert(name, unit.clone());
    });
    Ok(UnitReply { unit })
}

fn unit(name: &str, template: &str) -> Unit {
    let status = UnitStatus {
        state: UnitState::Ready,
        reason: String::new(),
        template: template.to_owned(),
        pid: Some(4711),
        uid: 0,
        restarts: 0,
        exit: None,
        since_ms: 1,
    };
    Unit {
        name: name.to_owned(),
        uid: new_uid(),
        status,
        stats: UnitStats { cpu_ms: 10, memory_bytes: 20, log_bytes: 30, ..UnitStats::default() },
    }
}

async fn remove(world: World, name: String) -> Result<RemoveUnitReply, Failure> {
    world.called::<RemoveUnit>(&name).await?;
    if let Some(instance) = name.strip_prefix("vmm@") {
        vmm::stop(&world, instance);
    }
    if let Some(instance) = name.strip_prefix("qemu@").filter(|instance| world.lock().machines.contains_key(*instance))
    {
        vmm::set(&world, instance, MachineState::Gone, false);
    }
    Ok(RemoveUnitReply { unit: world.change(|state| state.units.remove(&name)) })
}

async fn watch(world: World, sink: Sink<WatchUnits>) -> Result<WatchUnitsReply, Failure> {
    world.called::<WatchUnits>("").await?;
    let mut changes = world.changed.subscribe();
    let mut told = None::<std::collections::BTreeMap<String, Unit>>;
    let mut was_ending = false;
    loop {
        changes.mark_unchanged();
        let (now, ending) = {
            let state = world.lock();
            (state.units.clone(), state.is_ending)
        };
        let before = told.clone().unwrap_or_default();
        let units: Vec<Unit> =
            now.iter().filter(|(name, unit)| before.get(*name) != Some(unit)).map(|(_, unit)| unit.clone()).collect();
        let gone: Vec<String> = before.keys().filter(|name| !now.contains_key(*name)).cloned().collect();
        if told.is_none() || !units.is_empty() || !gone.is_empty() || ending != was_ending {
            sink.send(WatchUnitsReply { units, gone, ending }).await?;
        }
        was_ending = ending;
        told = Some(now);
        changes.changed().await.map_err(|_gone| Failure::unavailable("the world is gone"))?;
    }
}

impl World {
    /// Resets a guest. This ends QEMU if it was configured so.
    pub(crate) fn reset_guest(&self, instance: &str) {
        assert!(self.lock().hardware[instance].ends_at_reset, "nothing waits for a reset");
        vmm::set_reset(self, instance);
        self.end_unit(instance, Some(0), None);
    }

    /// Stops a system's machine monitor without restarting it.
    pub(crate) fn end_monitor(&self, instance: &str) {
        vmm::stop(self, instance);
    }

    /// Ends a system's QEMU with this exit status or signal. `by_guest`: the guest has powered off.
    pub(crate) fn end_qemu(&self, instance: &str, status: Option<i32>, signal: Option<i32>, by_guest: bool) {
        vmm::set(self, instance, MachineState::Gone, by_guest);
        self.end_unit(instance, status, signal);
    }

    fn end_unit(&self, instance: &str, status: Option<i32>, signal: Option<i32>) {
        self.change(|state| {
            let unit = state.units.get_mut(&format!("qemu@{instance}")).expect("QEMU was spawned");
            unit.status.state = UnitState::Failed;
            unit.status.pid = None;
            unit.status.exit = Some(UnitExit { status, signal, out_of_memory: false, lost: false });
        });
    }
}
