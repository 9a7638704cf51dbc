//! Body of a request that may be answered before it has been received completely. In that case, the rest is read for a
//! while. If the connection were closed with unread data, the kernel would discard the answer, and browsers read it
//! only after they have sent everything.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use acp_io_daemon::Tasks;
use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, header},
};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{app::App, limits::HEARD_WITHIN};

/// A body whose rest is read when it is dropped.
#[derive(Debug)]
struct DrainingBody {
    /// `None` only while it is dropped.
    body: Option<Incoming>,
    /// Whether the client waits for permission to send the body. Then there is nothing to read.
    is_held_back: bool,
    tasks: Tasks,
    drain: CancellationToken,
}

/// Returns the body of a request that may be answered at any time.
pub(crate) fn body(app: &App, headers: &HeaderMap, body: Incoming) -> Body {
    let is_held_back = headers.contains_key(header::EXPECT);
    Body::new(DrainingBody { body: Some(body), is_held_back, tasks: app.tasks.clone(), drain: app.drain.clone() })
}

impl HttpBody for DrainingBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.is_held_back = false;
        self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(HttpBody::size_hint).unwrap_or_default()
    }
}

impl Drop for DrainingBody {
    fn drop(&mut self) {
        let is_over = self.is_held_back || self.is_end_stream();
        let Some(mut body) = self.body.take().filter(|_body| !is_over) else { return };
        let drain = self.drain.clone();
        self.tasks.spawn("rest of a request", async move {
            let rest = async {
                while let Some(Ok(_part)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
            };
            tokio::select! {
                () = drain.cancelled() => {}
                _late = timeout(HEARD_WITHIN, rest) => {}
            }
        });
    }
}
