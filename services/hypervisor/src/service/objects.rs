//! Applies the declarations of systems, pools and shares from the cluster database.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{Input, Task, work::Work};
use acp_io_rpc::Change;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{Kind, Object, container::UNFILLED, notes::Notes, runtime::Power, system::SystemSpec};

use super::{Message, Owner, floating, work::Cancel};
use crate::{guest::disks, operations::migration_stream::SENT, persist::Record, service::entry::Entry, task};

/// Pause before a system on another node is checked again, while the framework has not reported what runs here.
const SETTLING_PAUSE: Duration = Duration::from_secs(1);

impl Owner {
    pub(super) fn take_object(&mut self, change: Change) {
        match change {
            Change::Put(object) if object.kind == Kind::Pool => self.check_pool_space(),
            Change::Put(object) | Change::Ended(object) if object.kind == Kind::Share => self.read_shares(),
            Change::Put(object) if object.kind == Kind::Node => {
                if Some(object.uid) == self.context.node_uid() {
                    SENT.set_rate(object.spec["migration_rate_bytes"].as_u64().unwrap_or_default());
                }
            }
            Change::Ended(object) if object.kind != Kind::System => {}
            Change::Put(object) => self.put(&object),
            // The system was deleted, or a floating system is on another node now.
            Change::Ended(object) => {
                self.drive(object.uid, Input::SpecGone);
                self.end_if_elsewhere(object.uid);
            }
            // `look_for_missing` checks each of these systems.
            Change::Missing(_) => {}
            Change::Whole => self.look_for_missing(),
        }
    }

    /// Returns whether the change is about a system of another node, or only repeats what this service has reported.
    pub(super) fn is_minor(&self, change: &Change) -> bool {
        match change {
            Change::Ended(object) => object.kind == Kind::System && !self.entries.contains_key(&object.uid),
            Change::Put(object) => {
                let entry = self.entries.get(&object.uid);
                entry.is_some_and(|entry| entry.version == object.version && entry.runtime == object.runtime)
            }
            Change::Missing(_) | Change::Whole => false,
        }
    }

    pub(super) fn put(&mut self, object: &Object) {
        if !self.entries.contains_key(&object.uid) && self.arrivals.has(object.uid) {
            // The system is being migrated to this node. Its declaration is applied when all data has arrived.
            return;
        }
        let (Ok(spec), Ok(name)) = (object.spec_as::<SystemSpec>(), object.name.parse::<Name>()) else {
            tracing::error!(system = object.name, "cannot read the declaration of a system; ignoring it");
            return;
        };
        self.found(object.uid);
        let (uid, version, runtime) = (object.uid, object.version, &object.runtime);
        let is_unfilled = Notes::of(&object.spec).tags.0.keys().any(|tag| tag.as_str() == UNFILLED);
        // A pinned system follows no request in the log, also not later, when it is floating again.
        let ignored = (!spec.floating).then(|| runtime.power.unwrap_or(Power::NEW).generation);
        if !self.entries.contains_key(&uid) {
            let (made, declared) = (floating::made(runtime), Record::declared(uid, name.clone(), spec.clone()));
            self.add(
                Record { made, runtime: runtime.clone(), is_unfilled, observed_generation: ignored, ..declared },
                None,
            );
        }
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let is_new_spec = entry.spec != spec || entry.name != name;
        let is_new_state = entry.runtime != *runtime || entry.is_unfilled != is_unfilled;
        if !is_new_spec && !is_new_state && entry.version == version {
            return;
        }
        if entry.version != version {
            entry.inherit_problems(&spec);
        }
        entry.version = version;
        if is_new_spec {
            tracing::info!(system = %name, "the spec has changed");
            let floats_now = spec.floating && !entry.spec.floating;
            entry.power.floats_since =
                floats_now.then_some(version).or(entry.power.floats_since).filter(|_| spec.floating);
            // A running guest needs a lease from now on. Otherwise another node would start the system, too.
            entry.leased |= floats_now && entry.system.needs_lease();
            entry.follow_moved_disks(&spec);
            (entry.spec, entry.name, entry.unchanged_since) = (spec, name, None);
            disks::give_up(&entry.spec, &mut entry.made);
        }
        if is_new_spec || is_new_state {
            (entry.runtime, entry.is_unfilled) = (runtime.clone(), is_unfilled);
            entry.power.observed = ignored.or(entry.power.observed);
            entry.finish_move_if_clean();
            self.save_now(uid);
            self.claim(uid);
        }
        self.make_disks(uid);
        self.sync_power(uid);
        self.begin_waiting(uid);
        self.follow_deletion(uid);
    }

    /// Clears the orphan state of a system that is declared again.
    fn found(&mut self, uid: Uid) {
        if let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.orphan) {
            tracing::info!(system = %entry.name, "an orphan is declared again");
            entry.orphan = false;
            self.report_health();
        }
    }

    /// Adds a system that is new on this node. Its record is written before any step is performed.
    pub(super) fn add(&mut self, record: Record, task: Option<Task>) {
        let uid = record.uid;
        tracing::info!(system = %record.name, uid = %uid, "adding a system");
        let mut entry = Entry::new(record, task, self.same_boot);
        if entry.comes.is_some() {
            entry.begin_work(Work::Come, true, Cancel::Never);
        }
        self.entries.insert(uid, entry);
        self.save_now(uid);
        self.feed_units(uid);
    }

    /// Stops a system here if it is declared on another node. A system whose declaration was deleted keeps running.
    pub(super) fn end_if_elsewhere(&self, uid: Uid) {
        if self.entries.get(&uid).is_none_or(|entry| entry.suspending_job().is_some()) {
            return;
        }
        let (client, inbox) = (self.client.clone(), self.inbox.clone());
        self.context.spawn("declaration check", async move {
            if client.service("cluster").call::<Get>(declaration(uid)).await.is_ok() {
                // The owner task may have ended.
                drop(inbox.send(Message::Elsewhere { uid }).await);
            }
        });
    }

    pub(super) fn elsewhere(&mut self, uid: Uid) {
        if self.objects.get(uid).is_some() {
            return;
        }
        let Some(entry) = self.entries.get(&uid) else { return };
        if entry.system.report().is_some() {
            tracing::warn!(system = %entry.name, "a system is on another node now; removing it from this one");
            self.drive(uid, Input::SpecGone);
            return self.drive(uid, Input::Begin(Task::Stop));
        }
        self.drive(uid, Input::SpecGone);
        // It cannot be stopped yet.
        self.repeat_when_settled(Message::Elsewhere { uid });
    }

    /// Sends a message again after a pause, because the framework has not reported yet which systems run here.
    fn repeat_when_settled(&self, message: Message) {
        let inbox = self.inbox.clone();
        self.context.spawn("declaration check", async move {
            tokio::time::sleep(SETTLING_PAUSE).await;
            // The owner task may have ended.
            drop(inbox.send(message).await);
        });
    }

    /// Checks each system that was missing in the list of all declarations. A declaration can be newer than the list,
    /// so the system is only considered gone after this check.
    fn look_for_missing(&self) {
        let missing: Vec<Uid> = self.entries.keys().filter(|uid| self.objects.get(**uid).is_none()).copied().collect();
        for uid in missing {
            let (client, inbox, here) = (self.client.clone(), self.inbox.clone(), self.context.node_uid());
            self.context.spawn("declaration check", async move {
                let news = match client.service("cluster").call::<Get>(declaration(uid)).await {
                    Err(failure) if failure.code == Code::NotFound => Message::SpecMissing { uid },
                    Ok(reply) if here.is_some() && reply.node != here => Message::Elsewhere { uid },
                    Ok(_) | Err(_) => return,
                };
                // The owner task may have ended.
                drop(inbox.send(news).await);
            });
        }
    }

    /// Marks a system as an orphan: the cluster database does not know it, but nobody has deleted it. This happens if
    /// the node has joined another cluster log. The system keeps running until an operator decides, or until its
    /// declaration returns.
    pub(super) fn spec_missing(&mut self, uid: Uid) {
        let (is_settled, is_off) = (self.units.is_some(), self.qemu_pid(uid).is_none());
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if self.objects.get(uid).is_some() || entry.orphan || entry.system.durable().deleting {
            return;
        }
        // A floating system was moved to another node and deleted there while this node was offline.
        if entry.spec.floating && !is_settled {
            return self.repeat_when_settled(Message::SpecMissing { uid });
        }
        if entry.spec.floating && is_off {
            return self.elsewhere(uid);
        }
        tracing::warn!(system = %entry.name, %uid, "a system is missing in the cluster database, but was not deleted; marking it as an orphan");
        entry.orphan = true;
        self.report_health();
    }

    pub(super) fn begin_job(
        &self,
        uid: Uid,
        name: &Name,
        wanted: Task,
        by: &str,
    ) -> Result<acp_io_jobs::JobHandle, Failure> {
        let detail = task::detail(uid, wanted, by);
        self.jobs.begin(wanted.verb(), Kind::System, name.as_str(), detail, wanted.cancellable())
    }
}

/// Builds the request for the declaration of a system on any node.
fn declaration(uid: Uid) -> GetRequest {
    GetRequest { local: Some(true), ..GetRequest::of(Kind::System, uid) }
}
