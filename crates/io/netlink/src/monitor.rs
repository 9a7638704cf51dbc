//! Notifies about changes of links and addresses.

use std::io;

use futures_util::{FutureExt, StreamExt, stream::BoxStream};
use rtnetlink::{
    MulticastGroup,
    proto::sys::{AsyncSocket, SocketAddr, TokioSocket},
};

use crate::{message::RouteMessage, netlink::Driver};

/// Notifies when links or IPv4 addresses in the network namespace have changed, whoever has changed them. The
/// notification does not say what has changed, because the kernel drops notifications that come too fast. List the
/// links to find the change.
pub struct Monitor {
    notices: BoxStream<'static, ()>,
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Monitor")
    }
}

impl Monitor {
    /// Monitors the network namespace of the calling thread.
    pub fn open() -> io::Result<(Self, Driver)> {
        let (connection, handle, notices) =
            rtnetlink::proto::new_connection_with_socket::<RouteMessage, TokioSocket>(nix::libc::NETLINK_ROUTE)
                .map_err(io::Error::other)?;
        let groups = [MulticastGroup::Link, MulticastGroup::Ipv4Ifaddr];
        let mask = groups.into_iter().map(|group| 1 << (group as u32 - 1)).sum();
        connection.socket_ref().socket_ref().bind(&SocketAddr::new(0, mask))?;
        // The connection ends when its last handle is dropped, so keep a handle in the stream.
        let notices = notices.map(move |_notice| drop(handle.clone())).boxed();
        Ok((Self { notices }, Driver::new(connection)))
    }

    /// Waits for the next change, and combines all changes that are known by then. Returns `false` if the connection is
    /// closed. Cancel-safe.
    pub async fn changed(&mut self) -> bool {
        let first = self.notices.next().await;
        while let Some(Some(())) = self.notices.next().now_or_never() {}
        first.is_some()
    }
}
