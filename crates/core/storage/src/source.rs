//! URLs and registry names from which images are downloaded.

use std::{fmt, net::IpAddr};

use acp_wire_model::registry::RegistrySpec;

/// Maximum length of a URL.
pub const URL_BYTES_MAX: usize = 4096;

/// Default registry for container images, and its namespace for images whose name has only one part.
const REGISTRY: &str = "docker.io";
const REGISTRY_OFFICIAL: &str = "library";

/// URL scheme of images in registries.
const DOCKER: &str = "docker";

/// URL of an image, or the name of a container image in a registry, like `docker://docker.io/library/nginx:1.27`. It may contain
/// credentials. `Display` and `Debug` omit them, and also the query.
#[derive(Clone, PartialEq, Eq)]
pub struct Source {
    url: String,
    is_tls: bool,
    host: String,
    port: u16,
}

/// Reason why a source is rejected. The caller has to correct it; nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The scheme is missing or not supported.
    #[error(
        "an image is fetched from a URL that begins with http:// or https://, a container's also from a registry, with docker://"
    )]
    Scheme,
    /// The name of an image in a registry contains a user.
    #[error("the name of an image in a registry has no user in it: to log in, see acpctl registry --help")]
    Login,
    /// The host is missing.
    #[error("the URL names no host")]
    NoHost,
    /// The port is not a number.
    #[error("the URL's port is no number from 1 to 65535")]
    Port,
    /// Longer than [`URL_BYTES_MAX`].
    #[error("a URL has at most {URL_BYTES_MAX} bytes")]
    TooLong,
    /// The URL contains white space or a control character.
    #[error("a URL holds neither white space nor control characters; write them as %20 and the like")]
    Character,
}

impl Source {
    /// Parses a URL.
    pub fn parse(url: &str) -> Result<Self, SourceError> {
        if url.len() > URL_BYTES_MAX {
            return Err(SourceError::TooLong);
        }
        if url.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return Err(SourceError::Character);
        }
        let url = &in_full(url);
        let Parts { scheme, host, credentials, .. } = Parts::of(url).ok_or(SourceError::Scheme)?;
        if scheme == DOCKER && credentials.is_some() {
            return Err(SourceError::Login);
        }
        let (host, port) = match host.strip_prefix('[').map(|v6| v6.split_once(']')) {
            Some(v6) => v6.ok_or(SourceError::NoHost)?,
            None => host.split_at(host.find(':').unwrap_or(host.len())),
        };
        if host.is_empty() {
            return Err(SourceError::NoHost);
        }
        let is_tls = scheme.eq_ignore_ascii_case("https") || scheme == DOCKER;
        let port = match port.strip_prefix(':').unwrap_or(port) {
            "" => {
                if is_tls {
                    443
                } else {
                    80
                }
            }
            digits => digits.parse().ok().filter(|port| *port > 0).ok_or(SourceError::Port)?,
        };
        Ok(Self { url: url.to_owned(), is_tls, host: host.to_owned(), port })
    }

    /// Returns the source to which a server redirects the request. The credentials are passed on only to the same server.
    pub fn redirected(&self, url: &str) -> Result<Self, SourceError> {
        let next = Self::parse(url)?;
        if next.is_in_registry() {
            return Err(SourceError::Scheme);
        }
        let (scheme, rest) = url.split_once("://").ok_or(SourceError::Scheme)?;
        let is_same = (self.is_tls, &self.host, self.port) == (next.is_tls, &next.host, next.port);
        match self.credentials().filter(|_| is_same && next.credentials().is_none()) {
            Some(credentials) => Self::parse(&format!("{scheme}://{credentials}@{rest}")),
            None => Ok(next),
        }
    }

    /// Returns whether the source is a container image in a registry.
    pub fn is_in_registry(&self) -> bool {
        self.url.starts_with("docker://")
    }

    /// Returns whether the registry of this image must use TLS with a trusted certificate. Without `insecure`, only one
    /// at a loopback address that gets no password is exempt. A name never is, because others may decide where it leads.
    pub fn needs_verified_tls(&self, registry: Option<&RegistrySpec>) -> bool {
        let is_loopback = self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        match registry {
            Some(registry) if registry.insecure => false,
            Some(registry) if registry.password.is_some() || registry.ca.is_some() => true,
            Some(_) | None => !is_loopback,
        }
    }

    fn credentials(&self) -> Option<&str> {
        Parts::of(&self.url)?.credentials
    }

    /// Returns the server's name or address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the server's port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns whether the connection to the server is protected by TLS.
    pub const fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Returns the URL as given, including credentials.
    pub fn secret(&self) -> &str {
        &self.url
    }

    /// Returns the file name at the end of the path, or an empty text if the path ends with a slash.
    pub fn file(&self) -> &str {
        Parts::of(&self.url).and_then(|parts| parts.path.rsplit('/').next()).unwrap_or_default()
    }

    /// Returns the source of another file in the same folder.
    pub fn beside(&self, file: &str) -> Result<Self, SourceError> {
        let path = self.url.find(['?', '#']).unwrap_or(self.url.len());
        let folder = self.url[..path].strip_suffix(self.file()).unwrap_or_default();
        Self::parse(&format!("{folder}{file}"))
    }

    /// Formats the URL as a line of a curl configuration file, quoted.
    pub fn to_curl_config(&self) -> String {
        let quoted = self.url.replace('\\', "\\\\").replace('"', "\\\"");
        format!("url = \"{quoted}\"\n")
    }
}

/// Adds the default registry to the name of a container image. The first part of a name is a registry if it looks like a host.
fn in_full(url: &str) -> String {
    let Some(name) = url.strip_prefix("docker://") else { return url.to_owned() };
    match name.split_once('/') {
        Some((first, _)) if first.contains(['.', ':', '@']) || first == "localhost" || first.is_empty() => {
            url.to_owned()
        }
        Some(_) => format!("docker://{REGISTRY}/{name}"),
        None if name.is_empty() => url.to_owned(),
        None => format!("docker://{REGISTRY}/{REGISTRY_OFFICIAL}/{name}"),
    }
}

/// Parts of a URL.
struct Parts<'a> {
    scheme: &'a str,
    credentials: Option<&'a str>,
    /// Host with port.
    host: &'a str,
    path: &'a str,
}

impl<'a> Parts<'a> {
    fn of(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        if scheme != DOCKER && !["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
            return None;
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#', '\\']).unwrap_or(rest.len()));
        let (credentials, host) =
            authority.rsplit_once('@').map_or((None, authority), |(credentials, host)| (Some(credentials), host));
        Some(Self { scheme, credentials, host, path: &path[..path.find(['?', '#']).unwrap_or(path.len())] })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Parts { scheme, host, path, .. }) = Parts::of(&self.url) else { return Ok(()) };
        write!(f, "{scheme}://{host}{path}")
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Source({self})")
    }
}

/// Returns whether an address belongs to another host, given the addresses of this one. Link-local addresses are rejected too, because
/// clouds serve the credentials of a host there.
pub fn is_outside(address: IpAddr, own: &[IpAddr]) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !(is_link_local || address.is_loopback() || address.is_unspecified() || own.contains(&address))
}

/// Returns whether an address is on the internet, and so in no network of a site.
pub fn is_public(address: IpAddr) -> bool {
    is_outside(address, &[])
        && match address.to_canonical() {
            IpAddr::V4(v4) => {
                !v4.is_private() && !matches!(v4.octets(), [0 | 224.., ..] | [100, 64..=127, ..] | [198, 18 | 19, ..])
            }
            IpAddr::V6(v6) => v6.segments()[0] & 0xe000 == 0x2000,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_redacted_in_display_and_debug() {
        let source = Source::parse("https://me:p%40ss@host:8443/a/b.qcow2?token=secret#x").expect("a URL");
        assert_eq!(source.to_string(), "https://host:8443/a/b.qcow2");
        assert_eq!(format!("{source:?}"), "Source(https://host:8443/a/b.qcow2)");
        assert!(source.secret().contains("p%40ss"));
    }

    #[test]
    fn sibling_urls_replace_the_file_name() {
        let source = Source::parse("https://me:x@host/a/b-*.iso?c#d").expect("a URL");
        assert_eq!(source.file(), "b-*.iso");
        assert_eq!(source.beside("b-1.iso").expect("a URL").secret(), "https://me:x@host/a/b-1.iso");
        assert_eq!(Source::parse("https://host").expect("a URL").file(), "");
    }

    #[test]
    fn a_password_or_a_non_loopback_registry_requires_verified_tls() {
        let open = RegistrySpec { host: String::new(), user: None, password: None, insecure: false, ca: None };
        let private = RegistrySpec { password: Some("hush".to_owned().into()), ..open.clone() };
        let insecure = RegistrySpec { insecure: true, ..private.clone() };
        let needs = |host: &str| {
            let source = Source::parse(&format!("docker://{host}/x:1")).expect(host);
            [None, Some(&open), Some(&private), Some(&insecure)].map(|registry| source.needs_verified_tls(registry))
        };
        assert_eq!([needs("127.0.0.1:5000"), needs("[::1]:5000")], [[false, false, true, false]; 2]);
        assert_eq!(
            [needs("localhost"), needs("registry.corp.test"), needs("10.0.0.9")],
            [[true, true, true, false]; 3]
        );
    }

    #[test]
    fn other_urls_are_refused() {
        for (url, error) in [
            ("file:///etc/passwd", SourceError::Scheme),
            ("ftp://host/x", SourceError::Scheme),
            ("/tmp/x", SourceError::Scheme),
            ("http://", SourceError::NoHost),
            ("http:///x", SourceError::NoHost),
            ("http://me@/x", SourceError::NoHost),
            ("http://[::1/x", SourceError::NoHost),
            ("http://host:x/", SourceError::Port),
            ("http://host:0/", SourceError::Port),
            ("http://[::1]x/", SourceError::Port),
            ("http://host/a b", SourceError::Character),
            ("http://host/a\nurl = \"file:///etc/passwd\"", SourceError::Character),
        ] {
            assert_eq!(Source::parse(url), Err(error), "{url}");
        }
        assert_eq!(Source::parse(&format!("http://h/{}", "x".repeat(4096))), Err(SourceError::TooLong));
    }

    #[test]
    fn registry_references_follow_docker_conventions() {
        for (name, full, host, port) in [
            ("nginx", "docker.io/library/nginx", "docker.io", 443),
            ("nginx:1.27", "docker.io/library/nginx:1.27", "docker.io", 443),
            ("grafana/grafana", "docker.io/grafana/grafana", "docker.io", 443),
            ("quay.io/a/b@sha256:00", "quay.io/a/b@sha256:00", "quay.io", 443),
            ("localhost/a", "localhost/a", "localhost", 443),
            ("127.0.0.1:5000/a:1", "127.0.0.1:5000/a:1", "127.0.0.1", 5000),
        ] {
            let source = Source::parse(&format!("docker://{name}")).expect(name);
            assert!(source.is_in_registry());
            assert_eq!((source.to_string(), source.host(), source.port()), (format!("docker://{full}"), host, port));
        }
        assert_eq!(Source::parse("docker://me:x@host/a"), Err(SourceError::Login));
        assert_eq!(Source::parse("docker://"), Err(SourceError::NoHost));
        let web = Source::parse("https://host/a").expect("a URL");
        assert_eq!(web.redirected("docker://nginx"), Err(SourceError::Scheme), "no server sends anybody there");
    }

    #[test]
    fn urls_are_escaped_in_the_curl_config() {
        let source = Source::parse("http://h/\"\\x").expect("a URL");
        assert_eq!(source.to_curl_config(), "url = \"http://h/\\\"\\\\x\"\n");
    }

    #[test]
    fn host_and_port_are_parsed_and_redirects_do_not_leak_credentials() {
        for (url, host, port) in [
            ("http://h", "h", 80),
            ("HTTPS://me:x@h:/x", "h", 443),
            ("https://h:8443?x", "h", 8443),
            ("http://[fd00::1]:81/x", "fd00::1", 81),
            ("http://[::1]", "::1", 80),
        ] {
            let source = Source::parse(url).expect(url);
            assert_eq!((source.host(), source.port()), (host, port), "{url}");
        }
        let source = Source::parse("https://me:x@h/a").expect("a URL");
        for (to, expected) in [
            ("https://h:443/b?c", "https://me:x@h:443/b?c"),
            ("https://you@h/b", "https://you@h/b"),
            ("https://other/b", "https://other/b"),
            ("http://h/b", "http://h/b"),
        ] {
            assert_eq!(source.redirected(to).expect(to).secret(), expected);
        }
        assert_eq!(source.redirected("file:///etc/passwd"), Err(SourceError::Scheme));
    }

    #[test]
    fn local_addresses_are_not_external() {
        let own = ["10.0.0.5".parse().expect("an address"), "fd00::5".parse().expect("an address")];
        let check = |address: &str| is_outside(address.parse().expect(address), &own);
        for inside in [
            "127.0.0.1",
            "127.9.9.9",
            "::1",
            "0.0.0.0",
            "::",
            "169.254.169.254",
            "fe80::1",
            "10.0.0.5",
            "fd00::5",
            "::ffff:127.0.0.1",
            "::ffff:10.0.0.5",
            "::ffff:169.254.169.254",
        ] {
            assert!(!check(inside), "{inside}");
        }
        for outside in ["10.0.0.6", "fd00::6", "192.0.2.1", "2001:db8::1", "::ffff:192.0.2.1"] {
            assert!(check(outside), "{outside}");
        }
    }
}
