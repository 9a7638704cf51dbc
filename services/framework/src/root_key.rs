//! Root's API key for the other nodes, if a browser creates or joins the cluster. Otherwise `acpctl` generates it.

use std::{fs, io, path::Path};

use acp_base::{Failure, to_hex};
use acp_io_pki::{Fingerprint, random};

/// Returns the hash of the key in this directory, which belongs to root. A missing key is generated.
pub(crate) fn prepare(state_root: &Path) -> Result<String, Failure> {
    let path = state_root.join("root.key");
    let secret = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            random::<32>().map_err(io::Error::other).and_then(|bytes| {
                let text = format!("acpk.{}\n", to_hex(&bytes));
                acp_io_state_file::replace(&path, text.as_bytes(), 0o600).map(|()| text)
            })
        }
        read => read,
    };
    let secret = secret.map_err(|error| Failure::precondition(format!("root's key {}: {error}", path.display())))?;
    Ok(Fingerprint::of(secret.trim().as_bytes()).to_string())
}
