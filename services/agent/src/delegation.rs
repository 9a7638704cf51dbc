//! Lets the orchestrator act for its callers: with a handle while a caller is connected, and with a delegation later.
//!
//! **Invariant**: the secret of a caller stays in this agent's memory, and only while the caller is connected.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_daemon::new_uid;
use acp_wire_api::delegation::{Delegation, JobAccess};
use tokio_util::sync::CancellationToken;

use crate::{
    authority::{Credential, Verifier},
    member::Member,
    node::Node,
    standalone_keys,
};

/// Time to wait for the directory that contains a new delegation.
const DIRECTORY_LIMIT: Duration = Duration::from_secs(2);

/// The credential that a caller of the orchestrator has presented.
#[derive(Clone)]
pub(crate) struct PresentedCredential {
    /// API key or session token; `None` for root of this node.
    pub(crate) secret: Option<String>,
    /// Address of a caller outside the cluster.
    pub(crate) from: Option<String>,
}

/// The handles of the callers that are connected to the orchestrator. The limits of connections bound their number.
#[derive(Clone, Default)]
pub(crate) struct Handles(Arc<Mutex<BTreeMap<Uid, (PresentedCredential, CancellationToken)>>>);

impl fmt::Debug for Handles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handles")
    }
}

/// A handle, which is valid until this value is dropped.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) id: Uid,
    handles: Handles,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let removed = self.handles.0.lock().remove(&self.id);
        if let Some((_credential, ended)) = removed {
            ended.cancel();
        }
    }
}

impl Handles {
    pub(crate) fn issue(&self, credential: PresentedCredential) -> Handle {
        let id = new_uid();
        self.0.lock().insert(id, (credential, CancellationToken::new()));
        Handle { id, handles: self.clone() }
    }

    /// Returns the credential of a caller, and a token that is cancelled when the caller disconnects.
    pub(crate) fn get(&self, id: Uid) -> Result<(PresentedCredential, CancellationToken), Failure> {
        let unknown = || Failure::new(Code::PermissionDenied, "the caller with this handle is not connected");
        self.0.lock().get(&id).cloned().ok_or_else(unknown)
    }
}

/// Returns the current rights of a job of this node.
pub(crate) async fn verify_own(node: &Node, access: JobAccess) -> Result<Credential, Failure> {
    let Some(member) = node.member() else {
        let list = standalone_keys::access_list(node).await?;
        return Ok(Verifier::standalone(&list).verify_job(access.job, node.uid(), true)?);
    };
    verify(&member, access, member.me).await
}

/// Returns the current rights of a job that the node `executor` claims to run.
pub(crate) async fn verify(member: &Member, access: JobAccess, executor: Uid) -> Result<Credential, Failure> {
    let mut directories = member.watch();
    let arrived = directories.wait_for(|directory| directory.revision >= access.min_revision);
    if tokio::time::timeout(DIRECTORY_LIMIT, arrived).await.is_err() {
        return Err(Failure::unavailable("this node has not received the delegation of the job yet"));
    }
    Ok(Verifier::of(&member.directory(), member.offline()).verify_job(access.job, executor, executor == member.me)?)
}

/// Lists the delegations that this node knows.
pub(crate) async fn list(node: &Node) -> Result<Vec<Delegation>, Failure> {
    match node.member() {
        Some(member) => Ok(member.directory().delegations.clone()),
        None => Ok(standalone_keys::access_list(node).await?.delegations),
    }
}
