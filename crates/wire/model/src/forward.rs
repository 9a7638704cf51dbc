//! Port forwarding from a node to a guest.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    ops::RangeInclusive,
    str::FromStr,
};

use crate::{resource::Claim, text::written_as_text};

/// Maximum number of ports in a range. Each of them is reserved on its own.
pub const RANGE_MAX: u16 = 1024;

/// Ports of the node that are assigned automatically. They are below those that the kernel gives to clients.
pub const AUTOMATIC: RangeInclusive<u16> = 30_000..=32_767;

/// Port of the node and port of the guest: `2222:22`, `53:53/udp`, `127.0.0.1:8080:80` for one address of the node, or
/// `5000-5009:6000-6009`. With only the port of the guest, that of the node is assigned. The default protocol is TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Forward {
    /// Whether the protocol is UDP.
    pub is_udp: bool,
    /// First port of the node; 0 until it is assigned.
    pub port: u16,
    /// First port of the guest.
    pub to: u16,
    /// Number of ports, from 1 to [`RANGE_MAX`].
    pub count: u16,
    /// Address of the node; absent: all. `0.0.0.0` and `::` mean all of one IP version.
    pub address: Option<IpAddr>,
}

impl Forward {
    /// `tcp` or `udp`.
    pub const fn protocol(self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }

    /// Returns the ports of the node.
    pub const fn ports(self) -> RangeInclusive<u16> {
        self.port..=self.port.saturating_add(self.count.saturating_sub(1))
    }

    /// Returns the claims of the assigned ports.
    pub fn claims(self) -> impl Iterator<Item = Claim> {
        self.ports().filter(move |_port| self.port > 0).map(move |port| Claim::Port(self.protocol(), port))
    }

    /// Returns whether only programs on the node can use it.
    pub fn is_local(self) -> bool {
        self.address.is_some_and(|address| address.is_loopback())
    }

    /// Returns a name for it in the spec of an interface, like `tcp8080`, `tcp-to80` or `udp53-127.0.0.1`.
    pub fn key(self) -> String {
        let port = if self.port == 0 { format!("-to{}", self.to) } else { self.port.to_string() };
        let address = self.address.map(|address| format!("-{address}").replace(':', "_"));
        format!("{}{port}{}", self.protocol(), address.unwrap_or_default())
    }

    /// Returns the side of the node as text, like `8080` or `127.0.0.1:5000-5009`.
    pub fn outside(self) -> String {
        let ports = if self.port == 0 { String::new() } else { self.range_from(self.port) };
        match self.address {
            None => ports,
            Some(IpAddr::V4(address)) => format!("{address}:{ports}"),
            Some(IpAddr::V6(address)) => format!("[{address}]:{ports}"),
        }
    }

    /// Returns the side of the guest as text, like `80` or `6000-6009/udp`.
    pub fn inside(self) -> String {
        self.range_from(self.to) + if self.is_udp { "/udp" } else { "" }
    }

    fn range_from(self, first: u16) -> String {
        if self.count > 1 { format!("{first}-{}", first.saturating_add(self.count - 1)) } else { first.to_string() }
    }
}

/// Error: a text is not a valid [`Forward`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no pair of ports: {1}")]
pub struct ForwardError(String, &'static str);

/// Parses `PORT` or `FIRST-LAST`. Returns the first port and the number of ports.
fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse::<u16>().ok().filter(|port| *port > 0)?, last.parse::<u16>().ok()?);
    Some((first, last.checked_sub(first)? + 1))
}

fn parse(text: &str) -> Result<Forward, &'static str> {
    const FORM: &str = "write that of the node and that of the guest, like 2222:22, 53:53/udp or 127.0.0.1:8080:80";
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let mut parts = ports.rsplitn(3, ':');
    let (to, count) = parts.next().and_then(range).filter(|_| matches!(protocol, "tcp" | "udp")).ok_or(FORM)?;
    let (port, outside_count) = match parts.next() {
        None | Some("") => (0, count),
        Some(ports) => range(ports).ok_or(FORM)?,
    };
    let address =
        parts.next().map(|text| text.trim_matches(['[', ']']).parse::<IpAddr>().ok().ok_or(FORM)).transpose()?;
    if outside_count != count || count > RANGE_MAX {
        Err("both ranges need the same number of ports, at most 1024")
    } else if address == Some(Ipv6Addr::LOCALHOST.into()) {
        Err("the kernel cannot forward from ::1; use 127.0.0.1")
    } else {
        Ok(Forward { is_udp: protocol == "udp", port, to, count, address })
    }
}

impl FromStr for Forward {
    type Err = ForwardError;

    fn from_str(text: &str) -> Result<Self, ForwardError> {
        parse(text).map_err(|reason| ForwardError(text.chars().take(80).collect(), reason))
    }
}

impl fmt::Display for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outside = self.outside();
        write!(f, "{outside}{}{}", if outside.is_empty() { "" } else { ":" }, self.inside())
    }
}

written_as_text!(Forward {
    // That of the parser, but for the address and the sizes of the numbers.
    pattern("^(([^/]+:)?([1-9][0-9]{0,4}(-[1-9][0-9]{0,4})?)?:)?[1-9][0-9]{0,4}(-[1-9][0-9]{0,4})?(/(tcp|udp))?$")
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_an_address_ports_and_a_protocol() {
        for (text, same, key) in [
            ("2222:22", "2222:22", "tcp2222"),
            ("53:5353/udp", "53:5353/udp", "udp53"),
            ("80:80/tcp", "80:80", "tcp80"),
            ("22", "22", "tcp-to22"),
            ("127.0.0.1::80", "127.0.0.1::80", "tcp-to80-127.0.0.1"),
            ("fd00::1:65534-65535:1-2", "[fd00::1]:65534-65535:1-2", "tcp65534-fd00__1"),
        ] {
            let forward = text.parse::<Forward>().expect(text);
            assert_eq!((forward.to_string(), forward.key()), (same.to_owned(), key.to_owned()));
            assert_eq!(same.parse(), Ok(forward));
        }
        for bad in [
            "",
            "0:22",
            "22:0",
            "65536:1",
            "22:22/icmp",
            "a:b",
            "1:2:3",
            "22:22/",
            "1-2:3",
            "2-1",
            "1-1025",
            "[::1]:1:1",
        ] {
            assert!(bad.parse::<Forward>().is_err(), "{bad}");
        }
    }

    #[test]
    fn each_assigned_port_is_claimed() {
        let count = |text: &str| text.parse::<Forward>().expect(text).claims().count();
        assert_eq!(["80", "1-3", "80:80", "65533-65535:1-3"].map(count), [0, 0, 1, 3]);
    }
}
