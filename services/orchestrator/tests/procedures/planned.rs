//! Asks for a plan in a conversation, which has no method for that.

use std::marker::PhantomData;

use acp_wire_api::{
    Access, Flavor, Method, Target, Verb,
    jobs::StartedJob,
    plan::{PLAN_PARAMETER, Plan},
};
use serde_json::value::{RawValue, to_raw_value};

/// The plan of a method, as a method of its own. A `Plan` cannot be a reply, so `notes` has its effects and warnings.
pub(crate) struct PlanOf<M>(PhantomData<M>);

impl<M: Method> Method for PlanOf<M> {
    const INTERFACE: &'static str = M::INTERFACE;
    const NAME: &'static str = M::NAME;
    const FLAVOR: Flavor = M::FLAVOR;
    const ACCESS: Access = M::ACCESS;
    const TARGET: Target = M::TARGET;
    const VERB: Option<Verb> = M::VERB;
    const HAS_PLAN: bool = M::HAS_PLAN;
    const DOC: &'static [&'static str] = M::DOC;
    type Details = M::Details;
    type Request = M::Request;
    type Reply = StartedJob;

    fn read_request(text: &str) -> serde_json::Result<Self::Request> {
        M::read_request(text)
    }

    fn read_reply(text: &str) -> serde_json::Result<StartedJob> {
        let plan: Plan = serde_json::from_str(text)?;
        Ok(StartedJob { notes: [plan.effects, plan.warnings].concat(), ..StartedJob::default() })
    }

    fn write_request(request: &Self::Request) -> serde_json::Result<Box<RawValue>> {
        let mut parameters = serde_json::to_value(request)?;
        parameters[PLAN_PARAMETER] = true.into();
        to_raw_value(&parameters)
    }

    fn write_reply(reply: &StartedJob) -> serde_json::Result<Box<RawValue>> {
        to_raw_value(reply)
    }
}
