//! The plugin's side of Terraform's handshake, and unary gRPC calls on the one connection that follows.
//!
//! Terraform passes its certificate in the environment. The plugin prints one line with its socket and its own
//! certificate. Each side accepts only the other's certificate.

use std::{error::Error, io::Write as _, path::Path, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited, combinators::UnsyncBoxBody};
use hyper::{
    HeaderMap, Request, Response,
    body::Incoming,
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::time::timeout;

use crate::{provider::Provider, tls};

/// Maximum time until Terraform connects. It gives up on a plugin after the same time.
const CONNECT_MAX: Duration = Duration::from_secs(60);

/// Maximum number of calls at the same time. Terraform makes 10 by default, and further ones wait.
const CALLS_MAX: u32 = 64;

/// Maximum size of a request, which contains up to three copies of a spec.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Length of the prefix of a gRPC message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const OK: u16 = 0;
const INVALID_ARGUMENT: u16 = 3;
/// Status for optional calls, such as the streams of the plugin system. Terraform continues without them.
const UNIMPLEMENTED: u16 = 12;

type Body = UnsyncBoxBody<Bytes, !>;

/// Serves Terraform until it closes the connection.
pub(crate) async fn serve(provider: Provider) -> Result<(), Box<dyn Error>> {
    let client = std::env::var("PLUGIN_CLIENT_CERT");
    let client = client.or(Err("this is a plugin: Terraform or OpenTofu starts it, with TLS between them enabled"))?;
    let (acceptor, certificate) = tls::acceptor(&client)?;
    // Ctrl-C also reaches this process. Terraform needs the results of running calls for its state.
    let _ignored = acp_io_platform::Signals::interrupt()?;
    let directory = tempfile::tempdir()?;
    let (listener, address) = listen(directory.path())?;
    writeln!(std::io::stdout(), "1|6|{address}|grpc|{}", STANDARD_NO_PAD.encode(certificate))?;
    let accept = async { acceptor.accept(listener.accept().await?.0).await };
    let stream = timeout(CONNECT_MAX, accept).await.or(Err("Terraform has not connected"))??;
    drop(directory);
    let provider = Arc::new(provider);
    let service = service_fn(move |request| respond(Arc::clone(&provider), request));
    let mut server = http2::Builder::new(TokioExecutor::new());
    // Terraform closes the connection without a goodbye, which is no error here.
    drop(server.max_concurrent_streams(CALLS_MAX).serve_connection(TokioIo::new(stream), service).await);
    Ok(())
}

/// Returns a listener, and its network and address as the handshake has them.
#[cfg(unix)]
fn listen(directory: &Path) -> std::io::Result<(tokio::net::UnixListener, String)> {
    let socket = directory.join("acp.sock");
    Ok((tokio::net::UnixListener::bind(&socket)?, format!("unix|{}", socket.display())))
}

#[cfg(windows)]
fn listen(_directory: &Path) -> std::io::Result<(tokio::net::TcpListener, String)> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let address = format!("tcp|{}", listener.local_addr()?);
    listener.set_nonblocking(true)?;
    Ok((tokio::net::TcpListener::from_std(listener)?, address))
}

async fn respond(provider: Arc<Provider>, request: Request<Incoming>) -> Result<Response<Body>, !> {
    let (head, body) = request.into_parts();
    let mut response = match call(&provider, head.uri.path(), body).await {
        Ok(message) => {
            let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
            let trailers = std::future::ready(Some(Ok(HeaderMap::from_iter([(STATUS, OK.into())]))));
            Response::new(Full::from([&[0][..], &length, &message].concat()).with_trailers(trailers).boxed_unsync())
        }
        Err(status) => {
            let mut response = Response::new(Full::default().boxed_unsync());
            response.headers_mut().insert(STATUS, status.into());
            response
        }
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

/// Returns the reply to a call, or its gRPC status.
async fn call(provider: &Provider, path: &str, body: Incoming) -> Result<Vec<u8>, u16> {
    if path == "/plugin.GRPCController/Shutdown" {
        return Ok(Vec::new());
    }
    let method = path.strip_prefix("/tfplugin6.Provider/").ok_or(UNIMPLEMENTED)?;
    let request = Limited::new(body, REQUEST_BYTES_MAX).collect().await.or(Err(INVALID_ARGUMENT))?.to_bytes();
    let message = request.get(PREFIX_BYTES..).ok_or(INVALID_ARGUMENT)?;
    provider.call(method, message).await.or(Err(INVALID_ARGUMENT))?.ok_or(UNIMPLEMENTED)
}
