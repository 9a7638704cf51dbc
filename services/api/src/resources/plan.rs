//! The parameter `plan`. A request with it runs as usual, with a client that ends it at its first change.

use std::sync::Arc;

use acp_wire_api::plan::Plan;
use axum::http::StatusCode;
use utoipa::openapi::{AllOfBuilder, ObjectBuilder};

use crate::{
    call::Call,
    operation::Operation,
    parameter,
    response::{JSON, ResponseSpec, TypeSchema, collect, json, reference},
};

impl Operation {
    /// Adds the parameter `plan`. `details` is the type of this field in the plan, if it has one.
    pub(crate) fn plans(mut self, details: Option<TypeSchema>) -> Self {
        let change = Arc::clone(&self.handler);
        self.handler = Arc::new(move |call: Call| match call.query("plan") {
            Ok(None | Some(false)) => change(call),
            Ok(Some(true)) => {
                let changed = change(Call { client: call.client.planning(), ..call });
                Box::pin(async move {
                    let plan = changed.await.map(|_nothing_to_do| Plan::default());
                    json(StatusCode::OK, None, &plan.or_else(|failure| Plan::of_interruption(&failure).ok_or(failure))?)
                })
            }
            Err(failure) => Box::pin(std::future::ready(Err(failure))),
        });
        self.schemas.push(collect::<Plan>);
        let mut plan = reference::<Plan>();
        if let Some(details) = details {
            let field = ObjectBuilder::new().property("details", details.reference());
            plan = AllOfBuilder::new().item(plan).item(field).into();
            let others = self.response_schemas;
            self.response_schemas = Box::new(move |schemas| {
                others(schemas);
                details.collect(schemas);
            });
        }
        let usual = self.possible.iter().position(|possible| possible.status == StatusCode::OK);
        let (about, schema) = match usual.and_then(|at| self.possible.remove(at).content) {
            Some((_media_type, result)) => {
                let either = utoipa::openapi::schema::AnyOfBuilder::new().item(result).item(plan);
                ("The result; with `plan`, what would happen.", either.into())
            }
            None => ("With `plan`: what would happen.", plan),
        };
        let content = Some((JSON, schema));
        self.possible.push(ResponseSpec { status: StatusCode::OK, about, content, has_location: false });
        self.takes(&[&parameter::PLAN])
    }
}
