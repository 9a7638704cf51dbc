//! Validation of users, grants and providers.

use acp_base::Name;
use acp_wire_model::{
    provider::{LOCAL, ProviderSpec, is_secure_url},
    user::{GrantSpec, UserScope, UserSpec},
};

use super::{Subject, text};
use crate::{
    limits::{GRANTEES_MAX, USERS_MAX},
    refusal::Refusal,
    spec::Spec,
    state::State,
};

/// Validates a spec of one of the three kinds. Accepts all others.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: &Spec) -> Result<(), Refusal> {
    match spec {
        Spec::User(spec) if matches!(subject.old, Some(Spec::User(old)) if old.service != spec.service) => {
            return Err(Refusal::precondition(
                "service: a person cannot become a service account, nor the reverse; create another user",
            ));
        }
        Spec::User(spec) if has_address_in_directory(state, spec) => {
            return Err(Refusal::invalid("login: give the name of the account in the directory, and not an address"));
        }
        Spec::User(spec) => user(spec)?,
        Spec::Grant(spec) => grant(spec)?,
        Spec::Provider(spec) => provider(subject.name, spec)?,
        _ => return Ok(()),
    }
    let kind = spec.kind();
    if subject.old.is_none() && state.count(kind) >= USERS_MAX {
        return Err(Refusal::exhausted(format!("there are already {USERS_MAX} {kind}s, the maximum")));
    }
    Ok(())
}

fn has_address_in_directory(state: &State, user: &UserSpec) -> bool {
    let provider = user.provider.as_ref().and_then(|name| state.find(acp_wire_model::Kind::Provider, name.as_str()));
    user.login.as_ref().is_some_and(|login| login.contains('@'))
        && provider.is_some_and(|provider| matches!(&provider.spec, Spec::Provider(spec) if spec.ldap.is_some()))
}

fn user(spec: &UserSpec) -> Result<(), Refusal> {
    text("display", spec.display.as_deref().unwrap_or_default())?;
    text("login", spec.login.as_deref().unwrap_or_default())?;
    if spec.provider.as_ref().is_some_and(|provider| provider.as_str() == LOCAL) {
        return Err(Refusal::invalid("provider: leave it out for a user with a password"));
    }
    if spec.service && spec.provider.is_some() {
        return Err(Refusal::invalid("provider: a service account does not sign in; leave it out"));
    }
    if spec.login.is_some() && spec.provider.is_none() {
        return Err(Refusal::invalid("login: it identifies the user at a provider; give the provider too"));
    }
    few("groups", spec.groups.len())
}

fn grant(spec: &GrantSpec) -> Result<(), Refusal> {
    if spec.users.is_empty() && spec.groups.is_empty() {
        return Err(Refusal::invalid("a grant needs users or groups"));
    }
    if spec.may == UserScope::Admin && !spec.projects.is_empty() {
        return Err(Refusal::invalid("may: the highest scope in a project is write; admin is for the whole cluster"));
    } else if spec.may > UserScope::Exec && !spec.systems.is_empty() {
        return Err(Refusal::invalid("may: the highest scope on a single system is exec; for more, grant a project"));
    }
    few("projects and systems", spec.projects.len() + spec.systems.len())?;
    for group in &spec.groups {
        text("groups", group)?;
        let (name, rest) = group.split_once(':').unwrap_or((group, group));
        if name.parse::<Name>().is_err() || rest.is_empty() {
            let text = format!("groups: {group:?} is neither the name of a local group nor PROVIDER:GROUP");
            return Err(Refusal::invalid(text));
        }
    }
    few("users and groups", spec.users.len() + spec.groups.len())
}

fn provider(name: &Name, spec: &ProviderSpec) -> Result<(), Refusal> {
    let local = ProviderSpec {
        second_factor: spec.second_factor,
        offline_grace_s: spec.offline_grace_s,
        ..ProviderSpec::default()
    };
    if name.as_str() == LOCAL {
        let text = "the provider local has only the settings second_factor and offline_grace_s";
        return if *spec == local { Ok(()) } else { Err(Refusal::invalid(text)) };
    }
    if local != ProviderSpec::default() {
        return Err(Refusal::invalid("second_factor and offline_grace_s are settings of the provider local"));
    }
    if let Some(url) = &spec.ldap {
        return directory(url, spec);
    } else if spec.base.is_some() || spec.bind_user.is_some() || spec.bind_password.is_some() || spec.ca.is_some() {
        return Err(Refusal::invalid("base, bind_user, bind_password and ca are settings of a provider with ldap"));
    }
    let (Some(issuer), Some(client_id)) = (&spec.issuer, &spec.client_id) else {
        return Err(Refusal::invalid("a provider needs an issuer and a client_id, or ldap and a base"));
    };
    if !is_secure_url(issuer) || issuer.contains("/.well-known/") {
        let text = "issuer: give a URL that begins with https://, without /.well-known/openid-configuration";
        return Err(Refusal::invalid(text));
    }
    text("issuer", issuer)?;
    text("client_id", client_id)?;
    text("groups_claim", spec.groups_claim.as_deref().unwrap_or_default())?;
    text("scopes", &spec.scopes.join(" "))
}

fn directory(url: &str, spec: &ProviderSpec) -> Result<(), Refusal> {
    let is_host = |host: &str| {
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte))
    };
    let of_issuer = [&spec.issuer, &spec.client_id, &spec.groups_claim].iter().any(|field| field.is_some());
    let reason = if !url.strip_prefix("ldaps://").or(url.strip_prefix("ldap://")).is_some_and(is_host) {
        "ldap: give only the server, like ldaps://dc.example.org"
    } else if of_issuer || spec.client_secret.is_some() || !spec.scopes.is_empty() {
        "ldap: a directory has no issuer, client, claim or scopes; create another provider for OpenID Connect"
    } else if spec.base.as_ref().is_none_or(|base| !base.contains('=')) {
        "base: give the part of the directory with the users and groups, like dc=example,dc=org"
    } else if spec.bind_user.is_some()
        == spec.bind_password.as_ref().is_none_or(|password| password.reveal().is_empty())
    {
        "a login at the directory needs both: --bind-user NAME --bind-password @FILE"
    } else {
        for (field, value) in [("ldap", &spec.ldap), ("base", &spec.base), ("bind_user", &spec.bind_user)] {
            text(field, value.as_deref().unwrap_or_default())?;
        }
        return super::certificates("ca", spec.ca.as_deref());
    };
    Err(Refusal::invalid(reason))
}

fn few(field: &str, count: usize) -> Result<(), Refusal> {
    match count > GRANTEES_MAX {
        true => Err(Refusal::invalid(format!("{field}: there are {count}; the maximum is {GRANTEES_MAX}"))),
        false => Ok(()),
    }
}
