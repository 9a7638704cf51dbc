//! IP address with prefix length.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    str::FromStr,
};

/// An address with its subnet, for example `10.77.0.1/24` or `fd00:77::1/64`, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    address: IpAddr,
    length: u8,
}

/// Error: a text is not a valid [`Prefix`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no address and no subnet: write it like 10.1.0.0/16, fd00:1::/64 or 10.1.2.3")]
pub struct PrefixError(String);

/// Error: a text is not a valid bridge address in an IPv6 subnet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no IPv6 address of a bridge with prefix length: write it like fd00:77::1/64; the length is always 64"
)]
pub struct Bridge6Error(String);

/// Prefix length of all IPv6 subnets with hosts, in bits (RFC 4291, section 2.5.1).
const SUBNET6_LENGTH: u8 = 64;

impl Prefix {
    /// Creates the address of a network interface.
    pub fn new(address: IpAddr, length: u8) -> Self {
        Self { address, length: length.min(bits(address)) }
    }

    /// Returns the address.
    pub const fn address(&self) -> IpAddr {
        self.address
    }

    /// Returns the prefix length in bits.
    pub const fn length(&self) -> u8 {
        self.length
    }

    /// Returns the subnet, without the host part.
    #[must_use]
    pub fn subnet(&self) -> Self {
        let cut =
            |number: u128, bits: u32| number.checked_shr(bits).and_then(|kept| kept.checked_shl(bits)).unwrap_or(0);
        let host_bits = u32::from(bits(self.address) - self.length);
        let address = match self.address {
            IpAddr::V4(address) => {
                let kept = cut(u128::from(address.to_bits()), host_bits);
                IpAddr::V4(u32::try_from(kept).unwrap_or_default().into())
            }
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(cut(address.to_bits(), host_bits))),
        };
        Self { address, length: self.length }
    }

    /// Returns the address that a host derives from its MAC address in an IPv6 subnet (RFC 4291, appendix A); none for
    /// other subnets.
    pub fn host(&self, mac: [u8; 6]) -> Option<Ipv6Addr> {
        let (IpAddr::V6(subnet), SUBNET6_LENGTH) = (self.subnet().address, self.length) else { return None };
        let [a, b, c, d, e, f] = mac;
        let host = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
        Some(Ipv6Addr::from_bits(subnet.to_bits() | u128::from(host)))
    }

    /// Parses the address of a bridge in an IPv6 subnet with guests.
    ///
    /// # Errors
    /// The expected format.
    pub fn of_bridge6(text: &str) -> Result<Self, Bridge6Error> {
        let is_good = |prefix: &Self| {
            let IpAddr::V6(address) = prefix.address else { return false };
            let is_usual = !address.is_multicast() && !address.is_unicast_link_local() && !address.is_loopback();
            is_usual && prefix.length == SUBNET6_LENGTH && *prefix != prefix.subnet()
        };
        text.parse().ok().filter(is_good).ok_or_else(|| Bridge6Error(text.chars().take(60).collect()))
    }

    /// Whether the address is in the subnet.
    pub fn contains(&self, address: IpAddr) -> bool {
        bits(address) == bits(self.address) && Self { address, length: self.length }.subnet() == self.subnet()
    }

    /// Whether it is a single address.
    pub fn is_host(&self) -> bool {
        self.length == bits(self.address)
    }
}

const fn bits(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}

/// Parses an address. IPv6 addresses can have brackets.
pub fn read_address(text: &str) -> Option<IpAddr> {
    match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse().ok().map(IpAddr::V6),
        None => text.parse().ok(),
    }
}

impl FromStr for Prefix {
    type Err = PrefixError;

    fn from_str(text: &str) -> Result<Self, PrefixError> {
        let read = || {
            let (address, length) =
                text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
            let address = read_address(address)?;
            let length = match length {
                None => bits(address),
                Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => digits.parse().ok()?,
                Some(_other) => return None,
            };
            (length <= bits(address)).then_some(Self { address, length })
        };
        read().ok_or_else(|| PrefixError(text.chars().take(60).collect()))
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_host() { write!(f, "{}", self.address) } else { write!(f, "{}/{}", self.address, self.length) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_both_address_families_and_computes_the_subnet() {
        for (text, same, subnet) in [
            ("10.1.2.3/8", "10.1.2.3/8", "10.0.0.0/8"),
            ("10.1.2.3", "10.1.2.3", "10.1.2.3"),
            ("0.0.0.0/0", "0.0.0.0/0", "0.0.0.0/0"),
            ("[fd00:1::1]/64", "fd00:1::1/64", "fd00:1::/64"),
            ("[fd00::1]", "fd00::1", "fd00::1"),
            ("::/0", "::/0", "::/0"),
        ] {
            let prefix = text.parse::<Prefix>().expect(text);
            assert_eq!((prefix.to_string(), prefix.subnet().to_string()), (same.to_owned(), subnet.to_owned()));
        }
        for bad in ["", "lan", "10.0.0.0/33", "10.0.0.0/+8", "10.0.0.0/", "[10.0.0.1]", "fd00::/129", "10.0.0"] {
            assert!(bad.parse::<Prefix>().is_err(), "{bad}");
        }
    }

    #[test]
    fn ipv6_host_addresses_are_derived_from_the_mac() {
        let subnet = Prefix::of_bridge6("[fd00:77::1]/64").expect("an address");
        let host = subnet.host([0x52, 0x54, 0, 0x12, 0x34, 0x56]).expect("it has hosts");
        assert_eq!(host.to_string(), "fd00:77::5054:ff:fe12:3456");
        for bad in ["fd00:77::/64", "fd00:77::1", "fd00:77::1/48", "fe80::1/64", "ff02::1/64", "10.0.0.1/24", "lan"] {
            assert!(Prefix::of_bridge6(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_subnet_never_contains_an_address_of_the_other_family() {
        let prefix = |text: &str| text.parse::<Prefix>().expect(text);
        let address = |text: &str| text.parse::<IpAddr>().expect(text);
        assert!(prefix("10.0.0.1/24").contains(address("10.0.0.200")));
        assert!(!prefix("10.0.0.1/24").contains(address("10.0.1.1")));
        assert!(prefix("::/0").contains(address("fd00::1")) && !prefix("::/0").contains(address("10.0.0.1")));
    }
}
