//! Types for the driver: effects, transmission modes, and rejected messages.

use std::{sync::Arc, time::Duration};

use acp_base::{EpochId, Uid};

use crate::{
    repeats::Recipient,
    replica::Slot,
    slot::{Origin, SlotKey},
    wire::DecodeError,
};

/// Transmission mode for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The node receives multicast messages.
    Multicast,
    /// The node needs a separate copy of each message.
    Unicast,
}

/// An action for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Encrypt and send this message.
    Send {
        /// The receiver.
        to: Recipient,
        /// The message, at most [`crate::limits::MTU_BYTES`] long.
        bytes: Arc<[u8]>,
    },
    /// Send this request to a relay of another domain, and pass its answers to [`crate::Sync::receive_from`].
    Ask {
        /// Name of the domain.
        domain: Arc<str>,
        /// The message.
        bytes: Arc<[u8]>,
    },
    /// A slot of another node has changed.
    Changed {
        /// Origin of the slot.
        origin: Origin,
        /// Key of the slot.
        key: SlotKey,
        /// The new value; `None` if the slot was deleted.
        slot: Option<Slot>,
    },
    /// All slots of the origin are up to date, and a reporter has confirmed its status slots.
    Stood {
        /// The origin.
        origin: Origin,
        /// Short name of the reporter.
        reporter: Arc<str>,
        /// Time since the confirmation.
        age: Duration,
    },
    /// Other nodes know a higher incarnation of this node. It continues with a new one above that.
    BegunAgain {
        /// The new incarnation.
        incarnation: u64,
    },
}

/// Reason for rejecting a message. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiveError {
    /// The message cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The sender is in another epoch.
    #[error("a message of epoch {theirs}; this node is in {ours}")]
    Epoch {
        /// Epoch of the sender.
        theirs: EpochId,
        /// Epoch of this node.
        ours: EpochId,
    },
    /// The node was removed from the cluster.
    #[error("a message of or about {0}, which is no member any more")]
    Forgotten(Uid),
    /// Messages about this node do not arrive by this route.
    #[error("a message of or about {0} that does not come by this way: domains hear each other by their relays alone")]
    Astray(Uid),
    /// A node has sent a message in the name of another one.
    #[error("{from} speaks as if it were {origin}")]
    NotItsOwn {
        /// ID of the sender.
        from: Uid,
        /// Origin in the message.
        origin: Uid,
    },
}
