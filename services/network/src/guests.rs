//! Guests behind firewalls on all nodes. They are watched only while a firewall on this node refers to one as a peer.

use acp_core_network::{DesiredState, Members, members};
use acp_io_rpc::{Client, Mirror};
use acp_wire_model::{Kind, network::NetworkSpec, peer::Peer, system::SystemSpec};

/// Object kinds that determine which guests are behind which firewall.
const KINDS: [Kind; 2] = [Kind::Network, Kind::System];

/// The guests behind each firewall.
#[derive(Debug)]
pub(crate) struct Guests {
    client: Client,
    objects: Option<Mirror>,
    /// Guests after the last change, or `None` until all objects have been received.
    members: Option<Members>,
}

impl Guests {
    pub(crate) const fn new(client: Client) -> Self {
        Self { client, objects: None, members: None }
    }

    /// Waits for a change of the guests. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        let Some(objects) = &mut self.objects else { return std::future::pending().await };
        objects.changed().await;
        self.members = Some(members(&objects.all::<NetworkSpec>(), &objects.all::<SystemSpec>()));
    }

    /// Adds the guests to the desired state if a firewall of this node refers to them.
    pub(crate) fn complete(&mut self, desired: &mut DesiredState) {
        let mut rules = desired.firewalls.values().flat_map(|firewall| firewall.spec.rules.0.values());
        if !rules.any(|rule| matches!(rule.peer, Some(Peer::Guests(_)))) {
            (self.objects, self.members) = (None, None);
        } else if self.objects.is_none() {
            self.objects = Some(Mirror::new(self.client.clone(), KINDS.to_vec()));
        }
        if let Some(members) = &self.members {
            desired.members.clone_from(members);
        }
    }
}
