//! Path and channel of datagrams.

/// Path of a datagram. It is authenticated: a datagram that was sent to a single node is rejected by the multicast
/// socket, and the other way round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Path {
    /// To the multicast group of the cluster, on this network segment.
    Multicast,
    /// To one node.
    Unicast,
}

/// Protocol to which a datagram belongs. This crate does not interpret the payload further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Replication of slots.
    Sync,
    /// Failure detection.
    Swim,
    /// Self-test of multicast ([`crate::selftest`]).
    SelfTest,
}

/// Bit in the last byte of a header that marks multicast.
const MULTICAST: u8 = 0x80;

/// Encodes the last byte of a header.
pub(crate) const fn to_byte(path: Path, channel: Channel) -> u8 {
    let channel = match channel {
        Channel::Sync => 1,
        Channel::Swim => 2,
        Channel::SelfTest => 3,
    };
    match path {
        Path::Multicast => channel | MULTICAST,
        Path::Unicast => channel,
    }
}

/// Decodes the last byte of a header. The channel is `None` if it is unknown.
pub(crate) const fn of_byte(byte: u8) -> (Path, Option<Channel>) {
    let path = if byte & MULTICAST == 0 { Path::Unicast } else { Path::Multicast };
    let channel = match byte & !MULTICAST {
        1 => Some(Channel::Sync),
        2 => Some(Channel::Swim),
        3 => Some(Channel::SelfTest),
        _ => None,
    };
    (path, channel)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_and_channel_bytes_round_trip() {
        let mut known = 0;
        for byte in 0..=u8::MAX {
            if let (path, Some(channel)) = of_byte(byte) {
                assert_eq!(to_byte(path, channel), byte);
                known += 1;
            }
        }
        assert_eq!(known, 6, "two paths for each of three channels");
    }
}
