//! Connections to other nodes for overlay networks: the addresses of the nodes, and the encrypted tunnel between them.
//!
//! Each node has one WireGuard link for all encrypted networks. The private key never leaves the node. The public key
//! is in a slot of the node, whose sender is verified. This is a separate task because it calls other services.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv6Addr},
    path::PathBuf,
    time::Duration,
};

use acp_base::{Failure, Uid, sentence};
use acp_core_network::{PeerAddresses, TUNNEL_LINK, tunnel_address as inside};
use acp_io_command::Command;
use acp_io_daemon::{Context, Pace, Reconciler};
use acp_io_netlink::Netlink;
use acp_io_rpc::Client;
use acp_wire_api::{Empty, agent::ListMembers, cluster::ListRequest};
use acp_wire_model::{
    Kind, Object,
    mirror::{MIRRORS_MAX, PORT_BASE},
};
use rustix::io::Errno;
use tokio::sync::watch;

use crate::{config::Config, filter::LastCheck, observe::find};

/// Time limit for answers of other services.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Time limit for `wg`. The kernel answers it within milliseconds.
const WG_TIME_MAX: Duration = Duration::from_secs(5);

/// UDP port for encrypted packets between nodes.
pub(crate) const TUNNEL_PORT: u16 = 4790;

/// Length of the common prefix of the nodes' addresses inside the tunnel, in bits.
const PREFIX_LENGTH: u8 = 64;

/// Requirements of the networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OverlayNeed {
    Nothing,
    Addresses,
    Tunnel,
}

/// Results of the search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OverlayPaths {
    pub(crate) ways: PeerAddresses,
    /// Public key of this node, or `None` if it has no tunnel.
    pub(crate) key: Option<String>,
}

/// Task that finds the connections to other nodes.
#[derive(Debug)]
pub(crate) struct PathFinder {
    context: Context,
    client: Client,
    netlink: Netlink,
    reconciler: Reconciler,
    key_file: PathBuf,
    nft: String,
    rules_check: LastCheck,
    need: watch::Receiver<OverlayNeed>,
    found: watch::Sender<OverlayPaths>,
    /// Last configuration passed to `wg`.
    told: String,
    /// Public key of this node in that configuration.
    public_key: String,
    /// Public keys of other nodes.
    keys: BTreeMap<Uid, String>,
}

/// Another node in the tunnel.
struct Peer {
    key: String,
    inside: Ipv6Addr,
    address: IpAddr,
}

impl PathFinder {
    pub(crate) fn new(
        config: &Config,
        context: &Context,
        netlink: Netlink,
        need: watch::Receiver<OverlayNeed>,
        found: watch::Sender<OverlayPaths>,
    ) -> Self {
        Self {
            context: context.clone(),
            client: context.client.clone(),
            netlink,
            reconciler: context.reconciler("ways to other nodes", Pace::every(config.reconcile_interval())),
            key_file: context.paths.state.join("tunnel.key"),
            nft: config.nft.clone(),
            rules_check: LastCheck::default(),
            need,
            found,
            told: String::new(),
            public_key: String::new(),
            keys: BTreeMap::new(),
        }
    }

    /// Searches at regular intervals while a network needs it. Ends when the channel of the requirements is closed.
    pub(crate) async fn run(mut self) {
        while self.reconciler.due_for(&mut self.need).await {
            let need = *self.need.borrow_and_update();
            let looked = if need > OverlayNeed::Nothing {
                self.look(need == OverlayNeed::Tunnel).await.map(Some)
            } else {
                Ok(None)
            };
            // After a failure, the previous addresses remain in use.
            if let Ok(Some(found)) = &looked {
                self.found.send_if_modified(|known| std::mem::replace(known, found.clone()) != *found);
            }
            self.reconciler.done(looked);
        }
    }

    async fn look(&mut self, is_encrypted: bool) -> Result<OverlayPaths, Failure> {
        let members = self.client.service("agent").deadline(ANSWER_TIME_MAX).call::<ListMembers>(Empty {}).await?;
        let address = |text: &str| Some(text.parse::<std::net::SocketAddr>().ok()?.ip());
        let plain: BTreeMap<Uid, IpAddr> =
            members.nodes.into_iter().filter_map(|member| Some((member.uid, address(&member.address)?))).collect();
        if !is_encrypted || plain.len() < 2 {
            let tunnel = is_encrypted.then(BTreeMap::new);
            return Ok(OverlayPaths { ways: PeerAddresses { plain: Some(plain), tunnel }, key: None });
        }
        let unknown = || Failure::unavailable("the id of this node is not known yet");
        let own = self.context.node_uid().ok_or_else(unknown)?;
        let nodes = self.nodes().await?;
        let others = nodes.iter().filter(|node| node.uid != own);
        let peers: BTreeMap<Uid, Peer> = others.filter_map(|node| self.peer(node, &plain)).collect();
        let key = match self.stand(inside(own), &peers).await {
            Ok(key) => Some(key),
            Err(failure) => {
                let before = self.found.borrow().clone();
                if before.key.is_some() && self.is_standing(inside(own)).await {
                    tracing::warn!(%failure, "cannot update the encrypted tunnel; it continues with the previous configuration");
                    return Ok(OverlayPaths {
                        ways: PeerAddresses { plain: Some(plain), ..before.ways },
                        key: before.key,
                    });
                }
                tracing::warn!(%failure, "cannot create the encrypted tunnel to other nodes");
                None
            }
        };
        let mut tunnel: BTreeMap<Uid, IpAddr> = BTreeMap::new();
        if key.is_some() {
            tunnel.extend(peers.into_iter().map(|(node, peer)| (node, peer.inside.into())));
            tunnel.insert(own, inside(own).into());
        }
        Ok(OverlayPaths { ways: PeerAddresses { plain: Some(plain), tunnel: Some(tunnel) }, key })
    }

    async fn nodes(&self) -> Result<Vec<Object>, Failure> {
        let request =
            ListRequest { kind: Some(Kind::Node), selectors: Vec::new(), min_index: None, local: Some(false) };
        self.client.service("cluster").deadline(ANSWER_TIME_MAX).list(request).await
    }

    /// Returns another node that has published its key. After a rename, the node publishes it again under its new name.
    /// Until then, the last key is used.
    fn peer(&mut self, node: &Object, addresses: &BTreeMap<Uid, IpAddr>) -> Option<(Uid, Peer)> {
        let reporter = format!("network@{}", node.name);
        if let Some(said) = node.slots.iter().find(|slot| slot.reporter == reporter) {
            let key = said.data["tunnel_key"].as_str().filter(|key| is_key(key))?;
            self.keys.insert(node.uid, key.to_owned());
        }
        let key = self.keys.get(&node.uid)?.clone();
        Some((node.uid, Peer { key, inside: inside(node.uid), address: *addresses.get(&node.uid)? }))
    }

    /// Configures the tunnel for these nodes. Returns the public key of this node.
    async fn stand(&mut self, own: Ipv6Addr, peers: &BTreeMap<Uid, Peer>) -> Result<String, Failure> {
        let unable = |error: &dyn std::error::Error| Failure::unavailable(sentence(error));
        match self.netlink.create_wireguard(TUNNEL_LINK).await {
            Err(error) if !error.is(Errno::EXIST) => return Err(unable(&error)),
            // A new link has no configuration yet.
            Ok(()) => self.told.clear(),
            Err(_) => {}
        }
        let private = self.private_key().await?;
        let wanted = configuration(&private, peers);
        if self.told != wanted || (self.rules_check.is_outdated() && !self.has_mirror_rules().await) {
            // A failed attempt changes nothing in the ruleset, but has to be repeated.
            self.rules_check = LastCheck::default();
            Command::new(&self.nft).args(["-f", "-"]).stdin(mirror_rules()).run_ok().await?;
        }
        if self.told != wanted {
            self.public_key = self.wg(&["pubkey"], private).await?.trim().to_owned();
            self.wg(&["syncconf", TUNNEL_LINK, "/dev/stdin"], wanted.clone()).await?;
            tracing::info!(nodes = peers.len(), "configured the encrypted tunnel to other nodes");
            self.told = wanted;
        }
        let link = find(&self.netlink, TUNNEL_LINK).await.map_err(|error| unable(&error))?;
        let link = link.ok_or_else(|| Failure::unavailable("the tunnel's link was removed by another program"))?;
        if link.addresses6.iter().all(|found| found.address() != own) {
            let added = self.netlink.add_address(link.index, own.into(), PREFIX_LENGTH).await;
            added.map_err(|error| unable(&error))?;
        }
        self.netlink.set_up(link.index).await.map_err(|error| unable(&error))?;
        Ok(self.public_key.clone())
    }

    /// Returns whether the kernel still has all of [`mirror_rules`]. A reload of the host's firewall may have removed them.
    async fn has_mirror_rules(&self) -> bool {
        let listing = Command::new(&self.nft).args(["list", "table", "ip6", "acp"]).run_ok().await;
        let count = |rules: &str| rules.matches(" drop").count();
        listing.is_ok_and(|listing| count(&String::from_utf8_lossy(&listing.stdout)) == count(&mirror_rules()))
    }

    /// Returns whether the tunnel's link has this node's address. Otherwise packets for the tunnel would leave
    /// unencrypted on another link.
    async fn is_standing(&self, own: Ipv6Addr) -> bool {
        let link = find(&self.netlink, TUNNEL_LINK).await.ok().flatten();
        link.is_some_and(|link| link.addresses6.iter().any(|found| found.address() == own))
    }

    /// Returns this node's private key. Creates it at the first call.
    async fn private_key(&self) -> Result<String, Failure> {
        match fs::read_to_string(&self.key_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let key = self.wg(&["genkey"], String::new()).await?;
                acp_io_state_file::replace(&self.key_file, key.as_bytes(), 0o600)
                    .map_err(|error| Failure::unavailable(format!("cannot store the tunnel's key: {error}")))?;
                Ok(key)
            }
            read => read.map_err(|error| Failure::unavailable(format!("cannot read the tunnel's key: {error}"))),
        }
    }

    async fn wg(&self, arguments: &[&str], input: String) -> Result<String, Failure> {
        let output =
            Command::new("wg").args(arguments.iter().copied()).stdin(input).time_limit(WG_TIME_MAX).run_ok().await?;
        String::from_utf8(output.stdout).map_err(|_binary| Failure::internal("the output of wg is not valid text"))
    }
}

/// Returns whether a text is a key: 32 bytes in Base64. Such a text cannot add a line to a configuration.
fn is_key(text: &str) -> bool {
    text.len() == 44 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'='))
}

/// Returns rules that reserve the ports of mirrors for the kernel. Other nodes trust whatever has this node's address in the tunnel, so
/// the rules come before that address.
fn mirror_rules() -> String {
    let ports = format!("{}-{}", PORT_BASE + 1, PORT_BASE + MIRRORS_MAX);
    format!(
        "table ip6 acp
        delete table ip6 acp
        table ip6 acp {{
            chain output {{
                type filter hook output priority 0;
                oifname {TUNNEL_LINK} tcp dport {ports} meta skuid > 0 drop
                oifname {TUNNEL_LINK} tcp sport {ports} meta skuid > 0 drop
            }}
            chain forward {{
                type filter hook forward priority 0;
                oifname {TUNNEL_LINK} meta l4proto tcp drop
            }}
        }}\n"
    )
}

/// Returns the input for `wg syncconf`.
fn configuration(private: &str, peers: &BTreeMap<Uid, Peer>) -> String {
    let mut text = format!("[Interface]\nPrivateKey = {}\nListenPort = {TUNNEL_PORT}\n", private.trim());
    for Peer { key, inside, address } in peers.values() {
        let endpoint = std::net::SocketAddr::from((*address, TUNNEL_PORT));
        text.push_str(&format!("[Peer]\nPublicKey = {key}\nAllowedIPs = {inside}/128\nEndpoint = {endpoint}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnel_config_lists_each_peer_with_its_key() {
        let key = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
        assert!(is_key(key) && !is_key("AAAA\nEndpoint = 1.2.3.4:5") && !is_key(""));
        let node = Uid::from_u128(0x0192_3456_789a_7bcd_8ef0_1234_5678_9abc);
        let peer = Peer { key: key.to_owned(), inside: inside(node), address: [10, 0, 0, 2].into() };
        let text = configuration("secret\n", &BTreeMap::from([(node, peer)]));
        assert!(text.contains("PrivateKey = secret\nListenPort = 4790\n[Peer]\n"), "{text}");
        assert!(text.contains("AllowedIPs = fd61:6370::8ef0:1234:5678:9abc/128\nEndpoint = 10.0.0.2:4790\n"), "{text}");
    }
}
