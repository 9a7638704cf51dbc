//! Reads files that contain the secret of an API key on one line.
//!
//! **Invariant**: a file that other users can read or write is not accepted. The content of a file never appears in
//! messages.

use std::{
    io::{self, Read},
    path::Path,
};

use acp_base::{Code, Failure};
use acp_io_platform::{is_private, open_plain};

/// Prefix of a key. It is followed by 64 hexadecimal digits.
pub const PREFIX: &str = "acpk.";

const DIGITS: usize = 64;
/// Maximum number of bytes that are read. A key file contains only one line.
const BYTES_MAX: u64 = 1024;

/// Reads the secret from the file. Returns `None` if the file does not exist.
///
/// # Errors
/// `PermissionDenied` if the caller may not read the file. `FailedPrecondition` if it is a symbolic link, belongs to
/// another user, is readable or writable by other users, or contains no key.
pub fn read(path: &Path) -> Result<Option<String>, Failure> {
    let file = match open_plain(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(path, &error)),
    };
    let metadata = file.metadata().map_err(|error| broken(path, &error))?;
    if !metadata.is_file() || !is_private(&metadata) {
        let text = format!("{} is not a private file: it must belong to you and have the mode 0600", path.display());
        return Err(Failure::precondition(text));
    }
    let mut text = String::new();
    file.take(BYTES_MAX).read_to_string(&mut text).map_err(|error| broken(path, &error))?;
    let secret = text.trim();
    if !is_key(secret) {
        let text = format!(
            "{} contains no API key: a key is one line with {PREFIX} and {DIGITS} hexadecimal digits",
            path.display()
        );
        return Err(Failure::precondition(text));
    }
    Ok(Some(secret.to_owned()))
}

fn is_key(text: &str) -> bool {
    let digits = text.strip_prefix(PREFIX).unwrap_or_default();
    digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    let code =
        if error.kind() == io::ErrorKind::PermissionDenied { Code::PermissionDenied } else { Code::FailedPrecondition };
    Failure::new(code, format!("cannot open the key file {}: {error}", path.display()))
}

fn broken(path: &Path, error: &io::Error) -> Failure {
    Failure::precondition(format!("cannot read the key file {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
    };

    use super::*;

    #[test]
    fn only_a_private_regular_file_with_a_valid_key_is_accepted() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("key");
        assert_eq!(read(&path), Ok(None));
        let key = format!("{PREFIX}{}", "0f".repeat(32));
        let put = |content: &str, mode: u32| {
            // Only root could overwrite the read-only file.
            drop(fs::remove_file(&path));
            fs::write(&path, content).expect("written");
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("set");
            read(&path)
        };
        assert_eq!(put(&format!("{key}\n"), 0o600), Ok(Some(key.clone())));
        assert_eq!(put(&key, 0o400), Ok(Some(key.clone())));
        for (content, mode) in [(key.as_str(), 0o640), (key.as_str(), 0o604), ("acpk.5eed", 0o600), ("", 0o600)] {
            let failure = put(content, mode).expect_err(content);
            assert_eq!(failure.code, Code::FailedPrecondition);
            assert!(!failure.message.contains("5eed") && !failure.message.contains("0f0f"), "{failure}");
        }
        put(&key, 0o600).expect("a key");
        let link = folder.path().join("link");
        symlink(&path, &link).expect("linked");
        assert!(read(&link).expect_err("a link").message.ends_with("it is a symbolic link"));
    }
}
