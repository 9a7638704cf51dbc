//! Downloads with `curl`. The configuration is passed through standard input, so that no URL appears in the process list.
//!
//! **Invariant**: the name of each server is resolved once, here, and `curl` connects only to addresses that passed the check. `curl`
//! therefore follows no redirects by itself: each redirect is a new download.

use std::{
    fs::File,
    net::IpAddr,
    os::{fd::OwnedFd, unix::fs::FileExt},
    time::Duration,
};

use acp_core_storage::{Source, is_outside};
use acp_io_command::{Command, Process};
use nix::ifaddrs::getifaddrs;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::{net::lookup_host, time::timeout};

use crate::worker::{WorkerConfig, WorkerError};

const PROGRAM: &str = "curl";

/// Exit status of `curl` for a redirect, because the maximum number of redirects is 0.
const REDIRECTED: i32 = 47;

/// Host name under which `curl` knows the allowed addresses. Names below `invalid` cannot be registered.
const SERVER: &str = "server.invalid";

/// Maximum size of the response headers that are searched for the length of the file.
const HEADERS_BYTES_MAX: usize = 64 << 10;

/// A running download.
#[derive(Debug)]
pub(crate) struct Download(Process);

/// Headers of the responses received so far.
#[derive(Debug)]
pub(crate) struct Headers(File);

impl Download {
    /// Starts to download a file. The server may answer with a redirect. `allow_local` also allows addresses of this node.
    pub(crate) async fn start(
        source: &Source,
        allow_local: bool,
        config: &WorkerConfig,
    ) -> Result<(Self, Headers), WorkerError> {
        let addresses = addresses(source, allow_local, config).await?;
        let made = memfd_create("headers", MemfdFlags::CLOEXEC);
        let headers = File::from(made.map_err(WorkerError::errno("make a file in memory"))?);
        let copy = headers.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?;
        let mut command = Command::new(PROGRAM).time_limit(config.download_limit());
        let number = command.inherit(copy.into());
        // `-q` must be the first option. It makes `curl` ignore the user's configuration file.
        let command = command.args(["-q", "-K", "-"]).stdin(options(source, &addresses, config, number));
        let process = command.start().map_err(|source| WorkerError::Tool { doing: "starting the download", source })?;
        Ok((Self(process), Headers(headers)))
    }

    /// Returns the descriptor of the content, which has to be read on a blocking thread, and the rest of the download.
    pub(crate) fn into_parts(mut self) -> Result<(OwnedFd, Self), WorkerError> {
        let taken = self.0.take_stdout().map_err(WorkerError::io("read the download"))?;
        let content = taken.ok_or_else(|| WorkerError::Defect("the download has no output".into()))?;
        Ok((content, self))
    }

    /// Waits for the end of the download. Returns the new source if the server has answered with a redirect.
    pub(crate) async fn finish(self, source: &Source) -> Result<Option<Source>, WorkerError> {
        let ended = self.0.finish().await;
        let output = ended.map_err(|source| WorkerError::Tool { doing: "the download", source })?;
        if output.status.success() {
            return Ok(None);
        }
        if output.status.code() == Some(REDIRECTED) {
            let next = source.redirected(output.stderr.lines().last().unwrap_or_default());
            let unusable =
                |error| WorkerError::Download(format!("{source} redirects to a URL that is not supported: {error}"));
            return next.map(Some).map_err(unusable);
        }
        let said = output.stderr.strip_prefix("curl: ").unwrap_or(&output.stderr).replace(SERVER, source.host());
        // A retry does not help with these status codes.
        if let Some(answer) =
            said.strip_prefix(REFUSED).filter(|answer| ["400", "401", "403", "404", "410"].contains(answer))
        {
            return Err(WorkerError::Invalid(format!("the server answered {source} with {answer}: check the URL")));
        }
        Err(WorkerError::Download(if said.is_empty() { output.status.to_string() } else { said }))
    }
}

/// Beginning of `curl`'s message about an HTTP error.
const REFUSED: &str = "(22) The requested URL returned error: ";

/// Returns the addresses of a source's server to which a download may connect.
pub(crate) async fn addresses(
    source: &Source,
    allow_local: bool,
    config: &WorkerConfig,
) -> Result<Vec<IpAddr>, WorkerError> {
    resolve(source.host(), source.port(), allow_local, Duration::from_secs(config.connect_limit_s)).await
}

/// Returns the addresses of a host to which a download may connect.
pub(super) async fn resolve(
    host: &str,
    port: u16,
    allow_local: bool,
    limit: Duration,
) -> Result<Vec<IpAddr>, WorkerError> {
    let unknown = |reason: String| WorkerError::Download(format!("cannot resolve {host}: {reason}"));
    let found = timeout(limit, lookup_host((host, port))).await;
    let found = found.map_err(|_elapsed| unknown(format!("no answer within {} s", limit.as_secs())))?;
    let mut addresses: Vec<IpAddr> =
        found.map_err(|error| unknown(error.to_string()))?.map(|found| found.ip()).collect();
    let Some(first) = addresses.first().copied() else { return Err(unknown("it has none".to_owned())) };
    if !allow_local {
        let own = own_addresses()?;
        addresses.retain(|address| is_outside(*address, &own));
    }
    if addresses.is_empty() { Err(WorkerError::Local { host: host.to_owned(), address: first }) } else { Ok(addresses) }
}

fn own_addresses() -> Result<Vec<IpAddr>, WorkerError> {
    let entries = getifaddrs().map_err(|errno| WorkerError::io("read this node's addresses")(errno.into()))?;
    let address = |address: nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    };
    Ok(entries.filter_map(|entry| address(entry.address?)).collect())
}

/// Writes the configuration for `curl`. It requests the file without content encoding, and decodes the answer of servers that encode it
/// anyway.
fn options(source: &Source, addresses: &[IpAddr], config: &WorkerConfig, headers: i32) -> String {
    let addresses: Vec<_> = addresses
        .iter()
        .map(|address| match address {
            IpAddr::V4(v4) => v4.to_string(),
            IpAddr::V6(v6) => format!("[{v6}]"),
        })
        .collect();
    format!(
        "{url}proto = \"=http,https\"\nconnect-to = \"::{SERVER}:{port}\"\nresolve = \"{SERVER}:{port}:{addresses}\"\n\
         location\nmax-redirs = 0\nwrite-out = \"%{{stderr}}%{{redirect_url}}\"\n\
         compressed\nheader = \"Accept-Encoding: identity\"\n\
         connect-timeout = {connect}\nspeed-limit = 1\nspeed-time = {stall}\nmax-filesize = {bytes}\n\
         fail\nsilent\nshow-error\ngloboff\ndump-header = \"/proc/self/fd/{headers}\"\noutput = \"-\"\n",
        url = source.to_curl_config(),
        port = source.port(),
        addresses = addresses.join(","),
        connect = config.connect_limit_s,
        stall = config.stall_limit_s,
        bytes = config.image_bytes_max,
    )
}

impl Headers {
    /// Returns the length of the file according to the server. Reads only from memory.
    pub(crate) fn length(&self) -> Option<u64> {
        let mut bytes = vec![0; HEADERS_BYTES_MAX];
        let count = self.0.read_at(&mut bytes, 0).ok()?;
        content_length(&String::from_utf8_lossy(&bytes[..count]))
    }
}

/// Returns the content length in the last of several responses, or `None` if the content is encoded.
fn content_length(headers: &str) -> Option<u64> {
    let (mut length, mut is_encoded) = (None, false);
    for line in headers.lines() {
        if line.starts_with("HTTP/") {
            (length, is_encoded) = (None, false);
        }
        let Some((name, value)) = line.split_once(':') else { continue };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().ok();
        }
        is_encoded |= name.eq_ignore_ascii_case("content-encoding") && !value.trim().eq_ignore_ascii_case("identity");
    }
    length.filter(|_| !is_encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_length_is_taken_from_the_last_response() {
        let redirect = "HTTP/1.1 302 Found\r\nContent-Length: 5\r\n\r\n";
        assert_eq!(content_length(redirect), Some(5));
        assert_eq!(content_length(&format!("{redirect}HTTP/2 200\r\ncontent-length: 77\r\n\r\n")), Some(77));
        assert_eq!(content_length(&format!("{redirect}HTTP/1.1 200 OK\r\n\r\n")), None);
        assert_eq!(content_length("HTTP/1.1 200 OK\r\nContent-Length: -3\r\n"), None);
        assert_eq!(content_length("HTTP/1.1 200 OK\r\nContent-Length: 3\r\nContent-Encoding: gzip\r\n"), None);
    }

    #[test]
    fn credentials_stay_out_of_the_arguments() {
        let source = Source::parse("https://me:secret@host/x").expect("a URL");
        let addresses = ["192.0.2.1".parse().expect("an address"), "2001:db8::1".parse().expect("an address")];
        let text = options(&source, &addresses, &WorkerConfig::default(), 7);
        assert!(text.starts_with("url = \"https://me:secret@host/x\"\n"), "{text}");
        assert!(text.contains("\nproto = \"=http,https\"\n"), "{text}");
        assert!(text.contains("\nresolve = \"server.invalid:443:192.0.2.1,[2001:db8::1]\"\n"), "{text}");
    }
}
