//! DNS host name.

use std::{fmt, str::FromStr};

use crate::text::written_as_text;

/// Labels separated by dots, for example `shop.example.org`. Each label has 1 to 63 lower-case letters, digits and
/// dashes, and does not start or end with a dash. The whole name has at most 253 characters. Upper-case letters are
/// converted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(String);

impl HostName {
    /// Maximum length in bytes.
    pub const LEN_MAX: usize = 253;

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Error: a text is not a valid [`HostName`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no host name: it has letters, digits and dashes with dots between, like shop.example.org")]
pub struct HostNameError(String);

impl FromStr for HostName {
    type Err = HostNameError;

    fn from_str(text: &str) -> Result<Self, HostNameError> {
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        if text.len() <= Self::LEN_MAX && text.split('.').all(is_label) {
            Ok(Self(text.to_ascii_lowercase()))
        } else {
            Err(HostNameError(text.chars().take(Self::LEN_MAX).collect()))
        }
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

written_as_text!(HostName {
    // That of the parser.
    pattern("^[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?([.][A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)*$"),
    min_length(1),
    max_length(HostName::LEN_MAX)
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_valid_dot_separated_labels() {
        for (text, name) in [("acp.internal", "acp.internal"), ("Shop.Example.org", "shop.example.org"), ("a", "a")] {
            assert_eq!(text.parse::<HostName>().expect(text).as_str(), name);
        }
        let long = "x".repeat(64);
        for bad in ["", ".", "a.", ".a", "a..b", "-a.b", "a-.b", "a_b", "a b", "a;b", "ä.org", "*.org", &long] {
            assert!(bad.parse::<HostName>().is_err(), "{bad}");
        }
    }
}
