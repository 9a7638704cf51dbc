//! MAC addresses.

use std::{fmt, str::FromStr};

/// A MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mac(pub [u8; 6]);

/// Error: the text is not a MAC address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a MAC address: write six pairs of hexadecimal digits, like 52:54:00:12:34:56")]
pub struct MacError(String);

impl Mac {
    /// Returns whether an interface can have this address: it is no group address, and not zero.
    pub fn is_unicast(self) -> bool {
        self.0 != [0; 6] && self.0[0] & 1 == 0
    }
}

impl FromStr for Mac {
    type Err = MacError;

    fn from_str(text: &str) -> Result<Self, MacError> {
        let error = || MacError(text.to_owned());
        let mut bytes = [0; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let digits = parts.next().filter(|part| part.len() == 2 && part.bytes().all(|b| b.is_ascii_hexdigit()));
            *byte = u8::from_str_radix(digits.ok_or_else(error)?, 16).map_err(|_digits| error())?;
        }
        if parts.next().is_none() { Ok(Self(bytes)) } else { Err(error()) }
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macs_round_trip_and_invalid_ones_are_rejected() {
        assert_eq!("52:54:00:AB:cd:0f".parse::<Mac>().map(|mac| mac.to_string()), Ok("52:54:00:ab:cd:0f".to_owned()));
        for bad in
            ["", "52:54:00:ab:cd", "52:54:00:ab:cd:0f:00", "52:54:00:ab:cd:g0", "5254:00:ab:cd:0f", "52:54:00:ab:cd:+f"]
        {
            assert_eq!(bad.parse::<Mac>(), Err(MacError(bad.to_owned())));
        }
        for group in ["00:00:00:00:00:00", "ff:ff:ff:ff:ff:ff", "01:00:5e:00:00:01"] {
            assert!(!group.parse::<Mac>().expect("an address").is_unicast(), "{group}");
        }
    }
}
