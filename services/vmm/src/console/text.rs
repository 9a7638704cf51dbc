//! Converts a stream of bytes into text.

/// Removes the text from `pending` and returns it, with invalid UTF-8 replaced. An incomplete character at the end
/// stays in `pending`.
pub(crate) fn take_text(pending: &mut Vec<u8>) -> String {
    let rest = pending.split_off(pending.len() - incomplete(pending));
    let text = String::from_utf8_lossy(pending).into_owned();
    *pending = rest;
    text
}

/// Returns the number of bytes at the end that are the beginning of an incomplete character.
fn incomplete(bytes: &[u8]) -> usize {
    let is_beginning = |tail: &[u8]| std::str::from_utf8(tail).is_err_and(|error| error.error_len().is_none());
    let tails = (1..=bytes.len().min(3)).rev();
    tails.into_iter().find(|count| is_beginning(&bytes[bytes.len() - count..])).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_utf8_character_is_reassembled() {
        for text in ["aä", "€", "x😀", "plain"] {
            for cut in 0..=text.len() {
                let mut pending = text.as_bytes()[..cut].to_vec();
                let mut seen = take_text(&mut pending);
                pending.extend_from_slice(&text.as_bytes()[cut..]);
                seen += &take_text(&mut pending);
                assert_eq!(seen, text, "cut at {cut}");
            }
        }
    }

    #[test]
    fn invalid_utf8_is_replaced_and_not_buffered() {
        let mut pending = b"a\xff\xfeb\x80".to_vec();
        assert_eq!(take_text(&mut pending), "a\u{fffd}\u{fffd}b\u{fffd}");
        assert!(pending.is_empty());
    }
}
