//! The task that compares the desired configuration of nginx with the current one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::{Name, Uid};
use acp_client::Connection;
use acp_io_daemon::{Context, Health, Pace, Reconciler, wall_now};
use acp_io_rpc::{Client, Mirror, Reporter};
use acp_io_state_file::publish;
use acp_wire_model::{
    Kind,
    host_name::HostName,
    ingress::{IngressSpec, IngressStatus},
    object::Facet,
    system::SystemStatus,
};
use tokio::time::Instant;

use crate::{
    certificates,
    config::Config,
    configuration::{
        DeclaredObject, IngressRoutes, KINDS, NodeSettings, configuration, has_stale_upstream, local_ingresses,
    },
    nginx::{Nginx, is_installed},
    peers::{PeerDiscovery, Peers},
    renewal::{self, Renewal},
};

/// Time for which changes are collected, because nginx starts new workers with each reload.
const GATHER: Duration = Duration::from_millis(200);

/// Pause before a newly started nginx is checked again.
const START_PAUSE: Duration = Duration::from_secs(1);

/// Pause before a failed step is retried. An operator may have to fix something first.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Time after which a rejected configuration is tested again, because a missing certificate may exist now.
const TEST_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// Interval at which nginx reads its certificates again. Other programs renew them weeks before they expire.
const CERTIFICATES_READ_EVERY: Duration = Duration::from_secs(12 * 60 * 60);

/// Time for which other nodes may be missing before this is reported, because nginx has to start there.
const OTHERS_TIME_MAX: Duration = Duration::from_secs(15);

/// Problem of an ingress that no node accepts requests for.
const UNSERVED: &str = "no node accepts requests for it: one of its `nodes` must be online, have nginx, and have a \
     role with the unit ingress; see `acpctl role list`";

/// Interval at which the expiry dates of certificates are checked.
const CERTIFICATES_LOOKED_AT_EVERY: Duration = Duration::from_secs(10 * 60);

/// Time limit for calls to the cluster service.
const CALL_LIMIT: Duration = Duration::from_secs(30);

/// Returns the times of the reconciler.
pub(crate) fn pace(config: Config) -> Pace {
    Pace::every(config.reconcile_interval()).gather(GATHER).retry(RETRY_PAUSE, RETRY_PAUSE).impatient()
}

/// The ingresses of this node, with their state here.
type LocalIngresses = BTreeMap<Uid, (IngressSpec, IngressRoutes)>;

/// The reconciler of nginx.
#[derive(Debug)]
pub(crate) struct Service {
    client: Client,
    /// Name of this node in the latest specs.
    node: Name,
    health: Health,
    reporter: Reporter,
    nginx: Nginx,
    state: PathBuf,
    /// State directory of nginx.
    nginx_state: PathBuf,
    /// Time at which nginx has read the current file. `None` after a restart of this service, because that may have
    /// been interrupted in between.
    read: Option<Instant>,
    /// PID of nginx at the last check.
    process: Option<u32>,
    /// Last rejected configuration, with the error and the time.
    refused: Option<(String, String, Instant)>,
    /// Whether nginx did not run with the current file. A certificate may have been deleted since the test.
    is_in_doubt: bool,
    scout: PeerDiscovery,
    renewal: Renewal,
    /// Time until the next order of a certificate.
    next_order: Option<Duration>,
    /// Ingresses for which other nodes still have to do something, with the version of the spec and the start of the
    /// wait.
    awaited: BTreeMap<Uid, (u64, Instant)>,
    /// Time of the last check of the certificates with the hosts that were checked, and those that expire soon.
    looked_at: Option<(Instant, BTreeSet<HostName>)>,
    expiring: Vec<String>,
}

impl Service {
    pub(crate) fn new(context: &Context, reporter: Reporter) -> Self {
        let scout = PeerDiscovery::new(context.client.clone(), reporter.clone(), context.paths.state.clone());
        Self {
            scout,
            renewal: Renewal::new(
                Connection::over(context.client.clone(), context.node(), CALL_LIMIT),
                context.paths.state.clone(),
            ),
            next_order: None,
            awaited: BTreeMap::new(),
            client: context.client.clone(),
            node: context.node(),
            health: context.health.clone(),
            reporter,
            nginx: Nginx::new(&context.client),
            state: context.paths.state.clone(),
            nginx_state: context.paths.state_root.join("nginx"),
            read: None,
            process: None,
            refused: None,
            is_in_doubt: false,
            looked_at: None,
            expiring: Vec::new(),
        }
    }

    /// Runs until the daemon is drained. nginx continues.
    pub(crate) async fn run(mut self, mut reconciler: Reconciler) {
        let mut mirror = Mirror::new(self.client.clone(), KINDS.to_vec());
        // Reports of other nodes about ingresses arrive after their declaration.
        let mut others = Mirror::new(self.client.clone(), vec![Kind::Ingress]).of_all_nodes().brief();
        loop {
            tokio::select! {
                () = mirror.changed() => reconciler.trigger(),
                () = self.renewal.ended() => reconciler.trigger(),
                _change = others.next() => reconciler.trigger(),
                is_due = reconciler.due() => {
                    if !is_due {
                        return;
                    }
                    let result = self.reconcile(&mirror).await;
                    let is_starting = result.is_ok() && self.read.is_none();
                    reconciler.done(result);
                    if is_starting {
                        reconciler.within(START_PAUSE);
                    }
                    self.next_order.take().into_iter().for_each(|pause| reconciler.within(pause));
                    self.check_certificates(&mirror).await;
                    self.health.degrade(self.expiring.join("; "));
                }
            }
        }
    }

    /// Checks the expiry dates of the certificates that nginx uses here: regularly, and whenever other hosts are served.
    async fn check_certificates(&mut self, mirror: &Mirror) {
        if self.read.is_none() {
            return;
        } else if !mirror.objects().any(|object| object.kind == Kind::Ingress) {
            self.looked_at = None;
            return self.expiring.clear();
        }
        let ways = local_ingresses(&self.node, &DeclaredObject::all(mirror), &self.scout.peers);
        let served = ways.values().filter(|(spec, way)| spec.tls.is_some() && !spec.uses_acme() && way.is_entrance());
        let hosts: BTreeSet<HostName> = served.map(|(spec, _)| spec.host.clone()).collect();
        let is_current = |(at, known): &(Instant, BTreeSet<HostName>)| {
            at.elapsed() < CERTIFICATES_LOOKED_AT_EVERY && *known == hosts
        };
        if self.looked_at.as_ref().is_some_and(is_current) {
            return;
        }
        self.expiring.clear();
        for host in &hosts {
            self.expiring.extend(certificates::problem(host, wall_now()).await);
        }
        self.looked_at = Some((Instant::now(), hosts));
    }

    /// Reconciles once. Does nothing until all objects have been received.
    async fn reconcile(&mut self, mirror: &Mirror) -> Result<(), String> {
        if !mirror.is_whole() {
            return Ok(());
        }
        self.node = mirror.here().cloned().unwrap_or_else(|| self.node.clone());
        let has_ingress = mirror.objects().any(|object| object.kind == Kind::Ingress);
        let all = &if has_ingress { DeclaredObject::all(mirror) } else { BTreeMap::new() };
        // This node's certificate is published before the first ingress needs it.
        let looked = if has_ingress || !self.scout.confirm() { self.scout.refresh(&self.node).await } else { Ok(()) };
        let peers = self.scout.peers.clone();
        let mut ways = local_ingresses(&self.node, all, &peers);
        let automatic: BTreeMap<Uid, IngressSpec> = ways
            .iter()
            .filter(|(_, (spec, _))| spec.uses_acme())
            .map(|(uid, (spec, _))| (*uid, spec.clone()))
            .collect();
        let mut result = match looked.and_then(|()| self.complete(&mut ways, mirror)) {
            Ok(()) => self.configure_nginx(&mut ways, &peers).await,
            failed => failed,
        };
        if let Err(reason) = &mut result
            && fs::read_to_string(self.conf())
                .is_ok_and(|text| has_stale_upstream(&text, &self.node, &DeclaredObject::all(mirror)))
        {
            // Requests must not reach a system for which they were not intended, so nginx is stopped instead.
            reason.push_str(
                "; until then no requests are forwarded, because another system now has the address of an earlier one",
            );
            if let Err(failure) = self.nginx.end().await {
                tracing::warn!(%failure, "cannot stop nginx, which forwards requests to the wrong system");
            }
        }
        let mut own = Vec::new();
        for (uid, (spec, way)) in &ways {
            let version = all.get(uid).map_or(0, |(version, _)| *version);
            let mut status = self.status(*uid, version, way, &peers, result.as_ref().err());
            if let Some(declared) = automatic.get(uid).filter(|_| status.served_by.first() == Some(&self.node)) {
                own.push((version, declared.clone()));
                let reasons = [status.reason.as_str(), self.renewal.reason(&spec.host, version).unwrap_or_default()];
                status.reason = reasons.into_iter().filter(|reason| !reason.is_empty()).collect::<Vec<_>>().join("; ");
            }
            self.reporter.put(Kind::Ingress, *uid, None, Facet::Status, &status);
        }
        self.reporter.retain(Kind::Ingress, |uid| ways.contains_key(&uid));
        self.awaited.retain(|uid, _| ways.contains_key(uid));
        self.next_order = self.renewal.advance(mirror, &own);
        if result.is_ok() && self.read.is_some() {
            let is_used = is_open(&ways, &peers);
            let used = if is_used { fs::read_to_string(self.conf()).ok() } else { Some(String::new()) };
            used.iter().for_each(|configuration| self.renewal.delete_unused(configuration));
        }
        result
    }

    /// Adds the health of local containers to the routes, and replaces `acme` by the directory of the certificate
    /// once the host has one.
    fn complete(&self, ways: &mut LocalIngresses, mirror: &Mirror) -> Result<(), String> {
        if ways.is_empty() {
            return Ok(());
        }
        let systems = mirror.objects().filter(|object| object.kind == Kind::System);
        let unhealthy = systems.filter(|system| {
            system.runtime.trial.is_some()
                || system.status_as().is_some_and(|status: SystemStatus| status.healthy == Some(false))
        });
        let unhealthy: BTreeSet<&str> = unhealthy.map(|system| system.name.as_str()).collect();
        for (spec, way) in ways.values_mut() {
            let own = way.own.iter().filter(|(name, _)| unhealthy.contains(name.as_str()));
            way.unhealthy = own.map(|(_, address)| *address).collect();
            if spec.uses_acme() && way.takes_requests {
                way.thumbprint = renewal::thumbprint(mirror, spec);
                let installed = self.renewal.install(mirror, &spec.host);
                let installed =
                    installed.map_err(|error| format!("cannot write the certificate of {}: {error}", spec.host))?;
                spec.tls = installed.or(spec.tls.take());
            }
        }
        Ok(())
    }

    /// Returns the reported state of an ingress. Missing parts on other nodes are reported only after a while.
    fn status(
        &mut self,
        uid: Uid,
        version: u64,
        way: &IngressRoutes,
        peers: &Peers,
        problem: Option<&String>,
    ) -> IngressStatus {
        let is_open = way.is_open(peers) && problem.is_none();
        let own = || way.own.iter().map(|(name, _)| name.clone()).filter(|_| is_open);
        let backends: Vec<Name> = match way.takes_requests {
            true => own().chain(way.answered.iter().filter(|_| is_open).cloned()).collect(),
            false => Vec::new(),
        };
        let others = || peers.said.get(&uid).into_iter().flatten();
        // Of several nodes the one that is to take requests knows why it does not.
        let is_explained = others().any(|(_, said)| !said.reason.is_empty() && said.reason != UNSERVED);
        let mut served_by: Vec<Name> =
            others().filter(|(_, said)| !said.backends.is_empty()).map(|(name, _)| name.clone()).collect();
        served_by.extend((!backends.is_empty()).then(|| self.node.clone()));
        served_by.sort();
        let mut reasons: Vec<String> = match problem {
            Some(problem) if way.is_open(peers) => vec![problem.clone()],
            _ => Some(way.reason.clone()).into_iter().filter(|reason| !reason.is_empty()).collect(),
        };
        let mut awaited = way.awaited.clone();
        if reasons.is_empty() && awaited.is_empty() && served_by.is_empty() && !is_explained {
            awaited.push(UNSERVED.to_owned());
        }
        let mut observed = version;
        if awaited.is_empty() {
            self.awaited.remove(&uid);
        } else {
            let since = self.awaited.entry(uid).or_insert((version, Instant::now()));
            if since.0 != version {
                *since = (version, Instant::now());
            }
            if since.1.elapsed() >= OTHERS_TIME_MAX {
                reasons.extend(awaited);
            } else {
                observed = version.saturating_sub(1);
            }
        }
        IngressStatus { reason: reasons.join("; "), observed, backends, relayed: own().collect(), served_by }
    }

    async fn configure_nginx(&mut self, ways: &mut LocalIngresses, peers: &Peers) -> Result<(), String> {
        if is_open(ways, peers) && !is_installed() {
            return Err(missing(ways).to_owned());
        }
        self.write(ways, peers).await?;
        // There is nothing to forward, or the last configuration was rejected.
        if !is_open(ways, peers) {
            self.read = Some(Instant::now());
            return self.nginx.end().await.map_err(|failure| failure.to_string());
        }
        let process = self.nginx.ensure().await.inspect_err(|_reason| self.is_in_doubt = true)?;
        if process != self.process {
            // A new process reads its configuration by itself, and a signal could still kill it.
            (self.process, self.read) = (process, None);
            return Ok(());
        }
        let has_certificates = ways.values().any(|(spec, way)| spec.tls.is_some() && way.takes_requests);
        let is_read = self.read.is_some_and(|at| !has_certificates || at.elapsed() < CERTIFICATES_READ_EVERY);
        if !is_read {
            self.nginx.reload().await.map_err(|failure| failure.to_string())?;
            self.read = Some(Instant::now());
            tracing::info!(ingresses = ways.len(), "reloaded the configuration of nginx");
        }
        Ok(())
    }

    /// Returns the configuration file of nginx.
    fn conf(&self) -> PathBuf {
        self.state.join("nginx.conf")
    }

    /// Writes a configuration that nginx accepts. An ingress whose certificate is rejected is omitted, so that the
    /// others work.
    async fn write(&mut self, ways: &mut LocalIngresses, peers: &Peers) -> Result<(), String> {
        let (directory, keys) = (self.nginx_state.display().to_string(), self.state.display().to_string());
        let mut certificates = DefaultHasher::new();
        fs::read(self.state.join("peers.pem")).unwrap_or_default().hash(&mut certificates);
        let site = NodeSettings {
            directory: &directory,
            keys: &keys,
            has_ipv6: Path::new("/proc/net/if_inet6").exists(),
            certificates: certificates.finish(),
        };
        let path = self.conf();
        let put = |path: &Path, text: &str| {
            publish(path, text.as_bytes()).map_err(|error| format!("cannot write {}: {error}", path.display()))
        };
        while let Some(text) = configuration(ways, peers, site) {
            if !self.is_in_doubt && fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
                return Ok(());
            }
            let known =
                self.refused.as_ref().filter(|(refused, _, at)| *refused == text && at.elapsed() < TEST_AGAIN_AFTER);
            if let Some((_, complaint, _)) = known {
                refuse(ways, complaint)?;
                continue;
            }
            put(&self.state.join("nginx.conf.next"), &text)?;
            match self.nginx.test().await.map_err(|failure| failure.to_string())? {
                Ok(()) => {
                    put(&path, &text)?;
                    (self.read, self.is_in_doubt) = (None, false);
                    return Ok(());
                }
                Err(complaint) => {
                    self.refused = Some((text, complaint.clone(), Instant::now()));
                    refuse(ways, &complaint)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns whether nginx has anything to do.
fn is_open(ways: &LocalIngresses, peers: &Peers) -> bool {
    ways.values().any(|(_, way)| way.is_open(peers))
}

/// Returns the problem if nginx is not installed. A node without any of the systems can leave the task to others.
fn missing(ways: &LocalIngresses) -> &'static str {
    if ways.values().any(|(_, way)| !way.own.is_empty()) {
        return "nginx is not installed on this node: apt install nginx";
    }
    "nginx is not installed on this node: apt install nginx, or choose the nodes that accept requests: \
     acpctl role set ingress --units ingress --nodes NODES"
}

/// Closes the ingresses whose certificate files are part of an error of nginx. Returns the error if there are none.
fn refuse(ways: &mut LocalIngresses, complaint: &str) -> Result<(), String> {
    // The file names are included in the comparison, because certbot may name another directory for the same host with
    // the suffix `-0001`.
    let is_meant = |spec: &IngressSpec| {
        let names = |directory: &String| {
            ["fullchain.pem", "privkey.pem"].iter().any(|file| complaint.contains(&format!("{directory}/{file}")))
        };
        spec.tls.as_ref().is_some_and(names)
    };
    let mut refused = ways.values_mut().filter(|(spec, way)| way.takes_requests && is_meant(spec)).peekable();
    let reason = format!("nginx rejects its configuration: {}", in_words(complaint));
    if refused.peek().is_none() {
        return Err(reason);
    }
    for (_, way) in refused {
        // Other nodes may have a valid certificate.
        (way.takes_requests, way.reason) = (false, reason.clone());
        way.awaited.clear();
    }
    Ok(())
}

/// Rewrites an nginx error about a file that cannot be opened: adds the remedy and omits the failed functions.
fn in_words(complaint: &str) -> String {
    let file = complaint.split_once('"').and_then(|(what, rest)| Some((what, rest.split_once('"')?.0)));
    match file {
        Some((what, file)) if complaint.contains("Permission denied") => {
            format!(
                "{what}{file}: the user acp-nginx may not read it; to change that on the host: chown acp-nginx {file}"
            )
        }
        Some((what, file)) if complaint.contains("No such file") => format!("{what}{file}: there is no such file"),
        _other => complaint.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rejected_certificate_disables_only_its_own_ingress() {
        let way = |uid, tls: &str| {
            let spec = json!({"host": "a.example.org", "systems": ["web"], "tls": tls});
            let own = vec![("web".parse().expect("a name"), [10, 77, 0, 2].into())];
            let spec = serde_json::from_value(spec).expect("an ingress");
            (Uid::from_u128(uid), (spec, IngressRoutes { takes_requests: true, own, ..IngressRoutes::default() }))
        };
        let mut ways = LocalIngresses::from([way(1, "/live/a"), way(2, "/live/a-0001")]);
        refuse(&mut ways, "cannot load certificate \"/live/a-0001/fullchain.pem\": no such file").expect("it is one's");
        let open: Vec<bool> = ways.values().map(|(_, way)| way.takes_requests).collect();
        assert_eq!(open, [true, false]);
        let said = "cannot load certificate key \"/live/a/privkey.pem\": BIO_new_file() failed (SSL: error:8000000D:system \
                    library::Permission denied:calling fopen(/live/a/privkey.pem, r))";
        let expected = "cannot load certificate key /live/a/privkey.pem: the user acp-nginx may not read it; to change that on the host: \
                        chown acp-nginx /live/a/privkey.pem";
        assert_eq!(in_words(said), expected);
        refuse(&mut ways, "bind() to 0.0.0.0:80 failed").expect_err("no ingress is to blame");
    }
}
