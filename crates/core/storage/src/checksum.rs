//! Checksums of images, in the forms in which distributors publish them.

use std::{fmt, str::FromStr};

/// Hash function of a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

impl Algorithm {
    const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    const fn digits(self) -> usize {
        match self {
            Self::Sha256 => 64,
            Self::Sha512 => 128,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sha256 => "SHA-256",
            Self::Sha512 => "SHA-512",
        })
    }
}

/// Expected checksum of a file. `FromStr` accepts the output of `Display`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checksum {
    /// Hash function.
    pub algorithm: Algorithm,
    /// Hexadecimal digits in lower case.
    pub digits: String,
}

/// The text is not a checksum. The caller has to correct it; nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a checksum is a SHA-256 (64 hexadecimal digits) or a SHA-512 (128), alone, as sha256:DIGITS, or as its one line of a file like SHA256SUMS"
)]
pub struct ChecksumError;

impl FromStr for Checksum {
    type Err = ChecksumError;

    /// Accepts `DIGITS`, `sha256:DIGITS`, `DIGITS  FILE` (GNU tools) and `SHA256 (FILE) = DIGITS` (BSD tools). Rejects several lines,
    /// because it is unclear which one applies.
    fn from_str(text: &str) -> Result<Self, ChecksumError> {
        let line = text.trim();
        let word = line.split_whitespace().next().unwrap_or_default();
        let (named, digits) = match line.rsplit_once(") = ") {
            Some((before, digits)) => (before.split_once(" (").map(|(algorithm, _file)| algorithm), digits),
            None => word.split_once(':').map_or((None, word), |(algorithm, digits)| (Some(algorithm), digits)),
        };
        let is_named = |algorithm: &Algorithm| {
            let plain = |name: &str| name.replace('-', "").to_ascii_lowercase();
            named.is_none_or(|named| plain(named) == plain(&algorithm.to_string()))
        };
        let algorithm = Algorithm::ALL.into_iter().find(|one| one.digits() == digits.len()).filter(is_named);
        let is_sum = !line.contains('\n') && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let algorithm = algorithm.filter(|_| is_sum).ok_or(ChecksumError)?;
        Ok(Self { algorithm, digits: digits.to_ascii_lowercase() })
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.algorithm.to_string().replace('-', "").to_ascii_lowercase(), self.digits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_checksum_formats() {
        for (algorithm, name) in [(Algorithm::Sha256, "sha256"), (Algorithm::Sha512, "SHA512")] {
            let digits = "aB".repeat(algorithm.digits() / 2);
            let expected = Checksum { algorithm, digits: digits.to_ascii_lowercase() };
            for text in [
                digits.clone(),
                format!("{name}:{digits}"),
                format!("{digits}  debian 13.qcow2\n"),
                format!("{digits} *debian.qcow2"),
                format!("{name} (debian (13).qcow2) = {digits}"),
                expected.to_string(),
            ] {
                assert_eq!(text.parse(), Ok(expected.clone()), "{text}");
            }
        }
    }

    #[test]
    fn rejects_invalid_checksums() {
        let digits = "a".repeat(64);
        for text in [
            "",
            "abc",
            &"a".repeat(40),
            &"g".repeat(64),
            &format!("sha512:{digits}"),
            &format!("md5:{digits}"),
            &format!("SHA1 (a) = {digits}"),
            &format!("{digits}  a\n{digits}  b"),
        ] {
            assert_eq!(text.parse::<Checksum>(), Err(ChecksumError), "{text}");
        }
    }
}
