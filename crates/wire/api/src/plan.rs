//! Plans: the result of all checks of a call, without its effect.
//!
//! A caller asks for a plan with the additional parameter `plan`. The plan needs the rights of the real call, and
//! fails with its error.

use acp_base::{Code, Failure, Remedy};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Method, cluster::ObjectPlan};

/// Boolean parameter of every method that has a plan. A daemon without that plan rejects it as unknown, and does nothing.
pub const PLAN_PARAMETER: &str = "plan";

/// The effects that a call would have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Declared objects that would change.
    pub changes: Vec<ObjectPlan>,
    /// Other effects, as sentences.
    pub effects: Vec<String>,
    /// Reasons why the call is refused. A plan with obstacles is a part of an error.
    pub obstacles: Vec<Obstacle>,
    /// Facts to know before the call, as sentences.
    pub warnings: Vec<String>,
    /// Conditions that only the effect can show, such as the content of a download, as phrases.
    pub unchecked: Vec<String>,
    /// More data, whose type depends on the method.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub details: Option<Value>,
}

/// A reason why a call is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Obstacle {
    /// The reason, as a sentence.
    pub message: String,
    /// JSON pointer to the field of the request that causes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Actions that remove it, repairs first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<Remedy>,
}

impl From<String> for Obstacle {
    fn from(message: String) -> Self {
        Self { message, field: None, remedies: Vec::new() }
    }
}

impl From<Failure> for Obstacle {
    fn from(failure: Failure) -> Self {
        Self { message: failure.message, field: failure.field.map(String::from), remedies: failure.remedies.into() }
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl Plan {
    /// Adds obstacles.
    #[must_use]
    pub fn with_obstacles(mut self, obstacles: impl IntoIterator<Item: Into<Obstacle>>) -> Self {
        self.obstacles.extend(obstacles.into_iter().map(Into::into));
        self
    }

    /// Creates a plan with one effect.
    pub fn effect(sentence: impl Into<String>) -> Self {
        Self { effects: vec![sentence.into()], ..Self::default() }
    }

    /// Adds a condition that only the effect can show.
    #[must_use]
    pub fn without_checking(mut self, condition: impl Into<String>) -> Self {
        self.unchecked.push(condition.into());
        self
    }

    /// Sets the details of a plan of `M`.
    #[must_use]
    pub fn with_details<M: Method>(self, details: &M::Details) -> Self {
        Self { details: Some(json!(details)), ..self }
    }

    /// Returns the details of a plan of `M`.
    ///
    /// # Errors
    /// `Internal` if they are missing or have another type.
    pub fn details<M: Method>(&self) -> Result<M::Details, Failure> {
        let details = self.details.clone().unwrap_or_default();
        serde_json::from_value(details).map_err(|error| Failure::internal(format!("the plan of {}: {error}", M::NAME)))
    }

    /// Returns the plan if it has no obstacles.
    ///
    /// # Errors
    /// The error that `refusal` builds from the obstacles, with this plan in it.
    pub fn check(self, refusal: impl FnOnce(&[String]) -> Failure) -> Result<Self, Failure> {
        if self.obstacles.is_empty() {
            return Ok(self);
        }
        let messages: Vec<String> = self.obstacles.iter().map(ToString::to_string).collect();
        let remedies = self.obstacles.iter().flat_map(|obstacle| obstacle.remedies.clone()).collect();
        Err(Failure { plan: Some(Box::new(json!(self))), remedies, ..refusal(&messages) })
    }

    /// Returns the plan in an error, with or without obstacles.
    pub fn in_failure(failure: &Failure) -> Option<Self> {
        Self::deserialize(failure.plan.as_deref()?).ok()
    }

    /// Returns the error with which a client that only plans ends its first change, so that its caller does not continue.
    pub fn into_interruption(self) -> Failure {
        Failure { plan: Some(Box::new(json!(self))), ..Failure::new(Code::Cancelled, "only the plan was made") }
    }

    /// Returns the plan if an error comes from [`Self::into_interruption`].
    pub fn of_interruption(failure: &Failure) -> Option<Self> {
        Self::in_failure(failure).filter(|plan| plan.obstacles.is_empty())
    }
}
