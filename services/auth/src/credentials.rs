//! Credentials of a user in clear text: password hash, second factor, and the link for a new password.

use std::sync::Arc;

use acp_base::{Failure, to_hex};
use acp_wire_api::hub::UserAccount;
use acp_wire_model::{
    account::{AccountChange, SealedCredentials},
    resource::Secret,
};
use argon2::{Algorithm, Argon2, Params, Version};
use serde::{Deserialize, Serialize};

use crate::{
    app::App,
    vault::{Vault, is_same, random},
};

/// Allowed length of a password in characters.
const PASSWORD_CHARS: std::ops::RangeInclusive<usize> = 10..=256;

/// Cost of argon2id as OWASP recommends it: memory in KiB, and passes.
const COST: (u32, u32) = (19 * 1_024, 2);

/// Credentials of a user.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Credentials {
    pub(crate) password: Option<PasswordHash>,
    pub(crate) second_factor: Option<SecondFactor>,
    /// SHA-256 of the secret of a link, and its end in milliseconds since 1970.
    pub(crate) link: Option<(Vec<u8>, u64)>,
}

/// A TOTP secret with its unused recovery codes.
#[derive(Serialize, Deserialize)]
pub(crate) struct SecondFactor {
    pub(crate) secret: [u8; 20],
    pub(crate) recovery_codes: Vec<String>,
}

/// The argon2id hash of a password.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PasswordHash {
    cost: (u32, u32),
    salt: [u8; 16],
    hash: [u8; 32],
}

impl Credentials {
    /// Decrypts the credentials of a user. Unreadable ones count as none, so that an admin can reset them.
    pub(crate) fn of(vault: &Vault, user: &UserAccount) -> Self {
        vault.open(&purpose(user), &user.account.credentials.sealed).unwrap_or_default()
    }

    /// Returns the change that stores these credentials, unless others have been stored since `user` was read.
    pub(crate) fn stored(
        &self,
        vault: &Vault,
        user: &UserAccount,
        what: &str,
        signs_out: bool,
    ) -> Result<AccountChange, Failure> {
        let credentials = SealedCredentials {
            version: user.account.credentials.version + 1,
            sealed: vault.seal(&purpose(user), self)?,
            has_password: self.password.is_some(),
            has_second_factor: self.second_factor.is_some(),
        };
        Ok(AccountChange::Credentials { credentials, signs_out, revokes_keys: false, description: what.to_owned() })
    }
}

fn purpose(user: &UserAccount) -> String {
    format!("credentials of {}", user.access.uid)
}

impl SecondFactor {
    /// Creates a second factor with 8 recovery codes of 48 bits.
    pub(crate) fn new(secret: [u8; 20]) -> Result<Self, Failure> {
        let recovery_codes = (0..8).map(|_| random::<6>().map(|bytes| to_hex(&bytes))).collect::<Result<_, _>>()?;
        Ok(Self { secret, recovery_codes })
    }

    /// Removes a recovery code. Returns whether it was valid.
    pub(crate) fn use_recovery_code(&mut self, code: &str) -> bool {
        let before = self.recovery_codes.len();
        self.recovery_codes.retain(|known| !is_same(known.as_bytes(), code.as_bytes()));
        self.recovery_codes.len() < before
    }
}

/// Checks the length of a new password.
pub(crate) fn check_new(password: &Secret) -> Result<(), Failure> {
    let (least, most) = PASSWORD_CHARS.into_inner();
    match PASSWORD_CHARS.contains(&password.reveal().chars().count()) {
        true => Ok(()),
        false => Err(Failure::invalid(format!("a password must have {least} to {most} characters"))),
    }
}

impl App {
    /// Hashes a new password.
    pub(crate) async fn hash(&self, password: &Secret) -> Result<PasswordHash, Failure> {
        self.derive(password, COST, random()?).await
    }

    /// Checks a password. It takes as long without a hash, so the time does not reveal which users exist.
    pub(crate) async fn matches(&self, password: &Secret, known: Option<&PasswordHash>) -> Result<bool, Failure> {
        let (cost, salt) = known.map_or((COST, [0; 16]), |known| (known.cost, known.salt));
        let given = self.derive(password, cost, salt).await?;
        Ok(known.is_some_and(|known| is_same(&known.hash, &given.hash)))
    }

    async fn derive(&self, password: &Secret, cost: (u32, u32), salt: [u8; 16]) -> Result<PasswordHash, Failure> {
        let broken = |error: &dyn std::fmt::Display| Failure::internal(format!("cannot hash a password: {error}"));
        let (permit, password) = (Arc::clone(&self.hashes).acquire_owned().await, password.clone());
        let work = tokio::task::spawn_blocking(move || {
            let (_permit, mut hash) = (permit, [0; 32]);
            let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::new(cost.0, cost.1, 1, None)?);
            argon.hash_password_into(password.reveal().as_bytes(), &salt, &mut hash).map(|()| hash)
        });
        let hash = work.await.map_err(|error| broken(&error))?.map_err(|error| broken(&error))?;
        Ok(PasswordHash { cost, salt, hash })
    }
}
