//! Writes one log line for each change of the membership, with the actor. The lines never contain secrets or their
//! digests.

use acp_base::Uid;
use acp_core_membership::{Command, State};

/// Logs a committed command. `before` is the state that it changed.
pub(crate) fn changed(actor: &str, command: &Command, before: &State) {
    match command {
        Command::Init { cluster, name, node, .. } if before.founded().is_none() => {
            tracing::info!(actor, %cluster, %name, node = %node.name, address = %node.address, "cluster created");
        }
        Command::Join { node, .. } if !before.members().contains_key(&node.uid) => {
            tracing::info!(actor, node = %node.name, uid = %node.uid, address = %node.address, "node joined");
        }
        Command::Init { node, .. } | Command::Join { node, .. } => {
            tracing::info!(actor, node = %node.name, uid = %node.uid, "replaced the root key of a node");
        }
        Command::Rejoin { node, .. } => {
            tracing::info!(actor, node = %node.name, uid = %node.uid, address = %node.address, "node rejoined");
        }
        Command::Ask { node, request, .. } => {
            tracing::info!(actor, node = %node.name, uid = %node.uid, %request, address = %node.address, "node requests to join");
        }
        Command::Approve { request } => tracing::info!(actor, %request, "join request approved"),
        Command::Reject { request } => tracing::info!(actor, %request, "join request rejected"),
        Command::Rename { node, to } => {
            tracing::info!(actor, node = name_of(before, *node), uid = %node, %to, "node renamed");
        }
        Command::Readdress { node, address } => {
            tracing::info!(actor, node = name_of(before, *node), uid = %node, %address, "address of a node changed");
        }
        Command::AssignDomain { node, domain } => {
            tracing::info!(actor, node = name_of(before, *node), uid = %node, %domain, "domain assigned");
        }
        Command::Park { node } => tracing::info!(actor, node = name_of(before, *node), uid = %node, "node parked"),
        Command::Unpark { node } => tracing::info!(actor, node = name_of(before, *node), uid = %node, "node unparked"),
        Command::SetController { node, checkpoint_key } => {
            let is_controller = checkpoint_key.is_some();
            tracing::info!(actor, node = name_of(before, *node), uid = %node, is_controller, "controller set");
        }
        Command::SetLearner { node, is_learner } => {
            tracing::info!(actor, node = name_of(before, *node), uid = %node, is_learner, "learner set");
        }
        Command::SetVoters { max_voters } => tracing::info!(actor, max_voters, "number of voters set"),
        Command::SetRole { name, units, nodes, requires, bootstrap } => {
            tracing::info!(actor, role = %name, ?units, ?nodes, ?requires, ?bootstrap, "role set");
        }
        Command::Leave { node } => {
            tracing::info!(actor, node = name_of(before, *node), uid = %node, "node left");
        }
        Command::Remove { name } => tracing::info!(actor, node = %name, "node removed"),
        Command::CreateToken(token) => {
            let (uid, uses, lifetime_ms) = (token.uid, token.uses, token.lifetime_ms);
            tracing::info!(actor, %uid, uses, lifetime_ms, no_root_key = token.no_root_key, "token created");
        }
        Command::RevokeToken { uid } => tracing::info!(actor, %uid, "token revoked"),
        Command::CreateKey(key) => {
            tracing::info!(actor, key = %key.name, uid = %key.uid, scope = ?key.scope, "key created");
        }
        Command::RotateKey { name, .. } => tracing::info!(actor, key = name, "key rotated"),
        Command::UseKey { name, from } => tracing::info!(actor, key = name, from, "key used"),
        Command::RevokeKey { name } => tracing::info!(actor, key = name, "key revoked"),
        Command::Delegate { delegation } => {
            tracing::info!(actor, job = %delegation.job, procedure = delegation.procedure, "job delegated")
        }
        Command::EndDelegation { job } => tracing::info!(actor, %job, "delegation ended"),
        Command::Prune => tracing::info!(actor, "deleted expired tokens, keys and requests"),
    }
}

fn name_of(state: &State, node: Uid) -> String {
    state.members().get(&node).map(|member| member.name.to_string()).unwrap_or_default()
}
