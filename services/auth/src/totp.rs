//! One-time codes (RFC 6238) as authenticator apps make them: HMAC-SHA-1, 6 digits, 30 s.

use ring::hmac;

use crate::vault::is_same;

const STEP_MS: u64 = 30_000;

/// Returns the time step of a valid code. The codes before and after the current one are valid too, because clocks
/// differ and people type slowly.
pub(crate) fn step_of(secret: &[u8], given: &str, now_ms: u64) -> Option<u64> {
    let now = now_ms / STEP_MS;
    (now.saturating_sub(1)..=now + 1).find(|step| is_same(code(secret, *step).as_bytes(), given.as_bytes()))
}

fn code(secret: &[u8], step: u64) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret), &step.to_be_bytes());
    let (tag, at) = (tag.as_ref(), usize::from(tag.as_ref()[19] & 0xf));
    let number = u32::from_be_bytes([tag[at] & 0x7f, tag[at + 1], tag[at + 2], tag[at + 3]]);
    format!("{:06}", number % 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rfc_test_vectors_are_valid_for_three_time_steps() {
        let step = |code, now_s: u64| step_of(b"12345678901234567890", code, now_s * 1_000);
        assert_eq!(step("081804", 1_111_111_109), Some(37_037_036));
        assert_eq!([0, 59, 89, 90].map(|now_s| step("287082", now_s)), [Some(1), Some(1), Some(1), None]);
        assert_eq!(step("", 59), None);
    }
}
