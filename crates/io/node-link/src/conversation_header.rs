//! Opening message of a conversation.

use hyper::header::HeaderValue;
use serde::{Deserialize, Serialize};

use crate::{LinkError, limits::OPENING_BYTES_MAX};

/// Header that contains the message.
pub(crate) const HEADER: &str = "acp-opening";

/// First message of a conversation. The link does not interpret it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConversationHeader {
    /// Service to connect to.
    pub service: String,
    /// Instance of the service, if it has several on a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Data of the agents as JSON: principal, deadline and request.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub context: serde_json::Value,
}

impl ConversationHeader {
    /// Encodes the message as JSON and checks its size.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, LinkError> {
        let bytes = serde_json::to_vec(self).map_err(|_unprintable| LinkError::Garbage)?;
        if bytes.len() > OPENING_BYTES_MAX { Err(LinkError::Oversized(bytes.len())) } else { Ok(bytes) }
    }

    pub(crate) fn header(&self) -> Result<HeaderValue, LinkError> {
        HeaderValue::from_bytes(&self.encode()?).map_err(|_control_character| LinkError::Garbage)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, LinkError> {
        if bytes.len() > OPENING_BYTES_MAX {
            return Err(LinkError::Oversized(bytes.len()));
        }
        serde_json::from_slice(bytes).map_err(|_garbage| LinkError::Garbage)
    }
}
