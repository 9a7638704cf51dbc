//! `acpctl import` of an exported system.
//!
//! **Invariants**: nothing is created before the whole archive has been checked. No member is ever unpacked on this machine,
//! and the node checks each disk like any upload.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    time::Duration,
};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_core_storage::{Content, HEAD_BYTES, inspect};
use acp_io_platform::FileExt as _;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::{cut, deliver};
use acp_wire_api::{
    orchestrator::{ImportArchive, ImportArchiveRequest, ORCHESTRATOR},
    plan::Plan,
    storage::{
        FIRMWARE_FILE_BYTES_MAX, FirmwareContent, FirmwareFile, UploadImage, UploadImageRequest, WriteVolume,
        WriteVolumeEnd, WriteVolumeRequest,
    },
};
use acp_wire_model::{Kind, format::Format, image::DiskFormat, notes::without_notes, system::SystemSpec};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::io::AsyncReadExt;

use super::{
    FORMAT, IMAGE, NETWORKS, SUMS, SYSTEM, disk_member, firmware_member, hex,
    networks::{self, Exposures},
};
use crate::{
    args::ImportArgs,
    commands::{apply::files, image, procedure, run::free_name},
    error,
    progress::Progress,
    session::Session,
};

/// Maximum number of members: 16 disks with their firmware files, and the rest.
const MEMBERS_MAX: usize = 128;

/// Size of the pieces in which the archive is read.
const PIECE_BYTES: usize = 1 << 20;

/// Timeout for a node that accepts no data, and for its check of a file that has arrived.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const CHECK_MAX: Duration = Duration::from_secs(3_600);

/// A file in the archive.
#[derive(Debug)]
struct Member {
    offset: u64,
    length: u64,
    sha256: String,
}

/// An archive whose checksums are right, and that has exactly the members of its system.
#[derive(Debug)]
struct Archive {
    file: File,
    members: BTreeMap<String, Member>,
    name: Name,
    given: Value,
    spec: SystemSpec,
    exposures: Exposures,
}

pub(crate) async fn run(session: &mut Session, args: ImportArgs) -> Result<u8, Failure> {
    let imported = import_archive(session, &args).await;
    imported.map_err(|failure| {
        if failure.plan.is_some() { failure } else { failure.context(format!("cannot import {}", args.file.display())) }
    })
}

async fn import_archive(session: &mut Session, args: &ImportArgs) -> Result<u8, Failure> {
    let options = args.options();
    if options
        != (acp_wire_api::orchestrator::import::ImportOptions {
            r#as: options.r#as.clone(),
            pool: options.pool.clone(),
            networks: options.networks.clone(),
            ..Default::default()
        })
        || !args.disks.is_empty()
        || (args.start || args.shutdown || args.login.is_some() || args.fingerprint.is_some())
    {
        return Err(Failure::invalid(
            "an exported system only accepts a name, --pool, --network and --trust; change the system afterwards",
        ));
    }
    let file = File::open(&args.file).map_err(|error| image::file_failure(&args.file.to_string_lossy(), &error))?;
    let mut archive =
        Archive::open(file).map_err(|reason| Failure::invalid(format!("{reason}; nothing was imported")))?;
    if archive.spec.is_container() && archive.spec.has_volumes() && !args.trust {
        return Err(Failure::precondition(
            "the kernel of the node would mount the disks of this container, and a crafted file system can attack it; if you \
             trust the file, add --trust, as an admin",
        ));
    }
    let name = options.r#as.unwrap_or_else(|| archive.name.clone());
    if session.get(Kind::System, name.as_str()).await.is_ok() {
        let text =
            format!("there is already a system {name}; give another name: acpctl import {} NAME", args.file.display());
        return Err(Failure::new(acp_base::Code::AlreadyExists, text));
    }
    let here = networks::exposures(session, name.as_str(), &archive.spec).await?;
    networks::check(&archive.spec, &archive.exposures, &here, &options.networks)?;
    networks::choose(&mut archive.given, &options.networks);
    let new_image = archive.send_image(session, args).await?;
    let request = ImportArchiveRequest {
        name,
        uid: Uid::from(uuid::Uuid::now_v7()),
        pool: args.pool.clone(),
        spec: archive.given.clone(),
    };
    match create(session, &archive, request, args.plan).await {
        Err(failure) => Err(image::discard(session, new_image.as_ref(), failure).await),
        done => done,
    }
}

async fn create(
    session: &mut Session,
    archive: &Archive,
    request: ImportArchiveRequest,
    is_plan: bool,
) -> Result<u8, Failure> {
    let orchestrator = session.patient().service(ORCHESTRATOR)?;
    let plan = orchestrator.plan::<ImportArchive>(request).await?;
    if is_plan {
        return Err(plan.into_interruption());
    }
    let request = plan.details::<ImportArchive>()?;
    let job = orchestrator.call::<ImportArchive>(request.clone()).await?.job;
    let job = job.ok_or_else(|| Failure::internal("the import has started no job"))?;
    let sent = tokio::select! {
        biased;
        failure = crate::interruption::interruption() => Err(failure),
        sent = archive.send_disks(session, &request) => sent,
    };
    if let Err(failure) = sent {
        return Err(procedure::cancel_import(session, job, failure).await);
    }
    procedure::succeeded(procedure::follow(session, session.acp(), job).await?)?;
    plan.warnings.iter().for_each(|note| error::say(&format!("note: {note}")));
    let (name, uid) = (&request.name, request.uid);
    let sentence = format!("Imported {name}. To start it: acpctl start {name}");
    session
        .out
        .done(&sentence, &json!({ "name": name, "uid": uid, "job": job, "remarks": plan.warnings }))
        .map(|()| crate::DONE)
}

/// Reads all members, and computes their checksums.
fn members(file: &File) -> io::Result<BTreeMap<String, Member>> {
    let (mut archive, mut members, mut piece) = (tar::Archive::new(file), BTreeMap::new(), vec![0; PIECE_BYTES]);
    let (progress, total) = (Progress::new(), file.metadata()?.len());
    for entry in archive.entries()?.raw(true).take(MEMBERS_MAX + 1) {
        let mut entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
        if entry.header().entry_type().is_dir() && ["", "disks/", "firmware/"].contains(&name.as_str()) {
            continue;
        } else if !entry.header().entry_type().is_file() {
            return Err(io::Error::other(format!("{name:?} is not a regular file")));
        }
        let (offset, length, mut digest, mut done) = (entry.raw_file_position(), entry.size(), Sha256::new(), 0);
        while let count @ 1.. = entry.read(&mut piece)? {
            digest.update(&piece[..count]);
            done += count as u64;
            progress.count("checking the archive", offset + done, total);
        }
        if done != length {
            return Err(io::Error::other(format!("it ends within {name:?}")));
        } else if members.insert(name.clone(), Member { offset, length, sha256: hex(&digest.finalize()) }).is_some() {
            return Err(io::Error::other(format!("it contains {name:?} twice")));
        }
    }
    Ok(members)
}

/// Reads the beginning of a member.
fn head(file: &File, member: &Member, bytes_max: usize) -> Result<Vec<u8>, String> {
    let mut bytes = vec![0; usize::try_from(member.length).map_or(bytes_max, |length| length.min(bytes_max))];
    file.read_exact_at(&mut bytes, member.offset).map(|()| bytes).map_err(|error| error.to_string())
}

impl Archive {
    fn open(file: File) -> Result<Self, String> {
        let members = members(&file).map_err(|error| format!("the archive is damaged: {error}"))?;
        let text = |name: &str| {
            let member = members.get(name).ok_or_else(|| format!("the archive is incomplete: {name} is missing"))?;
            head(&file, member, FIRMWARE_FILE_BYTES_MAX).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        };
        if members.contains_key(FORMAT) {
            let number = text(FORMAT)?
                .trim()
                .parse()
                .map_err(|_other| format!("the archive is damaged: {FORMAT} is no number"))?;
            Format::read(number, &"the archive").map_err(|failure| failure.message)?;
        }
        let sums = text(SUMS)?;
        let sums: BTreeMap<&str, &str> = sums
            .lines()
            .filter_map(|line| line.split_once("  "))
            .map(|(sum, name)| (name.trim_start_matches("./"), sum))
            .collect();
        if let Some(name) = sums.keys().find(|name| !members.contains_key(**name)) {
            return Err(format!("the archive is incomplete: {name:?} is missing"));
        } else if let Some((name, _member)) =
            members.iter().find(|(name, it)| *name != SUMS && sums.get(name.as_str()) != Some(&it.sha256.as_str()))
        {
            return Err(format!("the archive is damaged: the checksum of {name:?} is wrong or missing"));
        }
        let objects = files::objects_in(&text(SYSTEM)?).map_err(|failure| format!("{SYSTEM}: {failure}"))?;
        let Ok([(Kind::System, name, given)]) = <[_; 1]>::try_from(objects) else {
            return Err(format!("{SYSTEM} must describe exactly one system"));
        };
        let spec = serde_json::from_value(without_notes(&given).into_owned())
            .map_err(|error| format!("{SYSTEM}: spec: {error}"))?;
        let exposures = match members.contains_key(NETWORKS) {
            true => serde_json::from_str(&text(NETWORKS)?).map_err(|error| format!("{NETWORKS}: {error}"))?,
            false => Exposures::new(),
        };
        let archive = Self { file, members, name, given, spec, exposures };
        archive.check_members().map(|()| archive)
    }

    /// Returns the disks that have a file. The disk `root` of a container is its image.
    fn disks(&self) -> impl Iterator<Item = &Name> {
        self.spec.disks.0.keys().filter(|name| !self.spec.is_container() || name.as_str() != "root")
    }

    fn check_members(&self) -> Result<(), String> {
        let image = self.spec.is_container().then(|| IMAGE.to_owned());
        let needed: Vec<String> =
            self.disks().map(disk_member).chain(image).chain([SYSTEM, SUMS].map(str::to_owned)).collect();
        let firmware: Vec<String> =
            self.disks().flat_map(|disk| FirmwareFile::ALL.map(|file| firmware_member(disk, file))).collect();
        if let Some(name) = needed.iter().find(|name| !self.members.contains_key(*name)) {
            return Err(format!("the archive is incomplete: {name} is missing"));
        }
        for (name, member) in &self.members {
            let is_disk = name.starts_with("disks/");
            if !needed.contains(name) && !firmware.contains(name) && ![FORMAT, NETWORKS].contains(&name.as_str()) {
                return Err(format!("the archive contains {name:?}, which is no part of its system"));
            } else if !is_disk && name != IMAGE && member.length > FIRMWARE_FILE_BYTES_MAX as u64 {
                return Err(format!("{name} is too large"));
            } else if is_disk {
                let content = inspect(&head(&self.file, member, HEAD_BYTES)?, member.length)
                    .map_err(|error| format!("{name}: {}", acp_base::sentence(&error)))?;
                matches!(content, Content::Qcow2(_))
                    .then_some(())
                    .ok_or_else(|| format!("{name} is not a qcow2 file"))?;
            }
        }
        Ok(())
    }

    /// Imports the image of a container, unless the cluster has it, and puts its name into the spec. Returns it if it is new.
    async fn send_image(&mut self, session: &Session, args: &ImportArgs) -> Result<Option<String>, Failure> {
        let (Some(member), Some(usual)) = (self.members.get(IMAGE), self.spec.image()) else { return Ok(None) };
        let images = session.list(Kind::Image, Vec::new()).await?;
        let known =
            images.iter().find(|image| image.spec["sha256"] == member.sha256.as_str()).map(|image| image.name.clone());
        let name = match &known {
            Some(name) => name.clone(),
            None if args.plan => {
                let plan = Plan::effect(format!("image {usual} is imported first"));
                return Err(plan.without_checking("the spec, which depends on the image").into_interruption());
            }
            None => {
                let name = free_name(session, Kind::Image, usual.as_str()).await?;
                let (pool, source, file_bytes) =
                    (Some(args.pool.clone()), format!("export of {}", self.name), ByteSize(member.length));
                let request = UploadImageRequest { name: name.clone(), pool, source, checksum: None, file_bytes };
                self.send(member, session.service("storage")?.bulk().upgrade::<UploadImage>(request).await?.1).await?;
                name.to_string()
            }
        };
        self.given["disks"]["root"] = json!({ "image": name });
        Ok(known.is_none().then_some(name))
    }

    async fn send_disks(&self, session: &Session, import: &ImportArchiveRequest) -> Result<(), Failure> {
        for disk in self.disks() {
            let firmware = FirmwareFile::ALL.into_iter().filter_map(|file| {
                let content =
                    head(&self.file, self.members.get(&firmware_member(disk, file))?, FIRMWARE_FILE_BYTES_MAX);
                Some(content.map(|bytes| FirmwareContent::new(file, &bytes)).map_err(Failure::invalid))
            });
            let (member, volume) =
                (&self.members[&disk_member(disk)], import.spec["disks"][disk.as_str()]["volume"].clone());
            let request = WriteVolumeRequest {
                pool: import.pool.clone(),
                volume: serde_json::from_value(volume)
                    .map_err(|error| Failure::internal(format!("disk {disk}: {error}")))?,
                file_bytes: ByteSize(member.length),
                format: Some(DiskFormat::Qcow2),
                job: None,
                system: Some(import.uid),
                firmware: firmware.collect::<Result<_, _>>()?,
                has_files: self.spec.is_container(),
            };
            let (_empty, stream) = session.service("storage")?.bulk().upgrade::<WriteVolume>(request).await?;
            self.send(member, stream).await.map_err(|failure| failure.context(format!("disk {disk}")))?;
        }
        Ok(())
    }

    async fn send(&self, member: &Member, stream: UpgradedStream) -> Result<(), Failure> {
        let broken = |reason: String| Failure::unavailable(format!("the upload failed: {reason}"));
        let mut file = self.file.try_clone().map_err(|error| broken(error.to_string()))?;
        file.seek(SeekFrom::Start(member.offset)).map_err(|error| broken(error.to_string()))?;
        let (progress, mut ticks) = (Progress::new(), tokio::time::interval(crate::progress::TICK));
        let from = tokio::fs::File::from_std(file).take(member.length);
        let mut delivered = std::pin::pin!(deliver(stream, CHECK_MAX, |to| cut(from, to, SILENCE_MAX)));
        loop {
            tokio::select! {
                said = &mut delivered => return WriteVolumeEnd::read(&said.map_err(|error| broken(error.to_string()))?),
                _time = ticks.tick() => {
                    // Both descriptors share their position.
                    let position = (&self.file).stream_position().unwrap_or_default();
                    progress.count("upload", position.saturating_sub(member.offset), member.length);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(format: Option<&str>) -> Result<Archive, String> {
        let system = "kind: system\nname: web\nspec: {node: n1}\n";
        let members = Vec::from_iter(format.map(|text| (FORMAT, text)).into_iter().chain([(SYSTEM, system)]));
        let sums = Vec::from_iter(members.iter().map(|(name, text)| format!("{}  {name}", hex(&Sha256::digest(text)))))
            .join("\n");
        let mut archive = tar::Builder::new(tempfile::tempfile().expect("a file"));
        for (name, text) in members.into_iter().chain([(SUMS, sums.as_str())]) {
            let mut header = tar::Header::new_ustar();
            header.set_size(text.len() as u64);
            archive.append_data(&mut header, name, text.as_bytes()).expect("written");
        }
        let mut file = archive.into_inner().expect("complete");
        file.rewind().expect("a file");
        Archive::open(file)
    }

    #[test]
    fn an_archive_of_a_newer_format_is_refused_and_earlier_ones_open() {
        assert_eq!([None, Some("3\n")].map(|format| open(format).err()), [None, None]);
        let newer = open(Some("4\n")).expect_err("refused");
        assert!(newer.starts_with("the archive has format 4, and this version of ACP reads formats 1 to 3"), "{newer}");
        assert_eq!(open(Some("three")).err().as_deref(), Some("the archive is damaged: FORMAT is no number"));
    }
}
