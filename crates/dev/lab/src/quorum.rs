//! Voters of a lab's cluster, as reported by its hubs.

use std::time::Duration;

use acp_dev_testkit::{node, varlink, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::json;

use crate::{Lab, Member};

/// Time limit for reaching the desired number of voters. They are prepared, catch up and are added one by one.
const GROWTH_LIMIT: Duration = Duration::from_secs(60);

/// A hub's view of the voters.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Quorum {
    /// Name of the leader; `None` if the hub knows none.
    #[serde(default)]
    pub leader: Option<String>,
    /// Its election term.
    pub term: u64,
    /// Reason why no changes are possible at the moment; empty if they are.
    pub degraded: String,
    /// Index of the last applied log entry.
    pub applied: u64,
    /// Current epoch as `<number>-<id>`.
    pub epoch: String,
    /// The voters, and learners that will become voters.
    pub voters: Vec<Voter>,
}

/// A voter or learner.
#[derive(Clone, Debug, Deserialize)]
pub struct Voter {
    /// Name of the node.
    pub name: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
}

impl Quorum {
    /// Returns the names of the voters.
    pub fn names(&self) -> Vec<&str> {
        self.voters.iter().filter(|voter| voter.role != "learner").map(|voter| voter.name.as_str()).collect()
    }
}

/// Returns the view of this node's hub.
pub fn quorum_of(member: &Member) -> Result<Quorum> {
    let reply = varlink::call(&member.layout.socket("hub"), "acp.hub.GetQuorum", json!({}))?;
    serde_json::from_value(reply.clone()).with_context(|| format!("{} answered {reply}", member.name))
}

impl Lab {
    /// Returns the view of the leader.
    pub fn quorum(&self) -> Result<Quorum> {
        let known = self.members().iter().filter_map(|member| Some((member, quorum_of(member).ok()?)));
        let is_leader = |(member, quorum): &(&Member, Quorum)| {
            quorum.leader.as_ref().is_some_and(|leader| *leader == member.name.to_string())
                && quorum.degraded.is_empty()
        };
        let newest = known.filter(is_leader).max_by_key(|(_, quorum)| quorum.term);
        newest.map(|(_, quorum)| quorum).context("no hub says that it leads")
    }

    /// Waits until there is the desired number of voters, and returns the leader's view.
    pub fn wait_voters(&self) -> Result<Quorum> {
        let wanted = usize::from(self.planned().voters());
        // The second of two nodes keeps the log as a learner.
        let with_log = if self.planned().nodes == 2 { 2 } else { wanted };
        wait_for(&format!("{wanted} voters"), GROWTH_LIMIT, || {
            let quorum = self.quorum().map_err(|error| format!("{error:#}"))?;
            if quorum.names().len() == wanted && quorum.voters.len() == with_log {
                Ok(quorum)
            } else {
                Err(format!("{:?}", quorum.voters))
            }
        })
    }

    /// Sets the desired number of voters, if the configuration contains one.
    pub(crate) fn ask_for_voters(&self) -> Result<()> {
        let Some(voters) = self.planned().voters else { return Ok(()) };
        let first = self.members().first().context("a lab has a node")?;
        let said = node::acpctl(&first.layout, &["cluster", "voters", &voters.to_string()])?;
        ensure!(said.status == 0, "`acpctl cluster voters {voters}`: {}{}", said.stdout, said.stderr);
        Ok(())
    }
}
