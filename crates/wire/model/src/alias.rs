//! Names by which containers know each other.

use std::{fmt, str::FromStr};

use crate::text::written_as_text;

/// A name in a container network, as Docker accepts it: up to 253 letters, digits, dots, underscores and dashes. The
/// case is kept, and ignored in a lookup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Alias(String);

impl Alias {
    /// Maximum length in bytes.
    pub const LEN_MAX: usize = 253;

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Error: a text is not a valid [`Alias`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no name for a network: use 1 to 253 letters, digits, dots, underscores and dashes")]
pub struct AliasError(String);

impl FromStr for Alias {
    type Err = AliasError;

    fn from_str(text: &str) -> Result<Self, AliasError> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if is_plain && (1..=Self::LEN_MAX).contains(&text.len()) {
            Ok(Self(text.to_owned()))
        } else {
            Err(AliasError(text.chars().take(Self::LEN_MAX).collect()))
        }
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

written_as_text!(Alias { pattern("^[A-Za-z0-9._-]+$"), min_length(1), max_length(Alias::LEN_MAX) });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_names_of_docker_and_nothing_that_could_end_a_line() {
        for good in ["db", "_My_App.v2", "a-"] {
            assert_eq!(good.parse::<Alias>().expect(good).as_str(), good);
        }
        for bad in ["", "a b", "a\n", "a/b", "#", &"x".repeat(254)] {
            assert!(bad.parse::<Alias>().is_err(), "{bad}");
        }
    }
}
