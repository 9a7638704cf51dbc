//! The mark of a pool on a SAN or on RBD, with a helper that keeps the metadata in memory.

use std::{future::ready, sync::Arc};

use acp_base::Mutex;
use acp_io_daemon::{Context, Router};
use acp_storage::{
    block_store::{FORMAT_KEY, POOL_VOLUME},
    worker::Pool,
};
use acp_wire_api::{Empty, block_store as api};
use acp_wire_model::pool::PoolDriver;

use crate::rig::Rig;

/// Serves a pool without volumes. Returns the metadata of its own volume.
fn serve_helper(rig: &Rig) -> Arc<Mutex<api::Volume>> {
    let mut context = Context::for_test("block-store", &rig.context.paths.run, Vec::new());
    context.instance = Some(rig.pool.uid.simple());
    std::fs::create_dir_all(rig.outside("block-store")).expect("a directory for the socket");
    let (own, mut router) = (Arc::<Mutex<api::Volume>>::default(), Router::new());
    let mut routes = router.with(&own);
    routes.once::<api::List, _>(|own, _call| {
        let volumes = [(POOL_VOLUME.to_owned(), own.lock().clone())].into();
        ready(Ok(api::ListReply { identity: "lun".into(), volumes, ..api::ListReply::default() }))
    });
    routes.once::<api::SetMetadata, _>(|own, call| {
        own.lock().metadata.insert(call.request.key, call.request.new.unwrap_or_default());
        ready(Ok(Empty {}))
    });
    context.serve(router).expect("serves");
    own
}

#[tokio::test]
async fn a_pool_on_block_storage_is_marked_and_a_newer_one_is_refused() {
    let mut rig = Rig::start();
    let own = serve_helper(&rig);
    rig.restart(Pool { driver: PoolDriver::Rbd, shared: true, ..rig.pool.clone() }).await;
    rig.scan().await.expect("scans");
    assert_eq!(own.lock().metadata.insert(FORMAT_KEY.to_owned(), "4".to_owned()).as_deref(), Some("3"));
    // The first scan finds the new mark in its list, and the second one when it opens the pool.
    for _scan in 0..2 {
        let failure = rig.scan().await.expect_err("a newer version has used it");
        assert!(failure.message.starts_with("the pool has format 4, and this version"), "{failure}");
    }
    assert_eq!(Vec::from_iter(own.lock().metadata.clone().into_values()), ["4"]);
}
