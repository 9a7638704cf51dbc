//! A method without the types of its request and reply.
//!
//! The code between encoding a request and parsing its reply is the same for all methods. It uses this type instead of
//! generics, so that it is compiled only once.

use acp_base::Failure;
use acp_wire_api::{Flavor, Method, Scope};
use serde_json::value::RawValue;

/// Properties of a method that a call needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verb {
    pub(crate) name: &'static str,
    pub(crate) flavor: Flavor,
    /// Whether the method is read-only.
    pub(crate) is_question: bool,
}

impl Verb {
    pub(crate) fn of<M: Method>() -> Self {
        Self { name: M::NAME, flavor: M::FLAVOR, is_question: M::ACCESS.scope == Scope::Read }
    }
}

/// Returns the encoded request, or explains why there is none.
pub(crate) fn written(verb: Verb, request: serde_json::Result<Box<RawValue>>) -> Result<Box<RawValue>, Failure> {
    request.map_err(|error| Failure::internal(format!("cannot write the request of {}: {error}", verb.name)))
}
