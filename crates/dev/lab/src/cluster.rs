//! Creates a cluster from the nodes of a lab. n1 is the first node, the others join it with the normal commands.

use std::time::Duration;

use acp_dev_testkit::{node, record::Record, varlink, wait_for};
use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::{Lab, Member, MemberName};

/// Name of the cluster.
const CLUSTER: &str = "lab";
/// Time limit for a node to hear the control plane. After its start, an agent connects immediately, and again within 2
/// s.
const HEARD_LIMIT: Duration = Duration::from_secs(30);
/// Maximum time since the last message of the control plane, which sends one every 2 s.
const HEARD_MS_MAX: u64 = 5_000;

/// Relation between a running node and its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterRelation {
    /// The node is a member and hears the control plane.
    Member,
    /// The node is a member, but too few nodes are running for a control plane.
    Orphan,
    /// The node does not belong to a cluster.
    Alone,
}

impl Lab {
    /// Creates the cluster if necessary, adds all nodes that are not members yet, and waits until each hears the
    /// control plane. Returns whether anything had to be done. All nodes must be running.
    pub fn unite(&self) -> Result<bool> {
        let (first, others) = self.members().split_first().context("a lab has a node")?;
        let begins = !is_member(first)?;
        if begins {
            node::run(&first.layout, &["cluster", "init", CLUSTER, "--address", &first.address().to_string()])?;
            self.ask_for_voters()?;
        }
        let mut strangers = Vec::new();
        for member in others {
            if !is_member(member)? {
                strangers.push(member.name);
            }
        }
        if !strangers.is_empty() {
            let token = token(first, strangers.len())?;
            let join = |member: &Member| join(member, first, &token, self.is_witness(member));
            self.each(|member| if strangers.contains(&member.name) { join(member) } else { Ok(()) })?;
        }
        self.each(wait_heard)?;
        self.assign_domains(first)?;
        self.wait_voters()?;
        Ok(begins || !strangers.is_empty())
    }

    /// Assigns the nodes to their domains in the cluster. Those of the first domain stay in the default domain.
    fn assign_domains(&self, first: &Member) -> Result<()> {
        for member in self.members().iter().filter(|member| member.domain > 1) {
            let (node, domain) = (member.name.to_string(), format!("domain{}", member.domain));
            node::run(&first.layout, &["domain", "assign", &node, &domain])?;
        }
        Ok(())
    }

    /// Whether all nodes are running, ready, and hear the control plane of one cluster with the planned number of
    /// voters.
    pub fn is_united(&self) -> Result<bool> {
        for member in self.members() {
            if !runs(member)? || !node::is_recovered(&member.layout)? || !hears(&status(member)?) {
                return Ok(false);
            }
        }
        Ok(self.quorum().is_ok_and(|quorum| quorum.names().len() == usize::from(self.planned().voters())))
    }

    /// Waits until a running node has returned to its cluster. Returns its relation to the cluster.
    pub fn settle(&self, name: MemberName) -> Result<ClusterRelation> {
        let member = self.member(name)?;
        if !is_member(member)? {
            return Ok(ClusterRelation::Alone);
        }
        let running = self.members().iter().map(runs).collect::<Result<Vec<bool>>>()?;
        if 2 * running.iter().filter(|runs| **runs).count() <= running.len() && running.len() > 2 {
            return Ok(ClusterRelation::Orphan);
        }
        wait_heard(member).map(|()| ClusterRelation::Member)
    }
}

fn runs(member: &Member) -> Result<bool> {
    Ok(Record::load(&member.layout)?.is_some_and(|record| record.guard.is_alive()))
}

/// Returns the status of the node's agent.
fn status(member: &Member) -> Result<Value> {
    varlink::call(&member.layout.socket("agent"), "acp.agent.GetStatus", json!({}))
}

fn is_member(member: &Member) -> Result<bool> {
    Ok(status(member)?["cluster"].is_object())
}

fn hears(status: &Value) -> bool {
    status["hub_contact_age_ms"].as_u64().is_some_and(|ms| ms <= HEARD_MS_MAX)
}

fn wait_heard(member: &Member) -> Result<()> {
    wait_for(&format!("{} to hear the control plane", member.name), HEARD_LIMIT, || match status(member) {
        Ok(status) if hears(&status) => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(error) => Err(format!("{error:#}")),
    })
}

/// Creates a token for this number of nodes.
fn token(first: &Member, nodes: usize) -> Result<String> {
    let printed = node::run(&first.layout, &["-o", "json", "node", "token", "create", "--uses", &nodes.to_string()])?;
    let reply: Value = serde_json::from_str(&printed).context("a token that is no JSON")?;
    Ok(reply["secret"].as_str().context("a reply without a token")?.to_owned())
}

/// Lets a node join the cluster. The token is passed in the environment, because other users can read the arguments of
/// commands.
fn join(member: &Member, first: &Member, token: &str, is_witness: bool) -> Result<()> {
    let mut command = node::acpctl_command(&member.layout, &["node", "join", &first.address().to_string()]);
    let out = command
        .args(is_witness.then_some("--witness"))
        .env("ACP_TOKEN", token)
        .output()
        .context("cannot run acpctl")?;
    if out.status.success() {
        return Ok(());
    }
    bail!("`acpctl node join` ended with {}: {}", out.status, String::from_utf8_lossy(&out.stderr).trim_end())
}
