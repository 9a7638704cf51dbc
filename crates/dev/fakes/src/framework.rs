//! Fake framework: its units are entries in a table, or daemons inside the test's process.

use std::{collections::BTreeMap, fmt, path::Path, sync::Arc};

use acp_base::{Code, Failure, Mutex};
use acp_io_daemon::{Context, Router, Sink, new_uid, wall_now};
use acp_wire_api::{
    Empty,
    framework::{
        DelayShutdown, EraseUnit, GetHost, GetUnit, Host, ListUnits, ListUnitsReply, RemoveUnit, RemoveUnitReply,
        SetCpuLimits, SetMemoryLimit, SignalUnit, SpawnUnit, SpawnUnitRequest, Unit, UnitReply, WatchUnits,
        WatchUnitsReply,
    },
};
use acp_wire_model::unit::{UnitState, UnitStats, UnitStatus};
use tokio::sync::watch;

use crate::{hook::Hook, stop};

/// Changes the state of a unit.
type Adjustment = dyn Fn(&mut Unit) + Send;

/// Starts the daemon of a unit, if the unit has one.
type Start = dyn Fn(&SpawnUnitRequest) -> Option<Context> + Send + Sync;

/// Framework of a node. It is cheap to clone.
#[derive(Clone)]
pub struct FrameworkStandIn {
    units: Arc<Mutex<BTreeMap<String, UnitEntry>>>,
    start: Arc<Start>,
    adjustment: Arc<Mutex<Option<Box<Adjustment>>>>,
    /// Whether the node is shutting down. Also notified after each change of a unit.
    is_ending: watch::Sender<bool>,
    hook: Hook,
    context: Context,
}

struct UnitEntry {
    request: SpawnUnitRequest,
    unit: Unit,
    daemon: Option<Context>,
    signals: Vec<String>,
}

impl fmt::Debug for FrameworkStandIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameworkStandIn").field("units", &self.units()).finish_non_exhaustive()
    }
}

impl FrameworkStandIn {
    /// Starts the framework. `start` starts the daemons of its units.
    ///
    /// # Panics
    /// If its socket cannot be created.
    pub fn start(
        directory: &Path,
        start: impl Fn(&SpawnUnitRequest) -> Option<Context> + Send + Sync + 'static,
    ) -> Self {
        // The hypervisor may call all methods of this fake.
        let context = Context::for_test("framework", directory, Vec::new());
        let (units, adjustment, is_ending, hook) = Default::default();
        let framework = Self { units, start: Arc::new(start), adjustment, is_ending, hook, context };
        framework.context.serve(framework.router()).expect("a free socket");
        framework
    }

    /// Stops the framework and the daemons of its units.
    pub async fn stop(&self) {
        let units = std::mem::take(&mut *self.units.lock());
        for context in units.values().filter_map(|entry| entry.daemon.as_ref()).chain([&self.context]) {
            stop(context).await;
        }
    }

    /// Returns the daemon of a unit.
    pub fn daemon(&self, unit: &str) -> Option<Context> {
        self.units.lock().get(unit)?.daemon.clone()
    }

    /// Returns the names of all units, each with the signals that it has received.
    pub fn units(&self) -> BTreeMap<String, Vec<String>> {
        self.units.lock().iter().map(|(name, entry)| (name.clone(), entry.signals.clone())).collect()
    }

    /// Returns a unit and the request that has created it.
    pub fn unit(&self, name: &str) -> Option<(Unit, SpawnUnitRequest)> {
        self.units.lock().get(name).map(|entry| (entry.unit.clone(), entry.request.clone()))
    }

    /// Changes the state of a unit.
    ///
    /// # Panics
    /// If it does not exist.
    pub fn change(&self, name: &str, change: impl FnOnce(&mut Unit)) {
        change(&mut self.units.lock().get_mut(name).expect("it was spawned").unit);
        self.notify();
    }

    /// Changes the state of all units, and of each new unit from now on.
    pub fn adjust(&self, adjustment: impl Fn(&mut Unit) + Send + 'static) {
        self.units.lock().values_mut().for_each(|entry| adjustment(&mut entry.unit));
        *self.adjustment.lock() = Some(Box::new(adjustment));
        self.notify();
    }

    /// Removes a unit and stops its daemon.
    pub fn remove(&self, name: &str) -> Option<Unit> {
        let entry = self.units.lock().remove(name)?;
        entry.daemon.inspect(|daemon| daemon.drain.cancel());
        self.notify();
        Some(entry.unit)
    }

    /// Tells the watches whether the node is shutting down.
    pub fn set_ending(&self, is_ending: bool) {
        self.is_ending.send_replace(is_ending);
    }

    /// Runs `hook` before units are spawned, removed, erased or watched, with a label such as `SpawnUnit qemu` or
    /// `RemoveUnit qemu@1`. If the hook fails, the call fails.
    pub fn intercept<F>(&self, hook: impl Fn(String) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.hook.set(hook);
    }

    fn notify(&self) {
        self.is_ending.send_modify(|_unchanged| {});
    }

    fn list(&self) -> Vec<Unit> {
        self.units.lock().values().map(|entry| entry.unit.clone()).collect()
    }

    fn router(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once_fds::<SpawnUnit, _>(|own, call| async move {
            assert_eq!(call.request.fds.len(), call.fds.len(), "every descriptor has a name");
            own.hook.run::<SpawnUnit>(&call.request.template).await?;
            Ok((own.spawn(call.request)?, Vec::new()))
        });
        routes.once::<RemoveUnit, _>(|own, call| async move {
            own.hook.run::<RemoveUnit>(&call.request.name).await?;
            Ok(RemoveUnitReply { unit: own.remove(&call.request.name) })
        });
        routes.once::<EraseUnit, _>(|own, call| async move {
            own.hook.run::<EraseUnit>(&call.request.name).await.map(|()| Empty {})
        });
        routes.once::<SignalUnit, _>(|own, call| {
            let mut units = own.units.lock();
            let unit = units.get_mut(&call.request.name).ok_or_else(unknown);
            std::future::ready(unit.map(|entry| entry.signals.push(call.request.signal)).map(|()| Empty {}))
        });
        routes.once::<SetCpuLimits, _>(|_own, _call| std::future::ready(Ok(Empty {})));
        routes.once::<SetMemoryLimit, _>(|own, call| async move {
            own.hook.run::<SetMemoryLimit>(&call.request.memory_bytes.to_string()).await.map(|()| Empty {})
        });
        routes.once::<DelayShutdown, _>(|own, _call| async move {
            own.hook.run::<DelayShutdown>("").await.map(|()| Empty {})
        });
        routes.once::<GetUnit, _>(|own, call| {
            let unit = own.units.lock().get(&call.request.name).map(|entry| entry.unit.clone());
            std::future::ready(unit.map(|unit| UnitReply { unit }).ok_or_else(unknown))
        });
        routes.once::<ListUnits, _>(|own, _call| std::future::ready(Ok(ListUnitsReply { units: own.list() })));
        routes.stream::<WatchUnits, _>(|own, _call, sink| own.watch(sink));
        routes.once::<GetHost, _>(|_own, _call| {
            let (cgroups, boot_id, node) = ("v2".to_owned(), "b".to_owned(), "test".to_owned());
            std::future::ready(Ok(Host { cgroups, controllers: Vec::new(), boot_id, node }))
        });
        router
    }

    /// Sends all units, then each change.
    async fn watch(self, sink: Sink<WatchUnits>) -> Result<WatchUnitsReply, Failure> {
        self.hook.run::<WatchUnits>("").await?;
        let (mut changes, mut before) = (self.is_ending.subscribe(), Vec::<Unit>::new());
        loop {
            let (is_stopping, now) = (*changes.borrow_and_update(), self.list());
            let units = now.iter().filter(|unit| !before.contains(unit)).cloned().collect();
            let gone = before.into_iter().map(|unit| unit.name).filter(|name| now.iter().all(|it| it.name != *name));
            let reply = WatchUnitsReply { units, removed: gone.collect(), is_stopping };
            sink.send(reply).await?;
            before = now;
            changes.changed().await.map_err(|_ended| Failure::unavailable("the test is over"))?;
        }
    }

    fn spawn(&self, request: SpawnUnitRequest) -> Result<UnitReply, Failure> {
        let name = format!("{}@{}", request.template, request.instance);
        if let Some((unit, first)) = self.unit(&name).filter(|(unit, _)| unit.status.state != UnitState::Failed) {
            let text = format!("{name} is running with other parameters");
            return if first == request {
                Ok(UnitReply { unit })
            } else {
                Err(Failure::new(Code::AlreadyExists, text))
            };
        }
        let status = UnitStatus {
            state: UnitState::Ready,
            reason: String::new(),
            template: request.template.clone(),
            pid: Some(std::process::id()),
            uid: 0,
            restarts: 0,
            exit: None,
            since_ms: wall_now().0,
        };
        let mut unit = Unit { name: name.clone(), uid: new_uid(), status, stats: UnitStats::default() };
        self.adjustment.lock().iter().for_each(|adjustment| adjustment(&mut unit));
        let daemon = (self.start)(&request);
        self.units.lock().insert(name, UnitEntry { request, unit: unit.clone(), daemon, signals: Vec::new() });
        self.notify();
        Ok(UnitReply { unit })
    }
}

fn unknown() -> Failure {
    Failure::not_found("there is no such unit")
}
