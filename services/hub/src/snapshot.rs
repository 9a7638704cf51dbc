//! Immutable view of the membership for the handlers, after the last applied batch of the log.

use std::sync::Arc;

use acp_base::{Failure, Uid};
use acp_core_membership::{Digest, Rejection, State};
use acp_io_pki::Authority;
use acp_io_raft::{Role, Status};
use acp_wire_api::hub::{Directory, WatchDirectoryReply};
use serde_json::value::{RawValue, to_raw_value};

use crate::error::{not_yet, rejected};

/// The membership at one moment. Everything in it is in the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// The membership.
    pub(crate) state: State,
    /// The directory, with its encoded reply, which all watchers share.
    told: Option<(Directory, Box<RawValue>)>,
    /// The certificate authority, on a controller.
    authority: Option<Arc<Authority>>,
    /// ID of this node.
    here: Option<Uid>,
}

impl Snapshot {
    /// Creates the snapshot of a membership with its directory.
    pub(crate) fn new(
        state: State,
        directory: Option<Directory>,
        authority: Option<Arc<Authority>>,
        here: Option<Uid>,
    ) -> Self {
        let told = directory.map(|directory| {
            let reply = WatchDirectoryReply { directory: Some(directory.clone()), degraded: String::new() };
            (directory, to_raw_value(&reply).expect("names, numbers and lists can be written"))
        });
        Self { state, told, authority, here }
    }

    /// Returns the directory.
    pub(crate) fn directory(&self) -> Result<&Directory, Failure> {
        self.told.as_ref().map(|(directory, _)| directory).ok_or_else(|| self.no_cluster())
    }

    /// Returns the encoded directory for watchers.
    pub(crate) fn reply(&self) -> Result<&RawValue, Failure> {
        self.told.as_ref().map(|(_, reply)| &**reply).ok_or_else(|| self.no_cluster())
    }

    /// Returns the certificate authority.
    pub(crate) fn authority(&self) -> Result<&Authority, Failure> {
        let none = || match self.state.founded() {
            Some(_) => Failure::precondition("this node is not a controller of the cluster; use a controller"),
            None => self.no_cluster(),
        };
        self.authority.as_deref().ok_or_else(none)
    }

    /// Returns why this hub has no data of a cluster. The authority is transferred before the log arrives.
    fn no_cluster(&self) -> Failure {
        if self.authority.is_some() { not_yet() } else { rejected(&Rejection::NoCluster) }
    }

    /// Returns the node that uses this hub's own socket.
    pub(crate) fn here(&self) -> Result<Uid, Failure> {
        self.state.founded().and(self.here).ok_or_else(|| self.no_cluster())
    }

    /// Returns whether the node is a controller.
    pub(crate) fn is_controller(&self, node: Uid) -> bool {
        self.state.members().get(&node).is_some_and(|member| member.controller)
    }

    pub(crate) fn is_witness(&self, node: Uid) -> bool {
        self.state.members().get(&node).is_some_and(|member| member.is_witness())
    }

    /// Returns whether this hub is no longer part of the control plane according to its log: it is not a controller and
    /// does not vote.
    pub(crate) fn is_dismissed(&self, status: &Status) -> bool {
        let Some(here) = self.here else { return false };
        let is_part =
            status.voters.contains(&here) || matches!(status.role, Role::Unfounded | Role::Failed(_) | Role::Ended);
        !is_part && self.state.founded().is_some() && !self.is_controller(here)
    }

    /// Returns whether the member has this public key.
    pub(crate) fn is_key_of(&self, node: Uid, key: &Digest) -> bool {
        self.state.members().get(&node).is_some_and(|member| member.key == *key)
    }
}
