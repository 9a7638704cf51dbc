//! Public key infrastructure of a cluster: the certificate authority, keys and certificates of nodes, TLS
//! configurations, and the keys with which controllers sign checkpoints.
//!
//! Connections are in `io/node-link`. The control plane decides who may join and who is removed, and passes the list of
//! removed nodes to [`Trust`].
//!
//! **Invariants**: a certificate contains only the cluster and the node ([`NodeIdentity`]). Nothing else from a signing
//! request is copied into it. Only TLS 1.3 is used, and both sides are verified. Private keys are in files with mode
//! 0600, and no `Debug` output contains them.

mod authority;
mod certificate;
mod credentials;
mod error;
mod files;
mod handover;
mod identity;
mod key;
mod package;
mod random;
mod sealing;
mod signing;
mod tls;
mod trust;
mod verify;

pub use authority::{Authority, LEEWAY, Validity};
pub use certificate::{Certificate, Fingerprint};
pub use credentials::NodeCredentials;
pub use error::{PkiError, Refusal};
pub use identity::NodeIdentity;
pub use key::{NodeKey, Request};
pub use package::{is_package_signed_by, sha256};
pub use random::random;
pub use sealing::{seal, unseal};
pub use signing::{CheckpointKey, is_signed_by};
pub use tls::{
    Side, asking, authority_shown, install_provider, joining, newcomers, peers, provider, renewing, server_name,
};
pub use trust::Trust;
