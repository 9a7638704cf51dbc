//! UDP sockets at this node's address, and the keys that encrypt the datagrams.
//!
//! **Invariant**: a process encrypts all its datagrams with one [`Sealer`], even if the address or the keys change.

use std::{io, net::SocketAddr, time::Duration};

use acp_base::{BootInstant, Uid};
use acp_io_daemon::boot_now;
use acp_io_datagram::{
    Batch, BindError, Channel, Endpoint, Identity, KeyRing, Loopback, Opener, Path, Refusal, SealError, Sealer,
};

use super::keys::KeySet;

/// Pause before a failed bind is retried.
const BIND_PAUSE: Duration = Duration::from_secs(1);

/// Keys of one incarnation.
#[derive(Debug)]
struct Ciphers {
    keys: KeySet,
    sealer: Sealer,
    opener: Opener,
}

/// The sockets, if they could be opened.
#[derive(Debug)]
pub(super) struct Sockets {
    node: Uid,
    /// Incarnation for the next sealer.
    incarnation: u64,
    cluster: Option<Uid>,
    /// Address at which the sockets should be.
    wanted: Option<SocketAddr>,
    endpoint: Option<Endpoint>,
    bind_at: BootInstant,
    /// Reason why there are no sockets, or none for multicast.
    problem: Option<String>,
    seals: Option<Ciphers>,
    sealed: Vec<u8>,
}

impl Sockets {
    /// Creates the value without opening sockets.
    pub(super) const fn new(node: Uid, incarnation: u64) -> Self {
        Self {
            node,
            incarnation,
            cluster: None,
            wanted: None,
            endpoint: None,
            bind_at: BootInstant::from_nanos(0),
            problem: None,
            seals: None,
            sealed: Vec::new(),
        }
    }

    /// Sets the cluster and address of this node.
    pub(super) fn place(&mut self, now: BootInstant, cluster: Option<Uid>, address: Option<SocketAddr>) {
        if self.cluster != cluster {
            self.seals = None;
        }
        if (self.cluster, self.wanted) != (cluster, address) {
            // Each cluster has its own multicast group, even at the same address.
            (self.cluster, self.wanted) = (cluster, address);
            (self.endpoint, self.problem, self.bind_at) = (None, None, now);
        }
        self.bind(now);
    }

    /// Replaces the keys. Without keys, nothing is sent or accepted.
    pub(super) fn rekey(&mut self, keys: Option<KeySet>) {
        let Some((keys, cluster)) = keys.zip(self.cluster) else {
            self.seals = None;
            return;
        };
        let ring = keys.ring();
        match &mut self.seals {
            Some(seals) => {
                if let Err(error) = seals.sealer.rekey(&ring) {
                    tracing::error!(%error, "cannot use a new key for datagrams");
                }
                seals.opener.rekey(&ring);
                seals.keys = keys;
            }
            None => self.begin(cluster, keys, &ring),
        }
    }

    fn begin(&mut self, cluster: Uid, keys: KeySet, ring: &KeyRing) {
        let identity = Identity { cluster, node: self.node };
        match Sealer::new(identity, self.incarnation, ring) {
            Ok(sealer) => self.seals = Some(Ciphers { keys, sealer, opener: Opener::new(identity, ring.clone()) }),
            Err(error) => tracing::error!(%error, "cannot encrypt datagrams"),
        }
        // Receivers reject an incarnation that is not higher than the previous one.
        self.incarnation += 1;
    }

    /// Returns when [`Self::bind`] is due.
    pub(super) fn next_deadline(&self) -> Option<BootInstant> {
        (self.wanted.is_some() && self.endpoint.is_none()).then_some(self.bind_at)
    }

    /// Opens the sockets if they are needed and closed.
    pub(super) fn bind(&mut self, now: BootInstant) {
        let Some(at) = self.wanted.filter(|_| self.endpoint.is_none() && self.bind_at <= now) else { return };
        let before = self.problem.take();
        match Endpoint::bind(at) {
            Ok(mut endpoint) => {
                let joined = self.cluster.map(|cluster| endpoint.join(cluster, Loopback::Off));
                self.problem = joined.and_then(Result::err).map(|error| said(&error));
                self.endpoint = Some(endpoint);
                tracing::info!(%at, without_multicast = self.problem, "listening for datagrams");
            }
            Err(error) => {
                self.problem = Some(said(&error));
                self.bind_at = now + BIND_PAUSE;
                if before != self.problem {
                    tracing::warn!(%at, reason = self.problem, "cannot listen for datagrams yet");
                }
            }
        }
    }

    /// Waits for datagrams. Cancel-safe. Without sockets, it waits forever.
    pub(super) async fn receive(&self, batch: &mut Batch) -> io::Result<()> {
        match &self.endpoint {
            Some(endpoint) => endpoint.receive(batch).await,
            None => std::future::pending().await,
        }
    }

    /// Closes the sockets after an error. They are opened again after a pause.
    pub(super) fn broke(&mut self, error: &io::Error) {
        tracing::warn!(%error, "the sockets for datagrams have failed; opening them again");
        self.problem = Some(error.to_string());
        (self.endpoint, self.bind_at) = (None, boot_now() + BIND_PAUSE);
    }

    /// Returns the opener if there are keys.
    pub(super) fn opener(&mut self) -> Option<&mut Opener> {
        self.seals.as_mut().map(|seals| &mut seals.opener)
    }

    /// Sends to the multicast group.
    pub(super) fn multicast(&mut self, channel: Channel, payload: &[u8]) {
        if self.problem.is_none() && self.seal(Path::Multicast, channel, payload) {
            // Errors are counted. For the protocols, they are the same as lost packets.
            drop(self.endpoint.as_ref().map(|endpoint| endpoint.multicast(&self.sealed)));
        }
    }

    /// Sends to one address.
    pub(super) fn unicast(&mut self, channel: Channel, payload: &[u8], to: SocketAddr) {
        if self.seal(Path::Unicast, channel, payload) {
            drop(self.endpoint.as_ref().map(|endpoint| endpoint.send(&self.sealed, to)));
        }
    }

    /// Sends to one address without fragmentation, or not at all.
    pub(super) fn whole(&mut self, channel: Channel, payload: &[u8], to: SocketAddr) {
        if self.seal(Path::Unicast, channel, payload) {
            drop(self.endpoint.as_ref().map(|endpoint| endpoint.send_whole(&self.sealed, to)));
        }
    }

    fn seal(&mut self, path: Path, channel: Channel, payload: &[u8]) -> bool {
        if self.endpoint.is_none() {
            return false;
        }
        let Some(seals) = &mut self.seals else { return false };
        match seals.sealer.seal(path, channel, payload, &mut self.sealed) {
            Ok(()) => true,
            Err(SealError::Exhausted) => {
                let Some((keys, cluster)) = self.seals.take().map(|seals| seals.keys).zip(self.cluster) else {
                    return false;
                };
                let ring = keys.ring();
                self.begin(cluster, keys, &ring);
                false
            }
            Err(error) => {
                tracing::error!(%error, "cannot encrypt a datagram");
                false
            }
        }
    }

    /// Returns the address of the sockets.
    pub(super) const fn address(&self) -> Option<SocketAddr> {
        match &self.endpoint {
            Some(endpoint) => Some(endpoint.address()),
            None => None,
        }
    }

    /// Returns why there are no sockets, or none for multicast. `None` means that there is no problem.
    pub(super) fn problem(&self) -> Option<String> {
        match (&self.problem, &self.seals) {
            (Some(problem), _) => Some(problem.clone()),
            (None, None) if self.wanted.is_some() => {
                Some("the control plane has not provided a key for datagrams yet".to_owned())
            }
            (None, _) => None,
        }
    }

    /// Returns the number of the key that is used for encryption.
    pub(super) fn key(&self) -> Option<u32> {
        self.seals.as_ref().map(|seals| seals.keys.seal())
    }

    /// Returns the number of rejected datagrams by reason.
    pub(super) fn refused(&self) -> Vec<(&'static str, u64)> {
        let Some(seals) = &self.seals else { return Vec::new() };
        let count = |refusal: Refusal| (refusal.name(), seals.opener.refused(refusal));
        Refusal::ALL.into_iter().map(count).filter(|(_, count)| *count > 0).collect()
    }
}

fn said(error: &BindError) -> String {
    acp_base::sentence(error)
}
