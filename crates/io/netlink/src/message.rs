//! Parses route messages without errors: messages that cannot be parsed are returned as unknown.

use rtnetlink::packet_core::{
    DecodeError, EmitWriter, Emitable, EncodeError, NetlinkDeserializable, NetlinkHeader, NetlinkMessagePayload,
    NlasIterator,
};
use rtnetlink::packet_route::RouteNetlinkMessage;

/// Length of `struct ifinfomsg`, which precedes the attributes of a link message. It contains the index at byte 4.
const LINK_HEADER_LEN: usize = 16;
/// Type of messages that describe a link: `RTM_NEWLINK`.
const NEW_LINK: u16 = 16;
/// Attribute that contains the name of a link: `IFLA_IFNAME`.
const LINK_NAME: u16 = 3;

/// Message of the route family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteMessage {
    /// A valid message.
    Known(RouteNetlinkMessage),
    /// Description of a link that cannot be parsed.
    UnknownLink {
        /// Index of the link.
        index: u32,
        /// Name of the link; empty if it cannot be parsed.
        name: String,
    },
    /// Any other message that cannot be parsed.
    Unknown,
}

impl NetlinkDeserializable for RouteMessage {
    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        Ok(match RouteNetlinkMessage::deserialize(header, payload) {
            Ok(message) => Self::Known(message),
            Err(error) => {
                tracing::debug!(%error, message_type = header.message_type, "cannot parse a netlink message");
                if header.message_type == NEW_LINK { unknown_link(payload) } else { Self::Unknown }
            }
        })
    }
}

fn unknown_link(payload: &[u8]) -> RouteMessage {
    let Some(index) = payload.get(4..8).and_then(|bytes| bytes.try_into().ok()).map(u32::from_ne_bytes) else {
        return RouteMessage::Unknown;
    };
    let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
    let name = NlasIterator::new(attributes).into_iter().flatten().find(|attribute| attribute.kind() == LINK_NAME);
    let name = name.map(|attribute| String::from_utf8_lossy(attribute.value()).trim_end_matches('\0').to_owned());
    RouteMessage::UnknownLink { index, name: name.unwrap_or_default() }
}

impl NetlinkMessagePayload for RouteMessage {
    fn message_type(&self) -> u16 {
        match self {
            Self::Known(message) => message.message_type(),
            Self::UnknownLink { .. } | Self::Unknown => 0,
        }
    }
}

impl Emitable for RouteMessage {
    fn emit_value(&self, out: &mut EmitWriter<'_>) -> Result<(), EncodeError> {
        match self {
            Self::Known(message) => message.emit_value(out),
            Self::UnknownLink { .. } | Self::Unknown => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(message_type: u16) -> NetlinkHeader {
        let mut header = NetlinkHeader::default();
        header.message_type = message_type;
        header
    }

    /// Creates a link message with index 7 and name `eth0`, whose MTU has one byte instead of four.
    fn unreadable_link() -> Vec<u8> {
        let mut bytes = vec![0; LINK_HEADER_LEN];
        bytes[4..8].copy_from_slice(&7u32.to_ne_bytes());
        bytes.extend([5u16.to_ne_bytes(), 4u16.to_ne_bytes()].concat());
        bytes.extend([9, 0, 0, 0]);
        bytes.extend([9u16.to_ne_bytes(), LINK_NAME.to_ne_bytes()].concat());
        bytes.extend(b"eth0\0\0\0\0");
        bytes
    }

    fn read(message_type: u16, payload: &[u8]) -> RouteMessage {
        RouteMessage::deserialize(&header(message_type), payload).expect("every message is accepted")
    }

    #[test]
    fn an_unreadable_link_keeps_index_and_name() {
        let expected = RouteMessage::UnknownLink { index: 7, name: "eth0".to_owned() };
        assert_eq!(read(NEW_LINK, &unreadable_link()), expected);
    }

    #[test]
    fn a_truncated_message_is_unknown() {
        let whole = unreadable_link();
        assert_eq!(read(NEW_LINK, &whole[..7]), RouteMessage::Unknown);
        assert!(matches!(read(9999, &whole), RouteMessage::Known(RouteNetlinkMessage::Other(_))));
        for length in 8..whole.len() {
            let message = read(NEW_LINK, &whole[..length]);
            assert!(!matches!(message, RouteMessage::Unknown), "{length}: {message:?}");
        }
    }

    /// The first two bytes of the input are the type of the message, the rest is its payload.
    #[test]
    fn arbitrary_messages_parse_and_unknown_links_keep_their_index() {
        acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "route", |input| {
            let Some((kind, payload)) = input.split_first_chunk::<2>() else { return };
            let kind = u16::from_ne_bytes(*kind);
            let (read, peak) = acp_dev_fuzz::peak_bytes(|| read(kind, payload));
            assert!(peak <= (16 << 10) + 100 * payload.len(), "{peak} bytes for {}", payload.len());
            match read {
                RouteMessage::UnknownLink { index, .. } => {
                    assert_eq!((kind, index.to_ne_bytes().as_slice()), (NEW_LINK, &payload[4..8]));
                }
                RouteMessage::Unknown => assert!(kind != NEW_LINK || payload.len() < 8),
                RouteMessage::Known(_) => {}
            }
        });
    }
}
