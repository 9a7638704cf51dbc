//! Hides secrets in specs from callers who may not see them, and decides who may change which kind of object.

use std::sync::Arc;

use acp_base::{Code, Failure};
use acp_core_cdb::View;
use acp_io_daemon::Caller;
use acp_wire_api::{Access, Scope, delegation::DELEGABLE_KINDS, principal::Rights};
use acp_wire_model::{Kind, entry::Action, resource::conceal};

use crate::{service::Handle, tenancy::Tenant};

/// The caller for whom specs are shown. The owner of an object kind and admins see its secrets.
#[derive(Clone, Debug)]
pub(crate) struct Viewer(Arc<Caller>);

impl Viewer {
    pub(crate) fn new(caller: &Caller) -> Self {
        Self(Arc::new(caller.clone()))
    }

    /// Returns the rights of a key or a user who is no admin.
    pub(crate) fn rights(&self) -> Option<&Rights> {
        self.0.principal()?.rights.as_ref()
    }

    /// Whether some objects are hidden from the caller.
    pub(crate) fn is_confined(&self) -> bool {
        self.rights().is_some_and(|rights| !rights.reads_cluster())
    }

    /// Maps items with the rights of the caller. Admins and daemons get the result of `others`.
    pub(crate) async fn map<T: Send + 'static, U: Send + 'static>(
        &self,
        database: &Handle,
        items: Vec<T>,
        of_tenant: fn(Tenant<'_>, T) -> U,
        others: impl Fn(T) -> U,
    ) -> Result<Vec<U>, Failure> {
        let Some(rights) = self.rights().cloned() else { return Ok(items.into_iter().map(others).collect()) };
        let actor = self.0.actor();
        database
            .look(move |state| {
                items
                    .into_iter()
                    .map(|item| of_tenant(Tenant { state, rights: &rights, actor: &actor }, item))
                    .collect()
            })
            .await
    }

    /// Returns each object as this caller may see it, or `None` if it is hidden.
    pub(crate) async fn show_all(&self, database: &Handle, views: Vec<View>) -> Result<Vec<Option<View>>, Failure> {
        self.map(database, views, |tenant, view| tenant.show(view), |view| Some(self.show(view))).await
    }

    pub(crate) fn sees_secrets(&self, kind: Kind) -> bool {
        kind.secrets().is_empty()
            // A restored system needs them.
            || (kind == Kind::System && self.0.daemon() == Some("backup"))
            || self.0.daemon() == kind.owner()
            || (is_admin(&self.0) && is_reachable(&self.0, kind))
    }

    /// Whether the caller's watches include the recycle bin. These services keep its data.
    pub(crate) fn watches_deleted(&self) -> bool {
        matches!(self.0.daemon(), Some("hypervisor" | "storage"))
    }

    /// Whether the caller can read an object in the recycle bin. Services and jobs need to know that the name of a volume is taken.
    pub(crate) fn finds_deleted(&self, kind: Kind) -> bool {
        self.watches_deleted() || (kind == Kind::Volume && (self.0.daemon().is_some() || self.0.is_delegated()))
    }

    /// Returns the object as this caller may see it.
    pub(crate) fn show(&self, view: View) -> View {
        // A clone of a container needs its variables and files. Those who may clone it also get its disks.
        let has_no_password = view.kind == Kind::System
            && view.record.as_ref().is_some_and(|record| record.value["vm"]["cloud_init"]["password"].is_null());
        let may_clone =
            || self.rights().is_none() && self.0.check("this", Access { scope: Scope::Write, callers: &[] }).is_ok();
        if self.sees_secrets(view.kind) || (has_no_password && may_clone()) { view } else { view.concealed() }
    }

    /// Hides the secrets in the action of a log entry.
    pub(crate) fn show_action(&self, action: &mut Action) {
        match action {
            Action::Create { kind, spec: value, .. } | Action::Update { kind, patch: value, .. }
                if !self.sees_secrets(*kind) =>
            {
                conceal(*kind, value);
            }
            Action::Batch { actions, .. } => actions.iter_mut().for_each(|action| self.show_action(action)),
            _ => {}
        }
    }
}

fn is_admin(caller: &Caller) -> bool {
    caller.check("this", Access { scope: Scope::Admin, callers: &[] }).is_ok()
}

/// Returns whether a kind is open to this caller at all. Jobs only reach the delegable kinds.
fn is_reachable(caller: &Caller, kind: Kind) -> bool {
    !caller.is_delegated() || DELEGABLE_KINDS.contains(&kind)
}

/// Rejects a caller who may not declare objects of this kind.
pub(crate) fn check_declares(caller: &Caller, kind: Kind) -> Result<(), Failure> {
    if kind == Kind::Upgrade {
        return Err(Failure::invalid("an upgrade cannot be changed directly; see: acpctl upgrade --help"));
    }
    if !is_reachable(caller, kind) {
        return Err(Failure::new(Code::PermissionDenied, format!("a job may not change {kind} objects")));
    }
    let Some(daemon) = caller.daemon() else {
        let access = Access { scope: if kind.is_admins() { Scope::Admin } else { Scope::Write }, callers: &[] };
        let what = format!("changing {}", kind.one());
        caller.check(&what, access)?;
        let gives_access = [Kind::User, Kind::Grant, Kind::Provider].contains(&kind);
        return if gives_access { caller.check_recent_sign_in(&what) } else { Ok(()) };
    };
    // The backup service restores systems with what they need. An ingress changes how all nodes resolve its host, and a
    // mapping grants devices.
    if (kind.owner() == Some(daemon) && ![Kind::Ingress, Kind::Mapping].contains(&kind))
        || matches!(
            (daemon, kind),
            ("backup", Kind::System | Kind::Firewall | Kind::Network | Kind::Share) | ("storage", Kind::Volume)
        )
    {
        return Ok(());
    }
    Err(Failure::new(Code::PermissionDenied, format!("the {daemon} service cannot change {kind} objects")))
}

/// Rejects creating and deleting the object of a node, also without a cluster. The node would lose its systems. Also rejects
/// writing a proposal.
pub(super) fn keeps_nodes(action: &Action) -> Result<(), Failure> {
    match action {
        Action::Create { kind: Kind::Proposal, .. } | Action::Update { kind: Kind::Proposal, .. } => {
            Err(Failure::precondition("a proposal cannot be written directly; see: acpctl proposal --help"))
        }
        Action::Create { kind: Kind::Node, .. } | Action::Delete { kind: Kind::Node, .. } => {
            Err(Failure::precondition(
                "nodes cannot be created or deleted directly: a node joins or leaves a cluster; see: acpctl node --help",
            ))
        }
        _ => Ok(()),
    }
}

/// Whether the caller's changes must pass `State::check_writer`.
pub(super) fn is_writer(caller: &Caller) -> bool {
    caller.daemon().is_none() && !is_admin(caller)
}
