//! Conversation with `guestfish` in the unit `guestfs@files`. Its output comes from a guest's disks, so it is not trusted.

use std::{io, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::{Context, new_uid};
use acp_io_rpc::{Unit, UpgradedStream, socket_pair};
use acp_io_sparse_transfer::ChangeHeader;
use acp_wire_api::{Empty, framework::SpawnUnitRequest, hypervisor::GetNode};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    sync::OwnedMutexGuard,
    time::timeout,
};

use crate::{
    api::Api,
    disk_socket::{self, DiskSocket, Source},
};

/// Maximum size of the output that is kept of one command, and of a line, in bytes.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
const LINE_BYTES_MAX: u64 = 8 << 10;

/// Size of the parts in which a file is sent.
const PART_BYTES: usize = 256 << 10;

/// Maximum time without output, or without progress of the receiver.
const SILENCE: Duration = Duration::from_secs(900);

/// Maximum time to wait while somebody else reads files.
const TURN_LIMIT: Duration = Duration::from_secs(120);

/// A running `guestfish`. It is stopped when this value is dropped.
#[derive(Debug)]
pub(super) struct Guestfish {
    context: Context,
    connection: BufReader<UnixStream>,
    /// Line that marks the end of a command's output. The guest cannot know it.
    end: String,
    has_cut: bool,
    _disks: Vec<DiskSocket>,
    turn: Option<OwnedMutexGuard<()>>,
}

fn unit(context: &Context) -> Unit {
    Unit::new(&context.client, "guestfs", "files")
}

/// Quotes an argument of a command.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

impl Guestfish {
    /// Starts the virtual machine with these disks.
    pub(super) async fn start(api: &Api, disks: Vec<(Name, Source)>) -> Result<Self, Failure> {
        let busy = |_elapsed| Failure::new(Code::Conflict, "this node is reading other files: try again later");
        let turn = timeout(TURN_LIMIT, api.shared.reading_files.clone().lock_owned()).await.map_err(busy)?;
        let (context, job) = (api.context.clone(), new_uid());
        unit(&context).remove().await?;
        let open = |(name, source)| DiskSocket::open(api, disk_socket::path(api, job, &name), unit(&context), source);
        let disks = disks.into_iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let add = |disk: &DiskSocket| {
            let server = quoted(&format!("server:unix:{}", disk.path.display()));
            format!("add-drive \"\" protocol:nbd {server} format:raw readonly:true\n")
        };
        let mut commands: String = disks.iter().map(add).collect();
        let has_kvm = api.service("hypervisor").call::<GetNode>(Empty {}).await?.status.accelerator == "kvm";
        commands.push_str(if has_kvm { "run" } else { "set-backend-settings force_tcg\nrun" });
        let (near, far) = socket_pair()?;
        let devices = has_kvm.then(|| "/dev/kvm".to_owned()).into_iter().collect();
        let request = SpawnUnitRequest { fds: vec!["commands".to_owned()], devices, ..SpawnUnitRequest::default() };
        let (connection, end) = (BufReader::new(near), new_uid().to_string());
        let mut fish = Self { context, connection, end, has_cut: false, _disks: disks, turn: Some(turn) };
        unit(&fish.context).spawn_fds(request, vec![far]).await?;
        fish.exchange(&format!("set-backend direct\n{commands}")).await.map_err(|_ended| {
            Failure::precondition(format!(
                "libguestfs did not start on {0}; to install it: apt install guestfish libguestfs-xfs; its messages: acpctl \
                 --node {0} service log guestfs@files",
                api.context.node()
            ))
        })?;
        Ok(fish)
    }

    /// Runs a command, and returns its output. A command that fails has none.
    pub(super) async fn ask(&mut self, command: &str) -> Result<Vec<String>, Failure> {
        self.exchange(&format!("-{command}")).await.map_err(|error| {
            Failure::unavailable(format!("the disks cannot be read: {error}; see: acpctl service log guestfs@files"))
        })
    }

    /// Returns whether the output of the last command was too long.
    pub(super) const fn has_cut(&self) -> bool {
        self.has_cut
    }

    async fn exchange(&mut self, commands: &str) -> io::Result<Vec<String>> {
        self.connection.write_all(format!("{commands}\necho {}\n", self.end).as_bytes()).await?;
        let (mut lines, mut bytes) = (Vec::new(), 0);
        loop {
            let mut line = Vec::new();
            if timeout(SILENCE, (&mut self.connection).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)).await?? == 0 {
                return Err(io::Error::other("guestfish has ended"));
            }
            let line =
                String::from_utf8_lossy(&line).trim_end_matches('\n').replace('\t', " ").replace(char::is_control, "?");
            self.has_cut = bytes > OUTPUT_BYTES_MAX;
            if line == self.end {
                return Ok(lines);
            }
            bytes += line.len() + 1;
            lines.extend((bytes <= OUTPUT_BYTES_MAX).then_some(line));
        }
    }

    /// Runs the last command, and sends its output as changes. The mark of the end is sent only if the command has succeeded.
    pub(super) async fn send_output(mut self, command: &str, mut to: UpgradedStream) -> io::Result<()> {
        // guestfish ends at once if the command fails.
        self.connection.write_all(format!("{command}\necho {}\n", self.end).as_bytes()).await?;
        let (end, mut held, mut offset) = (format!("{}\n", self.end), Vec::with_capacity(PART_BYTES), 0);
        loop {
            held.reserve(PART_BYTES.saturating_sub(held.len()));
            if timeout(SILENCE, self.connection.read_buf(&mut held)).await?? == 0 {
                return Err(io::Error::other("guestfish has ended"));
            }
            let is_last = held.ends_with(end.as_bytes());
            // The beginning of the mark may have arrived already.
            let data: Vec<u8> = held.drain(..held.len().saturating_sub(end.len())).collect();
            let header = ChangeHeader { offset, zeros: 0, bytes: u32::try_from(data.len()).map_err(io::Error::other)? };
            if !data.is_empty() {
                timeout(SILENCE, to.write_all(&[&header.to_bytes()[..], &data].concat())).await??;
                offset += data.len() as u64;
            }
            if is_last {
                timeout(SILENCE, to.write_all(&ChangeHeader::END.to_bytes())).await??;
                return to.flush().await;
            }
        }
    }
}

impl Drop for Guestfish {
    fn drop(&mut self) {
        let (unit, turn) = (unit(&self.context), self.turn.take());
        self.context.spawn("end of guestfish", async move {
            if let Err(failure) = unit.remove().await {
                tracing::info!(%failure, "cannot stop guestfish; the next reader does it");
            }
            drop(turn);
        });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_end_its_argument() {
        assert_eq!(super::quoted(r#"/a" | sh \"#), r#""/a\" | sh \\""#);
    }
}
