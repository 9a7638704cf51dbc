//! The parts of the operating system that the client needs, with one interface for Linux, macOS and Windows.
//!
//! Names that the standard library has for Unix mean the same here. Daemons run only on Linux, and need not use this crate.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::io;

use rustls_pki_types::CertificateDer;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// Creates two connected sockets: one for a task, and one that blocks.
pub fn socket_pair() -> io::Result<(Socket, BlockingSocket)> {
    let (near, far) = blocking_pair()?;
    near.set_nonblocking(true)?;
    Ok((Socket::from_std(near)?, far))
}

/// Returns the certificates that this machine trusts, or those in `SSL_CERT_FILE`.
pub fn trusted_certificates() -> Vec<CertificateDer<'static>> {
    // A program that uses the keychain can be linked only with Apple's SDK.
    #[cfg(target_os = "macos")]
    {
        use rustls_pki_types::pem::PemObject as _;
        let file = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| "/etc/ssl/cert.pem".into());
        CertificateDer::pem_file_iter(file).into_iter().flatten().flatten().collect()
    }
    #[cfg(not(target_os = "macos"))]
    rustls_native_certs::load_native_certs().certs
}
