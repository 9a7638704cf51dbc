//! Checksums of an image, computed while it is read.

use std::sync::LazyLock;

use acp_core_storage::{Algorithm, Checksum};
use sha2::{Digest as _, Sha256, Sha512};

use super::retrieve::CHUNK_BYTES;

/// Number of zero bytes of an image that are hashed normally. A disk with more zeros is mostly empty, and hashing a terabyte of zeros takes
/// a quarter of an hour. The value must be the same on every node, because the hash identifies the image.
pub(crate) const ZEROS_HASHED_MAX: u64 = 1 << 30;

/// Hashes a file in chunks.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    image: Sha256,
    /// Hash over the positions of the zero chunks that are not part of `image`.
    left_out: Option<Sha256>,
    zeros: u64,
    chunks: u64,
    asked: Option<ChecksumHasher>,
}

/// Hash of the complete file, for comparison with the user's checksum.
#[derive(Debug)]
enum ChecksumHasher {
    Sha256(Sha256),
    Sha512(Sha512),
}

impl Digests {
    /// Creates the hashes. `asked` is the algorithm of the user's checksum, if there is one.
    pub(crate) fn new(asked: Option<Algorithm>) -> Self {
        let asked = asked.map(|algorithm| match algorithm {
            Algorithm::Sha256 => ChecksumHasher::Sha256(Sha256::new()),
            Algorithm::Sha512 => ChecksumHasher::Sha512(Sha512::new()),
        });
        Self { asked, ..Self::default() }
    }

    /// Adds the next chunk. Only the last chunk may be shorter than the others.
    pub(crate) fn data(&mut self, chunk: &[u8]) {
        self.chunks += 1;
        self.image.update(chunk);
        self.update_asked(chunk);
    }

    /// Adds a full chunk of zeros.
    pub(crate) fn zeros(&mut self) {
        self.zeros += ZEROS.len() as u64;
        if self.zeros <= ZEROS_HASHED_MAX {
            return self.data(&ZEROS);
        }
        self.left_out.get_or_insert_default().update(self.chunks.to_le_bytes());
        self.chunks += 1;
        self.update_asked(&ZEROS);
    }

    fn update_asked(&mut self, chunk: &[u8]) {
        match &mut self.asked {
            Some(ChecksumHasher::Sha256(hash)) => hash.update(chunk),
            Some(ChecksumHasher::Sha512(hash)) => hash.update(chunk),
            None => {}
        }
    }

    /// Returns the hash that identifies the image, and the checksum of the complete file if it was requested.
    pub(crate) fn finish(self) -> (String, Option<Checksum>) {
        let image = match self.left_out {
            None => self.image.finalize(),
            Some(left_out) => {
                Sha256::new().chain_update(self.image.finalize()).chain_update(left_out.finalize()).finalize()
            }
        };
        let asked = self.asked.map(|asked| match asked {
            ChecksumHasher::Sha256(hash) => {
                Checksum { algorithm: Algorithm::Sha256, digits: hexadecimal(&hash.finalize()) }
            }
            ChecksumHasher::Sha512(hash) => {
                Checksum { algorithm: Algorithm::Sha512, digits: hexadecimal(&hash.finalize()) }
            }
        });
        (hexadecimal(&image), asked)
    }
}

/// A chunk of zeros. As a constant, it would take a MiB in the program.
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; CHUNK_BYTES]);

fn hexadecimal(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes everything");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_written_in_hexadecimal() {
        assert_eq!(hexadecimal(&[0, 10, 255]), "000aff");
    }

    #[test]
    fn an_empty_disk_is_distinguished_from_other_disks() {
        let sum = |zeros_before: u64, zeros_after: u64| {
            // Start with the limit for normally hashed zeros already reached.
            let mut digests = Digests { zeros: ZEROS_HASHED_MAX, ..Digests::new(None) };
            (0..zeros_before).for_each(|_| digests.zeros());
            digests.data(b"x");
            (0..zeros_after).for_each(|_| digests.zeros());
            digests.finish().0
        };
        let sums = [sum(0, 0), sum(1, 0), sum(0, 1), sum(1, 1), sum(2, 0), sum(0, 2)];
        assert!(sums.iter().enumerate().all(|(at, sum)| !sums[..at].contains(sum)), "{sums:?}");
        assert_eq!(sums[0], hexadecimal(&Sha256::digest(b"x")), "without zeros it is the plain one");
    }
}
