//! Fake hypervisor of another node. It accepts every system, and stores only the settings of its firmware.

use std::{future::Future, pin::Pin};

use acp_base::{Failure, Uid};
use acp_io_daemon::{Router, Sink};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    hypervisor::{
        CommitMigration, ReceiveSystem, ReceiveSystemReply, ReceiveSystemRequest, TransferFirmware, TransferPart,
    },
};
use acp_wire_model::Kind;
use tokio::io::AsyncReadExt as _;

use super::World;

/// Name of the node.
pub(crate) const NODE: &str = "there";

type Transfer = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) fn router(world: &World) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(world);
    routes.stream::<ReceiveSystem, _>(|w, call, sink| receive(w, call.request, sink));
    routes.upgrade::<TransferPart, _, _, _>(|w, _call| carry(w));
    routes.once::<TransferFirmware, _>(|world, call| {
        world.change(|state| state.received_firmware = call.request.firmware);
        std::future::ready(Ok(Empty {}))
    });
    routes.once::<CommitMigration, _>(|world, _call| async move {
        world.called::<CommitMigration>("").await.map(|()| Empty {})
    });
    router
}

/// Holds the call until the log has moved the system to this node, or everything that has arrived is lost.
async fn receive(
    world: World,
    request: ReceiveSystemRequest,
    sink: Sink<ReceiveSystem>,
) -> Result<ReceiveSystemReply, Failure> {
    world.called::<ReceiveSystem>("").await?;
    world.change(|state| state.received_additions.clone_from(&request.additions));
    let reply = ReceiveSystemReply { obstacles: Vec::new(), is_ready: request.disks.is_some() };
    if !reply.is_ready {
        return Ok(reply);
    }
    sink.send(reply.clone()).await?;
    let (mut changes, mut entries) = (world.changed.subscribe(), world.cluster.changes());
    while !is_here(&world, request.system) {
        if world.lock().has_lost {
            return Err(Failure::unavailable("its QEMU has ended"));
        }
        let changed = tokio::select! { changed = changes.changed() => changed, changed = entries.changed() => changed };
        changed.expect("the world exists as long as its fakes");
    }
    Ok(reply)
}

fn is_here(world: &World, system: Uid) -> bool {
    world.cluster.find(Kind::System, &system.to_string()).is_some_and(|object| object.spec["node"] == NODE)
}

async fn carry(world: World) -> Result<(Empty, impl FnOnce(UpgradedStream) -> Transfer), Failure> {
    world.called::<TransferPart>("").await?;
    let serve = move |mut stream: UpgradedStream| -> Transfer {
        Box::pin(async move {
            // The source may be gone.
            drop(stream.read_to_end(&mut Vec::new()).await);
        })
    };
    Ok((Empty {}, serve))
}
