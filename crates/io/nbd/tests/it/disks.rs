//! The client with `qemu-nbd`, and with servers that break the protocol.

use std::{
    io::{Read as _, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use acp_dev_wait::wait_for;
use acp_io_nbd::{Client, NbdError};

const LIMIT: Duration = Duration::from_secs(20);
const DISK: u64 = 16 << 20;

/// A `qemu-nbd` that ends with its last connection.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        self.0.wait().expect("its own child");
    }
}

fn serve(directory: &Path, options: &[&str]) -> (Server, Client) {
    let (image, socket) = (directory.join("disk.qcow2"), directory.join("nbd.sock"));
    let made =
        Command::new("qemu-img").args(["create", "-q", "-f", "qcow2"]).arg(&image).arg(DISK.to_string()).status();
    assert!(made.expect("qemu-img").success());
    let mut command = Command::new("qemu-nbd");
    command.args(["--format", "qcow2", "--socket"]).arg(&socket).args(options).arg(&image);
    let server = Server(command.spawn().expect("qemu-nbd"));
    let stream = wait_for("qemu-nbd to listen", LIMIT, || UnixStream::connect(&socket)).expect("it listens");
    (server, Client::new(stream.into(), LIMIT).expect("it speaks NBD"))
}

#[test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
fn written_data_can_be_read_back() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_server, disk) = serve(directory.path(), &[]);
    assert_eq!(disk.size_bytes(), DISK);
    // More than one request, neither beginning nor ending at a block.
    let data: Vec<u8> = (0..9 << 20).map(|number: u32| number.to_le_bytes()[1]).collect();
    disk.write(513, &data).expect("written");
    disk.write_zeroes(1024, 5 << 20).expect("written");
    disk.flush().expect("durable");
    let mut read = vec![7; data.len() + 513];
    disk.read(0, &mut read).expect("read");
    assert!(read[..513].iter().chain(&read[1024..1024 + (5 << 20)]).all(|byte| *byte == 0));
    assert!(read[513..1024] == data[..511] && read[1024 + (5 << 20)..] == data[511 + (5 << 20)..]);
    let beyond = disk.read(DISK - 1, &mut [0; 2]).expect_err("too far");
    assert!(matches!(beyond, NbdError::BeyondEnd { end, .. } if end == DISK + 1), "{beyond}");
}

#[test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
fn an_error_of_the_disk_leaves_the_connection_usable() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_server, disk) = serve(directory.path(), &["--read-only"]);
    let refused = disk.write(0, &[1]).expect_err("it is read-only");
    assert!(matches!(refused, NbdError::Disk { offset: 0, .. }), "{refused}");
    disk.read(0, &mut [0; 512]).expect("it can still be read");
}

#[test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
fn reads_fail_after_the_server_exits() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (server, disk) = serve(directory.path(), &[]);
    drop(server);
    let lost = disk.read(0, &mut [0; 512]).expect_err("the server is gone");
    assert!(matches!(lost, NbdError::Connection(_)), "{lost}");
    assert!(matches!(disk.read(0, &mut [0; 512]), Err(NbdError::Closed)));
}

#[test]
fn a_silent_server_times_out() {
    let (near, _far) = UnixStream::pair().expect("a pair");
    let silent = Client::new(near.into(), Duration::from_millis(10)).expect_err("it says nothing");
    assert!(matches!(silent, NbdError::Connection(_)), "{silent}");
}

/// An input is everything that a server sends. The client reads a disk of any size, and gets its data or an error.
#[test]
fn a_hostile_server_gets_neither_memory_nor_a_panic() {
    acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "server", |sent| {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        let server = std::thread::spawn({
            let sent = sent.to_vec();
            move || {
                // The client may close the connection before the end.
                drop(far.write_all(&sent));
                drop(far.shutdown(Shutdown::Write));
                drop(far.read_to_end(&mut Vec::new()));
            }
        });
        if let Ok(disk) = Client::new(near.into(), LIMIT) {
            let (mut buffer, end) = ([7; 512], disk.size_bytes());
            let read = disk.read(end.saturating_sub(512), &mut buffer);
            assert!(read.is_err() || end >= 512);
            drop(disk.read(0, &mut buffer));
        }
        server.join().expect("it does not panic");
    });
}
