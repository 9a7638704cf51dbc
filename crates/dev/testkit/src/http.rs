//! A minimal HTTP client for pages of guests and for the API of a node.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

/// Time limit for a connection. An emulated guest needs milliseconds on an idle machine; this is for busy ones.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for a reply. It is longer than the default of ACP's API.
const REPLY_LIMIT: Duration = Duration::from_secs(40);
/// Maximum size of a page. ACP's pages are smaller.
const PAGE_BYTES_MAX: u64 = 64 << 10;

/// Returns the body of `http://HOST/`, if the status is 200.
pub fn get(host: IpAddr) -> Result<String> {
    fetch(SocketAddr::new(host, 80), "/", "")
}

/// Returns the body of a page, if the status is 200. `header` is empty or a complete header line.
pub fn fetch(address: SocketAddr, path: &str, header: &str) -> Result<String> {
    match ask(address, "GET", path, header, "")? {
        (200, body) => Ok(body),
        (status, _) => bail!("{address} answered with status {status}"),
    }
}

/// Sends a request, and returns status and body of the reply. `header` is empty or contains complete header lines.
pub fn ask(address: SocketAddr, method: &str, path: &str, header: &str, body: &str) -> Result<(u16, String)> {
    ask_bytes(address, method, path, header, body.as_bytes())
}

/// Does the same with a body that is no text.
pub fn ask_bytes(address: SocketAddr, method: &str, path: &str, header: &str, body: &[u8]) -> Result<(u16, String)> {
    let mut stream =
        TcpStream::connect_timeout(&address, CONNECT_LIMIT).with_context(|| format!("cannot connect to {address}"))?;
    stream.set_read_timeout(Some(REPLY_LIMIT))?;
    let length = body.len();
    write!(stream, "{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n{header}\r\n")?;
    stream.write_all(body)?;
    let mut answer = String::new();
    stream.take(PAGE_BYTES_MAX).read_to_string(&mut answer).with_context(|| format!("{address} did not answer"))?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer is no HTTP")?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).context("the answer has no status")?;
    Ok((status, body.to_owned()))
}
