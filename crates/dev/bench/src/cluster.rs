//! Runs the nodes of one cluster in network namespaces. Dropping the cluster removes them.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use acp_dev_lab::{Lab, Member, Plan};
use acp_dev_testkit::{node, process::Identity, varlink, wait_for};
use acp_io_rpc::Client;
use anyhow::{Context as _, Result, bail};
use serde_json::json;

/// Time limit for the election of a leader.
const LEADER_LIMIT: Duration = Duration::from_secs(60);

/// Nodes n1, n2 and so on. As many as possible vote.
#[derive(Debug)]
pub(crate) struct Cluster {
    dir: PathBuf,
    /// The lab, until it is taken down
    lab: Option<Lab>,
}

impl Cluster {
    /// Starts this many nodes as one cluster.
    pub(crate) fn start(bin: &Path, nodes: usize) -> Result<Self> {
        let nodes = u8::try_from(nodes).context("a lab has few nodes")?;
        let dir = PathBuf::from(format!("/tmp/acp-t-bench-{}-0", std::process::id()));
        let lab = Lab::plan(
            &dir,
            Plan {
                nodes,
                domains: 1,
                voters: None,
                has_witness: false,
                bin: bin.to_owned(),
                second_bin: None,
                machines: None,
            },
        )?;
        let cluster = Self { dir, lab: Some(lab) };
        let lab = cluster.lab()?;
        lab.wire()?;
        lab.each(|member| lab.start(member.name))?;
        lab.unite()?;
        Ok(cluster)
    }

    fn lab(&self) -> Result<&Lab> {
        self.lab.as_ref().context("the nodes were taken down")
    }

    /// Returns the number of the leader.
    pub(crate) fn leader(&self) -> Result<usize> {
        wait_for("a leader", LEADER_LIMIT, || {
            let quorum = self.lab().and_then(Lab::quorum).map_err(|error| format!("{error:#}"))?;
            quorum.leader.as_deref().and_then(number_of).ok_or_else(|| format!("{quorum:?}"))
        })
    }

    /// Returns the numbers of the voters. If more nodes join at once than can vote, any of them may become voters.
    pub(crate) fn voters(&self) -> Result<Vec<usize>> {
        Ok(self.lab()?.quorum()?.names().into_iter().filter_map(number_of).collect())
    }

    /// Kills all processes of a node.
    pub(crate) fn kill(&self, number: usize) -> Result<()> {
        self.lab()?.kill(self.member(number)?.name, None)
    }

    /// Drops all packets of a node.
    pub(crate) fn silence(&mut self, number: usize) -> Result<()> {
        let name = self.member(number)?.name;
        self.lab.as_mut().context("the nodes were taken down")?.silence(name)
    }

    /// Ends every silence.
    pub(crate) fn heal(&mut self) -> Result<()> {
        self.lab.as_mut().context("the nodes were taken down")?.heal()
    }

    /// Starts a node again. Waits until it is ready and connected to the control plane.
    pub(crate) fn start_again(&self, number: usize) -> Result<()> {
        let name = self.member(number)?.name;
        self.lab()?.start(name)?;
        self.settle(number)
    }

    /// Waits until a node is connected to the control plane.
    pub(crate) fn settle(&self, number: usize) -> Result<()> {
        self.lab()?.settle(self.member(number)?.name).map(drop)
    }

    /// Returns a directory for the benchmark's own files.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the node with this number, counted from 1.
    pub(crate) fn member(&self, number: usize) -> Result<&Member> {
        let member = number.checked_sub(1).and_then(|at| self.lab().ok()?.members().get(at));
        member.with_context(|| format!("there is no node n{number}"))
    }

    /// Runs `acpctl` on a node. It must succeed. Returns its output.
    pub(crate) fn run(&self, number: usize, arguments: &[&str]) -> Result<String> {
        node::run(&self.member(number)?.layout, arguments)
    }

    /// Returns the main process of a node's unit.
    pub(crate) fn process(&self, number: usize, unit: &str) -> Result<Identity> {
        node::unit_process(&self.member(number)?.layout, unit)
    }

    /// Returns a client on one node whose calls run on another node as root. It knows the target node in advance, like
    /// any long-running client.
    pub(crate) fn client(&self, from: usize, to: usize) -> Result<Client> {
        let (key, from, to) = (self.root_key(from)?, self.member(from)?, self.member(to)?);
        let to = to.name.to_string().parse()?;
        Ok(Client::new(from.layout.run()).on(Some(&to)).with_key(&key))
    }

    /// Returns the API key of a node's root user.
    pub(crate) fn root_key(&self, number: usize) -> Result<String> {
        let socket = self.member(number)?.layout.socket("agent");
        let status = varlink::call(&socket, "acp.agent.GetStatus", json!({}))?;
        let path = status["root_key_path"].as_str().context("an agent says where root's key lies")?;
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
        Ok(text.trim().to_owned())
    }
}

/// Returns the number of the node with this name.
pub(crate) fn number_of(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.parse().ok()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let Some(lab) = self.lab.take() else { return };
        let down = lab.down(true).and_then(|forced| if forced.is_empty() { Ok(()) } else { bail!(forced.join("; ")) });
        if let Err(error) = down {
            eprintln!("the nodes were not taken down cleanly: {error:#}");
        }
    }
}
