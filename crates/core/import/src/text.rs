//! Text encodings, file names, numbers and units in descriptions.

use acp_wire_model::resource::BoundedU32;

/// Decodes a file leniently. Removes control characters, because parts of the text are shown on terminals.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let mut text = acp_base::decode_text(bytes).text;
    text.retain(|c| !c.is_control() || matches!(c, '\n' | '\t'));
    text
}

/// Returns the last component of a path of Unix or Windows.
pub fn base_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}

/// Returns whether a file name ends with a dot and one of these extensions, in any case.
pub fn has_extension(name: &str, extensions: &[&str]) -> bool {
    name.rsplit_once('.').is_some_and(|(_stem, end)| extensions.iter().any(|known| end.eq_ignore_ascii_case(known)))
}

/// Replaces escapes that consist of a marker and two hexadecimal digits, like `%20` in URLs.
pub(crate) fn unescape(text: &str, marker: char) -> String {
    let mut parts = text.split(marker);
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.split_at_checked(2).and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend(format!("{marker}{part}").bytes()),
        }
    }
    decode(&bytes)
}

/// Reads a number that a field of a spec can hold.
pub(crate) fn bounded<const MIN: u32, const MAX: u32>(text: &str) -> Option<BoundedU32<MIN, MAX>> {
    BoundedU32::new(text.parse().ok()?)
}

/// Reads a number of MiB, and returns bytes.
pub(crate) fn mebibytes(text: &str) -> Option<u64> {
    text.parse::<u64>().ok()?.checked_mul(1 << 20)
}

/// Returns the power of 1,024 for a unit that begins with `b`, `k`, `m`, `g` or `t`.
pub(crate) fn exponent(unit: &str) -> Option<u32> {
    u32::try_from("bkmgt".find(unit.chars().next()?.to_ascii_lowercase())?).ok()
}

/// Splits a name like `scsi12` into its letters and its number.
pub(crate) fn numbered(name: &str) -> Option<(&str, u32)> {
    let (kind, digits) = name.split_at(name.find(|c: char| c.is_ascii_digit())?);
    Some((kind, digits.parse().ok()?))
}

/// Returns the first of these texts that is not empty.
pub(crate) fn first_of<'a>(texts: impl IntoIterator<Item = &'a str>) -> &'a str {
    texts.into_iter().find(|text| !text.is_empty()).unwrap_or_default()
}
