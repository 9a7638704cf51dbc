//! Names and marks that identify links created by ACP.

use std::fmt;

use acp_base::Uid;
use acp_wire_model::mac::Mac;

/// Maximum length of a link name in the kernel, in bytes (`IFNAMSIZ` without the terminating zero).
pub const LINK_NAME_LEN_MAX: usize = 15;

/// Maximum number of network interfaces of a system: one hexadecimal digit in the tap's name.
pub const NIC_COUNT_MAX: u32 = 16;

/// Number of digits of the ID in a link's name: 40 random bits. This is the remainder of 15 bytes after the prefix and
/// the digit for the interface.
const UID_DIGITS: usize = 10;

/// Prefix of the names of all bridges.
pub const BRIDGE_PREFIX: &str = "acpb";

/// Returns the name of a network's bridge.
pub fn bridge_link(network: Uid) -> String {
    format!("{BRIDGE_PREFIX}{}", network.tail(UID_DIGITS))
}

/// Returns the name of a network's overlay link.
pub fn overlay_link(network: Uid) -> String {
    format!("acpx{}", network.tail(UID_DIGITS))
}

/// Returns the names of the veth pair that connects a network to an existing bridge of the host: the port of the
/// network's bridge, and the port of the host's bridge.
pub fn patch_links(network: Uid) -> [String; 2] {
    ["acpp", "acpq"].map(|prefix| format!("{prefix}{}", network.tail(UID_DIGITS)))
}

/// Returns the name of a network's internal port in Open vSwitch.
pub fn switch_link(network: Uid) -> String {
    format!("acps{}", network.tail(UID_DIGITS))
}

/// Returns the name of a network's VLAN link.
pub fn vlan_link(network: Uid) -> String {
    format!("acpv{}", network.tail(UID_DIGITS))
}

/// Returns the name of a system's tap, or `None` if the number is too large.
pub fn tap_link(system: Uid, nic: u32) -> Option<String> {
    (nic < NIC_COUNT_MAX).then(|| format!("acpt{}{nic:x}", system.tail(UID_DIGITS)))
}

/// Returns the MAC address of a network's bridge: locally administered and derived from the network's ID. Without a
/// fixed address, a bridge uses the lowest MAC address of its ports, so the guests' gateway would change its address
/// whenever a system starts.
///
/// The address also identifies a new bridge until it has its alias, because the kernel cannot create a bridge and set
/// its alias in one step.
pub fn bridge_mac(network: Uid) -> Mac {
    let bits = network.as_u128().to_be_bytes();
    Mac([0x02, bits[11], bits[12], bits[13], bits[14], bits[15]])
}

/// Marks a link as created by ACP. It is stored in the link's alias (`IFLA_IFALIAS`) as `acp:<uid>`: the ID of the
/// network for a bridge, of the system for a tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alias(pub Uid);

impl Alias {
    const PREFIX: &'static str = "acp:";

    /// Parses the alias of a link.
    pub fn parse(text: &str) -> Option<Self> {
        text.strip_prefix(Self::PREFIX)?.parse().ok().map(Self)
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UID: Uid = Uid::from_u128(0x0192_3456_789a_7bcd_8ef0_1234_5678_9abc);

    #[test]
    fn link_names_are_stable_and_fit_the_length_limit() {
        assert_eq!(bridge_link(UID), "acpb3456789abc");
        assert_eq!(tap_link(UID, 0).as_deref(), Some("acpt3456789abc0"));
        assert_eq!(tap_link(UID, 15).as_deref(), Some("acpt3456789abcf"));
        assert_eq!(tap_link(UID, 16), None);
        assert!(tap_link(UID, 15).is_some_and(|name| name.len() <= LINK_NAME_LEN_MAX));
    }

    #[test]
    fn an_alias_round_trips() {
        let alias = Alias(UID).to_string();
        assert_eq!(alias, "acp:01923456-789a-7bcd-8ef0-123456789abc");
        assert_eq!(Alias::parse(&alias), Some(Alias(UID)));
        for foreign in ["", "acp:", "acp:demo", "01923456-789a-7bcd-8ef0-123456789abc", "uplink"] {
            assert_eq!(Alias::parse(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn a_bridge_has_a_local_unicast_address() {
        assert_eq!(bridge_mac(UID).to_string(), "02:34:56:78:9a:bc");
        assert_eq!(bridge_mac(UID).0[0] & 0b11, 0b10);
    }
}
