//! Limits a caller who is no admin to their scope on one system. The `vmm` of a system runs as its user, and cannot ask the cluster.

use std::time::Duration;

use acp_base::{Code, Failure};
use acp_io_rpc::Client;
use acp_wire_api::{
    Method as _, Scope,
    cluster::{Authorize, AuthorizeRequest},
    principal::{Principal, PrincipalKind},
    vmm,
};

/// Interval at which an open connection is checked again. Its system may have left the project.
const RECHECK: Duration = Duration::from_secs(2);

/// Time limit of the first check, which can include a snapshot.
const CHECK_LIMIT: Duration = Duration::from_secs(28);

/// The scope with which a connection to a `vmm` was opened.
#[derive(Clone, Debug)]
pub(crate) struct GuestAccess {
    client: Client,
    request: AuthorizeRequest,
    scope: Option<Scope>,
}

impl GuestAccess {
    /// Replaces the rights of a principal by its scope on this system.
    pub(crate) async fn check(
        client: Client,
        principal: &mut Principal,
        system: Option<&str>,
    ) -> Result<Option<Self>, Failure> {
        let Some(system) = system.filter(|_| principal.rights.is_some()) else { return Ok(None) };
        let (method, instance) = (vmm::Watch::NAME.to_owned(), Some(system.to_owned()));
        let request = AuthorizeRequest {
            principal: principal.clone(),
            method,
            parameters: serde_json::json!({}),
            instance,
            only_check: false,
        };
        let mut access = Self { client, request, scope: None };
        access.scope = Some(access.ask(CHECK_LIMIT).await?.unwrap_or(Scope::Send));
        (principal.scope, principal.rights, access.request.only_check) = (access.scope, None, true);
        Ok(Some(access))
    }

    /// Waits until the caller has a lower scope. While the cluster service is down, the last answer applies.
    pub(crate) async fn revoked(access: Option<&Self>) {
        let Some(access) = access else { return std::future::pending().await };
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + RECHECK, RECHECK);
        loop {
            ticks.tick().await;
            if access
                .ask(RECHECK)
                .await
                .map_or_else(|failure| failure.code == Code::NotFound, |scope| scope < access.scope)
            {
                return;
            }
        }
    }

    async fn ask(&self, limit: Duration) -> Result<Option<Scope>, Failure> {
        let Principal { kind, name, .. } = &self.request.principal;
        let actor = format!(
            "{} {}",
            if *kind == PrincipalKind::Key { "key" } else { "user" },
            name.as_deref().unwrap_or_default()
        );
        self.client
            .own("cluster")
            .by(&actor)
            .deadline(limit)
            .call::<Authorize>(self.request.clone())
            .await
            .map(|reply| reply.scope)
    }
}
