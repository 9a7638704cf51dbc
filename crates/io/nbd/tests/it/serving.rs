//! The server, with QEMU's tools and with hostile clients.

use std::{
    io::{self, Read, Write},
    os::unix::net::UnixListener,
    process::Command,
    thread,
};

use acp_io_nbd::{ReadError, ServedDisk, serve};

const MIB: u64 = 1 << 20;

/// A disk of 3 MiB: sevens, a hole, and damaged data.
struct StripedDisk;

impl ServedDisk for StripedDisk {
    fn size_bytes(&self) -> u64 {
        3 * MIB
    }

    fn extent(&self, offset: u64) -> (bool, u64) {
        (offset / MIB != 1, (offset / MIB + 1) * MIB)
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), ReadError> {
        assert!(offset + buffer.len() as u64 <= self.size_bytes(), "a read beyond the end");
        match offset / MIB {
            0 => buffer.fill(7),
            1 => {}
            _ => return Err(ReadError::Damaged),
        }
        Ok(())
    }
}

#[test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
fn qemu_reads_data_sees_holes_and_continues_after_a_read_error() {
    let directory = tempfile::tempdir().expect("a directory");
    let socket = directory.path().join("disk");
    let listener = UnixListener::bind(&socket).expect("our own directory");
    let server = thread::spawn(move || serve(listener.accept().expect("a client").0, &mut StripedDisk));
    let commands = ["read 2M 512", "read -P 7 0 1M", "alloc 1M 1M"].into_iter().flat_map(|command| ["-c", command]);
    let disk = format!("driver=nbd,server.type=unix,server.path={}", socket.display());
    let out = Command::new("qemu-io").args(["-r", "--image-opts", &disk]).args(commands).output().expect("qemu-io");
    let said = String::from_utf8_lossy(&out.stdout);
    for expected in ["read failed: Input/output error", "read 1048576/1048576", "0/1048576 bytes allocated"] {
        assert!(said.contains(expected) && !said.contains("verification failed"), "{expected:?} in {out:?}");
    }
    server.join().expect("no panic").expect("an orderly end");
}

/// A connection that delivers these bytes, and discards the replies.
struct RecordedClient<'a>(&'a [u8]);

impl Read for RecordedClient<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for RecordedClient<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_hostile_client_reads_nothing_beyond_the_disk() {
    acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "client", |sent| {
        drop(serve(RecordedClient(sent), &mut StripedDisk))
    });
}
