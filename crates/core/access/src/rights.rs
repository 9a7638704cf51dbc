//! Computes in which projects, and on which systems, a user or a key has which scope.

use std::collections::BTreeMap;

use acp_base::Name;
use acp_wire_api::{
    Scope,
    hub::{Key, UserAccess, Users},
    principal::Rights,
};
use acp_wire_model::project::{DEFAULT, suffix};

/// The answer to a caller who asks for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The caller has the scope.
    Allowed,
    /// The caller sees the object, and has only this scope on it.
    Denied(Scope),
    /// The answer must not depend on whether the object exists.
    Hidden,
}

/// Decides on an object of a project. `system` is the system that it is, or belongs to.
pub fn decide(rights: &Rights, scope: Scope, project: &str, system: Option<&str>) -> Decision {
    let all = [rights.cluster.as_ref(), rights.projects.get(project), system.and_then(|name| rights.systems.get(name))];
    match all.into_iter().flatten().max().copied().filter(|own| *own >= Scope::Read) {
        Some(own) if own >= scope => Decision::Allowed,
        Some(own) => Decision::Denied(own),
        None => Decision::Hidden,
    }
}

fn raise(scopes: &mut BTreeMap<String, Scope>, name: &str, scope: Scope) {
    let known = scopes.entry(name.to_owned()).or_insert(scope);
    *known = scope.max(*known);
}

/// Returns the rights of a user; `None` for an admin.
pub fn user_rights(user: &UserAccess, wall_ms: u64) -> Option<Rights> {
    let mut rights = Rights::default();
    for permission in user.permissions.iter().filter(|permission| crate::is_current(permission, wall_ms)) {
        let scope = permission.scope;
        if scope == Scope::Admin {
            return None;
        } else if permission.projects.is_empty() && permission.systems.is_empty() {
            rights.cluster = Some(Scope::Read);
            raise(&mut rights.projects, DEFAULT, scope);
        }
        permission.projects.iter().for_each(|name| raise(&mut rights.projects, name.as_str(), scope));
        permission.systems.iter().for_each(|name| raise(&mut rights.systems, name.as_str(), scope));
    }
    Some(rights)
}

/// Returns the rights of a key; `None` for an admin's key with the scope `admin`.
pub fn key_rights(users: &Users, key: &Key, wall_ms: u64) -> Option<Rights> {
    let owner = key.owner.and_then(|uid| {
        users.all.iter().find(|user| user.uid == uid).map_or(Some(Rights::default()), |user| user_rights(user, wall_ms))
    });
    let named = || key.projects.iter().map(Name::as_str);
    let mut rights = match owner {
        Some(rights) => rights,
        None if key.scope == Scope::Admin => return None,
        None => {
            let projects = named().chain(key.projects.is_empty().then_some(DEFAULT));
            let projects = projects.map(|name| (name.to_owned(), Scope::Write)).collect();
            Rights { cluster: Some(Scope::Read), projects, ..Rights::default() }
        }
    };
    if !key.projects.is_empty() {
        let cluster = rights.cluster.take();
        cluster.into_iter().for_each(|scope| named().for_each(|name| raise(&mut rights.projects, name, scope)));
        rights.projects.retain(|name, _scope| named().any(|one| one == name));
        rights.systems.retain(|name, _scope| named().any(|one| Some(one) == suffix(name)));
    }
    let scopes = rights.projects.values_mut().chain(rights.systems.values_mut()).chain(&mut rights.cluster);
    scopes.for_each(|scope| *scope = key.scope.min(*scope));
    Some(Rights { mode: key.mode, ..rights })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the rights of a key with these fields, whose owner has these permissions.
    fn rights(permissions: &Value, fields: &Value) -> Value {
        let uid = acp_base::Uid::from_u128(1);
        let user = json!({ "uid": uid, "name": "tom", "generation": 0, "permissions": permissions });
        let users = serde_json::from_value(json!({ "all": [user], "offline_grace_ms": 0 })).expect("users");
        let mut key = json!({ "uid": uid, "name": "ci", "hash": "", "created_ms": 0, "owner": uid });
        acp_wire_model::merge(&mut key, fields);
        json!(key_rights(&users, &serde_json::from_value(key).expect("a key"), 5))
    }

    #[test]
    fn a_key_has_at_most_the_rights_of_its_owner_in_each_project() {
        let grants = json!([
            { "scope": "write", "projects": ["shop"] }, { "scope": "read", "projects": ["shop", "lab"] },
            { "scope": "exec", "systems": ["db.bank"] }, { "scope": "admin", "until_ms": 5 },
        ]);
        let all = json!({ "projects": { "shop": "operate", "lab": "read" }, "systems": { "db.bank": "operate" } });
        assert_eq!(rights(&grants, &json!({ "scope": "operate" })), all);
        let narrow = json!({ "projects": { "lab": "read" }, "systems": {} });
        assert_eq!(rights(&grants, &json!({ "scope": "write", "projects": ["lab", "bank2"] })), narrow);
    }

    #[test]
    fn the_key_of_an_admin_writes_only_to_the_default_project_or_to_those_it_names() {
        let admin = json!([{ "scope": "admin" }]);
        assert_eq!(rights(&admin, &json!({ "scope": "admin" })), Value::Null);
        let usual = json!({ "cluster": "read", "projects": { "default": "write" }, "systems": {} });
        assert_eq!(rights(&admin, &json!({ "scope": "write" })), usual);
        let named = json!({ "projects": { "shop": "exec" }, "systems": {} });
        assert_eq!(rights(&admin, &json!({ "scope": "exec", "projects": ["shop"] })), named);
    }
}
