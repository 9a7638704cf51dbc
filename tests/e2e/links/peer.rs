//! Simulated peer that connects to a node's agent, with the files of a node, with forged ones, or without any.
//!
//! The code of the agent is not used here, because a real agent would not send everything that these cases need.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use acp_base::Uid;
use acp_dev_lab::Member;
use acp_io_daemon::Tasks;
use acp_io_node_link::{Class, Conversation, ConversationHeader, Dialer, Link, LinkError, Socket};
use acp_io_pki::{Certificate, NodeCredentials, NodeKey, Trust};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_rustls::{client::TlsStream, rustls::pki_types::CertificateDer};

use crate::fixtures::cluster::{AGENT_PORT, Answer, Cluster, NodeId, answer};

/// Time limit for an answer of the agent. It is longer than all of the agent's own limits.
pub(crate) const DOOR_LIMIT: Duration = Duration::from_secs(15);
/// Maximum size of an answer in bytes.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// Peer with an identity that may be forged.
pub(crate) struct Peer {
    pub(crate) uid: Uid,
    pub(crate) key: NodeKey,
    held: NodeCredentials,
    trust: Trust,
}

/// Files in which a node stores its membership.
pub(crate) struct Files {
    pub(crate) node: Uid,
    pub(crate) certificate: Certificate,
    pub(crate) authority: CertificateDer<'static>,
    pub(crate) directory: Value,
}

impl Files {
    /// Reads the files of a member.
    pub(crate) fn of(member: &Member) -> Result<Self> {
        let dir = member.layout.state().join("agent");
        let record = json_of(&dir.join("member.json"))?;
        let der = bytes(&record["certificate"])?;
        let authority = bytes(&record["directory"]["authority"])?;
        let certificate = Certificate::read(der.into())?;
        let node = certificate.identity.node;
        Ok(Self { node, certificate, authority: authority.into(), directory: record["directory"].clone() })
    }
}

fn json_of(path: &Path) -> Result<Value> {
    let text = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("{} is no JSON", path.display()))
}

/// Decodes hexadecimal digits.
pub(crate) fn bytes(digits: &Value) -> Result<Vec<u8>> {
    digits.as_str().and_then(acp_base::from_hex).with_context(|| format!("no hexadecimal digits: {digits}"))
}

impl Peer {
    /// Creates a peer that has the files of this node.
    pub(crate) fn with_files_of(member: &Member) -> Result<Self> {
        let path = member.layout.state().join("agent/node.key");
        let key = NodeKey::open(&path)?.with_context(|| format!("there is no {}", path.display()))?;
        let files = Files::of(member)?;
        Self::new(key, files.certificate, &files.authority)
    }

    /// Creates a peer with this key and certificate, which trusts the nodes of this authority.
    pub(crate) fn new(key: NodeKey, certificate: Certificate, authority: &CertificateDer<'static>) -> Result<Self> {
        let cluster = certificate.identity.cluster;
        Self::showing(key, certificate, cluster, authority)
    }

    /// Creates a peer whose certificate contains arbitrary names, which trusts the nodes of this cluster.
    pub(crate) fn showing(
        key: NodeKey,
        certificate: Certificate,
        cluster: Uid,
        authority: &CertificateDer<'static>,
    ) -> Result<Self> {
        let uid = certificate.identity.node;
        let held = NodeCredentials::new(&key, certificate, authority)?;
        Ok(Self { uid, key, held, trust: Trust::new(cluster, authority.clone())? })
    }

    /// Opens a connection of this class to a node, from the current network namespace.
    pub(crate) async fn dial(&self, to: &AgentAddress, class: Class) -> Result<TlsStream<Socket>, LinkError> {
        Dialer::new(self.trust.clone(), self.held.clone()).dial(to.address, to.node, class).await
    }

    /// Opens a link of this class to a node.
    pub(crate) async fn link(&self, to: &AgentAddress, class: Class) -> Result<Link, LinkError> {
        Link::over(self.dial(to, class).await?, &Tasks::default()).await
    }
}

/// Address of a node's agent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentAddress {
    pub(crate) address: SocketAddr,
    pub(crate) node: Uid,
}

impl AgentAddress {
    pub(crate) fn of(cluster: &Cluster, at: NodeId) -> Result<Self> {
        let member = cluster.member(at);
        Ok(Self { address: (member.address(), AGENT_PORT).into(), node: Files::of(member)?.node })
    }
}

/// Runs this in a node's network namespace. The time limit is never reached in a successful case.
pub(crate) fn inside<T: Send>(
    cluster: &Cluster,
    at: NodeId,
    work: impl AsyncFnOnce() -> Result<T> + Send,
) -> Result<T> {
    cluster.layout(at).namespace().run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(work())
    })
}

/// Returns the opening of a conversation with a service, without a principal.
pub(crate) fn opening(service: &str, context: Value) -> ConversationHeader {
    ConversationHeader { service: service.to_owned(), instance: None, context }
}

/// Opens a conversation. A refusal by the agent is a valid result.
pub(crate) async fn converse(link: &Link, opening: &ConversationHeader) -> Result<Result<Conversation, LinkError>> {
    timeout(DOOR_LIMIT, link.open(opening, DOOR_LIMIT)).await.context("the door does not answer")
}

/// Calls a method and reads the first reply.
pub(crate) async fn call<S>(stream: &mut S, method: &str, parameters: Value) -> Result<Answer>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut message = serde_json::to_vec(&json!({ "method": method, "parameters": parameters }))?;
    message.push(0);
    let exchange = async {
        stream.write_all(&message).await?;
        stream.flush().await?;
        let mut reply = Vec::new();
        loop {
            match stream.read_u8().await? {
                0 => return Ok(reply),
                byte => reply.push(byte),
            }
            ensure!(reply.len() <= ANSWER_BYTES_MAX, "the answer is too long");
        }
    };
    let reply = timeout(DOOR_LIMIT, exchange).await.context("no answer")?.with_context(|| method.to_owned())?;
    Ok(answer(serde_json::from_slice(&reply).context("the answer is no JSON")?))
}
