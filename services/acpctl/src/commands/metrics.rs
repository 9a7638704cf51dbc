//! `acpctl metrics setup`: writes the files with which Prometheus and Grafana monitor the cluster.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use acp_base::{Code, Failure, Name, to_hex};
use acp_wire_api::{
    Empty, Scope,
    agent::GetStatus,
    hub::{CreateKey, CreateKeyRequest, ListKeys, Member},
    webapi::{Endpoint, GetEndpoint},
};
use acp_wire_model::Kind;
use futures_util::future::join_all;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::cluster::HUB;
use crate::{
    args::MetricsVerb,
    error,
    output::now_ms,
    private_file::{self, IfExists},
    session::Session,
};

const ALERTS: &str = include_str!("metrics/alerts.yml");
const DASHBOARD: &str = include_str!("metrics/dashboard.json");

/// Name of the file with the API key.
const KEY_FILE: &str = "acp.key";

/// Time limit for a node to return its certificate.
const NODE_LIMIT: Duration = Duration::from_secs(10);

/// A node that Prometheus scrapes.
#[derive(Debug)]
struct Target {
    node: Name,
    /// `HOST:PORT`.
    address: String,
    endpoint: Endpoint,
}

pub(super) async fn run(session: &mut Session, verb: MetricsVerb) -> Result<u8, Failure> {
    let MetricsVerb::Setup { directory, name } = verb;
    let agent = session.call::<GetStatus>("agent", Empty {}).await?;
    let targets = targets(session).await?;
    let files = [
        ("prometheus.yml", configuration(&agent.cluster.map_or(agent.name, |cluster| cluster.name), &targets)?),
        ("alerts.yml", ALERTS.to_owned()),
        ("dashboard.json", DASHBOARD.to_owned()),
        ("ca.pem", targets.iter().map(|target| target.endpoint.chain.as_str()).collect()),
    ];
    let differs =
        |(file, text): &&(&str, String)| fs::read(directory.join(file)).is_ok_and(|old| old != text.as_bytes());
    let replaced: Vec<&str> = files.iter().filter(differs).map(|(file, _text)| *file).collect();
    if !replaced.is_empty() {
        session.confirm(&format!("replace {} in {}", replaced.join(", "), directory.display()))?;
    }
    fs::create_dir_all(&directory).map_err(|error| unwritable(&directory, &error))?;
    ensure_key(session, &name, &directory.join(KEY_FILE)).await?;
    for (file, text) in &files {
        let path = directory.join(file);
        fs::write(&path, text).map_err(|error| unwritable(&path, &error))?;
    }
    let nodes: Vec<&str> = targets.iter().map(|target| target.node.as_str()).collect();
    let shown = directory.display();
    let sentence = format!(
        "wrote prometheus.yml, alerts.yml, dashboard.json, ca.pem and {KEY_FILE} to {shown}, for {}\n\
         start Prometheus as the owner of {KEY_FILE}: prometheus --config.file {shown}/prometheus.yml",
        nodes.join(", ")
    );
    session.out.done(&sentence, &json!({ "directory": directory, "nodes": nodes, "key": name }))?;
    Ok(crate::DONE)
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::precondition(format!("cannot write {}: {error}; choose another directory", path.display()))
}

/// Asks all nodes for their certificates. A node that is away does not prevent the monitoring of the others.
async fn targets(session: &Session) -> Result<Vec<Target>, Failure> {
    let members = session.acp().nodes().members().await?.nodes;
    let ask = async |member: &Member| {
        let node = session.acp().on(Some(&member.name)).timeout(NODE_LIMIT);
        let endpoint = node.call::<GetEndpoint>("webapi", Empty {}).await?;
        // A node that is in no cluster has no address.
        let address = match (member.address.parse::<SocketAddr>(), session.server()) {
            (Ok(address), _) => SocketAddr::new(address.ip(), endpoint.port).to_string(),
            (Err(_), Some(server)) => server,
            (Err(_), None) => SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), endpoint.port).to_string(),
        };
        Ok::<_, Failure>(Target { node: member.name.clone(), address, endpoint })
    };
    let mut targets = Vec::new();
    for (member, answer) in members.iter().zip(join_all(members.iter().map(ask)).await) {
        match answer {
            Ok(target) => targets.push(target),
            Err(failure) => error::say(&format!(
                "node {} is left out, because its certificate is unknown: {failure}; repeat this command when it answers",
                member.name
            )),
        }
    }
    if targets.is_empty() {
        return Err(Failure::unavailable("no node has returned its certificate; see: acpctl service show webapi"));
    }
    Ok(targets)
}

impl Target {
    /// Returns the name by which to verify the certificate, if that does not contain the address: it is the operator's own,
    /// or older than the address.
    fn server_name(&self) -> Result<Option<String>, Failure> {
        let host = self.address.rsplit_once(':').map_or("", |(host, _port)| host).trim_matches(['[', ']']);
        match self.endpoint.names.as_slice() {
            names if names.iter().any(|name| name == host) => Ok(None),
            [first, ..] => Ok(Some(first.replace('*', "node"))),
            [] => Err(Failure::precondition(format!(
                "Prometheus cannot verify node {}: its certificate has no subject alternative name; configure another one in \
                 webapi.toml",
                self.node
            ))),
        }
    }
}

/// Returns the text of `prometheus.yml`. Prometheus has one server name for each job, so there can be several jobs.
fn configuration(cluster: &Name, targets: &[Target]) -> Result<String, Failure> {
    let mut jobs = BTreeMap::<Option<String>, String>::new();
    for target @ Target { node, address, .. } in targets {
        jobs.entry(target.server_name()?).or_default().push_str(&format!(
            "      - {{targets: [{address:?}], labels: {{job: acp, cluster: \"{cluster}\", instance: \"{node}\"}}}}\n"
        ));
    }
    let mut text = "# Written by `acpctl metrics setup DIR`. Paths are relative to this file.\n\
                    global: {evaluation_interval: 15s}\nrule_files: [alerts.yml]\nscrape_configs:\n"
        .to_owned();
    for (server_name, targets) in jobs {
        let job = format!("acp-{cluster}{}", server_name.as_ref().map(|name| format!("-{name}")).unwrap_or_default());
        let verify = server_name.map(|name| format!(", server_name: {name:?}")).unwrap_or_default();
        text += &format!(
            "  - job_name: {job:?}\n    scrape_interval: 15s\n    scheme: https\n    honor_labels: true\n    \
             authorization: {{credentials_file: {KEY_FILE}}}\n    tls_config: {{ca_file: ca.pem{verify}}}\n    \
             static_configs:\n{targets}"
        );
    }
    Ok(text)
}

/// Creates the service account and its key, unless the file already contains a valid key.
async fn ensure_key(session: &Session, name: &Name, file: &Path) -> Result<(), Failure> {
    let keys = session.call::<ListKeys>(HUB, Empty {}).await?.keys;
    let stored = fs::read_to_string(file).ok().map(|secret| to_hex(&Sha256::digest(secret.trim())));
    match keys.iter().find(|key| key.name == name.as_str()) {
        Some(key) if Some(&key.hash) == stored.as_ref() && key.expires_ms.is_none_or(|end| end > now_ms()) => {
            return Ok(());
        }
        Some(_) => {
            return Err(Failure::precondition(format!(
                "key {name} exists, but {} does not contain a valid secret of it; choose another --name, or: acpctl key revoke {name}",
                file.display()
            )));
        }
        None if stored.is_some() => session.confirm(&format!("replace the key in {}", file.display()))?,
        None => {}
    }
    match session.get(Kind::User, name.as_str()).await {
        Ok(user) if user.spec["service"] == true && user.spec["may"].is_string() => {}
        Ok(_) => {
            let text = format!("user {name} is no service account that reads the whole cluster; choose another --name");
            return Err(Failure::precondition(text));
        }
        Err(failure) if failure.code == Code::NotFound => {
            session.acp().objects().create(Kind::User, name.clone(), json!({ "service": true, "may": "read" })).await?;
        }
        Err(failure) => return Err(failure),
    }
    let request = CreateKeyRequest { user: Some(name.clone()), ..CreateKeyRequest::new(name.clone(), Scope::Read) };
    let secret = session.call::<CreateKey>(HUB, request).await?.secret;
    private_file::write(file, format!("{secret}\n").as_bytes(), IfExists::Replace)
        .map_err(|error| unwritable(file, &error))
}
