//! Names of ACP's objects. Guests only see the names of the file.

use acp_base::Name;
use sha2::{Digest as _, Sha256};

/// Maximum length of the names of systems, networks and images. The name of a volume adds that of its disk.
pub(crate) const OBJECT_MAX: usize = 48;

/// Maximum length of the names of shares, volumes, and the parts of a spec.
pub(crate) const PART_MAX: usize = 36;

/// Number of hexadecimal digits that tell similar names apart.
const DIGITS: usize = 8;

/// Returns a short digest of a text.
pub(crate) fn digest(text: &str) -> String {
    let sum = Sha256::digest(text);
    format!("{:0DIGITS$x}", u32::from_be_bytes([sum[0], sum[1], sum[2], sum[3]]))
}

/// Returns a text as a name. If it is too long or has other characters, the name ends with its digest.
pub(crate) fn fit(text: &str, length_max: usize) -> Name {
    text.parse().ok().filter(|_| text.len() <= length_max).unwrap_or_else(|| {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let plain: String = words.flat_map(|word| word.chars().chain(['-'])).take(length_max - DIGITS - 1).collect();
        let name = format!("{}-{}", plain.trim_end_matches('-'), digest(text));
        name.trim_start_matches('-').parse().expect("it has only letters, digits and dashes")
    })
}

/// Returns the name of the stack for a project of Docker Compose.
pub fn stack_name(project: &str) -> Name {
    fit(project, OBJECT_MAX)
}
