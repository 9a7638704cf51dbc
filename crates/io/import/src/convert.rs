//! Checks disk files and converts them to qcow2, with `qemu-img`.
//!
//! **Invariant**: `qemu-img` only gets open files, is told their format, and is told that they have no backing file.

use std::{fmt::Write as _, fs::File, io::Write as _, os::unix::fs::FileTypeExt as _, time::Duration};

use acp_base::Failure;
use acp_core_import::{DiskFile, ImportError, VmdkExtent, check_extent_file, firmware_of, recognise_disk};
use acp_core_storage::TABLE_BYTES;
use acp_io_command::{Command, ProcessError};
use acp_wire_model::system::Firmware;
use serde_json::{Value, json};

use crate::files::{Location, Part, Scratch, invalid, unreadable};

/// Time limit for `qemu-img`. It is generous because the user can interrupt it.
const TIME_LIMIT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Exit status of `qemu-img check` for leaked clusters, which are harmless.
const LEAKS: i32 = 3;

/// A disk file whose header has been checked.
#[derive(Debug)]
pub(crate) struct Image {
    /// QEMU's driver for the format.
    driver: &'static str,
    /// The file. For a disk with extents, a descriptor is written instead.
    part: Part,
    extents: Vec<(VmdkExtent, Part)>,
    /// NBD socket with the raw content, if that is on a server.
    socket: Option<String>,
    pub(crate) size_bytes: u64,
}

impl Image {
    pub(crate) fn raw(part: Part) -> Self {
        Self { driver: "raw", size_bytes: part.length, part, extents: Vec::new(), socket: None }
    }

    /// Reads the descriptor of a disk on a server. The data is not touched, because a running machine locks it.
    pub(crate) fn remote(machine: &crate::RemoteMachine, path: &str, scratch: &Scratch) -> Result<Self, Failure> {
        let part = machine.fetch(path, scratch)?;
        let extents = match recognise_disk(&part.name, &part.head()?, &part.tail()?, part.length, false) {
            Ok(DiskFile::Extents(extents)) => extents,
            Ok(_) => Vec::new(),
            Err(error) => return Err(invalid(error).context(path)),
        };
        let [VmdkExtent { file, sectors, flat_offset: Some(0) }] = extents.as_slice() else {
            return Err(Failure::invalid(format!(
                "{path} is not one flat file; export the machine as an OVA, and import that"
            )));
        };
        let socket = machine.serve(&std::path::Path::new(path).with_file_name(file).to_string_lossy())?;
        Ok(Self { socket: Some(socket), size_bytes: sectors.saturating_mul(512), ..Self::raw(part) })
    }

    /// Recognises and checks a disk file. `location` has the files of its extents.
    pub(crate) async fn open(
        part: Part,
        is_raw: bool,
        location: &Location,
        scratch: &Scratch,
    ) -> Result<Self, Failure> {
        let name = part.name.clone();
        let format = recognise_disk(&name, &part.head()?, &part.tail()?, part.length, is_raw);
        let mut image = match format.map_err(|error| invalid(error).context(&name))? {
            DiskFile::Raw(length) => return Ok(Self::raw(Part { length, ..part })),
            DiskFile::Image(driver) => Self { driver, ..Self::raw(part) },
            DiskFile::Extents(extents) => {
                let open = |extent: VmdkExtent| {
                    let missing =
                        || Failure::not_found(format!("{name} needs the file {}; put it next to it", extent.file));
                    let file = location.find(&extent.file)?.ok_or_else(missing)?;
                    let checked = check_extent_file(&extent, &file.head()?, file.length);
                    checked.map_err(|error| invalid(error).context(&file.name))?;
                    Ok((extent, file))
                };
                let extents = extents.into_iter().map(open).collect::<Result<_, Failure>>()?;
                Self { driver: "vmdk", extents, ..Self::raw(part) }
            }
        };
        for (_extent, part) in &mut image.extents {
            *part = scratch.join(&part.name, std::slice::from_ref(part))?;
        }
        let (command, node) = image.command(scratch)?;
        let info = command.args(["info", "--output=json", &format!("json:{node}")]).run_ok().await;
        let info: Value =
            serde_json::from_slice(&info.map_err(|error| image.failure(&error))?.stdout).unwrap_or_default();
        image.size_bytes =
            info["virtual-size"].as_u64().ok_or_else(|| Failure::internal("qemu-img reports no size"))?;
        Ok(image)
    }

    /// Returns the header of its file; nothing for a raw disk, whose guest controls those bytes.
    pub(crate) fn header(&self) -> Result<Vec<u8>, Failure> {
        if self.driver == "raw" { Ok(Vec::new()) } else { self.part.head() }
    }

    /// Lists the names of its files.
    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.part.name.as_str()).chain(self.extents.iter().map(|(_extent, part)| part.name.as_str()))
    }

    /// Returns a command for `qemu-img` that has inherited the files, and the options that open the disk.
    fn command(&self, scratch: &Scratch) -> Result<(Command, Value), Failure> {
        let mut command = Command::new("qemu-img").time_limit(TIME_LIMIT);
        if let Some(socket) = &self.socket {
            // With the size, a file that is too short is an error.
            let file = json!({ "driver": "nbd", "server": { "type": "unix", "path": socket } });
            return Ok((command, json!({ "driver": "raw", "size": self.size_bytes, "file": file })));
        }
        let mut file = if self.extents.is_empty() {
            let is_device = self.part.file.metadata().is_ok_and(|found| found.file_type().is_block_device());
            let driver = if is_device { "host_device" } else { "file" };
            json!({ "driver": driver, "filename": inherit(&mut command, &self.part.file)? })
        } else {
            let mut text = "version=1\nCID=fffffffe\nparentCID=ffffffff\ncreateType=\"monolithicFlat\"\n".to_owned();
            for (VmdkExtent { sectors, flat_offset, .. }, part) in &self.extents {
                let path = inherit(&mut command, &part.file)?;
                let (kind, offset) =
                    flat_offset.map_or(("SPARSE", String::new()), |offset| ("FLAT", format!(" {offset}")));
                writeln!(text, "RW {sectors} {kind} \"{path}\"{offset}").expect("a string can be written");
            }
            let mut descriptor = scratch.file()?;
            descriptor.write_all(text.as_bytes()).map_err(|error| scratch.failure(&error))?;
            json!({ "driver": "file", "filename": inherit(&mut command, &descriptor)? })
        };
        if self.driver == "raw" || (self.part.is_in_archive && self.extents.is_empty()) {
            // Entries of a tar archive are padded to whole sectors.
            let size = self.part.length.next_multiple_of(512);
            file = json!({ "driver": "raw", "offset": self.part.offset, "size": size, "file": file });
        }
        let node = match self.driver {
            "raw" => file,
            driver @ ("qcow2" | "vmdk") => json!({ "driver": driver, "file": file, "backing": null }),
            // The geometry of a VHD file may describe less than the disk.
            "vpc" => json!({ "driver": "vpc", "file": file, "force_size_calc": "current_size" }),
            driver => json!({ "driver": driver, "file": file }),
        };
        Ok((command, node))
    }

    /// Detects the firmware that the disk needs.
    pub(crate) async fn firmware(&self, scratch: &Scratch) -> Result<Firmware, Failure> {
        self.beginning(TABLE_BYTES, scratch).await.map(|head| firmware_of(&head))
    }

    /// Reads the first bytes of the disk.
    pub(crate) async fn beginning(&self, bytes: usize, scratch: &Scratch) -> Result<Vec<u8>, Failure> {
        let (mut command, node) = self.command(scratch)?;
        let (file, size) = (scratch.file()?, self.size_bytes.min(bytes as u64));
        let target = inherit(&mut command, &file)?;
        let beginning = format!("json:{}", json!({ "driver": "raw", "size": size, "file": node }));
        command
            .args(["convert", "-O", "raw", &beginning, &target])
            .run_ok()
            .await
            .map_err(|error| self.failure(&error))?;
        Part::whole(&self.part.name, file, size).text()
    }

    /// Checks that the tables of the disk file are consistent, and that all data lies within the file.
    async fn check(&self, scratch: &Scratch) -> Result<(), Failure> {
        let (command, node) = self.command(scratch)?;
        let checked = command.args(["check", "-q", &format!("json:{node}")]).run().await;
        let checked = checked.map_err(|error| self.failure(&error))?;
        if checked.status.code() != Some(LEAKS) {
            checked.success().map_err(|error| self.failure(&error))?;
        }
        // `check` accepts a file that ends within its last cluster.
        let mut truncated = None;
        let look = |line: &str| {
            let range: Value = serde_json::from_str(line.trim_matches(['[', ']', ','])).unwrap_or_default();
            let [start, offset, length] = ["start", "offset", "length"].map(|key| range[key].as_u64());
            if let (Some(start), Some(offset), Some(length), true) = (start, offset, length, range["data"] == true)
                && offset.saturating_add(length) > self.file_at(start).length
            {
                truncated = Some(&self.file_at(start).name);
            }
        };
        let (command, node) = self.command(scratch)?;
        let mapped = command.args(["map", "--output=json", &format!("json:{node}")]).run_lines(look).await;
        mapped.and_then(acp_io_command::Output::success).map_err(|error| self.failure(&error))?;
        let error = || invalid(ImportError::Truncated("the end of its data is missing".to_owned()));
        truncated.map_or(Ok(()), |name| Err(error().context(name)))
    }

    /// Returns the file that contains this byte of the disk.
    fn file_at(&self, position: u64) -> &Part {
        let mut end = 0_u64;
        let found = self.extents.iter().find(|(extent, _part)| {
            end = end.saturating_add(extent.sectors);
            position / 512 < end
        });
        found.map_or(&self.part, |(_extent, part)| part)
    }

    /// Checks the structure of the disk file, and converts it into `file`.
    pub(crate) async fn convert(&self, id: &str, file: &File, scratch: &Scratch) -> Result<(), Failure> {
        let progress = &scratch.progress;
        // `convert` reads zeros where a truncated file of these formats ends.
        if matches!(self.driver, "qcow2" | "vmdk") {
            progress.say(&format!("checking disk {id}"));
            self.check(scratch).await?;
        }
        let (mut command, node) = self.command(scratch)?;
        let (target, what) = (inherit(&mut command, file)?, format!("convert disk {id}"));
        let show = |line: &str| {
            let percent = line.trim().strip_prefix('(').and_then(|rest| rest.split_once('.')?.0.parse().ok());
            progress.count(&what, percent.unwrap_or(0), 100);
        };
        progress.say("");
        // nbdkit repeats each failed request for 30 s, one after the other.
        let requests = if self.socket.is_some() { "2" } else { "8" };
        let command = command.args(["convert", "-p", "-m", requests, "-O", "qcow2", &format!("json:{node}"), &target]);
        match command.run_lines(show).await.and_then(acp_io_command::Output::success) {
            Ok(_output) => Ok(()),
            Err(error)
                if error.stderr().contains("error while writing") || error.stderr().contains("No space left") =>
            {
                Err(scratch.failure(&reason(&error)))
            }
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn failure(&self, error: &ProcessError) -> Failure {
        let failure = match error {
            ProcessError::NotInstalled { .. } => {
                return Failure::precondition("converting disks requires qemu-img: apt install qemu-utils");
            }
            _ if self.socket.is_some() => {
                Failure::unavailable(format!("cannot read all of it from the server: {}", reason(error)))
            }
            _ if error.stderr().contains("\" lock") => {
                Failure::precondition("it is in use; shut down the virtual machine first")
            }
            _ if error.stderr().contains("log that needs to be replayed") => Failure::precondition(
                "it was copied while it was in use; shut down the machine and copy it again, or: qemu-img check -r all FILE",
            ),
            _ if self.driver == "vhdx" && error.stderr().contains("not supported") => {
                invalid(ImportError::Unsupported(
                    "it is a checkpoint, or has sectors of 4,096 bytes; in Hyper-V, merge or convert it first"
                        .to_owned(),
                ))
            }
            _ => invalid(ImportError::Damaged(format!("it may be truncated; qemu-img says: {}", reason(error)))),
        };
        failure.context(&self.part.name)
    }
}

/// Returns the first message of `qemu-img`, without the options that it repeats.
fn reason(error: &ProcessError) -> String {
    let line = error.stderr().lines().next().map(|line| line.rsplit_once("': ").map_or(line, |(_file, reason)| reason));
    line.map_or_else(|| error.to_string(), |line| line.trim_start_matches("qemu-img: ").replace(char::is_control, ""))
}

/// Passes a file to a command. Returns its path there.
fn inherit(command: &mut Command, file: &File) -> Result<String, Failure> {
    let copy = file.try_clone().map_err(|error| unreadable("a disk file", &error))?;
    Ok(format!("/proc/self/fd/{}", command.inherit(copy.into())))
}
