//! Port forwarding from a node to a guest.

use std::{fmt, str::FromStr};

use crate::text::written_as_text;

/// Port of the node and port of the guest: `2222:22`, or `53:53/udp`. The default protocol is TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Forward {
    /// Whether the protocol is UDP.
    pub is_udp: bool,
    /// Port of the node.
    pub port: u16,
    /// Port of the guest.
    pub to: u16,
}

impl Forward {
    /// `tcp` or `udp`.
    pub const fn protocol(self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }
}

/// Error: a text is not a valid [`Forward`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no pair of ports: write that of the node and that of the guest, like 2222:22 or 53:53/udp")]
pub struct ForwardError(String);

impl FromStr for Forward {
    type Err = ForwardError;

    fn from_str(text: &str) -> Result<Self, ForwardError> {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let port = |text: &str| text.parse().ok().filter(|port: &u16| *port > 0);
        let pair = ports.split_once(':').and_then(|(port_of_node, to)| port(port_of_node).zip(port(to)));
        match (pair, protocol) {
            (Some((port, to)), "tcp" | "udp") => Ok(Self { is_udp: protocol == "udp", port, to }),
            _ => Err(ForwardError(text.chars().take(40).collect())),
        }
    }
}

impl fmt::Display for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}{}", self.port, self.to, if self.is_udp { "/udp" } else { "" })
    }
}

written_as_text!(Forward {
    // That of the parser, but for the largest number.
    pattern("^[1-9][0-9]{0,4}:[1-9][0-9]{0,4}(/(tcp|udp))?$")
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_two_ports_and_an_optional_protocol() {
        for (text, same) in [("2222:22", "2222:22"), ("53:5353/udp", "53:5353/udp"), ("80:80/tcp", "80:80")] {
            assert_eq!(text.parse::<Forward>().expect(text).to_string(), same);
        }
        for bad in ["", "22", "0:22", "22:0", "65536:1", "22:22/icmp", "a:b", "1:2:3", "22:22/"] {
            assert!(bad.parse::<Forward>().is_err(), "{bad}");
        }
    }
}
