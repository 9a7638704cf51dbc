//! A method without the types of its request and reply.
//!
//! The code between encoding a request and parsing its reply is the same for all methods. It uses this type instead of
//! generics, so that it is compiled only once.

use std::collections::BTreeMap;

use acp_base::{Code, Failure};
use acp_wire_api::{Flavor, Method, plan::PLAN_PARAMETER};
use serde_json::value::RawValue;

/// Properties of a method that a call needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verb {
    pub(crate) name: &'static str,
    pub(crate) flavor: Flavor,
    /// Whether the method is read-only.
    pub(crate) is_question: bool,
    /// Whether the method can change anything.
    pub(crate) is_change: bool,
    pub(crate) has_plan: bool,
    /// Whether the call asks for the plan.
    pub(crate) is_plan: bool,
}

impl Verb {
    pub(crate) fn of<M: Method>() -> Self {
        Self {
            name: M::NAME,
            flavor: M::FLAVOR,
            is_question: acp_wire_api::is_question(M::NAME, M::ACCESS),
            is_change: acp_wire_api::is_change(M::NAME, M::ACCESS, M::VERB),
            has_plan: M::HAS_PLAN,
            is_plan: false,
        }
    }

    pub(crate) fn no_plan(self) -> Failure {
        Failure::new(Code::Unimplemented, format!("{} has no plan; nothing was changed", self.name))
    }

    /// Returns the properties of a call that asks for the plan of this method.
    pub(crate) const fn planned(self) -> Self {
        Self { is_question: true, is_plan: true, ..self }
    }
}

/// Returns the encoded request, or explains why there is none.
pub(crate) fn written(verb: Verb, request: serde_json::Result<Box<RawValue>>) -> Result<Box<RawValue>, Failure> {
    let request = request.and_then(|request| if verb.is_plan { with_plan(&request) } else { Ok(request) });
    request.map_err(|error| Failure::internal(format!("cannot write the request of {}: {error}", verb.name)))
}

fn with_plan(request: &RawValue) -> serde_json::Result<Box<RawValue>> {
    let mut parameters: BTreeMap<String, &RawValue> = serde_json::from_str(request.get())?;
    parameters.insert(PLAN_PARAMETER.to_owned(), RawValue::TRUE);
    serde_json::value::to_raw_value(&parameters)
}
