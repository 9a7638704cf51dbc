//! Creates the configuration of nginx from the declared ingresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::{IpAddr, SocketAddr},
};

use acp_base::{Name, Uid};
use acp_io_rpc::Mirror;
use acp_wire_model::{
    Kind, Object,
    host_name::HostName,
    ingress::IngressSpec,
    network::NetworkSpec,
    system::{NicSpec, SystemSpec},
};

use crate::peers::{self, Peers};

/// Kinds of objects that affect the configuration. The address of a system in a network without IPv4 depends on that network.
pub(crate) const KINDS: [Kind; 5] = [Kind::Ingress, Kind::System, Kind::Network, Kind::Issuer, Kind::Certificate];

/// A declared object that affects the configuration.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DeclaredObject {
    /// An ingress.
    Ingress(IngressSpec),
    /// A system: its name, its node, and the address of its first network interface that has one.
    System(Name, Name, Option<IpAddr>),
}

impl DeclaredObject {
    /// Returns all declared objects with the versions of their specs.
    pub(crate) fn all(mirror: &Mirror) -> BTreeMap<Uid, (u64, Self)> {
        let networks = mirror.all::<NetworkSpec>().into_iter().map(|network| (network.name, network.spec)).collect();
        let objects = mirror.objects();
        objects.filter_map(|object| Some((object.uid, (object.version, Self::read(object, &networks)?)))).collect()
    }

    fn read(object: &Object, networks: &BTreeMap<Name, NetworkSpec>) -> Option<Self> {
        if object.kind == Kind::Ingress {
            return object.spec_as().ok().map(Self::Ingress);
        }
        if object.kind != Kind::System {
            return None;
        }
        let spec: SystemSpec = object.spec_as().ok()?;
        let mut nics: Vec<&NicSpec> = spec.nics.0.values().collect();
        nics.sort_by_key(|nic| nic.slot);
        let routed = |nic: &NicSpec| nic.routed_address(networks.get(nic.network.as_ref()?)?);
        let address = nics.into_iter().find_map(|nic| routed(nic).or_else(|| nic.address.as_deref()?.parse().ok()));
        Some(Self::System(object.name.parse().ok()?, spec.node, address))
    }
}

/// State of an ingress on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IngressRoutes {
    /// Whether this node accepts requests from outside for it.
    pub(crate) takes_requests: bool,
    /// Its systems on this node, with their addresses.
    pub(crate) own: Vec<(Name, IpAddr)>,
    /// Its systems on other nodes, grouped by the address of the node.
    pub(crate) far: BTreeMap<IpAddr, Vec<Name>>,
    /// Its systems on other nodes, if these nodes accept forwarded requests for them.
    pub(crate) answered: Vec<Name>,
    /// Reason why some systems do not get requests. Empty if there is none.
    pub(crate) reason: String,
    /// Parts that are missing on other nodes and may appear at any moment.
    pub(crate) awaited: Vec<String>,
    /// Thumbprint of the ACME account whose challenges are answered.
    pub(crate) thumbprint: Option<String>,
    /// Addresses of its containers on this node that are not healthy.
    pub(crate) unhealthy: BTreeSet<IpAddr>,
}

impl IngressRoutes {
    /// Returns whether requests from outside can reach a system through this node.
    pub(crate) fn is_entrance(&self) -> bool {
        self.takes_requests && !(self.own.is_empty() && self.far.is_empty())
    }

    /// Returns whether nginx needs a configuration for it.
    pub(crate) fn is_open(&self, peers: &Peers) -> bool {
        self.is_entrance() || (!peers.addresses.is_empty() && !self.own.is_empty())
    }

    /// Returns the directive that forwards requests.
    fn proxied(&self, uid: Uid) -> String {
        if self.far.is_empty() {
            return format!("proxy_pass http://{}", own_upstream(uid));
        }
        // A node without any of the systems answers with these status codes.
        format!("proxy_next_upstream error timeout http_502 http_504; proxy_pass https://{}", upstream(uid))
    }
}

/// Returns each ingress that concerns this node, with its state here.
pub(crate) fn local_ingresses(
    node: &Name,
    all: &BTreeMap<Uid, (u64, DeclaredObject)>,
    peers: &Peers,
) -> BTreeMap<Uid, (IngressSpec, IngressRoutes)> {
    let system = |(_, declared): &(u64, DeclaredObject)| match declared {
        DeclaredObject::System(name, at, address) => Some((name.clone(), (at.clone(), *address))),
        DeclaredObject::Ingress(_) => None,
    };
    let systems: BTreeMap<Name, (Name, Option<IpAddr>)> = all.values().filter_map(system).collect();
    let way = |(uid, (_, declared)): (&Uid, &(u64, DeclaredObject))| {
        let DeclaredObject::Ingress(spec) = declared else { return None };
        let is_named = spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
        let way = routes_of(node, *uid, spec, is_named, &systems, peers);
        (is_named || !way.own.is_empty()).then(|| (*uid, (spec.clone(), way)))
    };
    all.iter().filter_map(way).collect()
}

fn routes_of(
    node: &Name,
    uid: Uid,
    spec: &IngressSpec,
    is_named: bool,
    systems: &BTreeMap<Name, (Name, Option<IpAddr>)>,
    peers: &Peers,
) -> IngressRoutes {
    let mut way = IngressRoutes { takes_requests: is_named && peers.takes_requests, ..IngressRoutes::default() };
    let mut reasons = Vec::new();
    for name in &spec.systems {
        match systems.get(name) {
            Some((at, Some(address))) if at == node => way.own.push((name.clone(), *address)),
            Some((at, None)) if at == node => reasons.push(format!("system {name} has no address")),
            Some((at, Some(_))) if way.takes_requests => {
                if let Some(address) = peers.addresses.get(at) {
                    way.far.entry(*address).or_default().push(name.clone());
                }
                match peers.said.get(&uid).and_then(|said| said.get(at)) {
                    Some(said) if said.relayed.contains(name) => way.answered.push(name.clone()),
                    Some(_) => way.awaited.push(format!("{name} is on {at}, which forwards no requests to it")),
                    None => way.awaited.push(format!("{name} is on {at}, which does not answer")),
                }
            }
            Some(_) | None => {}
        }
    }
    way.reason = reasons.join("; ");
    way
}

/// Properties of this node for the configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSettings<'a> {
    /// State directory of nginx.
    pub(crate) directory: &'a str,
    /// Directory of the key and the certificates with which nodes identify each other.
    pub(crate) keys: &'a str,
    /// Whether this host supports IPv6.
    pub(crate) has_ipv6: bool,
    /// Hash of the other nodes' certificates. It makes the configuration change with them, because nginx reads them
    /// only together with its configuration.
    pub(crate) certificates: u64,
}

/// Returns the complete configuration, or `None` if there is nothing to forward.
///
/// If all systems of an ingress are on this node, requests from outside are forwarded directly to them. Otherwise they
/// are forwarded to the nodes that have the systems, including this one, on a port that accepts only nodes. Requests on
/// that port are forwarded only to systems of the node itself, so there are no loops.
pub(crate) fn configuration(
    ways: &BTreeMap<Uid, (IngressSpec, IngressRoutes)>,
    peers: &Peers,
    site: NodeSettings<'_>,
) -> Option<String> {
    let all = ways.iter().map(|(uid, (spec, way))| (uid, spec, way));
    let open: Vec<(&Uid, &IngressSpec, &IngressRoutes)> = all.filter(|(.., way)| way.is_open(peers)).collect();
    if open.is_empty() {
        return None;
    }
    let mut text = head(site.directory);
    let mut say = |line: &str| writeln!(text, "{line}").expect("a text takes whatever is written");
    for (uid, spec, way) in &open {
        if !way.own.is_empty() {
            // If no system is healthy, the check may be wrong, so all of them get requests.
            let has_healthy = way.own.iter().any(|(_, address)| !way.unhealthy.contains(address));
            let used = way.own.iter().filter(|(_, address)| !has_healthy || !way.unhealthy.contains(address));
            let servers = used.map(|(_, address)| format!(" server {};", socket(*address, spec.port.get())));
            say(&format!("    upstream {} {{{} }}", own_upstream(**uid), servers.collect::<String>()));
        }
        if way.is_entrance() && !way.far.is_empty() {
            let here = (!way.own.is_empty()).then(|| (IpAddr::from([127, 0, 0, 1]), way.own.len()));
            let nodes = here.into_iter().chain(way.far.iter().map(|(address, systems)| (*address, systems.len())));
            let servers = nodes
                .map(|(address, count)| format!(" server {} weight={count};", socket(address, u32::from(peers::PORT))));
            say(&format!("    upstream {} {{{} keepalive 16; }}", upstream(**uid), servers.collect::<String>()));
        }
    }
    let entrances: Vec<_> = open.iter().copied().filter(|(.., way)| way.is_entrance()).collect();
    if !entrances.is_empty() {
        from_outside(&entrances, site, &mut say);
    }
    if !peers.addresses.is_empty() {
        let own: Vec<_> = open.iter().copied().filter(|(.., way)| !way.own.is_empty()).collect();
        from_nodes(&own, site, &mut say);
    }
    say("}");
    Some(text)
}

/// Returns the directory with the certificate of an ingress. `acme` stays in a spec until the first certificate arrives.
fn certificate_directory(spec: &IngressSpec) -> Option<&str> {
    spec.tls.as_deref().filter(|_| !spec.uses_acme())
}

/// Writes the servers for requests from outside.
///
/// **Invariant**: no request for an ingress with `tls` is forwarded from port 80, even while it has no certificate.
fn from_outside(open: &[(&Uid, &IngressSpec, &IngressRoutes)], site: NodeSettings<'_>, say: &mut impl FnMut(&str)) {
    // Requests for unknown hosts.
    say(&format!("    server {{ {} return 404; }}", listen(80, " default_server", site.has_ipv6)));
    if open.iter().any(|(_, spec, _)| spec.tls.is_some()) {
        let listen = listen(443, " ssl default_server", site.has_ipv6);
        say(&format!("    server {{ {listen} ssl_reject_handshake on; }}"));
    }
    for host in hosts(open) {
        let of_host = || open.iter().filter(|(_, spec, _)| spec.host == *host);
        let plain = of_host().map(|(uid, spec, way)| match &spec.tls {
            None => location(&spec.path, &way.proxied(**uid)),
            Some(_) if spec.uses_acme() => location(&spec.path, "return 503"),
            Some(_) => location(&spec.path, "return 301 https://$host$request_uri"),
        });
        let (plain, listen_plain) = (closed(plain.collect(), 404), listen(80, "", site.has_ipv6));
        let challenge = of_host().find_map(|(.., way)| way.thumbprint.as_ref()).map(|thumbprint| {
            let path = r#"~ "^/\.well-known/acme-challenge/([-_a-zA-Z0-9]+)$""#;
            location(path, &format!(r#"default_type text/plain; return 200 "$1.{thumbprint}""#))
        });
        say(&format!("    server {{ {listen_plain} server_name {host};{}{plain} }}", challenge.unwrap_or_default()));
        // Each host has one certificate, whichever of its ingresses contains it.
        let Some(tls) = of_host().find_map(|(_, spec, _)| certificate_directory(spec)) else { continue };
        let secure = of_host().filter(|(_, spec, _)| spec.tls.is_some());
        let secure = secure.map(|(uid, spec, way)| location(&spec.path, &way.proxied(**uid)));
        let secure = closed(secure.collect(), 404);
        let certificate = format!("ssl_certificate {tls}/fullchain.pem; ssl_certificate_key {tls}/privkey.pem;");
        let listen_tls = listen(443, " ssl", site.has_ipv6);
        say(&format!("    server {{ {listen_tls} server_name {host}; {certificate}{secure} }}"));
    }
}

/// Writes the settings for connections between nodes, and the servers for forwarded requests. If a system is not on
/// this node, the answer is the same as for a failed server, so that the other node tries the next one.
fn from_nodes(own: &[(&Uid, &IngressSpec, &IngressRoutes)], site: NodeSettings<'_>, say: &mut impl FnMut(&str)) {
    let NodeSettings { keys, has_ipv6, certificates, .. } = site;
    say(&format!(
        "    # The nodes' certificates: {certificates:x}\n    \
         proxy_ssl_certificate {keys}/peer.pem; proxy_ssl_certificate_key {keys}/peer.key; \
         proxy_ssl_trusted_certificate {keys}/peers.pem; proxy_ssl_verify on; proxy_ssl_name {};",
        peers::NAME
    ));
    if own.is_empty() {
        return;
    }
    let tls = format!(
        "ssl_certificate {keys}/peer.pem; ssl_certificate_key {keys}/peer.key; \
         ssl_client_certificate {keys}/peers.pem; ssl_verify_client on;"
    );
    let listen_first = listen(peers::PORT, " ssl default_server", has_ipv6);
    say(&format!("    server {{ {listen_first} {tls} return 502; }}"));
    for host in hosts(own) {
        let of_host = own.iter().filter(|(_, spec, _)| spec.host == *host);
        let pass = |uid: Uid| format!("proxy_pass http://{}", own_upstream(uid));
        let locations = closed(of_host.map(|(uid, spec, _)| location(&spec.path, &pass(**uid))).collect(), 502);
        let listen = listen(peers::PORT, " ssl", has_ipv6);
        say(&format!("    server {{ {listen} server_name {host}; {tls}{locations} }}"));
    }
}

fn hosts<'a>(open: &[(&Uid, &'a IngressSpec, &IngressRoutes)]) -> BTreeSet<&'a HostName> {
    open.iter().map(|(_, spec, _)| &spec.host).collect()
}

/// Returns whether an earlier configuration forwards requests to a system that does not belong to the ingress. This
/// happens when addresses are reassigned.
pub(crate) fn has_stale_upstream(text: &str, node: &Name, all: &BTreeMap<Uid, (u64, DeclaredObject)>) -> bool {
    let holder = |server: &str| {
        let address = server.split(';').next()?.parse::<SocketAddr>().ok()?.ip();
        all.values().find_map(|(_, declared)| match declared {
            DeclaredObject::System(name, at, held) => (at == node && *held == Some(address)).then_some(name),
            DeclaredObject::Ingress(_) => None,
        })
    };
    let is_meant = |uid: &str, system: &Name| {
        let ingress = uid.parse().ok().and_then(|uid: Uid| all.get(&uid));
        matches!(ingress, Some((_, DeclaredObject::Ingress(spec))) if spec.systems.contains(system))
    };
    let mut upstreams = text.lines().filter_map(|line| line.trim().strip_prefix("upstream own_")?.split_once(" {"));
    upstreams.any(|(uid, servers)| servers.split(" server ").filter_map(holder).any(|system| !is_meant(uid, system)))
}

fn location(path: &str, answer: &str) -> String {
    format!(" location {path} {{ {answer}; }}")
}

/// Adds an answer for all other paths of a host. Otherwise nginx would serve files of the node, for example Debian's
/// default page.
fn closed(locations: String, status: u16) -> String {
    let rest =
        if locations.contains(" location / ") { String::new() } else { location("/", &format!("return {status}")) };
    locations + &rest
}

/// Returns the name of the upstream with the nodes that have systems of an ingress.
fn upstream(uid: Uid) -> String {
    format!("nodes_{}", uid.simple())
}

/// Returns the name of the upstream with an ingress's systems on this node.
fn own_upstream(uid: Uid) -> String {
    format!("own_{}", uid.simple())
}

fn socket(address: IpAddr, port: u32) -> String {
    match address {
        IpAddr::V4(address) => format!("{address}:{port}"),
        IpAddr::V6(address) => format!("[{address}]:{port}"),
    }
}

fn listen(port: u16, options: &str, has_ipv6: bool) -> String {
    let also = if has_ipv6 { format!(" listen [::]:{port}{options};") } else { String::new() };
    format!("listen {port}{options};{also}")
}

/// Returns the part of the configuration that does not depend on the ingresses.
///
/// Systems receive the client's address and the requested host name, limit the size of requests themselves, and can use
/// WebSockets. Headers in which the client states its own address are removed, because many programs use them for
/// access control. A host name that differs from that of the ingress, and upgrades to protocols other than WebSocket,
/// are not forwarded either: with them, a client could reach something that is not declared. Requests and answers are
/// buffered in memory only. Otherwise clients could fill the node's disk with requests, and with answers that they do
/// not read.
///
/// Requests from other nodes contain the address of the original client, which is trusted because only nodes can use
/// their port.
///
/// A client has 10 s to send the head of a request. A system or its node has 5 s to accept a connection, then the next
/// one is tried. Worker processes with an old configuration end after an hour, even if they still have connections.
/// Otherwise each reload could leave some forever.
fn head(directory: &str) -> String {
    format!(
        r#"# Written by ACP from the ingresses that are declared: acpctl ingress list
daemon off;
pid {directory}/pid;
error_log stderr warn;
worker_processes auto;
worker_shutdown_timeout 1h;
events {{ worker_connections 4096; }}
http {{
    access_log off;
    server_tokens off;
    server_names_hash_bucket_size 512;
    client_header_timeout 10s;
    client_max_body_size 0;
    proxy_request_buffering off;
    proxy_max_temp_file_size 0;
    client_body_temp_path {directory}/body;
    proxy_temp_path {directory}/proxy;
    fastcgi_temp_path {directory}/fastcgi;
    uwsgi_temp_path {directory}/uwsgi;
    scgi_temp_path {directory}/scgi;
    map $http_upgrade $asked_protocol {{ default ""; ~*^websocket$ websocket; }}
    map $asked_protocol $connection_upgrade {{ default ""; websocket upgrade; }}
    map $http_host $asked_port {{ default ""; ~(?<digits>:[0-9]+)$ $digits; }}
    proxy_http_version 1.1;
    proxy_set_header Host $host$asked_port;
    proxy_set_header Upgrade $asked_protocol;
    proxy_set_header Connection $connection_upgrade;
    map $server_port $client {{ default $remote_addr; {port} $http_x_real_ip; }}
    map $server_port $client_scheme {{ default $scheme; {port} $http_x_forwarded_proto; }}
    proxy_set_header X-Real-IP $client;
    proxy_set_header X-Forwarded-For $client;
    proxy_set_header X-Forwarded-Host $host$asked_port;
    proxy_set_header X-Forwarded-Port "";
    proxy_set_header Forwarded "";
    proxy_set_header X-Forwarded-Proto $client_scheme;
    proxy_connect_timeout 5s;
    proxy_read_timeout 1h;
"#,
        port = peers::PORT
    )
}

#[cfg(test)]
mod tests;
