//! QEMU and the machine monitor as units of the fake framework.

use std::{os::unix::net::UnixListener, path::Path};

use acp_dev_fakes::FrameworkStandIn;
use acp_wire_api::vmm::MachineState;
use acp_wire_model::unit::{UnitExit, UnitState, UnitStats};

use super::{World, hardware, vmm};

/// Starts the framework. For a unit of the template `vmm`, it starts a fake machine monitor.
pub(super) fn start(world: &World, directory: &Path) -> FrameworkStandIn {
    let (own, run) = (world.clone(), directory.to_owned());
    let framework = FrameworkStandIn::start(directory, move |request| {
        if request.template == "vmm" {
            vmm::serve(&own, &run, &request.instance);
        } else if request.template == "share" {
            serve_share(&own, &run, &request.instance);
        } else {
            vmm::set(&own, &request.instance, MachineState::Prelaunch, false);
            own.lock().hardware.insert(request.instance.clone(), hardware::of(&request.arguments));
        }
        own.change(|state| state.spawned.push(request.clone()));
        None
    });
    let stats = UnitStats { cpu_ms: 10, memory_bytes: 20, log_bytes: 30, ..UnitStats::default() };
    framework.adjust(move |unit| (unit.status.pid, unit.status.since_ms, unit.stats) = (Some(4711), 1, stats.clone()));
    let world = world.clone();
    framework.intercept(move |label| intercept(world.clone(), label));
    framework
}

/// Listens at the socket of a share's server.
fn serve_share(world: &World, directory: &Path, instance: &str) {
    let socket = directory.join(format!("share/{instance}.sock"));
    // An earlier run may have left its socket.
    drop(std::fs::remove_file(&socket));
    world.lock().share_servers.push(UnixListener::bind(socket).expect("a free socket"));
}

/// Records a call, and ends the machine or the monitor of a unit that is removed.
async fn intercept(world: World, label: String) -> Result<(), acp_base::Failure> {
    world.clone().record(label.clone()).await?;
    if let Some(instance) = label.strip_prefix("RemoveUnit vmm@") {
        vmm::stop(&world, instance);
    }
    if let Some(instance) = label.strip_prefix("RemoveUnit qemu@").filter(|it| world.lock().machines.contains_key(*it))
    {
        vmm::set(&world, instance, MachineState::Gone, false);
    }
    Ok(())
}

impl World {
    pub(crate) fn framework(&self) -> &FrameworkStandIn {
        self.framework.get().expect("it was started")
    }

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
        self.framework().change(&format!("qemu@{instance}"), |unit| {
            unit.status.state = UnitState::Failed;
            unit.status.pid = None;
            unit.status.exit = Some(UnitExit { status, signal, out_of_memory: false, lost: false });
        });
    }
}
