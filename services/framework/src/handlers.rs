//! Handlers of the interface `acp.framework`.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Change, Code, Failure};
use acp_io_daemon::{Call, Router, Sink};
use acp_io_supervised_process::guard;
use acp_wire_api::{
    Empty,
    framework::{
        BeginInstall, BootId, CreateDirectory, DelayShutdown, EraseUnit, FetchPackages, GetBootId, GetHost, GetInstall,
        GetUnit, ListReplaced, ListReplacedReply, ListUnits, ListUnitsReply, OpenOutput, PowerOffHost, PrepareRootKey,
        ReadHostReport, ReadLog, ReadLogReply, RebootHost, RemoveUnit, RemoveUnitReply, RestartFramework, RestartUnit,
        RootKeyReply, SetCpuLimits, SetMemoryLimit, SignalUnit, SpawnUnit, StartUnit, StopUnit, Unit, UnitReply,
        WatchUnits, WatchUnitsReply,
    },
};
use rustix::process::{Signal, kill_process};
use tokio::sync::oneshot;

use crate::{
    catalog::{OWN_GROUP, UnitName},
    commands::{Command, parse_signal},
    data_directory, host_program,
    logs::LogReader,
    packages::Packages,
    prepare, replaced,
    service::Handle,
    unit::ReplySender,
};

/// Maximum number of log lines per call, as defined by the interface.
const LINES_MAX: u32 = 10_000;

/// Maximum size of log lines in one reply, in bytes. It is below every client's limit for a message.
const REPLY_BYTES_MAX: usize = 256 << 10;

/// Interval at which a followed log is checked. For a person, this is immediate.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// Registers all methods.
pub(crate) fn router(handle: &Handle, state_root: std::path::PathBuf) -> Router {
    let mut router = Router::new();
    router.once::<PrepareRootKey, _, _>(move |_call| {
        std::future::ready(crate::root_key::prepare(&state_root).map(|hash| RootKeyReply { hash }))
    });
    let mut routes = router.with(handle);
    routes.once::<ListUnits, _>(|own, _call| {
        let units = own.snapshot.borrow().to_vec();
        std::future::ready(Ok(ListUnitsReply { units }))
    });
    routes.once::<GetUnit, _>(|own, call| {
        std::future::ready(own.unit(&call.request.name).map(|unit| UnitReply { unit }))
    });
    routes.stream::<WatchUnits, _>(|own, call, sink| own.watch(call, sink));
    routes.once::<StartUnit, _>(|own, call| own.order(call.request.name, Command::Start));
    routes.once::<StopUnit, _>(|own, call| own.order(call.request.name, Command::Stop));
    routes.once::<RestartUnit, _>(|own, call| own.order(call.request.name, Command::Restart));
    routes.once::<SpawnUnit, _>(|own, call| own.spawn(call));
    routes.once::<RemoveUnit, _>(|own, call| own.remove(call));
    routes.once::<EraseUnit, _>(|own, call| own.erase(call));
    routes.once::<CreateDirectory, _>(|_own, call| async move {
        let create =
            move || data_directory::create(call.request.path.as_ref(), &data_directory::PLACES, call.caller.uid);
        let created =
            tokio::task::spawn_blocking(create).await.map_err(|error| Failure::internal(error.to_string()))?;
        created.map(|()| Empty {})
    });
    routes.once::<SignalUnit, _>(|own, call| own.signal(call));
    routes.once::<SetCpuLimits, _>(|own, call| own.set_cpu_limits(call));
    routes.once::<SetMemoryLimit, _>(|own, call| async move {
        own.ask(|answer| Command::SetMemoryLimit(call.request, call.caller, answer)).await.map(|_none| Empty {})
    });
    routes.once::<DelayShutdown, _>(|own, _call| {
        crate::shutdown_grace::delay(&own);
        std::future::ready(Ok(Empty {}))
    });
    routes.stream::<ReadLog, _>(|own, call, sink| own.read_log(call, sink));
    routes.once_fds::<OpenOutput, _>(|own, call| std::future::ready(own.open_output(&call.request.name)));
    routes.once::<GetHost, _>(|own, _call| std::future::ready(Ok(own.site.host())));
    routes.once::<ReadHostReport, _>(|_own, call| crate::host_report::read(call.request));
    routes.once::<ListReplaced, _>(|own, _call| {
        std::future::ready(Ok(ListReplacedReply { processes: replaced::list(&own) }))
    });
    routes.once::<GetBootId, _>(|own, _call| async move {
        host_program::run(&own.site, &["boot-id"]).await.map(|id| BootId { id })
    });
    routes.once::<RebootHost, _>(|own, _call| async move {
        host_program::run(&own.site, &["reboot"]).await.map(|_output| Empty {})
    });
    routes.once::<PowerOffHost, _>(|own, _call| async move {
        host_program::run(&own.site, &["poweroff"]).await.map(|_output| Empty {})
    });
    let packages = Packages::new(std::sync::Arc::clone(&handle.site));
    let mut routes = router.with(&packages);
    routes.once::<FetchPackages, _>(|own, call| own.fetch(call.request, call.fds));
    routes.once::<BeginInstall, _>(|own, call| async move { own.begin(call.request).await.map(|()| Empty {}) });
    routes.once::<GetInstall, _>(|own, call| own.progress(call.request));
    router.once::<RestartFramework, _, _>(move |_call| std::future::ready(restart_framework()));
    router
}

impl Handle {
    fn unit(&self, name: &str) -> Result<Unit, Failure> {
        let name = name.parse::<UnitName>()?.to_string();
        let found = self.snapshot.borrow().iter().find(|unit| unit.name == name).cloned();
        found.ok_or_else(|| {
            Failure::not_found(format!("there is no unit {name}; to list all units: `acpctl service list`"))
        })
    }

    /// Sends a command to the owner task and waits for its answer.
    async fn ask(&self, command: impl FnOnce(ReplySender) -> Command) -> Result<Option<Unit>, Failure> {
        let (answer, answered) = oneshot::channel();
        let gone = || Failure::unavailable("the framework is stopping");
        self.commands.send(command(answer)).await.map_err(|_unsent| gone())?;
        // A command that was accepted but not answered may have been executed.
        answered.await.map_err(|_dropped| gone().changed(Change::Unknown))?
    }

    async fn order(self, name: String, command: fn(UnitName, ReplySender) -> Command) -> Result<UnitReply, Failure> {
        let name = name.parse()?;
        let unit = self.ask(|answer| command(name, answer)).await?;
        unit.map(|unit| UnitReply { unit }).ok_or_else(|| Failure::internal("an answer without its unit"))
    }

    async fn spawn(self, call: Call<SpawnUnit>) -> Result<UnitReply, Failure> {
        crate::grants::check(&self.client, &self.site, &call.request).await?;
        let unit = self.ask(|answer| Command::Spawn(Box::new(call.request), call.fds, call.caller, answer)).await?;
        unit.map(|unit| UnitReply { unit }).ok_or_else(|| Failure::internal("an answer without its unit"))
    }

    async fn remove(self, call: Call<RemoveUnit>) -> Result<RemoveUnitReply, Failure> {
        let name = call.request.name.parse()?;
        let unit = self.ask(|answer| Command::Remove(name, call.caller, answer)).await?;
        Ok(RemoveUnitReply { unit })
    }

    async fn erase(self, call: Call<EraseUnit>) -> Result<Empty, Failure> {
        let name = call.request.name.parse()?;
        self.ask(|answer| Command::Erase(name, call.caller, answer)).await?;
        Ok(Empty {})
    }

    async fn set_cpu_limits(self, call: Call<SetCpuLimits>) -> Result<Empty, Failure> {
        self.ask(|answer| Command::LimitCpu(call.request.units, call.caller, answer)).await?;
        Ok(Empty {})
    }

    async fn signal(self, call: Call<SignalUnit>) -> Result<Empty, Failure> {
        let (name, signal) = (call.request.name.parse()?, parse_signal(&call.request.signal)?);
        self.ask(|answer| Command::Signal(name, signal, call.caller, answer)).await?;
        Ok(Empty {})
    }

    /// Sends all units, then those that have changed. Several changes of a unit are combined if the caller reads
    /// slowly.
    async fn watch(self, call: Call<WatchUnits>, sink: Sink<WatchUnits>) -> Result<WatchUnitsReply, Failure> {
        let mut snapshot = self.snapshot.clone();
        let templates = call.request.templates;
        let mut known: BTreeMap<String, Unit> = BTreeMap::new();
        let (mut is_first, mut is_told) = (true, false);
        loop {
            let present: Vec<Unit> = snapshot.borrow_and_update().to_vec();
            let wanted =
                present.into_iter().filter(|unit| templates.is_empty() || templates.contains(&unit.status.template));
            let is_stopping = self.ending.is_cancelled();
            let reply = WatchUnitsReply { is_stopping, ..difference(&mut known, wanted.collect()) };
            if is_first || is_stopping != is_told || !reply.units.is_empty() || !reply.removed.is_empty() {
                sink.send(reply).await?;
            }
            (is_first, is_told) = (false, is_stopping);
            tokio::select! {
                changed = snapshot.changed() => changed.map_err(|_closed| Failure::unavailable("the framework is stopping"))?,
                () = self.ending.cancelled(), if !is_told => {}
            }
        }
    }

    fn open_output(&self, name: &str) -> Result<(Empty, Vec<std::os::fd::OwnedFd>), Failure> {
        let files = crate::logs::open_output(&prepare::own_directory(&self.site, &name.parse::<UnitName>()?)?);
        Ok((Empty {}, files.map_err(|error| Failure::internal(format!("cannot open the log of {name}: {error}")))?))
    }

    async fn read_log(self, call: Call<ReadLog>, sink: Sink<ReadLog>) -> Result<ReadLogReply, Failure> {
        let request = call.request;
        if request.lines > LINES_MAX {
            return Err(Failure::invalid(format!("lines: {} is more than {LINES_MAX}", request.lines)));
        }
        let unit = request.name.parse::<UnitName>()?;
        let name = unit.to_string();
        let path = match &request.log {
            Some(_) if request.follow => {
                return Err(Failure::invalid("follow: only the output of a unit can be followed, not its other logs"));
            }
            Some(log) => prepare::log_path(&self.site, &unit, log)?,
            None => self.site.log(&name),
        };
        if !path.exists() {
            if name == OWN_GROUP {
                let text =
                    "the output of the framework is in the log of the program that started it: journalctl --unit acp";
                return Err(Failure::not_found(text));
            }
            self.unit(&name)?;
        }
        let unreadable =
            |error: std::io::Error| Failure::new(Code::Internal, format!("cannot read the log of {name}: {error}"));
        let count = usize::try_from(request.lines).unwrap_or(usize::MAX);
        let (lines, mut reader) = LogReader::open(&path, count).map_err(unreadable)?;
        let mut batches = batches(lines);
        let last = batches.pop().unwrap_or_default();
        for lines in batches {
            sink.send(ReadLogReply { lines }).await?;
        }
        if !request.follow {
            return Ok(ReadLogReply { lines: last });
        }
        sink.send(ReadLogReply { lines: last }).await?;
        loop {
            let lines = reader.next().map_err(unreadable)?;
            if lines.is_empty() {
                tokio::time::sleep(FOLLOW_INTERVAL).await;
            } else {
                sink.send(ReadLogReply { lines }).await?;
            }
        }
    }
}

/// Asks the guard to restart itself and this process.
fn restart_framework() -> Result<Empty, Failure> {
    let guard = guard::of_this_process().ok_or_else(|| {
        Failure::precondition(
            "this framework runs without a guard: restart it in the same way as it was started; it adopts its running \
             units",
        )
    })?;
    tracing::info!("asking the guard to restart the framework");
    kill_process(guard, Signal::HUP)
        .map_err(|error| Failure::internal(format!("cannot send a signal to the guard: {error}")))?;
    Ok(Empty {})
}

/// Returns the changes since the watcher's last reply, and updates its state. Changed measurements alone do not count.
fn difference(known: &mut BTreeMap<String, Unit>, present: Vec<Unit>) -> WatchUnitsReply {
    let mut before = std::mem::take(known);
    let mut reply = WatchUnitsReply { units: Vec::new(), removed: Vec::new(), is_stopping: false };
    for unit in present {
        let is_known = before.remove(&unit.name).is_some_and(|old| old.uid == unit.uid && old.status == unit.status);
        known.insert(unit.name.clone(), unit.clone());
        if !is_known {
            reply.units.push(unit);
        }
    }
    reply.removed = before.into_keys().collect();
    reply
}

/// Splits lines into parts that fit into a reply.
fn batches(lines: Vec<String>) -> Vec<Vec<String>> {
    let mut batches: Vec<Vec<String>> = Vec::new();
    let mut bytes = REPLY_BYTES_MAX;
    for line in lines {
        bytes = bytes.saturating_add(line.len());
        if bytes > REPLY_BYTES_MAX {
            batches.push(Vec::new());
            bytes = line.len();
        }
        if let Some(batch) = batches.last_mut() {
            batch.push(line);
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_into_replies_that_fit() {
        assert!(batches(Vec::new()).is_empty());
        let lines: Vec<String> = (0..100).map(|number| format!("{number:0>10000}")).collect();
        let split = batches(lines.clone());
        assert!(split.len() > 1);
        for batch in &split {
            assert!(!batch.is_empty() && batch.iter().map(String::len).sum::<usize>() <= REPLY_BYTES_MAX);
        }
        assert_eq!(split.concat(), lines);
    }
}
