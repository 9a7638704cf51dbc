//! Text files that users name. Editors and shells on Windows save them with a byte order mark, or as UTF-16.

use std::{fs, io, path::Path};

use acp_base::decode_text;
use acp_wire_model::system::ssh_keys;

/// Returns the text of a file.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// Returns the text in these bytes. Invalid bytes are an error, because the text may be a secret or a script.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let decoded = decode_text(bytes);
    if decoded.is_lossy {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not text in UTF-8; save it in that encoding"));
    }
    Ok(decoded.text)
}

/// Returns the public SSH keys in a file; at least one. Only their comments can have invalid bytes.
pub(crate) fn public_keys(path: impl AsRef<Path>) -> io::Result<Vec<String>> {
    ssh_keys::read(&decode_text(&fs::read(path)?).text).map_err(io::Error::other)
}
