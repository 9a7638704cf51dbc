//! Checks of changes that depend on their caller, or on what nodes report about a project.

mod members;

use acp_base::{Code, Failure, listed};
use acp_core_cdb::{Key, View};
use acp_io_daemon::Caller;
use acp_wire_api::Scope;
use acp_wire_model::{Kind, entry::Action};

use super::App;

/// Maximum number of objects that an error names.
const NAMED_MAX: usize = 8;

/// Returns whether the caller is a key or a user below the scope admin.
pub(super) fn is_limited(caller: &Caller) -> bool {
    caller.principal().and_then(|principal| principal.scope).is_some_and(|scope| scope != Scope::Admin)
}

impl App {
    /// Refuses to create or delete a project while nodes report volumes or backups with its name. They would change their owner.
    /// Also checks the scope of a project's member.
    pub(super) async fn check_project(&self, action: &Action) -> Result<(), Failure> {
        let name = match *action {
            Action::Create { kind: Kind::Project, ref name, .. } => name.clone(),
            Action::Delete { kind: Kind::Project, uid } => {
                let name =
                    self.database.get(Kind::Project, Key::Uid(uid)).await?.view.name.parse().expect("it is a name");
                self.database.look(move |state| state.release_project(&name).map(|_parts| name)).await??
            }
            Action::Update { kind: Kind::User, uid, ref patch, .. } => return self.check_user_scope(uid, patch).await,
            _ => return Ok(()),
        };
        let is_named = |view: &&View| match view.kind {
            Kind::Volume => acp_core_cdb::volume_suffixes(view.name.rsplit('/').next().unwrap_or_default())
                .any(|one| one == name.as_str()),
            _ => acp_wire_model::project::suffix(&view.name) == Some(name.as_str()),
        };
        let (mut views, own) = (self.database.list(vec![Kind::Volume, Kind::Backup]).await?.0, name.clone());
        let (in_bin, longer) = self
            .database
            .look(move |state| {
                let longer: Vec<String> = state
                    .project_names()
                    .filter(|other| other.starts_with(&format!("{own}-")))
                    .map(str::to_owned)
                    .collect();
                (state.trash(), longer)
            })
            .await?;
        views.extend(in_bin.iter().filter(|entry| entry.volume.is_some()).map(|entry| View {
            kind: Kind::Volume,
            name: entry.name.as_str().into(),
            uid: entry.uid,
            record: None,
            slots: Vec::new(),
        }));
        views.retain(|view| {
            !acp_core_cdb::volume_suffixes(&view.name).any(|one| longer.iter().any(|other| other == one))
        });
        let left: Vec<String> =
            views.iter().filter(is_named).map(|view| format!("{} {}", view.kind, view.name)).collect();
        match left.is_empty() {
            true => Ok(()),
            false => Err(Failure::precondition(format!(
                "the name of project {name} is in those of {}; delete these first",
                listed(&left, NAMED_MAX)
            ))),
        }
    }

    /// Refuses a change by which a user takes the scope admin from the last user who has it. Root of a node can do that.
    pub(super) async fn keeps_an_admin(&self, caller: &Caller, action: &Action) -> Result<(), Failure> {
        let is_of_users = matches!(action, Action::Update { kind, .. } | Action::Delete { kind, .. } if [Kind::User, Kind::Grant].contains(kind));
        if !is_of_users || caller.principal().is_none_or(|principal| principal.user.is_none()) {
            return Ok(());
        }
        let (action, now_ms) = (action.clone(), acp_io_daemon::wall_now().0);
        let keeps_one = self.database.look(move |state| {
            let mut next = state.clone();
            let is_admin = |user| acp_core_access::user_scope(user, now_ms) == Ok(Scope::Admin);
            next.apply_part(action, "").is_err() || next.users().all.iter().any(is_admin)
        });
        match keeps_one.await? {
            true => Ok(()),
            false => Err(Failure::precondition(
                "no user would have the scope admin afterwards; make another admin first, or do this as root on a node",
            )),
        }
    }

    /// Refuses to change the login of a user who has signed in already, because it is only read at the first sign-in.
    pub(super) async fn check_login(&self, caller: &Caller, action: &Action) -> Result<(), Failure> {
        let Action::Update { kind: Kind::User, uid, patch, .. } = action else { return Ok(()) };
        // `LinkUser` makes this change too.
        let Some(login) = patch["login"].as_str().filter(|_| caller.daemon().is_none()) else { return Ok(()) };
        let uid = *uid;
        match self.database.look(move |state| state.account_of(state.get(uid)?)).await? {
            Some(user)
                if user.account.identity.is_some()
                    && user.spec.login.as_deref() != Some(login)
                    && patch.get("provider").is_none() =>
            {
                let name = user.access.name;
                Err(Failure::precondition(format!(
                    "login: this has no effect, because {name} has signed in before; to use another account of the provider: \
                     acpctl user link {name} --login {login}"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Rejects an action that needs a higher scope than the caller has.
    pub(super) async fn check_writer(&self, caller: &Caller, action: &Action) -> Result<(), Failure> {
        if !is_limited(caller) {
            return Ok(());
        }
        let check = async || {
            let (action, limits) = (action.clone(), self.writer_limits.clone());
            self.database.look(move |state| state.check_writer_network(&action, &limits)).await
        };
        match check().await? {
            // This replica may lack a confirmed write. The action must not reach the log unchecked, which may accept it.
            Err(refusal) if refusal.code != Code::PermissionDenied => {
                self.reach(Some(self.hubs.read_index().await?)).await?;
                Ok(check().await??)
            }
            result => Ok(result?),
        }
    }
}
