//! Accounts of users, and the permissions that follow from users, grants and providers.
//!
//! **Invariant**: the revision of the directory increases whenever these permissions change.

use std::sync::Arc;

use acp_base::{Code, Name, Uid};
use acp_wire_api::{
    auth::KeyOrigin,
    hub::{UserAccess, UserAccount, Users},
};
use acp_wire_model::{
    Kind,
    account::{Account, AccountChange, EndedSession, ProviderIdentity, Session},
    entry::Action,
    provider::{LOCAL, ProviderSpec},
    user::UserSpec,
};

use super::{Effect, EntryEffects, Record, State};
use crate::{admit, limits::SESSIONS_MAX, refusal::Refusal, spec::Spec};

/// Maximum number of SSH keys in an account, and the length of one: enough for RSA with 8,192 bits.
const SSH_KEYS_MAX: usize = 16;
const SSH_KEY_BYTES_MAX: usize = 2048;

/// Whether an action can change the permissions of users.
pub(super) fn concerns_users(action: &Action) -> bool {
    match action {
        // Grants name systems.
        Action::Rename { kind: Kind::System, .. } => true,
        Action::Batch { actions, .. } => actions.iter().any(concerns_users),
        Action::Create { kind, .. }
        | Action::Update { kind, .. }
        | Action::Rename { kind, .. }
        | Action::Delete { kind, .. } => matches!(kind, Kind::Provider | Kind::User | Kind::Grant),
        Action::Account { change, .. } => !matches!(change, AccountChange::Refused),
        _ => false,
    }
}

impl State {
    /// Returns the permissions of all users.
    pub fn users(&self) -> Users {
        let all = self.objects(Kind::User).filter_map(|user| self.account_of(user)).map(|user| user.access).collect();
        Users { all, offline_grace_ms: self.provider(LOCAL).offline_grace_ms() }
    }

    /// Returns a user with account and permissions; `None` for other objects.
    pub fn account_of(&self, record: &Record) -> Option<UserAccount> {
        let Spec::User(spec) = &record.spec else { return None };
        let account = self.header.accounts.get(&record.uid).cloned().unwrap_or_default();
        let grants = self.objects(Kind::Grant).filter_map(|grant| match &grant.spec {
            Spec::Grant(spec) => Some((&grant.name, spec)),
            _ => None,
        });
        let permissions = acp_core_access::permissions(&record.name, spec, &account, grants);
        let confirmed_until_ms = spec.provider.as_ref().map(|provider| {
            account.confirmed_ms.map_or(0, |at_ms| at_ms.saturating_add(self.provider(provider.as_str()).grace_ms()))
        });
        let access = UserAccess {
            uid: record.uid,
            name: record.name.clone(),
            generation: account.generation,
            ended: account.ended.iter().map(|ended| ended.uid).collect(),
            is_disabled: spec.disabled,
            confirmed_until_ms,
            permissions: permissions.into_iter().map(|(permission, _source)| permission).collect(),
        };
        Some(UserAccount { version: record.version, spec: spec.clone(), account, access })
    }

    /// Returns the API keys of all users that have not expired.
    pub fn key_origins(&self, now_ms: u64) -> Vec<KeyOrigin> {
        let members = &self.header.members;
        let valid = members.keys().into_iter().filter(|key| key.expires_ms.is_none_or(|end_ms| now_ms < end_ms));
        valid
            .filter_map(|key| {
                let session = members.key(&key.name)?.session;
                Some(KeyOrigin { owner: key.owner?, name: key.name, session, created_ms: key.created_ms })
            })
            .collect()
    }

    /// Returns the spec of a provider, or the defaults if it does not exist.
    fn provider(&self, name: &str) -> ProviderSpec {
        match self.find(Kind::Provider, name).map(|record| &record.spec) {
            Some(Spec::Provider(spec)) => spec.clone(),
            _ => ProviderSpec::default(),
        }
    }

    /// Returns the users that this change of a provider unlinks: all its users if the issuer changes. A subject or a login
    /// identifies a person only together with the issuer.
    pub fn unlinked_by(&self, old: &Record, new: &Record) -> Vec<(Uid, Name)> {
        let issuer = |record: &Record| match &record.spec {
            // The sign-in also accepts an issuer with or without this slash.
            Spec::Provider(spec) => spec.issuer.as_deref().map(|issuer| issuer.trim_end_matches('/').to_owned()),
            _ => None,
        };
        if issuer(old) == issuer(new) {
            return Vec::new();
        }
        let is_its =
            |user: &&Arc<Record>| matches!(&user.spec, Spec::User(spec) if spec.provider.as_ref() == Some(&new.name));
        self.objects(Kind::User).filter(is_its).map(|user| (user.uid, user.name.clone())).collect()
    }

    /// Applies an action that [`concerns_users`], with its effects on accounts, keys and the directory.
    pub(super) fn with_accounts(
        &mut self,
        is_batch: bool,
        apply: impl FnOnce(&mut Self) -> Result<EntryEffects, Refusal>,
    ) -> Result<EntryEffects, Refusal> {
        let before = self.users();
        let records: Vec<Arc<Record>> = self.objects(Kind::User).chain(self.objects(Kind::Provider)).cloned().collect();
        let effects = apply(self)?;
        // Other users in the list have only changed because their provider was renamed.
        for (effect, changed) in effects.changes.iter().take(if is_batch { usize::MAX } else { 1 }) {
            let Some(old) = records.iter().find(|old| old.uid == changed.uid) else { continue };
            if let (Spec::User(old), Spec::User(new)) = (&old.spec, &changed.spec) {
                self.follow_user(changed.uid, old, (*effect != Effect::Delete).then_some(new));
            }
            for (user, _name) in self.unlinked_by(old, changed) {
                let account = self.header.accounts.entry(user).or_default();
                (account.is_unlinked, account.confirmed_ms) = (true, None);
                sign_out(account, self.header.time.0);
            }
        }
        if self.users() != before {
            self.header.members.users_changed();
        }
        Ok(effects)
    }

    fn follow_user(&mut self, user: Uid, old: &UserSpec, new: Option<&UserSpec>) {
        let Some(new) = new else {
            self.header.accounts.remove(&user);
            return self.header.members.revoke_keys_of(user);
        };
        let account = self.header.accounts.entry(user).or_default();
        if old.provider != new.provider {
            // The login was meant for the old provider. After a first sign-in, it is the subject there.
            let is_unlinked = new.provider.is_some() && new.login.is_some() && old.login == new.login;
            *account = Account { generation: account.generation, is_unlinked, ..Account::default() };
        }
        // The sessions must not return when the user is enabled again.
        if old.provider != new.provider || (new.disabled && !old.disabled) {
            sign_out(account, self.header.time.0);
        }
    }

    /// Applies a change of an account.
    pub(super) fn change_account(&mut self, user: Uid, change: AccountChange) -> Result<EntryEffects, Refusal> {
        self.living(Kind::User, user)?;
        let now_ms = self.header.time.0;
        let mut account = self.header.accounts.get(&user).cloned().unwrap_or_default();
        account.sessions.retain(|session| session.ends_ms > now_ms);
        account.ended.retain(|session| session.ends_ms > now_ms);
        let is_newest = |sign_in| account.identity.as_ref().is_some_and(|identity| identity.sign_in == sign_in);
        let outdated =
            |description: &str| Err(Refusal::new(Code::Conflict, format!("{description} in the meantime: try again")));
        match change {
            AccountChange::Refused => return Ok(EntryEffects::none()),
            AccountChange::SignedIn { session, code_step } => {
                admit::text("method", &session.method)?;
                admit::text("from", &session.from)?;
                account.code_step = account.code_step.max(code_step);
                add_session(&mut account, session, now_ms);
            }
            AccountChange::SshKeys { keys } => {
                let is_key = |key: &String| {
                    key.len() <= SSH_KEY_BYTES_MAX && key.contains(" AAAA") && !key.contains(char::is_control)
                };
                if keys.len() > SSH_KEYS_MAX || !keys.iter().all(is_key) {
                    return Err(Refusal::invalid(format!(
                        "keys: give at most {SSH_KEYS_MAX} public keys, each the line of a file like ~/.ssh/id_ed25519.pub"
                    )));
                }
                account.ssh_keys = keys;
            }
            AccountChange::SessionEnded(ended) => end_session(&mut account, ended, now_ms),
            AccountChange::SessionRevoked(ended) => {
                self.header.members.revoke_keys(None, Some(ended.uid));
                end_session(&mut account, ended, now_ms);
            }
            AccountChange::Credentials { credentials, signs_out, revokes_keys, description } => {
                admit::text("description", &description)?;
                if credentials.version != account.credentials.version + 1 {
                    return outdated("the credentials have changed");
                }
                account.credentials = credentials;
                if revokes_keys {
                    self.header.members.revoke_keys(Some(user), None);
                }
                if signs_out {
                    sign_out(&mut account, now_ms);
                }
            }
            AccountChange::Confirmed { identity, is_sign_in } if is_sign_in || is_newest(identity.sign_in) => {
                self.may_bind(user, &account, &identity)?;
                (account.identity, account.confirmed_ms, account.is_unconfirmed) =
                    (Some(identity), Some(now_ms), false);
            }
            AccountChange::Closed { sign_in } if is_newest(sign_in) => {
                account.confirmed_ms = None;
                sign_out(&mut account, now_ms);
            }
            AccountChange::Unconfirmed { sign_in } if is_newest(sign_in) => account.is_unconfirmed = true,
            AccountChange::Confirmed { .. } | AccountChange::Closed { .. } | AccountChange::Unconfirmed { .. } => {
                return outdated("the user has signed in");
            }
            AccountChange::Linked { keeps_subject } => {
                account.identity.take_if(|_identity| !keeps_subject);
                (account.is_unlinked, account.confirmed_ms) = (false, None);
                account.identity.iter().try_for_each(|identity| self.may_bind(user, &account, identity))?;
                sign_out(&mut account, now_ms);
            }
        }
        self.header.accounts.insert(user, account);
        Ok(EntryEffects::none())
    }

    /// Checks that a user and a subject of a provider belong only to each other.
    fn may_bind(&self, user: Uid, account: &Account, identity: &ProviderIdentity) -> Result<(), Refusal> {
        let provider = |uid| match &self.get(uid)?.spec {
            Spec::User(spec) => spec.provider.as_ref(),
            _ => None,
        };
        let is_same = |other: &ProviderIdentity| other.subject == identity.subject;
        let is_taken = self.header.accounts.iter().filter(|(_uid, other)| !other.is_unlinked).any(|(uid, other)| {
            *uid != user && other.identity.as_ref().is_some_and(is_same) && provider(*uid) == provider(user)
        });
        if is_taken || account.is_unlinked || provider(user).is_none() || !account.identity.as_ref().is_none_or(is_same)
        {
            let text = format!("{} does not belong to this account of the provider", self.describe(user));
            return Err(Refusal::new(Code::Conflict, text));
        }
        Ok(())
    }
}

/// Ends all sessions. The generation follows the clock, so it also exceeds those that a restored backup does not know.
fn sign_out(account: &mut Account, now_ms: u64) {
    account.generation = now_ms.max(account.generation + 1);
    account.sessions.clear();
    account.ended.clear();
}

/// Records a session unless it has ended already. If there are too many, the oldest one ends.
fn add_session(account: &mut Account, session: Session, now_ms: u64) {
    account.signed_in_ms = account.signed_in_ms.max(Some(session.started_ms));
    let known = account.sessions.iter().map(|known| known.uid).chain(account.ended.iter().map(|ended| ended.uid));
    if session.generation < account.generation || { known }.any(|uid| uid == session.uid) {
        return;
    }
    account.sessions.push(session);
    if account.sessions.len() > SESSIONS_MAX {
        let oldest = EndedSession { uid: account.sessions[0].uid, ends_ms: account.sessions[0].ends_ms };
        end_session(account, oldest, now_ms);
    }
}

/// Ends a session. If too many have ended early, all sessions end, which empties the list.
fn end_session(account: &mut Account, ended: EndedSession, now_ms: u64) {
    account.sessions.retain(|session| session.uid != ended.uid);
    if !account.ended.contains(&ended) {
        account.ended.push(ended);
    }
    if account.ended.len() > SESSIONS_MAX {
        sign_out(account, now_ms);
    }
}
