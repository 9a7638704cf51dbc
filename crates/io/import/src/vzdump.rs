//! Reads a backup of Proxmox VE as a stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader, ErrorKind, Read},
    os::unix::fs::FileExt as _,
};

use acp_base::Failure;
use acp_core_import::{
    ImportError,
    vma::{self, Archive},
};

use crate::{
    convert::Image,
    files::{Part, Scratch, invalid, unreadable},
};

const NAME: &str = "the backup";

/// A backup whose header has been read.
pub(crate) struct Backup {
    pub(crate) archive: Archive,
    stream: BufReader<Box<dyn Read>>,
}

impl Backup {
    pub(crate) fn open(stream: Box<dyn Read>) -> Result<Self, Failure> {
        let mut stream = BufReader::with_capacity(1 << 20, stream);
        let mut header = vec![0; vma::FIXED_BYTES];
        fill(&mut stream, &mut header)?;
        header.resize(vma::header_bytes(&header).map_err(invalid)?, 0);
        fill(&mut stream, &mut header[vma::FIXED_BYTES..])?;
        Ok(Self { archive: Archive::new(&header).map_err(invalid)?, stream })
    }

    /// Returns the number and the size of the device with a disk, like `scsi0`.
    pub(crate) fn device(&self, disk: &str) -> Option<(u8, u64)> {
        let found = self
            .archive
            .devices
            .iter()
            .find(|(_number, device)| device.name.trim_end_matches("-backup").strip_prefix("drive-") == Some(disk));
        found.map(|(number, device)| (*number, device.size_bytes))
    }

    /// Reads the backup to its end, and writes the devices with these numbers to temporary files.
    pub(crate) fn extract(mut self, wanted: &BTreeSet<u8>, scratch: &Scratch) -> Result<BTreeMap<u8, Image>, Failure> {
        let mut disks = BTreeMap::new();
        for (number, device) in self.archive.devices.iter().filter(|(number, _device)| wanted.contains(number)) {
            disks.insert(*number, Part::whole(&device.name, scratch.file()?, device.size_bytes));
        }
        let (mut header, mut data) = ([0; vma::EXTENT_BYTES], [0; vma::BLOCK_BYTES]);
        let (progress, mut bytes) = (&scratch.progress, 0);
        while !self.stream.fill_buf().map_err(|error| unreadable(NAME, &error))?.is_empty() {
            fill(&mut self.stream, &mut header)?;
            for block in self.archive.extent(&header).map_err(invalid)? {
                fill(&mut self.stream, &mut data)?;
                bytes += data.len();
                if let Some(disk) = disks.get(&block.device) {
                    disk.file.write_all_at(&data, block.offset).map_err(|error| scratch.failure(&error))?;
                }
            }
            progress.say(&format!("reading {NAME}: {} MiB", bytes >> 20));
        }
        self.archive.finish().map_err(invalid)?;
        for disk in disks.values_mut() {
            disk.length = disk.length.next_multiple_of(512);
            disk.file.set_len(disk.length).map_err(|error| scratch.failure(&error))?;
        }
        Ok(disks.into_iter().map(|(number, disk)| (number, Image::raw(disk))).collect())
    }
}

fn fill(stream: &mut impl Read, buffer: &mut [u8]) -> Result<(), Failure> {
    stream.read_exact(buffer).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => invalid(ImportError::Truncated(format!("{NAME} ends too early"))),
        _ => unreadable(NAME, &error),
    })
}
