//! Requests of callers to the owner task.

use std::{collections::BTreeSet, os::fd::OwnedFd, sync::Arc};

use acp_base::{Code, Failure, sentence};
use acp_core_supervisor::{Input, Machine, UnitHistory};
use acp_io_daemon::Caller;
use acp_io_linux::cgroup::Limits;
use acp_wire_api::framework::{CpuLimits, SetMemoryLimitRequest, SpawnUnitRequest};
use acp_wire_model::unit::UnitState;
use rustix::process::Signal;

use crate::{
    account::Account,
    catalog::UnitName,
    devices::is_vfio_group,
    persist::Parameters,
    placeholders::PlaceholderValues,
    prepare::erase_left,
    roles,
    service::Service,
    template::Template,
    unit::{Goal, ReplySender, Unit, reply},
};

/// Maximum number of file descriptors for a unit, as defined by the interface.
const FDS_MAX: usize = 64;
/// Maximum number of arguments of a unit, and their total size in bytes: far more than QEMU with 16 disks and 16
/// network interfaces needs.
const ARGUMENTS_MAX: usize = 1024;
const ARGUMENT_BYTES_MAX: usize = 128 * 1024;
/// Maximum number of units created on request: the limit for control groups and processes on one host.
const UNITS_MAX: usize = 20_000;

/// Request of a caller.
#[derive(Debug)]
pub(crate) enum Command {
    /// Start the unit. Answered when the start has succeeded or failed.
    Start(UnitName, ReplySender),
    /// Stop the unit. Answered when it has ended.
    Stop(UnitName, ReplySender),
    /// Stop and start the unit. Answered when the start has succeeded or failed.
    Restart(UnitName, ReplySender),
    /// Create and start a unit. Answered when its process runs.
    Spawn(Box<SpawnUnitRequest>, Vec<OwnedFd>, Caller, ReplySender),
    /// Stop and remove the unit. Answered when it has ended.
    Remove(UnitName, Caller, ReplySender),
    /// Delete the files of a removed unit. Answered immediately.
    Erase(UnitName, Caller, ReplySender),
    /// Send a signal. Answered immediately.
    Signal(UnitName, Signal, Caller, ReplySender),
    /// Change processor limits. Answered immediately.
    LimitCpu(Vec<CpuLimits>, Caller, ReplySender),
    /// Raise the memory limit. Answered immediately.
    SetMemoryLimit(SetMemoryLimitRequest, Caller, ReplySender),
}

impl Service {
    pub(crate) fn command(&mut self, command: Command) {
        match command {
            Command::Start(name, answer) => self.order(&name, Input::Start, Goal::Settled, answer),
            Command::Stop(name, answer) => self.order(&name, Input::Stop, Goal::Gone, answer),
            Command::Restart(name, answer) => self.order(&name, Input::Restart, Goal::Settled, answer),
            Command::Spawn(request, fds, caller, answer) => self.spawn_unit(*request, fds, &caller, answer),
            Command::Remove(name, caller, answer) => self.remove(&name, &caller, answer),
            Command::Erase(name, caller, answer) => reply(answer, self.erase_left(&name, &caller).map(|()| None)),
            Command::Signal(name, signal, caller, answer) => {
                let result = self.signal(&name, signal, &caller);
                reply(answer, result.map(|()| None));
            }
            Command::SetMemoryLimit(request, caller, answer) => {
                reply(answer, self.set_memory_limit(&request, &caller).map(|()| None));
            }
            Command::LimitCpu(units, caller, answer) => {
                // One failure must not keep the other units from their limits.
                let results = units.iter().map(|asked| self.limit_cpu(asked, &caller));
                reply(answer, results.fold(Ok(()), Result::and).map(|()| None));
            }
        }
    }

    fn order(&mut self, name: &UnitName, input: Input, goal: Goal, answer: ReplySender) {
        if self.is_stopping && goal != Goal::Gone {
            return reply(answer, Err(stopping()));
        }
        let Some(unit) = self.units.get_mut(name) else { return reply(answer, Err(unknown(name))) };
        if unit.is_withheld && goal != Goal::Gone {
            return reply(answer, Err(roles::withheld(name)));
        }
        tracing::info!(unit = %name, ?input, "received a request for a unit");
        unit.wait(goal, answer);
        self.feed(name, input);
    }

    fn spawn_unit(&mut self, request: SpawnUnitRequest, fds: Vec<OwnedFd>, caller: &Caller, answer: ReplySender) {
        match self.make(request, fds, caller) {
            Ok(name) => {
                if let Some(unit) = self.units.get_mut(&name) {
                    unit.wait(Goal::Running, answer);
                }
                let is_idle = self.units.get(&name).is_some_and(Unit::is_gone);
                if is_idle {
                    self.feed(&name, Input::Start);
                }
            }
            Err(failure) => reply(answer, Err(failure)),
        }
    }

    /// Creates the unit, or finds it running with the same parameters.
    fn make(&mut self, request: SpawnUnitRequest, fds: Vec<OwnedFd>, caller: &Caller) -> Result<UnitName, Failure> {
        if self.is_stopping {
            return Err(stopping());
        }
        let template = self.site.catalog.get(&request.template).cloned();
        let template =
            template.ok_or_else(|| Failure::not_found(format!("there is no template {:?}", request.template)))?;
        let name = UnitName::of(&request.template, &request.instance)?;
        may(caller, &template, &name)?;
        self.check_roles(&template)?;
        check(&template, &request, fds.len())?;
        let parameters = Parameters {
            joins: request
                .joins
                .map(|other| self.namespaces_of(&UnitName::of(&request.template, &other)?))
                .transpose()?,
            arguments: request.arguments,
            fds: request.fds,
            environment: request.environment,
            devices: request.devices,
            host_paths: request.host_paths,
            limits: request.limits,
        };
        if let Some(present) = self.units.get(&name) {
            match is_as_asked(present, &parameters)? {
                true => return Ok(name),
                false => self.forget(&name),
            }
        }
        if self.units.len() >= UNITS_MAX {
            return Err(Failure::new(Code::ResourceExhausted, format!("this node has {UNITS_MAX} units already")));
        }
        let account = self.account(&template, &name)?;
        let machine = Machine::with_past(template.policy(), UnitHistory::default());
        let group = self.site.cgroups.group(&name.to_string()).with_monitor(template.monitors_program);
        let mut unit = Unit::new(name.clone(), template, Self::new_uid(), account, group, machine);
        (unit.parameters, unit.given) = (parameters, fds);
        tracing::info!(unit = %name, by = caller.actor(), "created a unit");
        // Files that an earlier unit with this name has left now belong to this one.
        self.unerased.retain(|left| left.name != name);
        self.units.insert(name.clone(), unit);
        // The record comes first, so that a later framework process can find everything created for the unit.
        if let Err(error) = self.record(&name) {
            self.forget(&name);
            return Err(Failure::unavailable(format!("cannot write the record of {name}: {error}")));
        }
        Ok(name)
    }

    /// Returns the process and the first user ID of a container's unit.
    fn namespaces_of(&self, name: &UnitName) -> Result<(u32, u32), Failure> {
        let unit = self.units.get(name).filter(|unit| unit.template.monitors_program);
        let found =
            unit.and_then(|unit| Some((unit.main.as_ref()?.pid(), self.site.accounts.container_ids(unit.account)?)));
        found.ok_or_else(|| Failure::unavailable(format!("{name} is not running, so its network cannot be shared")))
    }

    /// Returns the account of a unit. A system may get the user of another system that has not run for a long time.
    /// That system's files are deleted.
    pub(crate) fn account(&mut self, template: &Template, name: &UnitName) -> Result<Account, Failure> {
        if template.user != "system" {
            let account = self.site.accounts.named(&template.user);
            return account.ok_or_else(|| Failure::internal(format!("{name}: unknown user {}", template.user)));
        }
        let system = name.instance.as_deref().unwrap_or_default();
        let busy: BTreeSet<&str> = self.units.keys().filter_map(|unit| unit.instance.as_deref()).collect();
        let assigned = self.users.assign(system, |system| busy.contains(system));
        let assigned =
            assigned.map_err(|error| Failure::unavailable(format!("cannot assign a user to the system: {error}")))?;
        let assigned = assigned.ok_or_else(|| {
            Failure::new(Code::ResourceExhausted, "all users for systems are in use: stop a system first".to_owned())
        })?;
        if let Some(evicted) = &assigned.evicted {
            self.remove_state(evicted);
        }
        Ok(self.site.accounts.system(assigned.number))
    }

    /// Deletes the state directories of a system before its user is assigned to another one.
    fn remove_state(&self, evicted: &str) {
        tracing::info!(system = evicted, "assigned the user of a system to another one");
        let places = PlaceholderValues { paths: &self.site.paths, instance: Some(evicted), descriptors: &[] };
        for path in self.site.catalog.system_directories().into_iter().filter_map(|path| places.path(path).ok()) {
            if let Err(error) = std::fs::remove_dir_all(&path)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::error!(path = %path.display(), %error, "cannot delete the state of a system that has lost its user");
            }
        }
    }

    fn remove(&mut self, name: &UnitName, caller: &Caller, answer: ReplySender) {
        let Some(template) = self.site.catalog.get(&name.template) else { return reply(answer, Ok(None)) };
        if let Err(failure) = may(caller, template, name) {
            return reply(answer, Err(failure));
        }
        let Some(unit) = self.units.get_mut(name) else { return reply(answer, Ok(None)) };
        unit.wait(Goal::Removed, answer);
        // A failed unit stays failed, so that the answer shows this.
        if !unit.is_gone() {
            self.feed(name, Input::Stop);
        }
    }

    fn erase_left(&self, name: &UnitName, caller: &Caller) -> Result<(), Failure> {
        let Some(template) = self.site.catalog.get(&name.template) else { return Err(unknown(name)) };
        may(caller, template, name)?;
        if self.units.contains_key(name) {
            return Err(Failure::precondition(format!("{name} still exists: remove it first")));
        }
        erase_left(&self.site, template, name)
            .map_err(|error| Failure::unavailable(format!("cannot remove the files of {name}: {error}")))
    }

    fn signal(&self, name: &UnitName, signal: Signal, caller: &Caller) -> Result<(), Failure> {
        let unit = self.units.get(name).ok_or_else(|| unknown(name))?;
        may(caller, &unit.template, name)?;
        let main = unit.main.as_ref().filter(|_main| unit.machine.has_process());
        let main = main.ok_or_else(|| Failure::precondition(format!("{name} has no process")))?;
        if signal == Signal::KILL {
            unit.group.kill();
        }
        main.signal(signal).map_err(|error| Failure::internal(format!("cannot send a signal to {name}: {error}")))
    }

    fn limit_cpu(&self, asked: &CpuLimits, caller: &Caller) -> Result<(), Failure> {
        let name = asked.unit.parse()?;
        let Some(unit) = self.units.get(&name).filter(|unit| unit.main.is_some()) else { return Ok(()) };
        may(caller, &unit.template, &name)?;
        let cpu_percent = tighter(unit.template.limits.cpu_percent, asked.percent);
        let limits = Limits { cpu_percent, cpu_weight: Some(asked.weight), ..Limits::default() };
        let failed = |error| Failure::unavailable(format!("cannot change the limits of {name}: {}", sentence(&error)));
        let processors: Vec<u32> = asked.cpu_set.iter().flat_map(|set| set.numbers()).collect();
        unit.group.limit_cpu(&limits).and_then(|()| unit.group.pin(&processors)).map_err(failed)
    }

    fn set_memory_limit(&mut self, asked: &SetMemoryLimitRequest, caller: &Caller) -> Result<(), Failure> {
        let name = asked.name.parse()?;
        let unit = self.units.get_mut(&name).ok_or_else(|| unknown(&name))?;
        may(caller, &unit.template, &name)?;
        let used = unit.group.usage().memory_bytes;
        // The kernel would kill its processes.
        if !asked.is_minimum && asked.memory_bytes < used {
            return Err(Failure::precondition(format!("it uses {}", acp_base::ByteSize(used))));
        }
        let limit = &mut unit.parameters.limits.memory_bytes;
        *limit = limit.map(|bytes| if asked.is_minimum { bytes.max(asked.memory_bytes) } else { asked.memory_bytes });
        let failed =
            |reason: String| Failure::unavailable(format!("cannot change the memory limit of {name}: {reason}"));
        // The record comes first, because the next framework process applies the limit in it.
        self.record(&name).map_err(|error| failed(error.to_string()))?;
        let unit = self.units.get(&name).ok_or_else(|| unknown(&name))?;
        unit.group.limit_memory(&self.limits(&name)).map_err(|error| failed(sentence(&error)))
    }

    /// Returns the stricter limits of template and request.
    pub(crate) fn limits(&self, name: &UnitName) -> Limits {
        let Some(unit) = self.units.get(name) else { return Limits::default() };
        let (base, asked) = (unit.template.limits, &unit.parameters.limits);
        Limits {
            memory_bytes: tighter(base.memory_bytes, asked.memory_bytes),
            cpu_percent: tighter(base.cpu_percent, asked.cpu_percent),
            cpu_weight: base.cpu_weight,
            tasks: tighter(base.tasks, asked.tasks),
        }
    }
}

fn tighter<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

fn unknown(name: &UnitName) -> Failure {
    Failure::not_found(format!("there is no unit {name}; to list all units: `acpctl service list`"))
}

fn stopping() -> Failure {
    Failure::unavailable("the node is stopping")
}

/// Checks that the caller may create, remove and signal units of this template.
fn may(caller: &Caller, template: &Arc<Template>, name: &UnitName) -> Result<(), Failure> {
    if template.boot {
        return Err(Failure::invalid(format!("{name} starts with the framework and cannot be created on request")));
    }
    let is_owner = caller.daemon().is_some_and(|noun| template.owners.iter().any(|owner| owner == noun));
    if caller.uid == 0 || is_owner {
        return Ok(());
    }
    let text = format!("{} does not own {name}; only {} can do this", caller.actor(), template.owners.join(", "));
    Err(Failure::new(Code::PermissionDenied, text))
}

/// Returns whether the unit already runs with these parameters. Otherwise checks that it may be replaced.
fn is_as_asked(unit: &Unit, parameters: &Parameters) -> Result<bool, Failure> {
    if unit.is_gone() {
        return Ok(false);
    }
    if unit.machine.state() == UnitState::Stopping && !unit.machine.is_wanted() {
        return Err(Failure::new(Code::Conflict, format!("{} is stopping; try again when it has stopped", unit.name)));
    }
    if unit.parameters != *parameters {
        return Err(Failure::new(
            Code::AlreadyExists,
            format!("{} is running with other parameters; remove it first", unit.name),
        ));
    }
    Ok(true)
}

fn check(template: &Template, request: &SpawnUnitRequest, fds: usize) -> Result<(), Failure> {
    let refuse = |text: String| Err(Failure::invalid(text));
    if !template.accepts_arguments && !request.arguments.is_empty() {
        return refuse(format!("arguments: {} accepts none", request.template));
    }
    let bytes: usize = request.arguments.iter().map(String::len).sum();
    if request.arguments.len() > ARGUMENTS_MAX || bytes > ARGUMENT_BYTES_MAX {
        return refuse(format!(
            "arguments: at most {ARGUMENTS_MAX} arguments with {ARGUMENT_BYTES_MAX} bytes in total are allowed"
        ));
    }
    if request.arguments.iter().any(|argument| argument.contains('\0')) {
        return refuse("arguments: an argument cannot contain a NUL".to_owned());
    }
    if !template.accepts_fds && fds > 0 {
        return refuse(format!("fds: {} accepts none", request.template));
    }
    if request.fds.len() != fds || fds > FDS_MAX {
        return refuse(format!("fds: {} names for {fds} descriptors; the limit is {FDS_MAX}", request.fds.len()));
    }
    if request.host_paths.len() > if template.accepts_host_paths { FDS_MAX } else { 0 } {
        return refuse(format!("host_paths: {} does not accept {}", request.template, request.host_paths.len()));
    }
    check_fd_names(template, &request.fds)?;
    let is_allowed = |path: &str| {
        template.devices.iter().any(|device| device.path == path)
            || template.accepts_vfio && is_vfio_group(path)
            || template.monitors_program && crate::devices::is_for_containers(path)
    };
    if let Some(path) = request.devices.iter().find(|path| !is_allowed(path)) {
        return refuse(format!("devices: {} has no {path:?}", request.template));
    }
    for name in request.environment.keys() {
        let is_good = name.strip_prefix("ACP_").is_some_and(|rest| {
            !rest.is_empty() && rest.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
        });
        if !is_good || RESERVED.contains(&name.as_str()) {
            return refuse(format!(
                "environment: {name:?} cannot be set; a key must start with ACP_ and must not be one of the \
                 framework's own"
            ));
        }
    }
    if request.environment.values().any(|value| value.contains('\0')) {
        return refuse("environment: a value cannot contain a NUL".to_owned());
    }
    if request.limits.memory_bytes == Some(0)
        || request.limits.cpu_percent == Some(0)
        || request.limits.tasks == Some(0)
    {
        return refuse("limits: must be greater than 0".to_owned());
    }
    Ok(())
}

/// Environment variables that identify a unit and its directories.
const RESERVED: [&str; 10] = [
    "ACP_NODE",
    "ACP_RUN_DIR",
    "ACP_STATE_DIR",
    "ACP_LOG_DIR",
    "ACP_CONFIG_DIR",
    "ACP_BIN_DIR",
    "ACP_IDENTITIES",
    "ACP_INSTANCE",
    "ACP_LOG",
    "ACP_LOG_FORMAT",
];

fn check_fd_names(template: &Template, names: &[String]) -> Result<(), Failure> {
    let taken = template.sockets.iter().map(|socket| &socket.name).chain(template.logs.iter().map(|log| &log.name));
    let mut seen: BTreeSet<&String> = taken.collect();
    for name in names {
        let is_good =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'));
        if !is_good || !seen.insert(name) {
            return Err(Failure::invalid(format!("fds: {name:?} is not a valid name or is used twice")));
        }
    }
    Ok(())
}

/// Parses the name of a signal that may be sent on request.
pub(crate) fn parse_signal(text: &str) -> Result<Signal, Failure> {
    match text {
        "HUP" => Ok(Signal::HUP),
        "KILL" => Ok(Signal::KILL),
        "USR1" => Ok(Signal::USR1),
        "USR2" => Ok(Signal::USR2),
        _ => Err(Failure::invalid(format!("signal: {text:?} is not one of HUP, KILL, USR1, USR2"))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use acp_wire_api::framework;

    use super::*;
    use crate::{catalog::Catalog, config::Config};

    fn request(template: &str) -> SpawnUnitRequest {
        SpawnUnitRequest {
            host_paths: Vec::new(),
            template: template.into(),
            instance: "x".into(),
            arguments: Vec::new(),
            fds: Vec::new(),
            environment: BTreeMap::new(),
            devices: Vec::new(),
            joins: None,
            limits: framework::Limits::default(),
        }
    }

    fn refused(request: &SpawnUnitRequest, fds: usize) -> String {
        let catalog = Catalog::new(&Config::default()).expect("the shipped one is good");
        let template = catalog.get(&request.template).expect("it is shipped");
        check(template, request, fds).map(|()| String::new()).unwrap_or_else(|failure| failure.message)
    }

    #[test]
    fn requests_are_checked_against_their_template() {
        assert_eq!(refused(&request("vmm"), 0), "");
        assert_eq!(
            refused(&SpawnUnitRequest { arguments: vec!["x".into()], ..request("vmm") }, 0),
            "arguments: vmm accepts none"
        );
        assert_eq!(refused(&SpawnUnitRequest { fds: vec!["a".into()], ..request("vmm") }, 1), "fds: vmm accepts none");
        let good = SpawnUnitRequest { fds: vec!["tap0".into()], arguments: vec!["-x".into()], ..request("qemu") };
        assert_eq!(refused(&good, 1), "");
        assert!(refused(&good, 2).starts_with("fds: 1 names for 2 descriptors"));
        for name in ["qmp", "", "a b", "consolelog"] {
            let bad = SpawnUnitRequest { fds: vec![name.into()], ..request("qemu") };
            assert!(refused(&bad, 1).starts_with("fds: "), "{name:?}");
        }
        for name in ["PATH", "ACP_RUN_DIR", "ACP_", "ACP_a", "LD_PRELOAD"] {
            let bad = SpawnUnitRequest { environment: BTreeMap::from([(name.into(), "x".into())]), ..request("vmm") };
            assert!(refused(&bad, 0).starts_with("environment: "), "{name:?}");
        }
        let device = |path: &str| SpawnUnitRequest { devices: vec![path.into()], ..request("qemu") };
        assert_eq!(refused(&device("/dev/kvm"), 0), "");
        assert_eq!(refused(&device("/dev/mem"), 0), "devices: qemu has no \"/dev/mem\"");
        assert_eq!(refused(&device("/dev/vfio/12"), 0), "");
        for path in ["/dev/vfio/vfio", "/dev/vfio/../mem", "/dev/vfio/noiommu-0", "/dev/vfio/"] {
            assert!(refused(&device(path), 0).starts_with("devices: "), "{path}");
        }
        assert_ne!(refused(&SpawnUnitRequest { template: "vmm".into(), ..device("/dev/vfio/12") }, 0), "");
        let limits = framework::Limits { memory_bytes: Some(0), ..framework::Limits::default() };
        assert!(refused(&SpawnUnitRequest { limits, ..request("vmm") }, 0).starts_with("limits: "));
    }

    #[test]
    fn limits_only_get_tighter() {
        assert_eq!(tighter(Some(5), Some(3)), Some(3));
        assert_eq!(tighter(Some(5), Some(7)), Some(5));
        assert_eq!(tighter(None, Some(7)), Some(7));
        assert_eq!(tighter::<u32>(None, None), None);
    }
}
