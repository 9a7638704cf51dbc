//! Converts bytes, errors and lists to text.

use std::{error::Error, fmt::Display};

use base64::{Engine as _, engine::general_purpose::STANDARD};

/// Content of a text file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedText {
    /// The text, without a byte order mark.
    pub text: String,
    /// Whether invalid bytes were replaced.
    pub is_lossy: bool,
}

/// Decodes a text file: UTF-8, or the encoding that its byte order mark names.
pub fn decode_text(bytes: &[u8]) -> DecodedText {
    let (text, _encoding, is_lossy) = encoding_rs::UTF_8.decode(bytes);
    DecodedText { text: text.into_owned(), is_lossy }
}

/// Encodes bytes as lower-case hexadecimal digits.
pub fn to_hex(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from_digit(u32::from(value), 16).unwrap_or('0');
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// Decodes hexadecimal digits; `None` if the text is invalid.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes();
    if !digits.len().is_multiple_of(2) || !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    digits.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()).collect()
}

/// Encodes bytes as base64 (RFC 4648, with padding).
pub fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64; `None` if the text is invalid.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Computes the FNV-1a hash, which is the same on all nodes and in all versions. It distinguishes values, but is not
/// cryptographically secure.
pub fn fnv1a(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// Formats an error with all its causes as one sentence.
pub fn sentence(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

/// Groups items by their reason. The reasons keep their order.
pub fn by_reason<T, R: PartialEq>(all: impl IntoIterator<Item = (T, R)>) -> Vec<(Vec<T>, R)> {
    let mut reasons: Vec<(Vec<T>, R)> = Vec::new();
    for (who, reason) in all {
        match reasons.iter_mut().find(|(_all, known)| *known == reason) {
            Some((all, _known)) => all.push(who),
            None => reasons.push((vec![who], reason)),
        }
    }
    reasons
}

/// Formats a list for a sentence: the first `most` items, and the number of further ones.
pub fn listed<T: Display>(all: &[T], most: usize) -> String {
    let named = all.iter().take(most).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(most) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_grouped_by_reason_and_long_lists_are_truncated() {
        let reasons = by_reason([("a", "full"), ("b", "off"), ("c", "full"), ("d", "full")]);
        let said = reasons.iter().map(|(who, reason)| format!("{}: {reason}", listed(who, 2)));
        assert_eq!(said.collect::<Vec<_>>(), ["a, c and 1 more: full", "b: off"]);
    }

    #[test]
    fn hex_and_base64_round_trip_and_reject_invalid_input() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(from_hex(&to_hex(&bytes)), Some(bytes.clone()));
        assert_eq!(from_base64(&to_base64(&bytes)), Some(bytes));
        for bad in ["0", "0g", "é", "+1"] {
            assert_eq!(from_hex(bad), None, "{bad}");
        }
        for bad in ["AA", "AA=", "A===", "é"] {
            assert_eq!(from_base64(bad), None, "{bad}");
        }
    }
}
