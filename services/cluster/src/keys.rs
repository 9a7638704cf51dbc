//! Public keys of the controllers, which verify checkpoints.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_core_cdb::checkpoint_message;
use acp_io_pki::is_signed_by;
use acp_wire_api::cluster::{Checkpoint, ControllerKey};

/// Known controllers with their Ed25519 keys, as hexadecimal digits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys(BTreeMap<Uid, String>);

/// Reason why a signature is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SignatureError {
    /// The signer is not known here.
    #[error("its signer {0} is not a known controller")]
    Stranger(Uid),
    /// The signature does not match the controller's key.
    #[error("its signature does not match the key of controller {0}")]
    Forged(Uid),
}

impl Keys {
    /// Adds a controller's key. An empty key is ignored.
    pub(crate) fn add(&mut self, controller: Uid, key: &str) {
        if !key.is_empty() {
            self.0.insert(controller, key.to_owned());
        }
    }

    /// Adds the controllers that are not known yet.
    pub(crate) fn extend(&mut self, controllers: &[ControllerKey]) {
        for controller in controllers {
            if !self.know(controller.uid) {
                self.add(controller.uid, &controller.key);
            }
        }
    }

    /// Returns whether this controller's key is known.
    pub(crate) fn know(&self, controller: Uid) -> bool {
        self.0.contains_key(&controller)
    }

    /// Verifies that a known controller has signed this checkpoint.
    pub(crate) fn verify(&self, checkpoint: &Checkpoint) -> Result<(), SignatureError> {
        let signer = checkpoint.signer;
        let key = self.0.get(&signer).ok_or(SignatureError::Stranger(signer))?;
        let is_signed = is_signed_by(key, &checkpoint_message(checkpoint), &checkpoint.signature);
        if is_signed { Ok(()) } else { Err(SignatureError::Forged(signer)) }
    }
}
