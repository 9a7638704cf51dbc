//! Names of objects.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize};

/// Name of an object: 1 to 63 letters, digits, dots, underscores and dashes, starting with a letter or digit.
///
/// The first character is restricted so that a name cannot be confused with a command line option, a hidden file or a
/// parent directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Name(String);

impl Name {
    /// Maximum length of a name in bytes. It is the maximum length of a label in a host name.
    pub const LEN_MAX: usize = 63;

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the host name of a guest with this name, as one label (RFC 1123). Upper-case letters become lower-case,
    /// and dots and underscores become dashes. Different names can have the same host name.
    pub fn host_name(&self) -> String {
        let label = self.0.to_ascii_lowercase().replace(['.', '_'], "-");
        label.trim_end_matches('-').to_owned()
    }
}

/// A text is not a valid [`Name`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is empty.
    #[error("a name needs at least one character")]
    Empty,
    /// The text has more than [`Name::LEN_MAX`] bytes. Contains its length.
    #[error("a name has at most {max} characters, this one has {0}", max = Name::LEN_MAX)]
    TooLong(usize),
    /// The text contains an invalid character. Contains the first one.
    #[error("a name can only contain letters, digits, dot, underscore and dash, not {0:?}")]
    BadCharacter(char),
    /// The first character is neither a letter nor a digit.
    #[error("a name must begin with a letter or a digit, not {0:?}")]
    BadStart(char),
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let first = text.chars().next().ok_or(NameError::Empty)?;
        if let Some(bad) = text.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))) {
            return Err(NameError::BadCharacter(bad));
        }
        if text.len() > Self::LEN_MAX {
            return Err(NameError::TooLong(text.len()));
        }
        if !first.is_ascii_alphanumeric() {
            return Err(NameError::BadStart(first));
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_documented_set() {
        for good in ["a", "Z9", "demo", "a.b_c-d", "0", &"x".repeat(Name::LEN_MAX)] {
            assert_eq!(good.parse::<Name>().expect(good).as_str(), good);
        }
    }

    #[test]
    fn rejects_invalid_names_with_specific_errors() {
        assert_eq!("".parse::<Name>(), Err(NameError::Empty));
        assert_eq!("x".repeat(64).parse::<Name>(), Err(NameError::TooLong(64)));
        assert_eq!("../etc".parse::<Name>(), Err(NameError::BadCharacter('/')));
        assert_eq!("..".parse::<Name>(), Err(NameError::BadStart('.')));
        assert_eq!("-rf".parse::<Name>(), Err(NameError::BadStart('-')));
        assert_eq!("a b".parse::<Name>(), Err(NameError::BadCharacter(' ')));
        assert_eq!("ä".parse::<Name>(), Err(NameError::BadCharacter('ä')));
        assert_eq!("a\0".parse::<Name>(), Err(NameError::BadCharacter('\0')));
    }

    #[test]
    fn a_host_name_is_one_label() {
        for (name, label) in [("web.1", "web-1"), ("Web_1", "web-1"), ("a..", "a"), ("0-b", "0-b")] {
            assert_eq!(name.parse::<Name>().expect(name).host_name(), label);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_either_parses_to_itself_or_is_refused(text in ".{0,40}") {
            if let Ok(name) = text.parse::<Name>() {
                proptest::prop_assert_eq!(name.as_str(), text);
            }
        }
    }
}
