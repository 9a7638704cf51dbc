//! The other side of a guest's connections in firewall rules.

use std::{fmt, str::FromStr};

use acp_base::Name;

use crate::{prefix::Prefix, text::written_as_text};

/// A subnet, or the guests of a firewall.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// An IPv4 or IPv6 subnet.
    Subnet(Prefix),
    /// All network interfaces that use this firewall.
    Guests(Name),
}

impl Peer {
    /// Returns its size as the number of variable address bits, to compare rules. The guests of a firewall count as
    /// few.
    pub fn width(&self) -> u8 {
        match self {
            Self::Subnet(subnet) if subnet.address().is_ipv4() => 32 - subnet.length(),
            Self::Subnet(subnet) => 128 - subnet.length(),
            Self::Guests(_) => 0,
        }
    }
}

/// Error: a text is not a valid [`Peer`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither a subnet like 192.168.1.0/24 or fd00:1::/64, nor an address, nor the name of a firewall")]
pub struct PeerError(String);

impl FromStr for Peer {
    type Err = PeerError;

    fn from_str(text: &str) -> Result<Self, PeerError> {
        let subnet = text.parse::<Prefix>().map(|prefix| Self::Subnet(prefix.subnet()));
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let guests = || text.parse().ok().filter(|_name| !is_number).map(Self::Guests);
        subnet.ok().or_else(guests).ok_or_else(|| PeerError(text.chars().take(Name::LEN_MAX).collect()))
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subnet(subnet) => write!(f, "{subnet}"),
            Self::Guests(firewall) => write!(f, "{firewall}"),
        }
    }
}

written_as_text!(Peer {
    // Wider than the parser, which also counts.
    pattern("^[A-Za-z0-9:\\[][A-Za-z0-9:._/\\]-]*$")
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_an_ipv4_or_ipv6_subnet_or_a_name() {
        for (text, same, width) in [
            ("10.1.2.3/8", "10.0.0.0/8", 24),
            ("10.1.2.3/32", "10.1.2.3", 0),
            ("[fd00:1::1]/64", "fd00:1::/64", 64),
            ("web", "web", 0),
        ] {
            let peer = text.parse::<Peer>().expect(text);
            assert_eq!((peer.to_string().as_str(), peer.width()), (same, width));
        }
        for bad in ["", "10.0.0.300", "10.0.0.0/33", "a/b", "fd00::/999", "10"] {
            assert!(bad.parse::<Peer>().is_err(), "{bad}");
        }
    }
}
