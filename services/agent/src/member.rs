//! Membership in a cluster: the directory, this node's certificate, and its links.
//!
//! **Invariants**: removals in a new directory take effect before it is on disk, additions may wait for the disk. A
//! directory never replaces a newer one, whoever sends it: the higher epoch is newer, then the higher revision.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use acp_base::{Mutex, Name, Uid};
use acp_io_node_link::{Dialer, Gate};
use acp_io_pki::{Certificate, Fingerprint, NodeCredentials, NodeKey, PkiError, Trust};
use acp_wire_api::hub::{self, Cluster, Directory};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    adopt::{AdoptError, AdoptOutcome, compare},
    authority::{Credential, KeyError, Verifier},
    controllers::Controllers,
    peers::Peers,
    persist::{Record, Store},
    pool::Pool,
};

/// Interval at which the time of the last contact with a quorum is stored.
const CONTACT_PERIOD: Duration = Duration::from_secs(600);

/// This node as a member.
#[derive(Debug)]
pub(crate) struct Member {
    /// ID of this node.
    pub(crate) me: Uid,
    pub(crate) cluster: Cluster,
    /// Address for connections from other nodes.
    pub(crate) address: String,
    pub(crate) held: NodeCredentials,
    pub(crate) gate: Gate,
    pub(crate) dialer: Dialer,
    pub(crate) pool: Pool,
    pub(crate) peers: Peers,
    pub(crate) controllers: Controllers,
    /// Held while the cluster service switches to the cluster's log.
    pub(crate) entering: tokio::sync::Mutex<()>,
    /// Cancelled when the node has left. This ends all tasks of the membership.
    pub(crate) left: CancellationToken,
    trust: Trust,
    authority: CertificateDer<'static>,
    directory: watch::Sender<Arc<Directory>>,
    heard: Mutex<Option<Instant>>,
    /// Time of the last contact with a quorum that is on disk. A restart must not extend the access of users.
    stored_contact: Mutex<SystemTime>,
    /// Whether a member has rejected this node as removed since the last contact with a controller.
    turned_away: AtomicBool,
    store: Store,
    /// Record on disk. `None` after the node has left, so that it is not written again.
    record: tokio::sync::Mutex<Option<Record>>,
}

/// Reason why a membership cannot start. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    /// The stored or received certificate is malformed, or belongs to another node.
    #[error("the certificate or the authority of the membership does not belong to this node")]
    NotOurs,
    #[error("the membership's certificates cannot be used")]
    Pki(#[from] PkiError),
}

impl Member {
    /// Creates the membership of this record. The node's id comes from its certificate.
    pub(crate) fn new(key: &NodeKey, store: Store, record: Record) -> Result<Self, MemberError> {
        let der = |text: &str| acp_base::from_hex(text).map(CertificateDer::from).ok_or(MemberError::NotOurs);
        let (certificate, authority) = (der(&record.certificate)?, der(&record.directory.authority)?);
        let certificate = Certificate::read(certificate)?;
        let cluster = record.directory.cluster.clone();
        let me = certificate.identity.node;
        if certificate.identity.cluster != cluster.uid {
            return Err(MemberError::NotOurs);
        }
        let trust = Trust::new(cluster.uid, authority.clone())?;
        trust.revoke(removed(&record.directory));
        let held = NodeCredentials::new(key, certificate, &authority)?;
        Ok(Self {
            me,
            cluster,
            address: record.address.clone(),
            gate: Gate::new(&trust, &held)?,
            dialer: Dialer::new(trust.clone(), held.clone()),
            held,
            pool: Pool::default(),
            peers: Peers::default(),
            controllers: Controllers::default(),
            entering: tokio::sync::Mutex::default(),
            left: CancellationToken::new(),
            trust,
            authority,
            directory: watch::Sender::new(Arc::new(record.directory.clone())),
            heard: Mutex::new(None),
            stored_contact: Mutex::new(store.contact()),
            turned_away: AtomicBool::new(false),
            store,
            record: tokio::sync::Mutex::new(Some(record)),
        })
    }

    /// Returns the fingerprint of the cluster's authority.
    pub(crate) fn authority(&self) -> Fingerprint {
        Fingerprint::of(&self.authority)
    }

    /// Returns the newest directory.
    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.directory.borrow().clone()
    }

    /// Watches the directory.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Directory>> {
        self.directory.subscribe()
    }

    /// Returns the member with this name or id.
    pub(crate) fn named(&self, name: &Name) -> Option<hub::Member> {
        let uid = name.as_str().parse().ok();
        self.directory().nodes.iter().find(|node| node.name == *name || Some(node.uid) == uid).cloned()
    }

    /// Returns the member with this id.
    pub(crate) fn of(&self, uid: Uid) -> Option<hub::Member> {
        self.directory().nodes.iter().find(|node| node.uid == uid).cloned()
    }

    /// Returns the controllers in the order in which they are tried.
    pub(crate) fn controllers(&self) -> Vec<hub::Member> {
        self.controllers.order(&self.directory(), self.me)
    }

    /// Returns whether this node is a controller.
    pub(crate) fn is_controller(&self) -> bool {
        self.of(self.me).is_some_and(|node| node.controller)
    }

    /// Returns whether this node was removed, according to the directory or because other members reject it.
    pub(crate) fn is_removed(&self) -> bool {
        self.turned_away.load(Ordering::Relaxed) || self.directory().removed.contains(&self.me)
    }

    /// Records that another member has rejected this node as removed.
    pub(crate) fn turned_away(&self) {
        self.turned_away.store(true, Ordering::Relaxed);
    }

    /// Returns the name of a node for messages, or its id if the name is unknown.
    pub(crate) fn name_of(&self, uid: Uid) -> String {
        self.of(uid).map_or_else(|| uid.to_string(), |node| node.name.to_string())
    }

    /// Records a contact with the control plane.
    pub(crate) fn note_contact(&self) {
        self.turned_away.store(false, Ordering::Relaxed);
        *self.heard.lock() = Some(Instant::now());
        let is_fresh = self.stored_contact.lock().elapsed().is_ok_and(|age| age < CONTACT_PERIOD);
        if !is_fresh {
            *self.stored_contact.lock() = self.store.note_contact();
        }
    }

    /// Returns the time since the last contact with a quorum, also before a restart.
    pub(crate) fn offline(&self) -> Duration {
        self.heard().map_or_else(|| self.stored_contact.lock().elapsed().unwrap_or_default(), |heard| heard.elapsed())
    }

    /// Verifies the secret of an API key, or a session token.
    pub(crate) fn verify(&self, secret: &str) -> Result<Credential, KeyError> {
        Verifier::of(&self.directory(), self.offline()).verify(secret)
    }

    /// Returns the time of the last contact with the control plane.
    pub(crate) fn heard(&self) -> Option<Instant> {
        *self.heard.lock()
    }

    /// Adopts and stores a directory if it is newer than the current one.
    pub(crate) async fn adopt(&self, directory: Directory) -> Result<AdoptOutcome, AdoptError> {
        let known = self.directory();
        if directory.cluster.uid != self.cluster.uid || directory.authority != known.authority {
            return Err(AdoptError::OtherCluster(directory.cluster.uid));
        }
        match compare(&directory, &known) {
            None => return Err(AdoptError::OtherEpoch { theirs: directory.epoch, ours: known.epoch.clone() }),
            Some(std::cmp::Ordering::Greater) => {}
            Some(std::cmp::Ordering::Equal) => return Ok(AdoptOutcome::Known),
            Some(std::cmp::Ordering::Less) => return Ok(AdoptOutcome::Older),
        }
        self.trust.revoke(removed(&directory));
        self.controllers.appointed(&known, &directory);
        let directory = Arc::new(directory);
        self.directory.send_replace(Arc::clone(&directory));
        self.pool.retain(|node| directory.nodes.iter().any(|member| member.uid == node));
        self.peers.cut(|node| directory.removed.contains(&node));
        let own = directory.nodes.iter().find(|node| node.uid == self.me).map(|own| own.address.clone());
        let kept = self.keep(|record| {
            record.directory = Directory::clone(&directory);
            // A rejoin starts with the last address that the cluster knew.
            record.address = own.unwrap_or_else(|| record.address.clone());
        });
        kept.await?;
        Ok(AdoptOutcome::Newer)
    }

    /// Returns whether the cluster service has switched to this cluster's log.
    pub(crate) async fn has_entered(&self) -> bool {
        self.record.lock().await.as_ref().is_some_and(|record| record.entered)
    }

    /// Records that the cluster service has switched to this cluster's log. This is durable when it returns.
    pub(crate) async fn entered(&self) -> io::Result<()> {
        self.keep(|record| record.entered = true).await
    }

    /// Stores a new certificate, then uses it for all new connections.
    pub(crate) async fn renew(&self, key: &NodeKey, certificate: Certificate) -> Result<(), RenewError> {
        if certificate.identity != self.held.certificate().identity || certificate.key != key.fingerprint() {
            return Err(RenewError::NotOurs);
        }
        let text = acp_base::to_hex(&certificate.der);
        self.keep(|record| record.certificate = text).await.map_err(RenewError::Keep)?;
        self.held.replace(key, certificate, &self.authority).map_err(RenewError::Pki)
    }

    async fn keep(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let mut record = self.record.lock().await;
        let Some(kept) = record.as_mut() else { return Ok(()) };
        change(kept);
        let (store, kept) = (self.store.clone(), kept.clone());
        blocking(move || store.write(&kept)).await
    }

    /// Ends the membership, first on disk, then all its tasks.
    pub(crate) async fn leave(&self) -> io::Result<()> {
        let mut record = self.record.lock().await;
        let store = self.store.clone();
        blocking(move || store.end()).await?;
        *record = None;
        self.left.cancel();
        Ok(())
    }

    /// Replaces the record by that of the next membership, then ends all tasks of this one.
    pub(crate) async fn replace_with(&self, successor: Record) -> io::Result<()> {
        let mut record = self.record.lock().await;
        let store = self.store.clone();
        blocking(move || store.write(&successor)).await?;
        *record = None;
        self.left.cancel();
        Ok(())
    }

    /// Returns the hash of the token with which this node joined.
    pub(crate) async fn token(&self) -> Option<String> {
        self.record.lock().await.as_ref()?.token.clone()
    }
}

/// Reason why a new certificate is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RenewError {
    #[error("the certificate belongs to another node or key")]
    NotOurs,
    #[error("cannot store the certificate")]
    Keep(#[source] io::Error),
    #[error("the certificate cannot be used")]
    Pki(#[source] PkiError),
}

fn removed(directory: &Directory) -> BTreeSet<Uid> {
    directory.removed.iter().copied().collect()
}

/// Runs blocking disk work on a separate thread.
pub(crate) async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
