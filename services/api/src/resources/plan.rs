//! The parameter `plan` of operations that change declared objects.

use std::sync::Arc;

use acp_base::Failure;
use acp_wire_api::cluster::{ObjectPlan, Plan, PlanAction, PlanRequest, PlanStep};
use acp_wire_model::Kind;
use axum::http::StatusCode;
use serde_json::Value;
use utoipa::openapi::schema::OneOfBuilder;

use super::declared::{NewName, NewObject};
use crate::{
    call::Call,
    operation::Operation,
    parameter,
    response::{JSON, Reply, ResponseSpec, collect, json, reference},
};

impl Operation {
    /// Adds the parameter `plan` to an operation that makes this change.
    pub(super) fn plans(mut self, action: PlanAction, kind: Kind) -> Self {
        let change = Arc::clone(&self.handler);
        self.handler = Arc::new(move |call: Call| match call.query("plan") {
            Ok(None | Some(false)) => change(call),
            Ok(Some(true)) => Box::pin(plan(call, action, kind)),
            Err(failure) => Box::pin(std::future::ready(Err(failure))),
        });
        self.schemas.push(collect::<ObjectPlan>);
        let usual = self.possible.iter().position(|possible| possible.status == StatusCode::OK);
        let (about, schema) = match usual.and_then(|at| self.possible.remove(at).content) {
            Some((_media_type, object)) => {
                let either = OneOfBuilder::new().item(object).item(reference::<ObjectPlan>());
                ("The present state; with `plan`, what would happen.", either.into())
            }
            None => ("With `plan`: what would happen.", reference::<ObjectPlan>()),
        };
        let content = Some((JSON, schema));
        self.possible.push(ResponseSpec { status: StatusCode::OK, about, content, has_location: false });
        self.takes(&[&parameter::PLAN])
    }
}

async fn plan(call: Call, action: PlanAction, kind: Kind) -> Result<Reply, Failure> {
    let steps = vec![step(&call, action, kind)?];
    let plan = call.order::<Plan>(PlanRequest { steps }).await?.plans.pop();
    json(StatusCode::OK, None, &plan.ok_or_else(|| Failure::internal("the cluster service returned no plan"))?)
}

/// Converts a request into a step of a plan.
fn step(call: &Call, action: PlanAction, kind: Kind) -> Result<PlanStep, Failure> {
    let named = || call.path("name").map(|name| PlanStep::new(action, kind, name));
    Ok(match action {
        PlanAction::Create => {
            let NewObject { name, mut spec } = call.read_body()?;
            if let Some(node) = call.node.as_ref().filter(|_| kind == Kind::System) {
                spec.entry("node").or_insert_with(|| node.as_str().into());
            }
            PlanStep { spec: Some(Value::Object(spec)), ..PlanStep::new(action, kind, name) }
        }
        PlanAction::Replace | PlanAction::Update => {
            PlanStep { spec: Some(call.read_body()?), if_version: call.if_version()?, ..named()? }
        }
        PlanAction::Rename => PlanStep { to: Some(call.read_body::<NewName>()?.name), ..named()? },
        PlanAction::Delete => PlanStep { force: call.query("force")?.unwrap_or(false), ..named()? },
    })
}
