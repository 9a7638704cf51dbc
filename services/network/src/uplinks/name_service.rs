//! Name resolution of the host. systemd-resolved uses the name servers of a link only while that link has an address, so
//! they are lost when the addresses move to a bridge. The test with neighbours does not notice this.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    time::Duration,
};

use acp_core_network::ObservedLink;
use acp_io_command::Command;
use acp_io_daemon::new_uid;
use acp_io_rpc::until;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpStream, UnixStream},
    time::{Instant, timeout},
};

use crate::resolver_probe::ask;

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Directory in which systemd-networkd describes each link, by its index.
const NETWORKD_LINKS: &str = "/run/systemd/netif/links";

/// Directory that exists while systemd-resolved is in use.
const RESOLVED: &str = "/run/systemd/resolve";

/// Address of systemd-resolved for the programs of the host.
const STUB: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);

/// Time limit for one answer of a resolver or of `resolvectl`.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Time limit for a resolver to work again after the change.
const TRIAL_TIME: Duration = Duration::from_secs(10);

/// Pause between two queries during that time.
const QUERY_PAUSE: Duration = Duration::from_millis(500);

/// Maximum size of a reply of systemd-resolved that is read. An error needs about 100 bytes.
const REPLY_BYTES_MAX: u64 = 4_096;

/// Response codes that show that a name server was reached: no error, and no such name (RFC 1035, section 4.1.1).
const ANSWERED: [u8; 2] = [0, 3];

/// Returns why the host would lose name servers if the link became a port of a bridge, and how to solve this.
pub(super) async fn obstacle(link: &ObservedLink) -> Option<String> {
    let name = &link.name;
    let own_bridge = "or create a bridge that has these settings, and use the bridge as the uplink";
    let configured = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    if let Some(server) = name_servers(&configured).find(|server| server.split('%').nth(1) == Some(name)) {
        return Some(format!(
            "the host would lose its name server {server}, which {RESOLV_CONF} binds to {name}: use another address of \
             the name server, {own_bridge}"
        ));
    }
    let servers = servers_of_link(link).await?;
    Some(format!(
        "the host would lose its name servers ({servers}), which systemd-resolved uses only on {name}: set DNS= and \
         Domains= in /etc/systemd/resolved.conf instead of the configuration of {name}, {own_bridge}"
    ))
}

/// Returns the name servers that systemd-resolved has for this link, from systemd-networkd or from another program.
async fn servers_of_link(link: &ObservedLink) -> Option<String> {
    if !is_resolved_in_use(link).await {
        return None;
    }
    let listed = |text: &str| Some(text.trim().to_owned()).filter(|servers| !servers.is_empty());
    let state = fs::read_to_string(Path::new(NETWORKD_LINKS).join(link.index.to_string())).unwrap_or_default();
    if let Some(servers) = state.lines().find_map(|line| listed(line.strip_prefix("DNS=")?)) {
        return Some(servers);
    }
    // It prints `Link 2 (eth0): 192.0.2.1`.
    let command = Command::new("resolvectl").args(["dns", &link.index.to_string()]).time_limit(ANSWER_TIME_MAX);
    match command.run_ok().await {
        Ok(output) => listed(String::from_utf8_lossy(&output.stdout).split_once("):")?.1),
        // D-Bus refuses a user without an account. The daemons of a node that runs from a checkout have none.
        Err(_error) => has_default_servers(link).await.then(|| format!("see: resolvectl dns {}", link.name)),
    }
}

/// Lets systemd-resolved look up a name on this link only. Without name servers there, it refuses immediately.
async fn has_default_servers(link: &ObservedLink) -> bool {
    let Ok(mut socket) = UnixStream::connect(Path::new(RESOLVED).join("io.systemd.Resolve")).await else {
        return false;
    };
    let parameters = json!({ "ifindex": link.index, "name": uncached_name() });
    let call = json!({ "method": "io.systemd.Resolve.ResolveHostname", "parameters": parameters });
    let exchange = async {
        socket.write_all(format!("{call}\0").as_bytes()).await?;
        let mut reply = Vec::new();
        BufReader::new(socket.take(REPLY_BYTES_MAX)).read_until(0, &mut reply).await?;
        io::Result::Ok(String::from_utf8_lossy(&reply).into_owned())
    };
    match timeout(ANSWER_TIME_MAX, exchange).await {
        Ok(Ok(reply)) => !["NoNameServers", "NetworkDown", "org.varlink."].iter().any(|error| reply.contains(error)),
        Ok(Err(_error)) => false,
        // It is waiting for a name server of the link.
        Err(_elapsed) => true,
    }
}

/// A node in a network namespace of its own sees the files of its host, in which an index means another link.
async fn is_resolved_in_use(link: &ObservedLink) -> bool {
    let address = fs::read_to_string(Path::new("/sys/class/net").join(&link.name).join("address"));
    let is_of_host = address.is_ok_and(|text| link.mac.is_some_and(|mac| mac.to_string() == text.trim()));
    is_of_host && Path::new(RESOLVED).exists()
        || matches!(timeout(ANSWER_TIME_MAX, TcpStream::connect((STUB, 53))).await, Ok(Ok(_)))
}

/// Returns the resolvers on the host itself that reach a name server now. Other resolvers are reached like any host.
pub(super) async fn working() -> Vec<Ipv4Addr> {
    let configured = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    let others = name_servers(&configured).filter_map(|text| text.parse::<Ipv4Addr>().ok());
    let local: Vec<Ipv4Addr> = others.filter(|server| server.is_loopback() && *server != STUB).chain([STUB]).collect();
    let mut working = Vec::new();
    for resolver in local {
        if resolves(resolver).await.is_ok() {
            working.push(resolver);
        }
    }
    working
}

/// Returns the first of these resolvers that no longer reaches a name server.
pub(super) async fn lost(resolvers: &[Ipv4Addr]) -> Option<IpAddr> {
    let deadline = Instant::now() + TRIAL_TIME;
    for resolver in resolvers.iter().copied() {
        if until(deadline, QUERY_PAUSE, "name resolution of the host", || resolves(resolver)).await.is_err() {
            return Some(resolver.into());
        }
    }
    None
}

/// Returns a name that no cache has. Resolvers answer for `.invalid` and `.test` themselves.
fn uncached_name() -> String {
    format!("{}.example.org", new_uid().simple())
}

async fn resolves(resolver: Ipv4Addr) -> Result<(), &'static str> {
    let domain = uncached_name();
    match timeout(ANSWER_TIME_MAX, ask(resolver, &domain)).await {
        Ok(Ok(answer)) if answer.get(3).is_some_and(|flags| ANSWERED.contains(&(flags & 0x0f))) => Ok(()),
        _ => Err("the resolver reaches no name server"),
    }
}

fn name_servers(resolv_conf: &str) -> impl Iterator<Item = &str> {
    resolv_conf.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next())
}
