//! Task description in a job's file, with which a task continues after a restart of the service.

use std::time::Duration;

use acp_base::Uid;
use acp_core_system::{Task, policy};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Contents of the field `detail` of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Detail {
    /// ID of the system.
    pub(crate) uid: Uid,
    /// For a shutdown: time limit for the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u64>,
    /// For a shutdown: whether the system is stopped after the time limit.
    #[serde(default)]
    force: bool,
    /// For a shutdown: whether the system is started again afterwards.
    #[serde(default)]
    again: bool,
    /// User who requested the task.
    #[serde(default)]
    by: String,
}

/// Builds the description of a requested task.
pub(crate) fn detail(uid: Uid, task: Task, by: &str) -> Value {
    let (timeout, force, again) = match task {
        Task::Shutdown { timeout, force, again } => (Some(timeout), force, again),
        Task::Start | Task::Stop | Task::Delete => (None, false, false),
    };
    let timeout_ms = timeout.map(|timeout| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
    let detail = Detail { uid, timeout_ms, force, again, by: by.to_owned() };
    serde_json::to_value(detail).expect("a struct of plain fields is JSON")
}

/// Reads the system, the task and the user from an interrupted job.
pub(crate) fn read(verb: &str, detail: &Value) -> Option<(Uid, Task, String)> {
    let detail: Detail = serde_json::from_value(detail.clone()).ok()?;
    let timeout = detail.timeout_ms.map_or(policy::SHUTDOWN_MAX, Duration::from_millis);
    let shutdown = Task::Shutdown { timeout, force: detail.force, again: detail.again };
    let tasks = [Task::Start, Task::Stop, shutdown, Task::Delete];
    let task = tasks.into_iter().find(|task| task.verb() == verb)?;
    Some((detail.uid, task, detail.by))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_task_name_is_parsed_back() {
        let uid = Uid::from_u128(9);
        let shutdown = Task::Shutdown { timeout: Duration::from_millis(1500), force: true, again: false };
        let restart = Task::Shutdown { timeout: Duration::from_millis(1500), force: false, again: true };
        for task in [Task::Start, Task::Stop, shutdown, restart, Task::Delete] {
            assert_eq!(read(task.verb(), &detail(uid, task, "root")), Some((uid, task, "root".to_owned())));
        }
        assert_eq!(read("system-dance", &detail(uid, Task::Start, "")), None);
        assert_eq!(read("system-start", &Value::Null), None);
    }
}
