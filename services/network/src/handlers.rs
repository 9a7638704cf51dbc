//! Handlers of the interface `acp.network`.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::Failure;
use acp_io_daemon::{Call, Router};
use acp_wire_api::network as api;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use crate::{
    error::OpenError,
    snapshot::{Snapshot, is_known},
};

/// Pause before a failed request for a tap is retried.
const PAUSE: Duration = Duration::from_millis(20);

/// Request for a tap.
#[derive(Debug)]
pub(crate) struct OpenTap {
    pub(crate) request: api::OpenTapRequest,
    pub(crate) answer: oneshot::Sender<Result<(api::OpenTapReply, Vec<OwnedFd>), OpenError>>,
}

/// Shared state of the handlers.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    commands: mpsc::Sender<OpenTap>,
    snapshots: watch::Receiver<Snapshot>,
}

/// Registers all methods of the interface.
pub(crate) fn routes(router: &mut Router, handlers: Handlers) {
    router.once_fds::<api::OpenTap, _, _>(move |call| handlers.clone().open_tap(call));
}

impl Handlers {
    pub(crate) const fn new(commands: mpsc::Sender<OpenTap>, snapshots: watch::Receiver<Snapshot>) -> Self {
        Self { commands, snapshots }
    }

    async fn open_tap(mut self, call: Call<api::OpenTap>) -> Result<(api::OpenTapReply, Vec<OwnedFd>), Failure> {
        let deadline = call.context.deadline;
        is_known(&mut self.snapshots, deadline).await?;
        if call.request.checks_address && call.request.process.is_some() {
            // A container has no tap, so a temporary one sends the probe. It fails if the link of an earlier run still exists.
            if let Ok((reply, queues)) = self.ask(api::OpenTapRequest { process: None, ..call.request.clone() }).await?
            {
                crate::address_probe::check(&reply, &queues).await?;
            }
        }
        let begun = Instant::now();
        loop {
            match self.ask(call.request.clone()).await? {
                Ok((reply, queues)) => {
                    if call.request.checks_address {
                        crate::address_probe::check(&reply, &queues).await?;
                    }
                    return Ok((reply, queues));
                }
                Err(error)
                    if error.passes_within().is_some_and(|limit| Instant::now() < deadline.min(begun + limit)) =>
                {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn ask(
        &self,
        request: api::OpenTapRequest,
    ) -> Result<Result<(api::OpenTapReply, Vec<OwnedFd>), OpenError>, Failure> {
        let ending = || Failure::unavailable("the network service is stopping");
        let (answer, answered) = oneshot::channel();
        self.commands.send(OpenTap { request, answer }).await.map_err(|_unsent| ending())?;
        answered.await.map_err(|_dropped| ending())
    }
}
