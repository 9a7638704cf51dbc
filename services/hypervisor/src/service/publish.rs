//! Publishes the status and measurements of the systems and the node.

use acp_base::{ByteSize, Uid};
use acp_core_system::{Report, data_path, phase};
use acp_io_daemon::{boot_now, wall_now};
use acp_wire_api::{framework::Unit, hypervisor::GetNodeReply};
use acp_wire_model::{
    Kind,
    object::Facet,
    system::{ExitReason, Phase, PowerIntent, SystemState, SystemStats, SystemStatus},
    unit::UnitStats,
};

use super::{Owner, full_pools};
use crate::{
    guest::identity,
    host::{CpuUsage, HostSample},
    metrics,
    names::{CONTAINER, QEMU, machine_template, unit_name},
    service::entry::Entry,
};

impl Owner {
    /// Handles a new state of a system.
    pub(super) fn reported(&mut self, uid: Uid, report: Report) {
        let found = self.runs_since(uid);
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let before = entry.report.as_ref().map(|report| report.state);
        if before != Some(report.state) {
            // If the system was started before this process, use the start time of its unit.
            let is_found = before.is_none() && report.state == SystemState::Running;
            entry.since = found.filter(|_| is_found).unwrap_or_else(wall_now);
            tracing::info!(system = %entry.name, state = ?report.state, reason = report.reason, "system changed");
        }
        match report.state {
            SystemState::Running | SystemState::Paused => (entry.guest.has_run, entry.guest.was_running) = (true, true),
            SystemState::Stopping => {}
            _ if std::mem::take(&mut entry.guest.has_run) => {
                if let Some(exit) = report.exit {
                    metrics::exited(exit);
                    // When the whole node shuts down, the log gets no entry for each system.
                    if !entry.work.was_asked && exit != ExitReason::NodeStopped && !report.reason.is_empty() {
                        self.notes.tell(uid, "", &in_terms_of(entry, &report.reason));
                    }
                }
            }
            _ => {}
        }
        if matches!(report.state, SystemState::Stopped | SystemState::Failed) {
            entry.plugging.forget_problem();
        }
        let has_started = report.state == SystemState::Running && before != Some(report.state);
        entry.last_request.take_if(|_request| has_started && report.intent == PowerIntent::On);
        entry.report = Some(report);
        if has_started {
            // The spec may have changed since the start began.
            self.plug(uid, true);
            if before == Some(SystemState::Paused) {
                self.merge_layers(uid);
            }
        }
    }

    /// Publishes the status of a system if it has changed.
    pub(super) fn publish_system(&mut self, uid: Uid) {
        let pid = self.qemu_pid(uid);
        let node = self.context.node();
        let has_lost_tpm = self.has_lost_tpm(uid);
        let awaited = self.queue_reason(uid);
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let Some(report) = &entry.report else { return };
        let (runs, is_stopped) = (runs(report.state), report.state == SystemState::Stopped);
        if !runs && entry.guest.measured.take().is_some() {
            self.reporter.withdraw(Kind::System, uid, Facet::Stats);
        }
        let is_new = is_stopped && entry.has_unmade_disks() && !entry.made.values().any(Option::is_some);
        let reason = match entry.system.is_queued() {
            true => awaited.unwrap_or_else(|| "waits for systems that start before it".to_owned()),
            false if report.state == SystemState::Paused => full_pools::reason(entry, &self.objects),
            false if report.state == SystemState::Running && entry.guest.is_looping && entry.run().is_container() => {
                looping_container(entry)
            }
            false
                if report.state == SystemState::Running
                    && let Some(pool) = &entry.guest.failed_pool =>
            {
                let pool = full_pools::pool_name(pool, &self.objects);
                format!("its disks may hang, because pool {pool} has failed on its node: acpctl pool show {pool}")
            }
            false if report.state == SystemState::Running && has_lost_tpm => {
                format!("its TPM has failed; the stored keys are kept: acpctl system restart {}", entry.name)
            }
            false if report.state == SystemState::Running && entry.guest.lacks_memory => short_of_memory(entry),
            false
                if report.state == SystemState::Running
                    && let Some(limit) = entry.guest.exhausted_task_limit =>
            {
                format!(
                    "it has reached its limit of {limit} processes and threads, including zombies, and cannot start more; to end \
                 them: acpctl system restart {}",
                    entry.name
                )
            }
            false if report.state == SystemState::Running && report.reason.is_empty() && entry.guest.is_looping => {
                let (name, memory) = (&entry.name, entry.run().memory_bytes);
                format!(
                    "its guest keeps restarting; {memory} of memory may be too little; to see its output: acpctl \
                     system log {name}"
                )
            }
            false
                if report.state == SystemState::Running
                    && let Some(problem) = entry.merge_problem() =>
            {
                problem
            }
            // The machine monitor knows the exit status of the program. A stop on request needs no reason.
            false
                if report.exit == Some(ExitReason::GuestPoweroff)
                    && !runs
                    && report.intent == PowerIntent::Off
                    && entry.spec.is_container() =>
            {
                entry.guest.said.clone()
            }
            false => in_terms_of(entry, &reason(report, &entry.lease.borrow().reason)),
        };
        let ungrown_disks = if runs { entry.guest.ungrown_disks.clone() } else { Vec::new() };
        // Clients take `problem` as the result of the last change. A failure with an earlier cause is only the reason.
        let is_inherited = entry.disks.has_inherited_problem();
        let is_about_disks = is_inherited && (is_stopped || reason.is_empty());
        let disk_problem = if is_inherited { "" } else { entry.disks.problem() };
        let problem = match disk_problem {
            "" if entry.spec.is_restoring() && report.state == SystemState::Stopped => {
                "its disks are not completely restored: start it to continue the restore"
            }
            "" if entry.disk_with_leftover().is_some() => &entry.leftover.problem,
            "" => entry.plugging.problem(),
            problem => problem,
        };
        let (run, spec) = (entry.run(), &entry.spec);
        // Until the verdict is known, the accelerator of a running virtual machine is only assumed.
        let accelerator =
            entry.accelerator.filter(|_| runs && (spec.is_container() || self.verdict.borrow().is_some()));
        let data_path = accelerator.filter(|_| !spec.is_container()).and_then(|accelerator| {
            let has_io_thread = identity::has_io_thread(&self.store.memory(uid))?;
            Some(data_path::describe(run, has_io_thread, crate::host::has_vhost_net(accelerator)))
        });
        let lacked_memory = if runs { entry.guest.oom_kills > 0 } else { report.exit == Some(ExitReason::OutOfMemory) };
        let status = SystemStatus {
            data_path,
            state: if is_new { SystemState::Creating } else { report.state },
            phase: phase_of(entry, report),
            intent: report.intent,
            problem_field: match (is_about_disks, lacked_memory) {
                (true, _) => Some("disks".to_owned()),
                (false, true) => Some("memory_bytes".to_owned()),
                (false, false) => None,
            },
            reason: match reason.is_empty() {
                _ if is_about_disks => entry.disks.problem().to_owned(),
                true if let Some(disk) = ungrown_disks.first().filter(|_| problem.is_empty()) => {
                    not_grown(&entry.name, disk)
                }
                true if problem.is_empty() && !entry.plugging.reason().is_empty() => entry.plugging.reason().to_owned(),
                // For a virtual machine, this text is about QEMU and can be about a state that lasts only moments.
                true if problem.is_empty() && runs && spec.is_container() => entry.guest.said.clone(),
                true => problem.to_owned(),
                false => reason,
            },
            observed: entry.observed_version(),
            problem: problem.to_owned(),
            pending: entry.pending_start(report.state),
            cpus_now: (runs && run.cpus != spec.cpus).then_some(run.cpus.get()),
            memory_now_bytes: (runs && run.memory_bytes != spec.memory_bytes).then_some(run.memory_bytes),
            ungrown_disks,
            has_new_boot_disk: entry.has_new_boot_disk && report.intent == PowerIntent::Off,
            exit: report.exit,
            killed: entry.killed.clone(),
            node,
            pid,
            accelerator: accelerator.map(|accelerator| accelerator.name().to_owned()),
            healthy: entry.guest.is_healthy.filter(|_| runs),
            is_held: runs && entry.is_run_held,
            restarts: if runs { entry.guest.restarts } else { 0 },
            oom_kills: if runs { u32::try_from(entry.guest.oom_kills).unwrap_or(u32::MAX) } else { 0 },
            since_ms: entry.since.0,
            unchanged_since_ms: entry.unchanged_since.filter(|_| is_stopped).map(|since| since.0),
            last_request: entry.last_request.clone().filter(|_| is_stopped),
            job: entry.job().map(acp_io_jobs::JobHandle::id),
        };
        if entry.published.as_ref() != Some(&status) {
            self.reporter.put(Kind::System, uid, None, Facet::Status, &status);
            entry.published = Some(status);
        }
    }

    /// Publishes new measurements, and repeats failed operations, such as writing records.
    pub(super) fn measured(&mut self, units: &[Unit]) {
        for unit in units.iter().filter(|unit| [QEMU, CONTAINER].contains(&unit.status.template.as_str())) {
            if let Some(uid) = self.measure(unit) {
                self.publish_system(uid);
            }
        }
        self.check_lost_devices(units);
        self.read_remote_dependencies();
        self.sample_node();
        self.publish_node();
        let unsaved = self.entries.values().filter(|entry| entry.unsaved.is_some());
        let unsaved: Vec<Uid> = unsaved.map(|entry| entry.uid).collect();
        for uid in &unsaved {
            self.save_now(*uid);
        }
        self.make_disks_again();
        self.check_pool_space();
        self.sync_power_again();
        self.plug_again();
        self.merge_again();
        self.delete_leftovers();
        self.follow_deletions();
        self.update_cpu_limits();
        self.report_health();
        metrics::systems(self.entries.len());
    }

    /// Updates the health of this service.
    pub(super) fn report_health(&self) {
        let unsaved = self.entries.values().find_map(|entry| Some((&entry.name, entry.unsaved.as_ref()?)));
        if let Some((name, failure)) = unsaved {
            self.context.health.degrade(format!("cannot save the state of system {name}: {}", failure.message));
        } else if self.units.is_none() {
            self.context.health.degrade("the framework does not answer: nothing can be started or stopped");
        } else if let Some(problem) = Some(self.leases.renewal.problem()).filter(|problem| !problem.is_empty()) {
            self.context.health.degrade(problem);
        } else if let Some(problem) = self.orphans().or_else(|| self.failed_purge()) {
            self.context.health.degrade(problem);
        } else {
            self.context.health.ok();
        }
    }

    /// Describes the orphans in a sentence, if there are any.
    fn orphans(&self) -> Option<String> {
        let orphans = self.entries.values().filter(|entry| entry.orphan);
        let names: Vec<String> = orphans.map(|entry| format!("{} ({})", entry.name, entry.uid)).collect();
        (!names.is_empty()).then(|| {
            format!(
                "systems that are missing in the cluster database keep running on this node: {}; to delete one: \
                 acpctl system delete NAME",
                names.join(", ")
            )
        })
    }

    /// Publishes the measurements of a system. Returns its ID if the status has to be published, because the system has
    /// reached its limit of memory or processes, or no longer has.
    fn measure(&mut self, unit: &Unit) -> Option<Uid> {
        let now_ms = boot_now().as_nanos() / 1_000_000;
        let name = |entry: &Entry| unit_name(machine_template(&entry.spec), entry.uid);
        let entry = self.entries.values_mut().find(|entry| name(entry) == unit.name);
        // Measurements can arrive after the guest has ended.
        let entry = entry.filter(|entry| entry.report.as_ref().is_some_and(|report| runs(report.state)))?;
        entry.guest.used = ByteSize(unit.stats.memory_bytes);
        let busy = CpuUsage::after(entry.guest.measured, unit.stats.cpu_ms, now_ms);
        entry.guest.measured = Some(busy);
        // The cgroup usually does not count huge pages.
        let memory_bytes = entry.guest.used.max(entry.run().huge_memory()).0;
        let UnitStats { cpu_ms, disk_read_bytes, disk_written_bytes, .. } = unit.stats;
        let stats = SystemStats {
            cpu_percent: busy.percent,
            memory_bytes,
            cpu_ms,
            disk_read_bytes,
            disk_written_bytes,
            addresses: Vec::new(),
        };
        self.reporter.put(Kind::System, entry.uid, None, Facet::Stats, &stats);
        let before = std::mem::replace(&mut entry.guest.oom_kills, unit.stats.oom_kills);
        if before < entry.guest.oom_kills {
            entry.guest.oom_times.begin(boot_now());
        }
        // A new run begins with 0.
        let lacks_memory = entry.guest.oom_kills > 0 && entry.guest.oom_times.is_on(boot_now());
        let had_enough = !std::mem::replace(&mut entry.guest.lacks_memory, lacks_memory);
        let limit = unit.stats.exhausted_task_limit.filter(|_| entry.spec.is_container());
        let is_limit_new = std::mem::replace(&mut entry.guest.exhausted_task_limit, limit) != limit;
        (before != entry.guest.oom_kills || had_enough == lacks_memory || is_limit_new).then_some(entry.uid)
    }

    /// Measures the host.
    pub(super) fn sample_node(&mut self) {
        let look = match HostSample::take() {
            Ok(look) => look,
            Err(error) => {
                tracing::warn!(%error, "cannot read /proc");
                return;
            }
        };
        let (promises, memory) = (self.promises(None), self.memory_of(&look));
        let committed: u64 = promises.iter().map(|promise| promise.limit.0).sum();
        let used: u64 = promises.iter().map(|promise| promise.used.0.min(promise.limit.0)).sum();
        let huge = Some(self.huge_pages(None)).filter(|huge| huge.total.0 > 0);
        self.node_stats = acp_wire_model::node::NodeStats {
            cpu_percent: look.cpu_percent_since(&self.last_look),
            cpu_ms: look.cpu_ms(),
            memory_available_bytes: look.memory_available.0,
            memory_committed_bytes: committed + huge.map_or(0, |huge| huge.committed.0),
            memory_systems_bytes: (memory.available.0 + used).saturating_sub(memory.reserve.0),
            hugepages_bytes: huge.map(|huge| huge.total.0),
            hugepages_available_bytes: huge.map(|huge| huge.available().0),
            hugepages_systems_bytes: huge.map(|huge| huge.for_systems().0),
            memory_merged_bytes: crate::host::merged_bytes(),
            load_1: look.load_1,
            uptime_s: look.uptime_s,
            // The framework, the network service and the ingress service report the rest.
            ..Default::default()
        };
        self.last_look = look;
        self.node_status.memory_bytes = look.memory_total.0;
        self.node_status.cpus =
            std::thread::available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(u32::MAX));
        self.node_status.kernel = rustix::system::uname().release().to_string_lossy().into_owned();
        if let Some(verdict) = &*self.verdict.borrow() {
            self.node_status = verdict.describe(self.node_status.clone());
        }
    }

    pub(super) fn publish_node(&self) {
        if let Some(uid) = self.context.node_uid() {
            self.reporter.put(Kind::Node, uid, None, Facet::Status, &self.node_status);
            self.reporter.put(Kind::Node, uid, None, Facet::Stats, &self.node_stats);
        }
    }

    pub(super) fn node(&self) -> GetNodeReply {
        GetNodeReply { status: self.node_status.clone(), stats: self.node_stats.clone() }
    }
}

const fn runs(state: SystemState) -> bool {
    matches!(state, SystemState::Running | SystemState::Paused)
}

fn phase_of(Entry { spec, guest, is_run_held, .. }: &Entry, report: &Report) -> Option<Phase> {
    let program =
        phase::Program { phase: guest.phase, is_healthy: guest.is_healthy, reason: &guest.said, is_held: *is_run_held };
    phase::of_container(report, &program).filter(|_| spec.is_container())
}

/// Explains the state of a container whose program ends repeatedly.
fn looping_container(entry: &Entry) -> String {
    let (name, said) = (&entry.name, entry.guest.said.as_str());
    let last = if said.is_empty() { String::new() } else { format!(" ({said})") };
    if entry.guest.oom_kills > 0 {
        return format!("its program keeps ending{last}, and {}", short_of_memory(entry));
    }
    format!("its program keeps ending{last}; to see its output: acpctl logs {name}")
}

fn short_of_memory(entry: &Entry) -> String {
    if entry.run().container.burst_memory {
        let count = entry.guest.oom_kills;
        return format!(
            "{count} of its processes were killed: it used half of its node's memory, or the node had none left"
        );
    }
    format!(
        "{} of its processes were killed because its memory of {} was full: acpctl system set {} --memory SIZE",
        entry.guest.oom_kills,
        entry.run().memory_bytes,
        entry.name
    )
}

/// Explains the state of a system. A missing lease is the cause of the state, so its reason takes precedence.
fn reason(report: &Report, lease: &str) -> String {
    if lease.is_empty() || report.state == SystemState::Stopped { report.reason.clone() } else { lease.to_owned() }
}

/// Adapts a text of the state machine, which calls the main process of every system QEMU.
fn in_terms_of(entry: &Entry, text: &str) -> String {
    match entry.spec.is_container() {
        true if text == "the guest powered off" && !entry.guest.said.is_empty() => entry.guest.said.clone(),
        true => text.replace("QEMU", "the container").replace("service log qemu@", "service log container@"),
        false => text.to_owned(),
    }
}

fn not_grown(system: &acp_base::Name, disk: &acp_wire_model::system::UngrownDisk) -> String {
    format!(
        "disk {} still has {}, because its file system cannot grow: {}; each start tries again: acpctl system restart {system}",
        disk.name, disk.size_bytes, disk.reason
    )
}
