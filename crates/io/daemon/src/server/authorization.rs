//! Checks the rights of keys and users who are no admins on the objects of their calls. The cluster service of this node decides.
//!
//! **Invariant**: no handler runs for such a caller, unless its method is listed here, or the cluster service has allowed the call.

use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_wire_api::{
    Method, Scope, Target, agent, auth,
    cluster::{self, Authorize, AuthorizeRequest},
    hub, jobs, storage, telemetry, webapi,
};
use acp_wire_model::job::Job;
use serde_json::{Value, json, value::RawValue};
use tokio::time::Instant;

use super::Shared;
use crate::{
    CallContext, Caller,
    router::{self, EncodedReply, Handler, RawRequest, Route},
};

/// Interval at which an open stream is checked again. Its system may have left the project.
const RECHECK: Duration = Duration::from_secs(2);

/// Methods whose replies contain only the caller's objects, and nodes.
const OPEN_METHODS: [&str; 18] = [
    agent::GetStatus::NAME,
    agent::ListMembers::NAME,
    auth::GetCaller::NAME,
    cluster::Get::NAME,
    cluster::GetRetention::NAME,
    cluster::GetStatus::NAME,
    cluster::List::NAME,
    cluster::ListLeases::NAME,
    cluster::ListTrash::NAME,
    cluster::ReadLog::NAME,
    cluster::Watch::NAME,
    hub::Delegate::NAME,
    hub::ListNodes::NAME,
    jobs::List::NAME,
    acp_wire_api::orchestrator::GetTemplate::NAME,
    acp_wire_api::orchestrator::ListTemplates::NAME,
    storage::ReadCatalogue::NAME,
    webapi::GetEndpoint::NAME,
];

/// A call that the cluster service decides on.
#[derive(Clone, Debug)]
pub(super) struct Question {
    request: AuthorizeRequest,
    actor: String,
    id: String,
}

impl Shared {
    /// Checks a call. Returns the question to repeat while it lasts, if there is one.
    pub(super) async fn authorize(
        &self,
        method: &str,
        route: &Route,
        call: &RawRequest,
    ) -> Result<Option<Question>, Failure> {
        let Some(rights) = call.caller.principal().and_then(|principal| principal.rights.as_ref()) else {
            return Ok(None);
        };
        let is_open = match route.access.scope {
            // The others are about the caller's own account.
            Scope::Send => method != telemetry::Send::NAME || rights.cluster.is_some(),
            scope => (scope == Scope::Read && rights.reads_cluster()) || OPEN_METHODS.contains(&method),
        };
        if is_open {
            return Ok(None);
        }
        let is_of_cluster =
            !matches!(route.target, Target::Object { kind, .. } if !["node", "service"].contains(&kind));
        if is_of_cluster && route.access.scope <= Scope::Read {
            let text = format!(
                "this needs the scope read on the whole cluster, and {} has only projects: ask an admin",
                call.caller.actor()
            );
            return Err(Failure::new(Code::PermissionDenied, text));
        }
        // A request with a repeated field would be read differently here.
        (route.reads)(call.parameters.as_deref())?;
        let text = call.parameters.as_deref().map_or("{}", RawValue::get);
        let parameters: Value = serde_json::from_str(text).map_err(|error| Failure::invalid(error.to_string()))?;
        if let Target::Object { kind: "job", .. } = route.target {
            let id = parameters["id"].as_str().and_then(|id| id.parse::<Uid>().ok());
            let all = self.jobs(call).await?.into_iter().filter(|job| Some(job.id) == id).collect();
            let missing =
                || Failure::not_found(format!("there is no job {}", parameters["id"].as_str().unwrap_or_default()));
            return self
                .visible_jobs(method, &call.caller, &call.context, all)
                .await?
                .first()
                .map(|_job| None)
                .ok_or_else(missing);
        }
        let question = self.question(method, &call.caller, &call.context, parameters)?;
        self.ask(&question, call.context.deadline).await.map(|_jobs| Some(question))
    }

    /// Removes the jobs of other projects from a list.
    pub(super) async fn filter_jobs(
        &self,
        caller: &Caller,
        context: &CallContext,
        reply: EncodedReply,
    ) -> Result<EncodedReply, Failure> {
        let jobs = self.visible_jobs(jobs::List::NAME, caller, context, read_jobs(&reply)?).await?;
        router::encode::<jobs::List>(&jobs::ListReply { jobs }, Vec::new())
    }

    /// Waits until a call is no longer allowed. While the cluster service is down, the last answer applies.
    pub(super) async fn revoked(&self, question: Option<Question>) -> Failure {
        let Some(mut question) = question else { return std::future::pending().await };
        question.request.only_check = true;
        loop {
            tokio::time::sleep(RECHECK).await;
            match self.ask(&question, Instant::now() + RECHECK).await {
                Err(failure) if matches!(failure.code, Code::NotFound | Code::PermissionDenied) => {
                    return failure.context("your access has ended");
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn jobs(&self, call: &RawRequest) -> Result<Vec<Job>, Failure> {
        let Some(Handler::Once(list)) = self.router.get(jobs::List::NAME).map(|route| &route.handler) else {
            return Ok(Vec::new());
        };
        let request = RawRequest {
            parameters: None,
            fds: Vec::new(),
            caller: call.caller.clone(),
            context: call.context.clone(),
        };
        read_jobs(&list(request).await?)
    }

    async fn visible_jobs(
        &self,
        method: &str,
        caller: &Caller,
        context: &CallContext,
        mut all: Vec<Job>,
    ) -> Result<Vec<Job>, Failure> {
        let brief = |job: &Job| json!({ "id": job.id, "object_kind": job.object_kind, "object_name": job.object_name, "actor": job.actor, "started_ms": job.started_ms });
        let visible = self
            .ask(&self.question(method, caller, context, all.iter().map(brief).collect())?, context.deadline)
            .await?;
        all.retain(|job| visible.contains(&job.id));
        Ok(all)
    }

    fn question(
        &self,
        method: &str,
        caller: &Caller,
        context: &CallContext,
        parameters: Value,
    ) -> Result<Question, Failure> {
        let principal =
            caller.principal().cloned().ok_or_else(|| Failure::internal("a caller with rights has no principal"))?;
        let (method, instance) = (method.to_owned(), None);
        let request = AuthorizeRequest { principal, method, parameters, instance, only_check: context.is_plan };
        Ok(Question { request, actor: caller.actor(), id: context.id.clone() })
    }

    async fn ask(&self, question: &Question, deadline: Instant) -> Result<Vec<Uid>, Failure> {
        let cluster = self.context.client.with_request_id(&question.id).own("cluster").by(&question.actor);
        let left = deadline.saturating_duration_since(Instant::now());
        cluster.deadline(left).call::<Authorize>(question.request.clone()).await.map(|reply| reply.jobs)
    }
}

fn read_jobs(reply: &EncodedReply) -> Result<Vec<Job>, Failure> {
    jobs::List::read_reply(reply.parameters.get())
        .map(|reply| reply.jobs)
        .map_err(|error| Failure::internal(error.to_string()))
}
