//! Signs Debian packages with `openssl`, in the format that `acp_io_pki` verifies.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::Write as _,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

/// Length of an Ed25519 public key in bytes.
const KEY_BYTES: usize = 32;

/// Returns the public key of a private key file, in hexadecimal digits. Creates the file if it does not exist.
pub fn public_key(key: &Path) -> Result<String> {
    if !key.exists() {
        DirBuilder::new().recursive(true).mode(0o700).create(key.parent().context("a key is in a directory")?)?;
        // openssl creates the file with mode 0600.
        run(Command::new("openssl").args(["genpkey", "-algorithm", "ed25519", "-out"]).arg(key))?;
    }
    let encoded = run(Command::new("openssl").args(["pkey", "-pubout", "-outform", "DER", "-in"]).arg(key))?;
    Ok(hex(encoded.last_chunk::<KEY_BYTES>().context("the key is not an Ed25519 key")?))
}

/// Appends a signature to a package.
pub fn sign(package: &Path, key: &Path) -> Result<()> {
    let digest = run(Command::new("openssl").args(["dgst", "-sha256", "-binary"]).arg(package))?;
    // For Ed25519, openssl reads the message only from a file.
    let message = package.with_extension("message");
    fs::write(&message, format!("acp package {}", hex(&digest)))?;
    let signature =
        run(Command::new("openssl").args(["pkeyutl", "-sign", "-rawin", "-inkey"]).arg(key).arg("-in").arg(&message));
    fs::remove_file(message)?;
    let signature = hex(&signature?);
    let header = format!("{:16}{:<12}{:<6}{:<6}{:8}{:<10}`\n", "_acp-signature", 0, 0, 0, "100644", signature.len());
    Ok(OpenOptions::new().append(true).open(package)?.write_all((header + &signature).as_bytes())?)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn run(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output().context("cannot run openssl")?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim_end());
    Ok(output.stdout)
}
