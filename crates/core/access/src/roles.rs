//! Describes the permissions of a user, and finds a change of the user's own scope that only looks like a reduction.

use acp_base::{Failure, Name};
use acp_wire_api::{Scope, hub::Permission};
use acp_wire_model::project::DEFAULT;

use crate::Source;

/// Returns the projects and systems to which a permission is confined.
fn places(permission: &Permission) -> Option<String> {
    let names: Vec<&str> = permission.projects.iter().chain(&permission.systems).map(Name::as_str).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Describes the current permissions of a user. A lower one is left out only if a higher one includes it.
pub fn describe_permissions(current: &[(Permission, Source)]) -> Vec<String> {
    let general = current.iter().filter(|(permission, _source)| places(permission).is_none());
    let (highest, is_mixed) =
        (general.clone().map(|(permission, _source)| permission.scope).max(), general.count() < current.len());
    let describe = |(permission, source): &(Permission, Source)| {
        let scope = permission.scope;
        Some(match places(permission) {
            Some(places) => format!("{scope} on {places} ({source})"),
            None if Some(scope) != highest => return None,
            None if !is_mixed => source.to_string(),
            None if matches!(scope, Scope::Read | Scope::Admin) => format!("{scope} on the whole cluster ({source})"),
            None => format!("{scope} on {DEFAULT}, and read on the whole cluster ({source})"),
        })
    };
    current.iter().filter_map(describe).collect()
}

/// Checks a new value of the field `may` against the current permissions of the user.
///
/// # Errors
/// If the user is confined to projects or systems, and has a higher scope there. The change would lower nothing, and show the
/// user the whole cluster.
pub fn check_own_scope(user: &Name, may: Scope, current: &[(Permission, Source)]) -> Result<(), Failure> {
    let is_confined = current.iter().all(|(permission, _source)| places(permission).is_some());
    let highest = current.iter().max_by_key(|(permission, _source)| permission.scope);
    match highest {
        Some((permission, Source::Grant(grant, _group))) if is_confined && permission.scope > may => {
            Err(Failure::precondition(format!(
                "may: {user} would keep {} on {}, and could also read the whole cluster; to add that access: acpctl grant \
                 create {user}-cluster --users {user} --may {may}; to lower the scope: acpctl grant set {grant} --may {may}",
                permission.scope,
                places(permission).unwrap_or_default()
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn in_shop(scope: Scope) -> (Permission, Source) {
        let permission = Permission { scope, until_ms: None, projects: vec![name("shop")], systems: Vec::new() };
        (permission, Source::Grant(name("tom-shop"), None))
    }

    fn own(scope: Scope) -> (Permission, Source) {
        (Permission { scope, until_ms: None, projects: Vec::new(), systems: Vec::new() }, Source::User)
    }

    #[test]
    fn access_to_the_cluster_is_named_beside_a_higher_scope_in_a_project() {
        assert_eq!(
            describe_permissions(&[own(Scope::Read), in_shop(Scope::Write)]),
            ["read on the whole cluster (set on the user)", "write on shop (grant tom-shop)"]
        );
        assert_eq!(describe_permissions(&[own(Scope::Read), own(Scope::Write)]), ["set on the user"]);
    }

    #[test]
    fn a_lower_scope_on_the_user_cannot_widen_the_access_of_a_project_member() {
        let check = |may, current: &[(Permission, Source)]| check_own_scope(&name("tom"), may, current);
        let refusal = check(Scope::Read, &[in_shop(Scope::Write)]).expect_err("it lowers nothing");
        assert!(refusal.message.ends_with("acpctl grant set tom-shop --may read"), "{refusal}");
        assert_eq!(check(Scope::Write, &[in_shop(Scope::Write)]), Ok(()));
        assert_eq!(check(Scope::Read, &[own(Scope::Write), in_shop(Scope::Write)]), Ok(()));
        assert_eq!(check(Scope::Read, &[]), Ok(()));
    }
}
