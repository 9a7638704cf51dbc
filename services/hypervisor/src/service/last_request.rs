//! Remembers which request has stopped a system or was to start it, so that `health` finds the systems that a failed job has left off.

use acp_base::Name;
use acp_core_system::{Task, Verdict};
use acp_wire_model::{
    job::{PowerRequest, procedure_of},
    system::PowerIntent,
};

use super::Owner;

impl Owner {
    /// Notes a request before its task begins. The state machine then stores it with the record.
    pub(super) fn note_request(&mut self, name: &Name, task: Task, request_id: String) {
        let Some(uid) = self.find(name).map(|entry| entry.uid) else { return };
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let intent = match task {
            Task::Start | Task::Shutdown { again: true, .. } => PowerIntent::On,
            Task::Stop | Task::Shutdown { .. } => PowerIntent::Off,
            Task::Delete => return,
        };
        match entry.system.admit(task) {
            // No task may follow that would store it.
            Verdict::Begin { .. } | Verdict::Wait | Verdict::Refuse(_)
                if task == Task::Start && procedure_of(&request_id).is_some() && !entry.system.has_guest() =>
            {
                entry.last_request = Some(PowerRequest { request_id, intent });
                self.save_now(uid);
            }
            Verdict::Begin { .. } | Verdict::Wait => entry.last_request = Some(PowerRequest { request_id, intent }),
            // A user who stops a stopped system confirms that it should be off.
            Verdict::Nothing if intent == PowerIntent::Off && procedure_of(&request_id).is_none() => {
                if entry.last_request.take().is_some() {
                    self.save_now(uid);
                }
            }
            Verdict::Nothing | Verdict::Refuse(_) => return,
        }
        self.publish_system(uid);
    }
}
