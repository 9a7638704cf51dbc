//! Additions to the shared fakes: the reports of the daemon, and workers inside the test's process.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::{ByteSize, Mutex, Uid};
use acp_dev_fakes::FrameworkStandIn;
use acp_storage::worker::{self, Pool, WorkerConfig};
use acp_wire_model::{Kind, object::Facet};

use crate::{daemon::Node, rig::worker_context};

/// Status slots of a kind, by name.
pub(crate) type Statuses = BTreeMap<String, serde_json::Value>;

impl Node {
    /// Returns the statuses of a kind that the daemon has published and not withdrawn. Deleted objects go by their IDs.
    pub(crate) fn statuses(&self, kind: Kind) -> Statuses {
        let reports = self.cluster.reports().into_values().filter(|it| (it.kind, it.facet) == (kind, Facet::Status));
        let name = |uid: String| self.cluster.find(kind, &uid).map_or(uid, |object| object.name);
        reports.map(|report| (name(report.uid.to_string()), report.data.unwrap_or_default())).collect()
    }
}

/// Framework that runs the workers of pools in the test's process.
pub(crate) struct Framework {
    run: PathBuf,
    units: FrameworkStandIn,
    /// Number of times that each worker was started, by the uid of its pool.
    spawned: Arc<Mutex<BTreeMap<String, u32>>>,
}

impl Framework {
    pub(crate) fn start(run: &Path) -> Self {
        let (directory, spawned) = (run.to_owned(), Arc::<Mutex<BTreeMap<String, u32>>>::default());
        let count = Arc::clone(&spawned);
        let units = FrameworkStandIn::start(run, move |request| {
            let pool: Pool = serde_json::from_str(request.environment.get(Pool::VARIABLE)?).expect("a pool");
            let context = worker_context(&directory, &request.instance);
            let pool = Pool { reserve_bytes: ByteSize(0), ..pool };
            worker::serve(WorkerConfig::default(), pool, &context).expect("serves");
            *count.lock().entry(request.instance.clone()).or_default() += 1;
            Some(context)
        });
        let state = run.join("state/storage-worker");
        units.intercept(move |call| {
            if let Some(pool) = call.strip_prefix("EraseUnit storage-worker@") {
                let pool: Uid = pool.parse().expect("an id");
                drop(std::fs::remove_file(state.join(format!("prepared-{pool}"))));
            }
            std::future::ready(Ok(()))
        });
        Self { run: run.to_owned(), units, spawned }
    }

    /// Makes the current worker of a pool hang: it accepts calls but never answers. The next one works again.
    pub(crate) fn hang(&self, pool: Uid) {
        let worker = self.units.daemon(&format!("storage-worker@{}", pool.simple())).expect("it runs");
        worker.drain.cancel();
        let socket = self.run.join("storage-worker").join(format!("{}.sock", pool.simple()));
        std::fs::remove_file(&socket).expect("there was one");
        let listener = std::os::unix::net::UnixListener::bind(&socket).expect("bound");
        // Connections stay in the queue of a socket that is never accepted from.
        std::mem::forget(listener);
    }

    pub(crate) fn spawned(&self, pool: Uid) -> u32 {
        self.spawned.lock().get(&pool.simple()).copied().unwrap_or(0)
    }
}
