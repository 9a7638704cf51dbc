//! A minimal HTTP/1.1 client that repeats one request on an open connection.

use std::{net::SocketAddr, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
};

/// Maximum size of an answer.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// Address of a server.
#[derive(Clone, Debug)]
pub(crate) enum ServerAddress {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// A request to a server.
#[derive(Clone, Debug)]
pub(crate) struct HttpRequest {
    place: ServerAddress,
    request: Vec<u8>,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

impl HttpRequest {
    /// Creates a GET request for `path`, with additional header lines that end in CR LF.
    pub(crate) fn get(place: ServerAddress, path: &str, headers: &str) -> Self {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").into_bytes();
        Self { place, request }
    }

    /// Creates a POST request with JSON.
    pub(crate) fn post(place: ServerAddress, path: &str, body: &str) -> Self {
        let length = body.len();
        let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n");
        Self { place, request: format!("{head}Content-Length: {length}\r\n\r\n{body}").into_bytes() }
    }

    pub(crate) async fn connect(&self) -> Result<HttpConnection> {
        let stream: Box<dyn Stream> = match &self.place {
            ServerAddress::Tcp(address) => {
                let stream = TcpStream::connect(address).await.with_context(|| format!("no way to {address}"))?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
            ServerAddress::Unix(path) => Box::new(UnixStream::connect(path).await.context("no way to the socket")?),
        };
        Ok(HttpConnection { stream, request: self.request.clone(), buffer: Vec::new() })
    }

    /// Sends the request once, on a new connection.
    pub(crate) async fn ask(&self) -> Result<String> {
        let mut asking = self.connect().await?;
        asking.ask().await?;
        Ok(String::from_utf8_lossy(&asking.buffer).into_owned())
    }
}

/// An open connection for a repeated request.
pub(crate) struct HttpConnection {
    stream: Box<dyn Stream>,
    request: Vec<u8>,
    /// The last answer
    buffer: Vec<u8>,
}

impl HttpConnection {
    /// Sends the request and reads the whole answer, whose status must be 200.
    pub(crate) async fn ask(&mut self) -> Result<()> {
        self.stream.write_all(&self.request).await?;
        self.buffer.clear();
        while !is_whole(&self.buffer)? {
            ensure!(self.buffer.len() < ANSWER_BYTES_MAX, "the answer does not end");
            ensure!(self.stream.read_buf(&mut self.buffer).await? > 0, "the connection ended within an answer");
        }
        Ok(())
    }
}

/// Returns whether the answer is complete.
fn is_whole(answer: &[u8]) -> Result<bool> {
    let Some(end) = answer.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(false) };
    let head = std::str::from_utf8(&answer[..end]).context("the header is not UTF-8")?;
    ensure!(head.starts_with("HTTP/1.1 200 "), "the answer is {}", String::from_utf8_lossy(answer));
    let body = &answer[end + 4..];
    let field = |name: &str| {
        let mut lines = head.lines().filter_map(|line| line.split_once(':'));
        lines.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    };
    match field("Content-Length") {
        Some(length) => Ok(body.len() >= length.parse()?),
        None => Ok(body.ends_with(b"0\r\n\r\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_determines_the_end_of_an_answer() {
        let whole = |text: &str| is_whole(text.as_bytes()).expect("a 200");
        assert!(!whole("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n"));
        assert!(!whole("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{"));
        assert!(whole("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}"));
        assert!(!whole("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n"));
        assert!(whole("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"));
        assert!(is_whole(b"HTTP/1.1 401 Unauthorized\r\n\r\n").is_err());
    }
}
