//! Password hashes in the format of `/etc/shadow`: `crypt` with SHA-512. Only the hash is stored.

use acp_base::Failure;
use sha_crypt::{Params, sha512_crypt};

/// Characters of the encoding of salts and hashes, by their value.
const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Length of the salt. `crypt` ignores further characters.
const SALT: usize = 16;

/// Maximum length of a password in bytes. The time for a hash grows with its square.
const BYTES_MAX: usize = 256;

/// Returns the hash of a guest's password with a random salt.
///
/// # Errors
/// `InvalidArgument` if the password is empty or too long.
pub fn hash(password: &str) -> Result<String, Failure> {
    if !(1..=BYTES_MAX).contains(&password.len()) {
        return Err(Failure::invalid(format!("password: it must have 1 to {BYTES_MAX} bytes")));
    }
    let mut drawn = [0; SALT];
    getrandom::fill(&mut drawn).map_err(|error| Failure::internal(format!("no random numbers: {error}")))?;
    let salt: String = drawn.iter().map(|byte| digit(u32::from(*byte))).collect();
    Ok(salted(password, &salt))
}

fn salted(password: &str, salt: &str) -> String {
    let hash = sha512_crypt(password.as_bytes(), salt.as_bytes(), Params::RECOMMENDED);
    let mut text = format!("$6${salt}$");
    // Every three bytes become four characters, with the lowest bits first. The order of the three bytes rotates.
    for first in 0..21 {
        let mut three = [first, first + 21, first + 42];
        three.rotate_left(first % 3);
        let bits = three.iter().fold(0, |bits, at| bits << 8 | u32::from(hash[*at]));
        text.extend((0..4).map(|place| digit(bits >> (6 * place))));
    }
    text.extend((0..2).map(|place| digit(u32::from(hash[63]) >> (6 * place))));
    text
}

/// Returns the character for the lowest six bits.
fn digit(bits: u32) -> char {
    char::from(DIGITS[usize::try_from(bits % 64).unwrap_or_default()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_hash_matches_sha512_crypt() {
        let expected =
            "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1";
        assert_eq!(salted("Hello world!", "saltstring"), expected);
        let (one, other) = (hash("x").expect("hashed"), hash("x").expect("hashed"));
        assert!(one != other && one.len() == "$6$$".len() + SALT + 86, "{one} {other}");
    }
}
