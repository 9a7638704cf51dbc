//! S4: an attacker has the certificate and the key of n3, and sends arbitrary data.

use std::collections::{BTreeMap, BTreeSet};

use acp_io_node_link::{Class, ConversationHeader, Link, LinkError};
use acp_wire_api::MethodDescription;
use anyhow::{Context as _, Result, ensure};
use rustix::{
    process::{Gid, Uid},
    thread::{set_thread_groups, set_thread_uid},
};
use serde_json::{Value, json};

use crate::{
    fixtures::cluster::{Cluster, NodeId, denied},
    links::peer::{AgentAddress, Files, Peer, call, converse, inside, opening},
};

cases! {
    slow {
        node_certificates_only_allow_methods_for_nodes: every_method;
        daemons_can_only_call_remote_methods_that_allow_them: every_daemon;
        claims_of_a_peer_are_verified: forged_contexts;
    }
}

/// Name of a node as a caller in the list of a method's callers.
const NODE: &str = "node";
/// Names that are not in [`acp_wire_api::routing::services`]: sockets that other nodes cannot reach, and invalid names.
const CLOSED: [&str; 6] = ["block-store", "storage-worker", "backup-worker", "qemu", "../agent", ""];

/// Response of a service to a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// The service does not have the method.
    Unknown,
    /// The caller has no permission.
    Denied,
    /// The caller has permission: the service has checked the parameters, which are invalid for every method.
    Allowed,
}

/// Calls every method of every service with invalid parameters. Permitted methods report these parameters, and nothing
/// is changed.
fn every_method(cluster: &Cluster) -> Result<()> {
    let peer = Peer::with_files_of(cluster.member(NodeId::N3))?;
    let door = AgentAddress::of(cluster, NodeId::N1)?;
    let monitor = cluster.started_guest()?.instance;
    let seen = inside(cluster, NodeId::N3, async || try_all(&peer, &door, &monitor).await)?;
    let interfaces = acp_wire_api::all();
    let methods: Vec<&MethodDescription> = interfaces.iter().flat_map(|interface| &interface.methods).collect();
    for method in &methods {
        let verdicts = seen.get(method.name).cloned().unwrap_or_default();
        let wanted = if method.access.callers.contains(&NODE) { Verdict::Allowed } else { Verdict::Denied };
        let unexpected: Vec<_> =
            verdicts.iter().filter(|(_, verdict)| **verdict != wanted && **verdict != Verdict::Unknown).collect();
        ensure!(unexpected.is_empty(), "{} is to be {wanted:?} and was {unexpected:?}", method.name);
        let is_served = verdicts.values().any(|verdict| *verdict == wanted);
        // Workers and pipelines cannot be reached from other nodes.
        let closed = ["acp.storage.worker.", "acp.storage.block.", "acp.backup.worker.", "acp.pipeline."];
        ensure!(
            is_served || closed.iter().any(|each| method.name.starts_with(each)),
            "no service was found that knows {}: {verdicts:?}",
            method.name
        );
    }
    let names = methods.iter().filter(|method| method.access.callers.contains(&NODE)).count();
    ensure!(names >= 5, "only {names} methods allow nodes: the list does not match the tested methods");
    Ok(())
}

type VerdictTable = BTreeMap<&'static str, BTreeMap<&'static str, Verdict>>;

async fn try_all(peer: &Peer, door: &AgentAddress, monitor: &str) -> Result<VerdictTable> {
    let (calls, control) = (peer.link(door, Class::Calls).await?, peer.link(door, Class::Control).await?);
    for closed in CLOSED {
        ensure!(converse(&calls, &opening(closed, json!({}))).await?.is_err(), "{closed:?} was opened");
    }
    let mut seen = VerdictTable::new();
    for service in acp_wire_api::routing::services() {
        let instance = acp_wire_api::routing::has_instances(service).then(|| monitor.to_owned());
        let opening = ConversationHeader { instance, ..opening(service, json!({})) };
        let of_calls = try_methods(&calls, &opening).await.with_context(|| service)?;
        if service == "hub" {
            let of_control = try_methods(&control, &opening).await?;
            ensure!(of_control == of_calls, "the allowed methods must depend on the class of the link");
        } else {
            ensure!(converse(&control, &opening).await?.is_err(), "{service} was opened over a control link");
        }
        for (method, verdict) in of_calls {
            seen.entry(method).or_default().insert(service, verdict);
        }
    }
    Ok(seen)
}

/// Calls every method, each in its own conversation. If the service does not know an interface, only its first method
/// is called.
async fn try_methods(link: &Link, opening: &ConversationHeader) -> Result<BTreeMap<&'static str, Verdict>> {
    let mut verdicts = BTreeMap::new();
    for interface in acp_wire_api::all() {
        for method in &interface.methods {
            let mut conversation = converse(link, opening).await??;
            let answer = call(&mut conversation, method.name, json!({ "no_such_key": 1 })).await?;
            let code = answer.as_ref().map_or_else(|refused| refused.code.as_str(), |_answered| "");
            if code == "org.varlink.service.InterfaceNotFound" {
                break;
            }
            let verdict = match code {
                "PermissionDenied" => Verdict::Denied,
                unknown if unknown.starts_with("org.varlink.service.") => Verdict::Unknown,
                _ => Verdict::Allowed,
            };
            verdicts.insert(method.name, verdict);
        }
    }
    Ok(verdicts)
}

/// Daemons on n2 with their user IDs: three that do not use the control plane, and one that does.
const DAEMONS: [(&str, u32); 4] = [("api", 61010), ("network", 61004), ("storage", 61003), ("cluster", 61002)];
/// The group that may open the daemons' sockets.
const ACP: u32 = 61000;

/// Calls every method of the control plane as each of these daemons, through the node's agent and without a key.
fn every_daemon(cluster: &Cluster) -> Result<()> {
    for (noun, uid) in DAEMONS {
        for method in &acp_wire_api::hub::interface().methods {
            let MethodDescription { name, access, .. } = method;
            let is_named = access.callers.contains(&noun) || access.scope == acp_wire_api::Scope::Read;
            let wanted = if access.callers.contains(&NODE) && is_named { Verdict::Allowed } else { Verdict::Denied };
            let answer = as_user(uid, || ask_hub(cluster, name)).with_context(|| format!("{noun} calls {name}"))?;
            let verdict = if answer.contains("PermissionDenied") { Verdict::Denied } else { Verdict::Allowed };
            ensure!(verdict == wanted, "{name} is to be {wanted:?} for {noun} and was {verdict:?}: {answer}");
        }
    }
    Ok(())
}

/// Calls a method of n1's hub with invalid parameters, and returns the answer.
fn ask_hub(cluster: &Cluster, method: &str) -> Result<String> {
    let opened = cluster.ask_to_open(NodeId::N2, &json!({ "service": "hub", "node": NodeId::N1.name() }))?;
    let mut hub = opened.map_err(|refused| anyhow::anyhow!("the agent opened nothing: {refused:?}"))?;
    hub.send(&json!({ "method": method, "parameters": { "no_such_key": 1 } }))?;
    Ok(hub.receive()?.context("the hub hung up")?.to_string())
}

/// Runs something as a user in the group `acp`, on a separate thread.
fn as_user<T: Send>(uid: u32, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            set_thread_groups(&[Gid::from_raw(ACP)])?;
            set_thread_uid(Uid::from_raw(uid))?;
            work()
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Forged names, keys and principals have no effect, regardless of how they are sent.
fn forged_contexts(cluster: &Cluster) -> Result<()> {
    let peer = Peer::with_files_of(cluster.member(NodeId::N3))?;
    let door = AgentAddress::of(cluster, NodeId::N1)?;
    let other = Files::of(cluster.member(NodeId::N2))?;
    let admin = json!({ "kind": "key", "name": "root", "scope": "admin" });
    let forged: [Value; 11] = [
        json!({ "node": other.node }),
        json!({ "node": other.node, "relayed": true }),
        json!({ "is_joining": true }),
        json!({ "node": "n2" }),
        json!({ "principal": admin }),
        json!({ "caller": "root", "uid": 0 }),
        json!({ "relayed": true }),
        json!({ "key": format!("acpk.{}", "0".repeat(64)) }),
        json!({ "key": hash_of_a_key(&other.directory)? }),
        json!({ "key": "" }),
        json!("admin"),
    ];
    let before = cluster.names(NodeId::N1, "pool")?;
    inside(cluster, NodeId::N3, async || {
        let link = peer.link(&door, Class::Calls).await?;
        for context in &forged {
            stays_powerless(&link, context).await.with_context(|| format!("with the context {context}"))?;
        }
        let mut conversation = converse(&link, &opening("cluster", json!({}))).await??;
        let act = json!({ "principal": admin });
        let acted = call(&mut conversation, "acp.daemon.ActFor", act).await?;
        denied(acted, "PermissionDenied").context("a peer named a principal itself")?;
        denied(call(&mut conversation, "acp.cluster.Create", create()).await?, "PermissionDenied").map(drop)
    })?;
    ensure!(cluster.names(NodeId::N1, "pool")? == before, "a pool was made");
    renewal_is_for_oneself(cluster, &peer, &door)
}

/// Checks that a conversation with this context is refused, or has no more permissions than a node.
async fn stays_powerless(link: &Link, context: &Value) -> Result<()> {
    let opened = converse(link, &opening("cluster", context.clone())).await?;
    match opened {
        Err(LinkError::Denied(_) | LinkError::Garbage) => Ok(()),
        Err(other) => Err(other).context("it was not turned away in words"),
        Ok(mut conversation) => {
            denied(call(&mut conversation, "acp.cluster.Create", create()).await?, "PermissionDenied").map(drop)
        }
    }
}

fn create() -> Value {
    json!({ "kind": "pool", "name": "forged", "spec": {} })
}

/// The hash of a key in the directory cannot be used as the key.
fn hash_of_a_key(directory: &Value) -> Result<String> {
    let hashes: BTreeSet<&str> =
        directory["keys"].as_array().context("keys")?.iter().filter_map(|key| key["hash"].as_str()).collect();
    Ok(format!("acpk.{}", hashes.first().context("the cluster has keys of its roots")?))
}

/// A member only gets certificates for its own node and its own key.
fn renewal_is_for_oneself(cluster: &Cluster, peer: &Peer, door: &AgentAddress) -> Result<()> {
    let foreign = acp_io_pki::NodeKey::generate()?.request()?;
    inside(cluster, NodeId::N3, async || {
        let link = peer.link(door, Class::Control).await?;
        let mut hub = converse(&link, &opening("hub", json!({}))).await??;
        let request = json!({ "signing_request": acp_base::to_hex(foreign.der()) });
        let signed = call(&mut hub, "acp.hub.RenewCertificate", request).await?;
        ensure!(signed.is_err(), "another key was certified: {signed:?}");
        let request = json!({ "signing_request": acp_base::to_hex(peer.key.request()?.der()) });
        let mut hub = converse(&link, &opening("hub", json!({}))).await??;
        let signed = call(&mut hub, "acp.hub.RenewCertificate", request).await?;
        let signed = crate::fixtures::cluster::granted(signed)?;
        let der = crate::links::peer::bytes(&signed["certificate"])?;
        let certificate = acp_io_pki::Certificate::read(der.into())?;
        ensure!(certificate.identity.node == peer.uid, "it names another node: {:?}", certificate.identity);
        Ok(())
    })
}
