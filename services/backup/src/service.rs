//! Follows the declared repositories, and runs a monitor for each of them.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Uid;
use acp_io_rpc::{Change, Mirror};
use acp_wire_model::{Kind, repository::RepositorySpec};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    api::{Api, Repositories},
    monitor,
    repository::Repository,
};

/// Runs until the daemon shuts down.
pub(crate) async fn run(api: Api, known: watch::Sender<Repositories>) {
    let mut declared = Mirror::new(api.client().clone(), vec![Kind::Repository]).on_node();
    let mut running: BTreeMap<Uid, (Arc<Repository>, CancellationToken)> = BTreeMap::new();
    loop {
        match declared.next().await {
            Change::Put(object) => {
                let Some(repository) = declared.declared::<RepositorySpec>(object.uid) else { continue };
                let is_same = running.get(&object.uid).is_some_and(|(old, _)| old.version == repository.version);
                if !is_same {
                    let shared = running.get(&object.uid).map(|(old, _)| Arc::clone(&old.shared)).unwrap_or_default();
                    let repository = Arc::new(Repository::new(&api.context, repository, shared));
                    let ended = CancellationToken::new();
                    let before = running.insert(object.uid, (Arc::clone(&repository), ended.clone()));
                    let renamed = before.map(|(old, ended)| {
                        ended.cancel();
                        old
                    });
                    let renamed = renamed
                        .filter(|old| old.name != repository.name || old.spec.location != repository.spec.location);
                    api.context.spawn("repository", monitor::run(api.clone(), repository, renamed, ended));
                }
            }
            Change::Ended(object) | Change::Missing(object) => {
                if let Some((repository, ended)) = running.remove(&object.uid) {
                    ended.cancel();
                    api.context.spawn("deleted repository", monitor::clear(api.clone(), repository));
                }
            }
            Change::Whole => {}
        }
        if declared.is_whole() {
            let all = running.iter().map(|(uid, (repository, _))| (*uid, Arc::clone(repository)));
            known.send_replace(Some(Arc::new(all.collect())));
        }
    }
}
