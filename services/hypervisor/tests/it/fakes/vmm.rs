//! Fake of `acp.vmm`: one server per system. The status of a machine survives its server, because a real QEMU keeps
//! running without its monitor.

use std::path::Path;

use acp_base::Failure;
use acp_io_daemon::{Context, Router, Sink};
use acp_wire_api::{
    Empty,
    vmm::{
        Apply, ExtendLease, GetProgress, Hardware, Inspect, MachineState, MachineStatus, Migrate, Pause, Powerdown,
        Quiesce, Quit, Reset, Resume, SwitchDisks, SwitchDisksReply, Watch,
    },
};
use acp_wire_model::snapshot::Consistency;
use tokio::sync::watch;

use super::World;

fn status(state: MachineState, guest_shutdown: bool) -> MachineStatus {
    MachineStatus {
        state,
        run_state: String::new(),
        guest_shutdown,
        is_reset: false,
        is_looping: false,
        is_healthy: None,
        phase: None,
        ungrown_disks: Vec::new(),
        restarts: 0,
        watchdog_resets: 0,
        reason: String::new(),
        console_readers: 0,
    }
}

/// Sets the state of a machine.
pub(crate) fn set(world: &World, instance: &str, state: MachineState, by_guest: bool) {
    let mut guard = world.lock();
    let machine = guard
        .machines
        .entry(instance.to_owned())
        .or_insert_with(|| watch::Sender::new(status(MachineState::Connecting, false)));
    machine.send_replace(status(state, by_guest));
}

/// Reports that QEMU has ended because of a reset.
pub(crate) fn set_reset(world: &World, instance: &str) {
    let gone = MachineStatus { is_reset: true, ..status(MachineState::Gone, true) };
    world.lock().machines[instance].send_replace(gone);
}

/// Starts a fake machine monitor.
pub(crate) fn serve(world: &World, directory: &Path, instance: &str) {
    let mut context = Context::for_test("vmm", directory, Vec::new());
    context.instance = Some(instance.to_owned());
    world
        .lock()
        .machines
        .entry(instance.to_owned())
        .or_insert_with(|| watch::Sender::new(status(MachineState::Connecting, false)));
    context.serve(router(world, instance)).expect("a free socket");
    let key: &'static str = Box::leak(format!("vmm@{instance}").into_boxed_str());
    world.contexts.lock().insert(key, context);
}

/// Stops a machine monitor and forgets its machine.
pub(crate) fn stop(world: &World, instance: &str) {
    let key = format!("vmm@{instance}");
    let context = world.contexts.lock().remove(key.as_str());
    if let Some(context) = context {
        context.drain.cancel();
    }
    world.lock().machines.remove(instance);
}

fn router(world: &World, instance: &str) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(&(world.clone(), instance.to_owned()));
    routes.stream::<Watch, _>(|(w, i), _call, sink| follow(w, i, sink));
    routes.once::<Resume, _>(|(world, instance), _call| async move {
        world.called::<Resume>("").await?;
        set(&world, &instance, MachineState::Running, false);
        Ok(status(MachineState::Running, false))
    });
    routes.once::<Pause, _>(|(world, instance), _call| async move {
        world.called::<Pause>("").await?;
        set(&world, &instance, MachineState::Paused, false);
        Ok(status(MachineState::Paused, false))
    });
    routes.stream::<Quiesce, _>(|(w, i), _call, sink| quiesce(w, i, sink));
    routes.once::<Quit, _>(|(world, instance), _call| async move {
        world.called::<Quit>("").await?;
        world.end_qemu(&instance, Some(0), None, false);
        Ok(Empty {})
    });
    routes.once::<ExtendLease, _>(|(world, instance), call| async move {
        world.called::<ExtendLease>("").await?;
        world.change(|state| state.extended.push(call.request));
        let machine = world.lock().machines.get(&instance).map(|machine| machine.borrow().clone());
        machine.ok_or_else(|| Failure::unavailable("no such machine"))
    });
    routes.once::<Powerdown, _>(|(w, i), _call| powerdown(w, i));
    routes.once::<Inspect, _>(|(w, i), _call| {
        let is_paused = w.lock().machines.get(&i).is_some_and(|it| it.borrow().state != MachineState::Running);
        let hardware = w.lock().hardware.get(&i).map(|hardware| Hardware { is_paused, ..hardware.seen.clone() });
        std::future::ready(hardware.ok_or_else(|| Failure::unavailable("no such machine")))
    });
    routes.once::<GetProgress, _>(|(w, i), _call| {
        let progress = w.lock().hardware.get(&i).map(|hardware| hardware.progress.clone());
        std::future::ready(progress.ok_or_else(|| Failure::unavailable("no such machine")))
    });
    routes.once::<Apply, _>(|(world, instance), call| async move {
        let taken = call.request.steps.iter().filter(|step| step.takes_fd).count();
        assert_eq!(taken, call.fds.len(), "every descriptor has its step");
        for step in call.request.steps {
            world.called::<Apply>(&step.command.execute).await?;
            world.lock().hardware.get_mut(&instance).expect("it was spawned").carry_out(&step.command);
        }
        Ok(Empty {})
    });
    routes.once_fds::<Migrate, _>(|(world, instance), call| async move {
        world.called::<Migrate>("").await?;
        "pre-switchover"
            .clone_into(&mut world.lock().hardware.get_mut(&instance).expect("it was spawned").progress.migration);
        let socket = |_channel| std::os::unix::net::UnixStream::pair().expect("a pair").0.into();
        Ok((Empty {}, (0..=call.request.channels + u8::from(!call.request.is_incoming)).map(socket).collect()))
    });
    routes.once::<SwitchDisks, _>(|(world, instance), call| async move {
        world.called::<SwitchDisks>("").await?;
        for step in call.request.disks {
            world.lock().hardware.get_mut(&instance).expect("it was spawned").carry_out(&step.command);
        }
        Ok(SwitchDisksReply { consistency: Consistency::Crash })
    });
    let mut routes = router.with(world);
    routes.once::<Reset, _>(|w, _call| press::<Reset>(w));
    router
}

/// Pauses the guest until the caller ends the call.
async fn quiesce(world: World, instance: String, sink: Sink<Quiesce>) -> Result<Empty, Failure> {
    struct PauseGuard(World, String);
    impl Drop for PauseGuard {
        fn drop(&mut self) {
            set(&self.0, &self.1, MachineState::Running, false);
        }
    }
    world.called::<Quiesce>("").await?;
    set(&world, &instance, MachineState::Paused, false);
    let _paused = PauseGuard(world, instance);
    sink.send(Empty {}).await?;
    std::future::pending().await
}

/// Ends QEMU if guests react to a powerdown. A paused one never does.
async fn powerdown(world: World, instance: String) -> Result<Empty, Failure> {
    world.called::<Powerdown>(&instance).await?;
    let is_paused = world.lock().machines.get(&instance).is_some_and(|it| it.borrow().state == MachineState::Paused);
    if world.lock().guests_listen && !is_paused {
        world.end_qemu(&instance, Some(0), None, true);
    }
    Ok(Empty {})
}

async fn press<M: acp_wire_api::Method>(world: World) -> Result<Empty, Failure> {
    world.called::<M>("").await?;
    Ok(Empty {})
}

async fn follow(world: World, instance: String, sink: Sink<Watch>) -> Result<MachineStatus, Failure> {
    let gone = || Failure::unavailable("no such machine");
    let mut machine = world.lock().machines.get(&instance).map(watch::Sender::subscribe).ok_or_else(gone)?;
    loop {
        let status = machine.borrow_and_update().clone();
        sink.send(status).await?;
        machine.changed().await.map_err(|_gone| gone())?;
    }
}
