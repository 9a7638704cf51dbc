//! Includes in the backups the read-only mounts of compose projects that an earlier release has tagged `no-backup`.
//!
//! **Invariant**: each share is changed once. Afterwards it has the tag `project-files`, and a tag `no-backup` stays.

use std::path::Path;

use acp_base::Failure;
use acp_core_cdb::{Record, Spec, State};
use acp_wire_model::{
    Kind,
    entry::Action,
    notes::{NOTES, Notes},
    repository::NO_BACKUP,
    stack::{PROJECT_FILES_TAG, STACK_TAG, is_in_project},
};
use serde_json::json;

use crate::{failover::order, upgrade::Upgrader};

/// Makes the entries that are due, while this node leads the log.
pub(crate) async fn round(leader: &Upgrader) -> Result<(), Failure> {
    let node = &leader.node;
    let due = node.database.look(due).await?;
    if due.is_empty() || !leader.leads().await {
        return Ok(());
    }
    for action in due {
        order(&node.specs.proposals, &node.database, (format!("cluster@{}", node.here()), String::new()), &action)
            .await?;
    }
    Ok(())
}

fn due(state: &State) -> Vec<Action> {
    let patch = json!({ NOTES: { "tags": { NO_BACKUP: null, PROJECT_FILES_TAG: "" } } });
    let shares = state.objects(Kind::Share).filter(|share| is_unmarked_mount(state, share));
    shares
        .map(|share| Action::Update {
            kind: Kind::Share,
            uid: share.uid,
            patch: patch.clone(),
            runtime: None,
            if_version: Some(share.version),
        })
        .collect()
}

fn is_unmarked_mount(state: &State, share: &Record) -> bool {
    let Spec::Share(spec) = &share.spec else { return false };
    let Some(path) = spec.path.as_deref().filter(|_| spec.read_only).map(Path::new) else { return false };
    let tags = Notes::of(&share.value).tags.0;
    let tag = |wanted: &str| tags.iter().find(|(name, _value)| name.as_str() == wanted).map(|(_name, value)| value);
    let stack = tag(STACK_TAG).filter(|_| tag(NO_BACKUP).is_some() && tag(PROJECT_FILES_TAG).is_none());
    let Some(Spec::Stack(stack)) = stack.and_then(|name| state.find(Kind::Stack, name)).map(|stack| &stack.spec) else {
        return false;
    };
    // The grant of a directory above the project also serves the mounts in it.
    let is_mounted_in_project = |system: &Record| {
        let Spec::System(system) = &system.spec else { return false };
        let mounts = system.shares.0.get(&share.name).map(|used| used.mounts()).unwrap_or_default();
        mounts.iter().flat_map(|mount| &mount.subpath).any(|below| is_in_project(path.join(below), &stack.directory))
    };
    is_in_project(path, &stack.directory)
        || (Path::new(&stack.directory).starts_with(path)
            && state.objects(Kind::System).any(|one| is_mounted_in_project(one)))
}

#[cfg(test)]
mod tests {
    use acp_base::{EpochId, Uid, WallTime};
    use acp_core_cdb::{Outcome, encode};
    use acp_wire_model::entry::Entry;

    use super::*;

    fn apply(state: &mut State, action: Action) {
        let (index, epoch) = (state.index() + 1, EpochId { number: 1, id: Uid::from_u128(9) });
        let entry = Entry {
            index,
            epoch,
            time: WallTime(index),
            actor: "root".into(),
            request: String::new(),
            action,
            ruling: None,
        };
        let outcome = state.apply(&encode(&entry));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    #[test]
    fn a_mount_of_a_project_loses_its_old_tag_once() {
        let (mut state, name) = (State::default(), |text: &str| text.parse().expect("a name"));
        apply(
            &mut state,
            Action::Genesis { cluster: Uid::from_u128(8), node: Uid::from_u128(1), node_name: name("n1") },
        );
        apply(&mut state, Action::FeatureLevel { level: 1 });
        let share = |path: &str| json!({ "path": path, "read_only": true, NOTES: { "tags": { "stack": "shop", NO_BACKUP: "" } } });
        let objects = [
            (Kind::Pool, "default", json!({})),
            (Kind::Stack, "shop", json!({ "directory": "/srv/shop" })),
            (Kind::Share, "shop-sql", share("/srv/shop/sql")),
            (Kind::Share, "shop-films", share("/srv/films")),
            (Kind::Share, "shop-srv", share("/srv")),
        ];
        for ((kind, called, spec), uid) in objects.into_iter().zip(10..) {
            apply(&mut state, Action::Create { kind, name: name(called), uid: Uid::from_u128(uid), spec });
        }
        let left_out = |state: &State| {
            let tagged = state.objects(Kind::Share).filter(|share| share.value[NOTES]["tags"][NO_BACKUP].is_string());
            Vec::from_iter(tagged.map(|share| share.name.to_string()))
        };
        due(&state).into_iter().for_each(|action| apply(&mut state, action));
        assert_eq!(left_out(&state), ["shop-films", "shop-srv"]);

        let patch = json!({ NOTES: { "tags": { NO_BACKUP: "" } } });
        apply(
            &mut state,
            Action::Update { kind: Kind::Share, uid: Uid::from_u128(12), patch, runtime: None, if_version: None },
        );
        assert!(due(&state).is_empty(), "a user has set it this time");
    }
}
