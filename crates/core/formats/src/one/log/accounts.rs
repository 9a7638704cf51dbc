//! Accounts of users in format 1.

use acp_base::Uid;
use acp_wire_model::account::{Account, EndedSession, ProviderIdentity, Session};
use serde_json::{Value, json};

use super::{
    entry::{AccountChange, Action, Entry},
    json::{ensure, has, text, texts},
    objects::Object,
    replay::Replay,
    rules::is_line,
};

/// Maximum number of sessions of a user, and of those that have ended early.
const SESSIONS_MAX: usize = 32;

const DAY_S: u64 = 86_400;

impl Replay {
    /// Applies an entry with its effects on accounts and keys. The revision of the directory rises with each change of
    /// permissions, and agents compare it with that of their copy.
    pub(super) fn with_accounts(&mut self, entry: Entry) -> Option<()> {
        let uid = match &entry.action {
            Action::Create { kind, uid, .. }
            | Action::Update { kind, uid, .. }
            | Action::Rename { kind, uid, .. }
            | Action::Delete { kind, uid }
                if matches!(kind.as_str(), "provider" | "user" | "grant") =>
            {
                Some(*uid)
            }
            Action::Account { .. } => None,
            _ => return self.act(entry),
        };
        let (before, user) = (self.permissions(), uid.and_then(|uid| self.objects.living("user", uid)));
        self.act(entry)?;
        if let Some(old) = user {
            self.follow_user(&old);
        }
        if self.permissions() != before {
            self.header.members.users_changed();
        }
        Some(())
    }

    fn follow_user(&mut self, old: &Object) {
        let Some(new) = self.objects.get(old.uid) else {
            self.header.accounts.remove(&old.uid);
            return self.header.members.revoke_keys_of(old.uid);
        };
        let account = self.header.accounts.entry(old.uid).or_default();
        let has_new_provider = old.spec["provider"] != new.spec["provider"];
        if has_new_provider {
            *account = Account { generation: account.generation, ..Account::default() };
        }
        if has_new_provider || (new.spec["disabled"] == true && old.spec["disabled"] == false) {
            sign_out(account, self.header.time.0);
        }
    }

    /// Returns all that the directory says about users.
    fn permissions(&self) -> (Vec<Value>, u64) {
        let seconds = |provider: &str, field: &str| self.objects.named("provider", provider)?.spec[field].as_u64();
        let none = Account::default();
        let users = self.objects.of_kind("user").map(|user| {
            let account = self.header.accounts.get(&user.uid).unwrap_or(&none);
            let confirmed_until_ms = user.spec["provider"].as_str().map(|provider| {
                let grace_ms = seconds(provider, "grace_s").unwrap_or(3 * DAY_S) * 1_000;
                account.confirmed_ms.map_or(0, |at_ms| at_ms.saturating_add(grace_ms))
            });
            let ended: Vec<Uid> = account.ended.iter().map(|session| session.uid).collect();
            let scopes = self.scopes(user, account);
            json!([user.uid, user.name, account.generation, ended, user.spec["disabled"], confirmed_until_ms, scopes])
        });
        (users.collect(), seconds("local", "offline_grace_s").unwrap_or(DAY_S))
    }

    /// Lists the scopes of a user, each with its end.
    fn scopes<'a>(&'a self, user: &'a Object, account: &Account) -> Vec<(&'a Value, Option<u64>)> {
        let provider = &user.spec["provider"];
        let remote = account.identity.iter().filter(|_| has(provider)).flat_map(|identity| &identity.groups);
        let remote = remote.map(|group| format!("{}:{group}", text(provider)));
        let groups: Vec<String> = texts(&user.spec["groups"]).map(str::to_owned).chain(remote).collect();
        let grants = self.objects.of_kind("grant").map(|grant| &grant.spec).filter(|grant| {
            texts(&grant["users"]).any(|name| name == user.name)
                || texts(&grant["groups"]).any(|name| groups.iter().any(|group| group == name))
        });
        let own = user.spec.get("may").map(|scope| (scope, None));
        own.into_iter().chain(grants.map(|grant| (&grant["may"], grant["until_ms"].as_u64()))).collect()
    }

    pub(super) fn change_account(&mut self, user: Uid, change: AccountChange) -> Option<()> {
        self.objects.living("user", user)?;
        let now_ms = self.header.time.0;
        let mut account = self.header.accounts.get(&user).cloned().unwrap_or_default();
        account.sessions.retain(|session| session.ends_ms > now_ms);
        account.ended.retain(|session| session.ends_ms > now_ms);
        let newest_sign_in = account.identity.as_ref().map(|identity| identity.sign_in);
        match change {
            AccountChange::Refused => return Some(()),
            AccountChange::SignedIn { session, code_step } => {
                ensure(is_line(&session.method) && is_line(&session.from))?;
                account.code_step = account.code_step.max(code_step);
                add_session(&mut account, session, now_ms);
            }
            AccountChange::SessionEnded(ended) => end_session(&mut account, ended, now_ms),
            AccountChange::Credentials { credentials, signs_out, what } => {
                ensure(is_line(&what) && credentials.version == account.credentials.version + 1)?;
                account.credentials = credentials;
                if signs_out {
                    sign_out(&mut account, now_ms);
                }
            }
            AccountChange::Confirmed { identity, is_sign_in } => {
                ensure((is_sign_in || newest_sign_in == Some(identity.sign_in)) && self.may_bind(user, &identity))?;
                (account.identity, account.confirmed_ms) = (Some(identity), Some(now_ms));
            }
            AccountChange::Closed { sign_in } => {
                ensure(newest_sign_in == Some(sign_in))?;
                account.confirmed_ms = None;
                sign_out(&mut account, now_ms);
            }
        }
        self.header.accounts.insert(user, account);
        Some(())
    }

    /// Whether a user and a subject of its provider would belong only to each other.
    fn may_bind(&self, user: Uid, identity: &ProviderIdentity) -> bool {
        let provider = |uid| self.objects.get(uid).and_then(|user| user.spec.get("provider"));
        let mut bound = self.header.accounts.iter().filter_map(|(uid, other)| Some((*uid, other.identity.as_ref()?)));
        provider(user).is_some()
            && bound.all(|(uid, other)| match other.subject == identity.subject {
                true => uid == user || provider(uid) != provider(user),
                false => uid != user,
            })
    }
}

fn sign_out(account: &mut Account, now_ms: u64) {
    account.generation = now_ms.max(account.generation + 1);
    account.sessions.clear();
    account.ended.clear();
}

fn add_session(account: &mut Account, session: Session, now_ms: u64) {
    account.signed_in_ms = account.signed_in_ms.max(Some(session.started_ms));
    let is_known = account.sessions.iter().any(|known| known.uid == session.uid)
        || account.ended.iter().any(|ended| ended.uid == session.uid);
    if session.generation < account.generation || is_known {
        return;
    }
    account.sessions.push(session);
    if account.sessions.len() > SESSIONS_MAX {
        let oldest = EndedSession { uid: account.sessions[0].uid, ends_ms: account.sessions[0].ends_ms };
        end_session(account, oldest, now_ms);
    }
}

fn end_session(account: &mut Account, ended: EndedSession, now_ms: u64) {
    account.sessions.retain(|session| session.uid != ended.uid);
    if !account.ended.contains(&ended) {
        account.ended.push(ended);
    }
    if account.ended.len() > SESSIONS_MAX {
        sign_out(account, now_ms);
    }
}
