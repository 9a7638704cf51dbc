//! Lists the sessions that still give access: by themselves, or through the API keys that were created in them.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_wire_api::{
    auth::{KeyOrigin, UserSession},
    hub::UserAccount,
};

/// Longest lifetime of a session in milliseconds: that of a program.
pub const SESSION_LIFETIME_MAX_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// Returns the sessions with the IDs of their users: first the current ones, then the ended ones that have left valid keys.
/// Otherwise a thief could create a key and sign out, and there would be no session to end.
pub fn sessions(users: &[UserAccount], keys: &[KeyOrigin], now_ms: u64) -> Vec<(Uid, UserSession)> {
    let mut created = BTreeMap::<Uid, Vec<&KeyOrigin>>::new();
    for (session, key) in keys.iter().filter_map(|key| Some((key.session?, key))) {
        created.entry(session).or_default().push(key);
    }
    let names = |keys: &[&KeyOrigin]| keys.iter().map(|key| key.name.clone()).collect();
    let mut listed = Vec::new();
    for user in users {
        for session in user.account.sessions.iter().filter(|session| now_ms < session.ends_ms) {
            let shown = UserSession {
                uid: session.uid,
                user: user.access.name.clone(),
                method: session.method.clone(),
                from: session.from.clone(),
                started_ms: session.started_ms,
                ends_ms: session.ends_ms,
                has_ended: false,
                keys: names(&created.remove(&session.uid).unwrap_or_default()),
            };
            listed.push((user.access.uid, shown));
        }
    }
    for (uid, keys) in created {
        let Some(user) = user_of(uid, &keys, users) else { continue };
        let started_ms = keys.iter().map(|key| key.created_ms).min().unwrap_or_default();
        // A session whose sign-in was never recorded also gets here, and its token may still be valid.
        let known = user.account.ended.iter().find(|ended| ended.uid == uid);
        let shown = UserSession {
            uid,
            user: user.access.name.clone(),
            method: "ended".to_owned(),
            from: String::new(),
            started_ms,
            ends_ms: known.map_or(started_ms + SESSION_LIFETIME_MAX_MS, |ended| ended.ends_ms),
            has_ended: true,
            keys: names(&keys),
        };
        listed.push((user.access.uid, shown));
    }
    listed
}

/// Returns the user of an ended session. If only keys of service accounts are left of it, this is such an account.
fn user_of<'a>(session: Uid, keys: &[&KeyOrigin], users: &'a [UserAccount]) -> Option<&'a UserAccount> {
    let owners = users.iter().filter(|user| keys.iter().any(|key| key.owner == user.access.uid));
    users.iter().find(|user| user.access.ended.contains(&session)).or(owners.min_by_key(|user| user.spec.service))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_ended_session_is_listed_while_it_has_keys() {
        let id = Uid::from_u128;
        let session = |uid, ends_ms: u64| json!({ "uid": id(uid), "generation": 0, "method": "browser", "from": "::1", "started_ms": 0, "ends_ms": ends_ms });
        let account = json!({ "sessions": [session(10, 90), session(11, 40), session(14, 40)], "ended": [{ "uid": id(12), "ends_ms": 90 }] });
        let access = |uid, name: &str, ended: &[Uid]| json!({ "uid": id(uid), "name": name, "generation": 0, "ended": ended, "permissions": [] });
        let users = json!([
            { "version": 1, "spec": { "service": true }, "account": {}, "access": access(2, "ci", &[]) },
            { "version": 1, "spec": {}, "account": account, "access": access(1, "tom", &[id(12)]) },
        ]);
        let key = |name: &str, owner, session| KeyOrigin {
            name: name.to_owned(),
            owner: id(owner),
            session: Some(id(session)),
            created_ms: 5,
        };
        let keys = [key("a", 1, 10), key("b", 2, 11), key("c", 1, 11), key("d", 2, 12), key("e", 2, 13)];
        let listed = sessions(&serde_json::from_value::<Vec<UserAccount>>(users).expect("users"), &keys, 50);
        let row =
            |(_user, it): &(Uid, UserSession)| (it.uid, format!("{} {}", it.user, it.keys.join(",")), it.has_ended);
        let expected = [(10, "tom a", false), (11, "tom b,c", true), (12, "tom d", true), (13, "ci e", true)];
        assert_eq!(
            listed.iter().map(row).collect::<Vec<_>>(),
            expected.map(|(uid, text, has_ended)| (id(uid), text.to_owned(), has_ended))
        );
    }
}
