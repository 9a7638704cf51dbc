//! Purpose of a connection between nodes.

/// Class of a connection. Connections are never shared between classes, so that urgent messages do not wait behind
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// Leases, sessions and consensus.
    Control,
    /// Calls to services.
    Calls,
    /// Like [`Class::Control`] and [`Class::Calls`], but the side that has accepted the connection opens the
    /// conversations.
    Reverse,
    /// One raw stream: migration or disks.
    Bulk,
    /// Renewal of a certificate, which may have expired.
    Renewal,
    /// A node without a certificate that wants to join.
    Join,
}

impl Class {
    /// All classes.
    pub const ALL: [Self; 6] = [Self::Control, Self::Calls, Self::Reverse, Self::Bulk, Self::Renewal, Self::Join];

    /// Returns the protocol name in the TLS handshake (ALPN, RFC 7301). Its number increases with incompatible changes.
    pub const fn protocol(self) -> &'static [u8] {
        match self {
            Self::Control => b"acp-control/1",
            Self::Calls => b"acp-calls/1",
            Self::Reverse => b"acp-reverse/1",
            Self::Bulk => b"acp-bulk/1",
            Self::Renewal => b"acp-renewal/1",
            Self::Join => b"acp-join/1",
        }
    }

    /// Returns the class with this protocol name.
    pub fn of(protocol: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.protocol() == protocol)
    }
}
