//! Refuses changes that would separate a system from the files of its shares, or let a copy write to them.

use std::sync::Arc;

use acp_base::{Failure, Name};
use acp_core_cdb::{Preview, Record, Spec, State};
use acp_core_placement::{System, share_obstacle};
use acp_io_daemon::Caller;
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
    notes::Notes,
    stack::PROJECT_FILES_TAG,
    system::SystemSpec,
};

use super::App;

fn system(record: &Record) -> Option<&SystemSpec> {
    if let Spec::System(spec) = &record.spec { Some(spec) } else { None }
}

impl App {
    /// Checks the shares of the system that an action creates, changes or undeletes.
    pub(super) async fn check_shares(&self, caller: &Caller, action: &Action) -> Result<(), Failure> {
        let (Action::Create { kind: Kind::System, .. }
        | Action::Update { kind: Kind::System, .. }
        | Action::Deletion { kind: Kind::System, .. }) = action
        else {
            return Ok(());
        };
        let asked = action.clone();
        let preview = self.database.look(move |state| {
            // The log refuses what is invalid.
            let preview = (state.count(Kind::Share) > 0).then(|| state.preview(&asked).ok()?).flatten();
            preview.iter().try_for_each(|preview| check_undeleted_copy(state, preview)).map(|()| preview)
        });
        match preview.await?? {
            Some(preview) => self.check_share_node(caller, &preview).await,
            None => Ok(()),
        }
    }

    /// Refuses a system on another node than the files of one of its shares.
    pub(super) async fn check_share_node(&self, caller: &Caller, preview: &Preview) -> Result<(), Failure> {
        let [before, after] = [&preview.before, &preview.after].map(|one| one.as_deref().filter(|it| !it.is_deleted()));
        let Some((after, spec)) = after.zip(after.and_then(system)) else { return Ok(()) };
        let staying = before.and_then(system).filter(|old| old.node == spec.node);
        let is_known = |share| staying.is_some_and(|old| old.shares.0.contains_key(share));
        if spec.shares.0.keys().all(is_known) || self.peers.borrow().is_alone() {
            return Ok(());
        }
        // Another node may have given the share its first system a moment ago.
        self.reach(Some(self.hubs.read_index().await?)).await?;
        let (view, name, node) = (self.placer.view().await?, &after.name, &spec.node);
        // A recovery gives a system its restored share before it moves the system there.
        let is_lost = view.node(node).is_some_and(|node| node.standing != NodeVerdict::Online);
        if staying.is_some() && is_lost && caller.is_delegated() {
            return Ok(());
        }
        let system = System { name: name.clone(), spec: Arc::new(spec.clone()), is_on: false };
        share_obstacle(&view, &system).map_or(Ok(()), |reason| {
            Err(Failure::precondition(format!(
                "system {name} cannot be on {node}: {node} {reason}; create the system there, or use a share in a shared \
                 pool: acpctl share create NAME --pool POOL"
            )))
        })
    }

    /// Refuses to take over a system without the files that it has on its failed node. The job of a recovery restores them.
    pub(super) async fn check_shares_follow(&self, caller: &Caller, name: &Name) -> Result<(), Failure> {
        if caller.is_delegated() {
            return Ok(());
        }
        let own = name.clone();
        let found = self.database.look(move |state| {
            let spec = system(state.find(Kind::System, own.as_str())?)?;
            Some((spec.shares.0.keys().find(|share| stays_on_node(state, share))?.clone(), spec.node.clone()))
        });
        found.await?.map_or(Ok(()), |(share, node)| {
            Err(Failure::precondition(format!(
                "cannot take over system {name} alone: the files of its share {share} are on {node}; to restore both: \
                 acpctl recover node {node} --systems {name}"
            )))
        })
    }
}

/// Returns whether other nodes lack the files of a share. An admin who grants a read-only path provides it on its nodes,
/// unless it is a part of a compose project.
fn stays_on_node(state: &State, share: &Name) -> bool {
    let spec = |kind, name: &Name| state.find(kind, name.as_str()).map(|record| &record.spec);
    let tags =
        state.find(Kind::Share, share.as_str()).map(|record| Notes::of(&record.value).tags.0).unwrap_or_default();
    let is_of_project = tags.keys().any(|tag| tag.as_str() == PROJECT_FILES_TAG);
    match spec(Kind::Share, share) {
        Some(Spec::Share(share)) if share.path.is_some() => !share.read_only || is_of_project,
        Some(Spec::Share(share)) => matches!(spec(Kind::Pool, &share.pool), Some(Spec::Pool(pool)) if !pool.shared),
        _ => false,
    }
}

/// Refuses to undelete a system as a copy that writes to a share of its restored successor.
fn check_undeleted_copy(state: &State, Preview { before, after, .. }: &Preview) -> Result<(), Failure> {
    let Some((old, new)) =
        before.as_deref().zip(after.as_deref()).filter(|(old, new)| old.is_deleted() && !new.is_deleted())
    else {
        return Ok(());
    };
    let identity = |record: &Record| system(record).map(|spec| spec.identity(record.uid));
    let Some(successor) = state.objects(Kind::System).find(|other| identity(other) == identity(old)) else {
        return Ok(());
    };
    let has_it = |share: &Name| system(successor).is_some_and(|spec| spec.shares.0.contains_key(share));
    let mut shares = system(new).into_iter().flat_map(|spec| &spec.shares.0);
    shares.find(|(share, used)| used.is_writable() && has_it(share)).map_or(Ok(()), |(share, _used)| {
        let (name, successor) = (&new.name, &successor.name);
        Err(Failure::precondition(format!(
            "cannot undelete {name}: it was restored as {successor}, and both would write to share {share}; first: acpctl \
             system set {successor} --unset share.{share}"
        )))
    })
}
