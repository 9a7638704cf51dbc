//! Accepts, limits and encrypts the connections of browsers.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use acp_io_daemon::{Fatal, accept};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use crate::{
    app::App,
    limits::{HEAD_TIMEOUT, UNREAD_MS_MAX},
    routes,
};

/// Listens for connections until the daemon is drained. Returns the address.
///
/// # Errors
///
/// If the address cannot be used.
pub(crate) async fn start(address: SocketAddr, app: &Arc<App>) -> Result<SocketAddr, Fatal> {
    let cannot = |error: io::Error| Fatal::temporary(format!("cannot listen on {address}: {error}"));
    let listener = listen(address).await.map_err(cannot)?;
    let bound = listener.local_addr().map_err(cannot)?;
    app.tasks.spawn("accept HTTPS", accept_all(listener, Arc::clone(app)));
    Ok(bound)
}

/// Listens on an address. On a host without IPv6, `[::]` stands for all IPv4 addresses.
async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(_no_ipv6) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        listener => listener,
    }
}

async fn accept_all(listener: TcpListener, app: Arc<App>) {
    let welcome = |(stream, peer): (TcpStream, SocketAddr)| {
        let acceptor = TlsAcceptor::from(Arc::clone(&app.certificate.lock().server));
        let talk = serve_connection(with_send_timeout(stream), peer.ip(), acceptor, Arc::clone(&app));
        if let Some(talk) = app.strangers.admit(peer.ip(), talk) {
            app.tasks.spawn("HTTPS connection", async move { talk.await.unwrap_or_default() });
        }
    };
    accept(&app.drain, || listener.accept(), welcome).await;
}

/// Lets the kernel close a connection if the other side acknowledges no data. Otherwise clients could block connections
/// by requesting pages without reading them.
fn with_send_timeout(stream: TcpStream) -> TcpStream {
    if let Err(error) = acp_io_rpc::remote::tune(&stream, UNREAD_MS_MAX) {
        tracing::debug!(%error, "cannot set the timeout of a connection");
    }
    stream
}

async fn serve_connection(stream: TcpStream, peer: IpAddr, acceptor: TlsAcceptor, app: Arc<App>) {
    let drain = app.drain.clone();
    let stream = match timeout(HEAD_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        // Browsers that do not trust the certificate yet close the connection here.
        Ok(Err(error)) => return tracing::debug!(%error, "TLS handshake failed"),
        Err(_late) => return,
    };
    let service = service_fn(move |request| routes::serve(Arc::clone(&app), peer, request));
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let mut serving = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service).with_upgrades());
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = drain.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection was interrupted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_have_a_send_timeout() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let _silent = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        let stream = with_send_timeout(listener.accept().await.expect("connected").0);
        let set = rustix::net::sockopt::tcp_user_timeout(&stream).expect("a socket");
        assert_eq!(set, UNREAD_MS_MAX, "the kernel gives up by itself then");
    }
}
