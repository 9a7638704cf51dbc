//! Start of the framework: adopts the running units, and starts those that should run.

use std::{io, sync::Arc};

use acp_base::{Uid, sentence};
use acp_core_supervisor::{Input, Machine, UnitHistory};
use acp_io_failpoint::point;
use acp_io_linux::cgroup::Group;
use acp_io_supervised_process::{Process, is_bound_to, procfs, record::StartRecord};

use crate::{
    account::Account,
    catalog::UnitName,
    persist::UnitRecord,
    placeholders::FIRST_FD,
    prepare::{bind_listeners, place_socket},
    service::Service,
    template::{Pass, Readiness, Template},
    unit::Unit,
};

impl Service {
    /// Adopts the units of an earlier framework process, and starts the boot units.
    pub(crate) fn adopt(&mut self) -> io::Result<()> {
        let records = self.records.load()?;
        for record in &records {
            acp_io_supervised_process::record::check(&self.site.records(&record.name))?;
        }
        for record in records {
            if record.boot_id == self.site.boot_id {
                self.adopt_unit(record);
                point("framework.adopt.unit-adopted")?;
            } else if let Err(error) = self.records.remove(&record.name) {
                tracing::warn!(unit = record.name, %error, "cannot remove the record of a unit from an earlier boot");
            }
        }
        let boot: Vec<(String, Arc<Template>)> =
            self.site.catalog.boot().map(|(name, template)| (name.to_owned(), Arc::clone(template))).collect();
        for (name, template) in &boot {
            let name = UnitName { template: name.clone(), instance: None };
            if !self.units.contains_key(&name) {
                self.add(name.clone(), Arc::clone(template), None, UnitHistory::default());
                self.feed(&name, Input::Start);
            }
        }
        self.follow_roles();
        // All sockets exist before the first daemon runs, so early calls wait instead of failing.
        for unit in self.units.values_mut().filter(|unit| unit.template.boot && !unit.is_withheld) {
            if let Err(error) = bind_listeners(&self.site, unit) {
                tracing::error!(unit = %unit.name, error = sentence(&error), "cannot bind a socket; retrying when the unit starts");
            }
        }
        Ok(())
    }

    fn adopt_unit(&mut self, record: UnitRecord) {
        let found = record.name.parse::<UnitName>().ok().and_then(|name| {
            let template = self.site.catalog.get(&name.template)?;
            (template.boot == name.instance.is_none()).then(|| (name, Arc::clone(template)))
        });
        let Some((name, template)) = found else {
            tracing::error!(
                unit = record.name,
                "the configuration no longer contains the template of a unit; its processes are ignored"
            );
            return;
        };
        let past = UnitHistory { restarts: record.restarts, exit: record.exit.clone(), failed: record.failed.clone() };
        if !self.add(name.clone(), template, Some(record.uid), past) {
            return;
        }
        if let Some(unit) = self.units.get_mut(&name) {
            unit.parameters = record.parameters.clone();
            unit.is_withheld = record.is_disabled;
            unit.resume(record.since_ms);
        }
        let was_started = record.exit.is_some() || record.failed.is_some();
        if record.has_process {
            self.adopt_process(&name, &record);
        } else if record.wanted {
            self.feed(&name, Input::Start);
        } else if name.instance.is_some() && !was_started {
            // The earlier framework ended while it created the unit. The caller has no answer and will retry.
            self.forget(&name);
        }
    }

    /// Adds a unit without a process. Returns whether this succeeded.
    fn add(&mut self, name: UnitName, template: Arc<Template>, uid: Option<Uid>, past: UnitHistory) -> bool {
        let account: Account = match self.account(&template, &name) {
            Ok(account) => account,
            Err(failure) => {
                tracing::error!(unit = %name, %failure, "cannot determine the user of a unit");
                return false;
            }
        };
        let group = self.site.cgroups.group(&name.to_string()).with_monitor(template.monitors_program);
        let machine = Machine::with_past(template.policy(), past);
        let uid = uid.unwrap_or_else(Self::new_uid);
        let unit = Unit::new(name.clone(), template, uid, account, group, machine);
        self.units.insert(name, unit);
        true
    }

    /// Adopts the unit's process, or determines how it ended meanwhile.
    fn adopt_process(&mut self, name: &UnitName, record: &UnitRecord) {
        let records = self.site.records(&name.to_string());
        let started = StartRecord::read(&records).filter(|started| started.boot == self.site.boot_id);
        let main = match &started {
            Some(started) => open(name, started.pid, started.start),
            // The run directory was deleted. This is no reason to end a guest.
            None => self
                .units
                .get(name)
                .and_then(|unit| oldest(&unit.group))
                .and_then(|(pid, start)| open(name, pid, start)),
        };
        let shim = started.as_ref().and_then(|started| open(name, started.shim_pid, started.shim_start));
        let limits = self.limits(name);
        let Some(unit) = self.units.get_mut(name) else { return };
        // On Debian 12, limits are lost when the guard dies; see `release_controllers` in `deploy/host`.
        if main.is_some()
            && let Err(error) = unit.group.limit(&limits)
        {
            tracing::warn!(unit = %name, error = sentence(&error), "cannot restore the limits of a unit");
        }
        self.generations += 1;
        unit.generation = self.generations;
        let main = main.map(Arc::new);
        unit.main.clone_from(&main);
        if let Some(main) = &main {
            retake_listeners(&self.site, unit, main);
        }
        // A unit without a readiness message is ready if its process runs.
        let is_there = main.is_some() && unit.template.readiness == Readiness::Exec;
        self.feed(name, Input::Adopted { ready: record.ready || is_there });
        match main {
            Some(main) => {
                tracing::info!(unit = %name, pid = main.pid(), "adopted a unit");
                if let Some(unit) = self.units.get_mut(name).filter(|_unit| record.ready) {
                    unit.resume(record.since_ms);
                }
                let is_watched = shim.is_some();
                if let Some(job) = self.job(name) {
                    self.tasks.spawn("unit", job.watch(main, shim));
                }
                if !is_watched {
                    self.feed(name, Input::ShimLost);
                }
                if !record.wanted {
                    self.feed(name, Input::Stop);
                }
            }
            None => {
                if let Some(job) = self.job(name) {
                    self.tasks.spawn("unit", job.conclude(started, shim));
                }
                if !record.wanted {
                    self.feed(name, Input::Stop);
                }
            }
        }
    }
}

/// Returns the pid and start time of the oldest process in a group. This is the unit's main process, which has started
/// all others.
fn oldest(group: &Group) -> Option<(u32, u64)> {
    let started = group.processes().into_iter().filter_map(|pid| Some((pid, procfs::start_time(pid).ok()?)));
    started.min_by_key(|(pid, start)| (*start, *pid))
}

fn open(name: &UnitName, pid: u32, start: u64) -> Option<Process> {
    Process::open(pid, start).unwrap_or_else(|error| {
        tracing::error!(unit = %name, pid, %error, "cannot watch a process");
        None
    })
}

/// Takes duplicates of the listening sockets from the running process, so that the next process gets the same ones and
/// no call is lost. If this fails for a socket, a new one is bound when the unit is restarted.
fn retake_listeners(site: &crate::unit_environment::UnitEnvironment, unit: &mut Unit, main: &Process) {
    let listening = unit.template.sockets.iter().filter(|socket| socket.pass == Pass::Listen);
    for (number, socket) in (FIRST_FD..).zip(listening) {
        let taken = i32::try_from(number).map_err(io::Error::other).and_then(|number| main.descriptor(number));
        let place = place_socket(site, unit.account, unit.name.instance.as_deref(), socket);
        match (taken, place) {
            (Ok(listener), Ok((path, _ownership))) if is_bound_to(&listener, &path) => {
                unit.listeners.insert(socket.name.clone(), listener);
            }
            (taken, _place) => {
                let error = taken.err().map_or("it is another one".to_owned(), |error| error.to_string());
                tracing::warn!(unit = %unit.name, socket = socket.name, error, "cannot take over a socket");
            }
        }
    }
}
