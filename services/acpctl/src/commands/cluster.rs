//! `acpctl cluster`: creates, backs up and restores the cluster, and shows its status.

pub(super) mod backup;
pub(super) mod status;

use acp_base::Failure;
use acp_wire_api::{
    Empty,
    agent::{AgentStatus, GetStatus, InitCluster, InitClusterRequest, JoinReply},
};

use crate::{args::ClusterVerb, error, output::to_value, root_key, session::Session};

/// Service that connects this node to the others.
pub(super) const AGENT: &str = "agent";
/// Service that manages the cluster.
pub(super) const HUB: &str = "hub";

pub(super) async fn run(session: &mut Session, verb: ClusterVerb) -> Result<u8, Failure> {
    match verb {
        ClusterVerb::Init { name, address } => {
            let before = session.call::<GetStatus>(AGENT, Empty {}).await?;
            let root_key_hash = root_key_to_enter_with(session, &before)?;
            let request = InitClusterRequest { name, address, root_key_hash };
            let joined = session.call::<InitCluster>(AGENT, request).await?;
            let sentence = format!(
                "node {} at {} is the first of cluster {}",
                joined.node.name, joined.node.address, joined.cluster.name
            );
            entered(session, &before, &joined, &sentence)
        }
        ClusterVerb::Status => status::run(session).await,
        ClusterVerb::Backup { file, force } => backup::make(session, &file, force).await,
        ClusterVerb::Restore { file, address, plan } => backup::restore(session, &file, address, plan).await,
    }
}

/// Returns the hash of root's key, which gives root of this node rights on the other nodes. Only root has it, and only
/// on the node where this program runs, because the key is not transferred. Fails if the node is already in a
/// cluster.
pub(super) fn root_key_to_enter_with(session: &Session, status: &AgentStatus) -> Result<Option<String>, Failure> {
    if let Some(cluster) = &status.cluster {
        let text = format!("node {} is in cluster {} already; see: acpctl cluster status", status.name, cluster.name);
        return Err(Failure::precondition(text));
    }
    root_key_of(session, status)
}

/// Same as [`root_key_to_enter_with`], for a node that may already be in a cluster.
pub(super) fn root_key_of(session: &Session, status: &AgentStatus) -> Result<Option<String>, Failure> {
    if is_root_here(session) { root_key::ensure(status.root_key_path.as_ref()).map(Some) } else { Ok(None) }
}

/// Returns whether this program may store root's key on the node that it manages.
pub(super) fn is_root_here(session: &Session) -> bool {
    !session.is_elsewhere() && acp_io_platform::is_root()
}

/// Prints that the node is now in a cluster, and whether root of this node has rights on the others.
pub(super) fn entered(
    session: &mut Session,
    before: &AgentStatus,
    joined: &JoinReply,
    sentence: &str,
) -> Result<u8, Failure> {
    session.out.done(sentence, &to_value(joined)?)?;
    if joined.root_key {
        return Ok(crate::DONE);
    }
    error::say(
        "the root user of this node has no access to the others: use a key (--key-file) from: acpctl key create NAME --scope admin",
    );
    if is_root_here(session) {
        root_key::forget(before.root_key_path.as_ref())?;
    }
    Ok(crate::DONE)
}
