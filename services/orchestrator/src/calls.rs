//! Calls that several procedures make.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::{Connection, JobNews, until_end};
use acp_io_jobs::steps::StepRun;
use acp_wire_api::{
    Empty, Method,
    hypervisor::{DeleteSystem, DeleteSystemRequest},
    jobs::{self, JobRequest, StartedJob},
    storage::{DeleteSnapshot, DeleteSnapshotRequest},
};
use acp_wire_model::{
    Kind, Object,
    job::{Job, JobState, procedure_request_id},
    snapshot::SnapshotStatus,
    system::{SystemSpec, SystemState, SystemStatus},
};

pub(crate) const HYPERVISOR: &str = "hypervisor";
pub(crate) const STORAGE: &str = "storage";

/// Time for a node to apply a spec. It may have to copy a large image first.
const APPLY_LIMIT: Duration = Duration::from_secs(3600);

/// A system as its own node sees it. Other nodes receive its status later.
#[derive(Debug)]
pub(crate) struct System {
    /// Connection to its node.
    pub(crate) home: Connection,
    pub(crate) name: Name,
    pub(crate) object: Object,
    pub(crate) spec: SystemSpec,
    pub(crate) status: Option<SystemStatus>,
}

impl System {
    /// Reads a system by its name or its ID.
    pub(crate) async fn read(acp: &Connection, system: &impl ToString) -> Result<Self, Failure> {
        let key = to_name(&system.to_string())?;
        let home = acp.at_system(&key).await?;
        let object = home.systems().get(&key).await?;
        Ok(Self { name: to_name(&object.name)?, spec: spec_of(&object)?, status: object.status_as(), home, object })
    }

    /// Reads a system with all confirmed changes. Returns `None` if it does not exist.
    pub(crate) async fn find(acp: &Connection, system: &impl ToString) -> Result<Option<Self>, Failure> {
        let Some(found) = optional(Self::read(acp, system).await)? else { return Ok(None) };
        let newest = found.home.objects().get_consistent(Kind::System, &found.object.uid.to_string()).await;
        let Some(object) = optional(newest)? else { return Ok(None) };
        Ok(Some(Self { spec: spec_of(&object)?, status: object.status_as(), object, ..found }))
    }

    /// Returns whether the last request for its power was a stop or a shutdown.
    pub(crate) async fn was_asked_to_stop(&self) -> Result<bool, Failure> {
        let jobs = self.home.call::<jobs::List>(HYPERVISOR, Empty {}).await?.jobs;
        let is_power = |job: &&Job| matches!(job.verb.as_str(), "system-start" | "system-stop" | "system-shutdown");
        let last = jobs.iter().filter(is_power).rfind(|job| job.object_name == self.name.as_str());
        Ok(last.is_some_and(|job| job.verb != "system-start"))
    }

    /// Gives the spec of a container the image that it had at a snapshot. Returns that image if it is another one.
    pub(crate) async fn use_image_of(&mut self, snapshot: &Name) -> Result<Option<Name>, Failure> {
        let found = self.home.objects().get(Kind::Snapshot, &format!("{}/{snapshot}", self.name)).await?;
        let Some(mut status) = found.status_as::<SnapshotStatus>() else { return Ok(None) };
        if self.spec.is_container() && status.image.is_none() {
            status.image =
                acp_client::image_at(&self.home.service("cluster")?, self.object.uid, status.taken_ms).await?;
        }
        acp_core_system::revert::check_image_known(&self.spec, &status)?;
        let Some(image) = status.image else { return Ok(None) };
        let image = to_name(&self.home.objects().get(Kind::Image, &image.to_string()).await?.name)?;
        let own = self.spec.disks.0.values_mut().find_map(|disk| disk.image.as_mut());
        Ok(own.filter(|own| **own != image).map(|own| {
            own.clone_from(&image);
            image
        }))
    }

    pub(crate) fn is_on(&self) -> bool {
        let state = self.status.as_ref().map(|status| status.state);
        matches!(state, Some(SystemState::Starting | SystemState::Running | SystemState::Paused))
    }
}

pub(crate) fn spec_of(system: &Object) -> Result<SystemSpec, Failure> {
    system
        .spec_as()
        .map_err(|error| Failure::internal(format!("the spec of system {} cannot be read: {error}", system.name)))
}

pub(crate) fn to_name(text: &str) -> Result<Name, Failure> {
    text.parse().map_err(|error| Failure::invalid(format!("{text:?} is not a valid name: {error}")))
}

/// Converts `NotFound` to `None`.
pub(crate) fn optional<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the result of a job that has ended. Repeating the step would not change it.
pub(crate) fn result_of(job: &Job) -> Result<(), Failure> {
    job.error.as_ref().map_or(Ok(()), |error| Err(Failure { retry: Retry::Never, ..error.to_failure() }))
}

/// Finds a child of a procedure among the jobs of a service, which are listed oldest first. The jobs that a child starts have the
/// same request ID as the child, so only the object tells them apart.
fn last_child(jobs: Vec<Job>, procedure: Uid, object: &str) -> Option<Job> {
    let request_id = Some(procedure_request_id(procedure));
    jobs.into_iter().rfind(|job| job.request_id == request_id && (object.is_empty() || job.object_name == object))
}

/// The calls of one step, with the rights of its job.
#[derive(Debug)]
pub(crate) struct StepCalls<'a> {
    pub(crate) acp: Connection,
    pub(crate) run: &'a StepRun,
    pub(crate) uploads: &'a crate::uploads::Uploads,
}

impl StepCalls<'_> {
    pub(crate) async fn system(&self, uid: Uid) -> Result<System, Failure> {
        System::read(&self.acp, &uid).await
    }

    /// Stores that the job has reached a point within a step.
    pub(crate) fn mark(&self, point: &str) -> Result<(), Failure> {
        self.run.set_output(point, true);
        self.run.store_outputs()
    }

    pub(crate) fn is_marked(&self, point: &str) -> bool {
        self.run.output(point) == true
    }

    /// Sets the sentence that describes the result of the job.
    pub(crate) fn summarize(&self, sentence: String) {
        self.run.set_output("summary", sentence);
    }

    /// Waits for the job of another service, shows its progress, and returns it whatever its result is.
    pub(crate) async fn follow(&self, acp: &Connection, owner: &str, id: Uid) -> Result<Job, Failure> {
        let show = |news: JobNews<'_>| match news {
            JobNews::Running(job) if !job.step.is_empty() => self.run.job.step(&job.step, job.percent),
            JobNews::Running(_) | JobNews::Waiting => {}
        };
        self.run.wait(until_end(&acp.service(owner)?, id, show)).await
    }

    /// Calls the hypervisor of a system, and waits for its job.
    pub(crate) async fn act<M: Method<Reply = StartedJob>>(
        &self,
        system: &System,
        request: M::Request,
    ) -> Result<(), Failure> {
        let Some(id) = system.home.call::<M>(HYPERVISOR, request).await?.job else { return Ok(()) };
        result_of(&self.follow(&system.home, HYPERVISOR, id).await?)
    }

    /// Returns the last job that this job has started in another service.
    pub(crate) async fn child(&self, acp: &Connection, owner: &str) -> Result<Option<Job>, Failure> {
        self.child_for(acp, owner, "").await
    }

    /// Returns the last such job with this object; with an empty name, any object counts.
    pub(crate) async fn child_for(&self, acp: &Connection, owner: &str, object: &str) -> Result<Option<Job>, Failure> {
        Ok(last_child(acp.call::<jobs::List>(owner, Empty {}).await?.jobs, self.run.job.id(), object))
    }

    /// Starts the child job, unless an earlier attempt has. Returns its ID.
    pub(crate) async fn start_child<M: Method<Reply = StartedJob>>(
        &self,
        acp: &Connection,
        owner: &str,
        request: M::Request,
    ) -> Result<Uid, Failure> {
        self.start_child_for::<M>(acp, owner, "", request).await
    }

    /// Does the same if there can be several jobs with the request ID of this one. An earlier one counts if it has this object.
    pub(crate) async fn start_child_for<M: Method<Reply = StartedJob>>(
        &self,
        acp: &Connection,
        owner: &str,
        object: &str,
        request: M::Request,
    ) -> Result<Uid, Failure> {
        if let Some(child) = self.child_for(acp, owner, object).await? {
            return Ok(child.id);
        }
        acp.call::<M>(owner, request)
            .await?
            .job
            .ok_or_else(|| Failure::internal(format!("{} has started no job", M::NAME)))
    }

    /// Asks a job of another service to end, if it still can.
    pub(crate) async fn cancel(&self, acp: &Connection, job: &Job) -> Result<(), Failure> {
        if job.state != JobState::Running {
            return Ok(());
        }
        match acp.call::<jobs::Cancel>(&job.owner, JobRequest { id: job.id }).await {
            Err(failure) if failure.code != Code::FailedPrecondition => Err(failure),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Waits until the node of a system has applied this version of its spec.
    pub(crate) async fn applied(&self, uid: Uid, version: u64) -> Result<(), Failure> {
        self.run.wait(self.acp.objects().settled(Kind::System, uid, version, APPLY_LIMIT)).await.map(drop)
    }

    /// Deletes a snapshot if it exists.
    pub(crate) async fn delete_snapshot(&self, system: &System, snapshot: &Name) -> Result<(), Failure> {
        let request = DeleteSnapshotRequest { system: system.name.clone(), snapshot: snapshot.clone() };
        optional(system.home.call::<DeleteSnapshot>(STORAGE, request).await).map(drop)
    }

    /// Deletes a system with its disks.
    pub(crate) async fn delete_system(&self, system: &System, force: bool) -> Result<(), Failure> {
        let request = DeleteSystemRequest { purge: true, name: to_name(&system.object.uid.to_string())?, force };
        optional(self.act::<DeleteSystem>(system, request).await).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resumed_step_finds_its_child_and_not_the_jobs_of_that_child() {
        let (earlier, procedure) = (Uid::from_u128(1), Uid::from_u128(2));
        let job = |id: u128, parent: Uid, object: &str| {
            let job = json!({
                "id": Uid::from_u128(id), "verb": "", "owner": "backup", "object_kind": "schedule", "object_name": object,
                "state": "running", "started_ms": 1, "request_id": procedure_request_id(parent),
            });
            serde_json::from_value::<Job>(job).expect("a job")
        };
        let jobs = vec![job(3, earlier, "nightly"), job(4, procedure, "nightly"), job(5, procedure, "nas/web")];
        assert_eq!(last_child(jobs.clone(), procedure, "nightly").as_ref(), Some(&jobs[1]));
        assert_eq!(last_child(jobs, earlier, "nas/web"), None);
    }
}
