//! `acpctl export`: writes a system to one file, from a snapshot.
//!
//! **Invariant**: the file gets its name only when it is complete and on disk. The snapshot expires by itself if this
//! program is killed.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::PlainReader;
use acp_wire_api::{
    Empty,
    cluster::GetStatus,
    hypervisor::{SystemRequest, TakeSnapshot, TakeSnapshotRequest},
    storage::{
        CheckExport, DeleteSnapshot, DeleteSnapshotRequest, ExportImage, ExportVolume, ExportVolumeRequest,
        ImageRequest, PACK_MAX,
    },
};
use acp_wire_model::{Kind, Object, format::Format, snapshot::SnapshotStatus, system::SystemSpec};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::{BLOCK_BYTES, FORMAT, IMAGE, NETWORKS, SUMS, SYSTEM, disk_member, firmware_member, hex, networks};
use crate::{
    args::ExportArgs,
    commands::{guest, summary},
    error,
    interruption::interruption,
    output::{age, now_ms, yaml},
    progress::Progress,
    session::Session,
};

/// Lifetime of the snapshot: this time, and that of a transfer of all disks at [`SLOW_BYTES_PER_MS`].
const KEEP_MIN_MS: u64 = 3_600_000;

/// Rate of a slow link: 40 Mbit/s.
const SLOW_BYTES_PER_MS: u64 = 5_000;

/// Timeout for a node that sends nothing.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A tar archive that is being written, with the checksums of its members.
struct Writer<'a> {
    file: &'a File,
    path: &'a Path,
    sums: String,
}

pub(crate) async fn run(session: &mut Session, ExportArgs { name, file, snapshot }: ExportArgs) -> Result<u8, Failure> {
    if file.symlink_metadata().is_ok() {
        return Err(Failure::new(
            Code::AlreadyExists,
            format!("{} exists already: choose another file", file.display()),
        ));
    }
    session.go_to_system(&name).await?;
    let system = session.get(Kind::System, name.as_str()).await?;
    let node = guest::spec_of(&system)?.node;
    let checked = session.call_patiently::<CheckExport>("storage", SystemRequest { name: name.clone() }).await;
    let notes = checked.map_err(|failure| explain(failure, &node).context(format!("cannot export {name}")))?.notes;
    let spec = exported_spec(session, &system, snapshot.as_ref()).await?;
    let directory = file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let temporary = UnnamedFile::create(directory).map_err(|error| unwritable(&file, &error))?;
    let own: Name = format!("export-{}", Uid::from(uuid::Uuid::now_v7()).tail(12)).parse().expect("it is a name");
    check_rights(session, &spec, &own).await.map_err(|failure| failure.context(format!("cannot export {name}")))?;
    let bytes: u64 = spec.disks.0.values().filter_map(|disk| Some(disk.size_bytes?.0)).sum();
    let keep_ms = KEEP_MIN_MS + bytes / SLOW_BYTES_PER_MS;
    let is_taken = snapshot.is_none() && spec.has_volumes();
    let written = async {
        if is_taken {
            let request = TakeSnapshotRequest {
                name: name.clone(),
                snapshot: own.clone(),
                keep_ms: Some(keep_ms),
                memory: false,
            };
            session.call_patiently::<TakeSnapshot>("hypervisor", request).await?;
        }
        let mut writer = Writer { file: temporary.as_file(), path: &file, sums: String::new() };
        writer.system(session, &system, &spec, snapshot.as_ref().unwrap_or(&own)).await
    };
    let written = tokio::select! {
        biased;
        failure = interruption() => Err(failure),
        written = written => written,
    };
    if is_taken
        && let Err(failure) = session
            .call_patiently::<DeleteSnapshot>(
                "storage",
                DeleteSnapshotRequest { system: name.clone(), snapshot: own.clone() },
            )
            .await
        && failure.code != Code::NotFound
    {
        error::say(&format!("note: snapshot {name}/{own} stays for {}: {failure}", age(keep_ms)));
    }
    written.map_err(|failure| failure.context(format!("cannot export {name}")))?;
    let stored = temporary.persist(&file);
    let length = stored
        .and_then(|stored| acp_io_platform::sync_directory(directory).and(stored.metadata()))
        .map_err(|error| unwritable(&file, &error))?
        .len();
    notes.iter().for_each(|note| error::say(&format!("note: {note}")));
    let sentence = format!("Exported {name} to {} ({}).", file.display(), summary::size(length));
    session.out.done(&sentence, &json!({ "name": name, "file": file, "size_bytes": length })).map(|()| crate::DONE)
}

/// Names the cause if the node of a system lacks `CheckExport`, as nodes of format 2 do.
fn explain(mut failure: Failure, node: &Name) -> Failure {
    if failure.code == Code::Unimplemented {
        failure.message = format!(
            "node {node} runs an earlier version of ACP, which cannot check that the archive would be complete; upgrade {node} \
             first"
        );
    }
    failure
}

/// Returns the spec with the disks that the file will contain, each with its size.
async fn exported_spec(session: &Session, system: &Object, snapshot: Option<&Name>) -> Result<SystemSpec, Failure> {
    let mut spec = guest::spec_of(system)?;
    if let Some(snapshot) = snapshot {
        let taken = session.get(Kind::Snapshot, &format!("{}/{snapshot}", system.name)).await?;
        let (volumes, image) = taken.status_as::<SnapshotStatus>().map(|it| (it.volumes, it.image)).unwrap_or_default();
        if let Some((image, own)) = image.zip(spec.disks.0.values_mut().find(|disk| disk.image.is_some())) {
            own.image = session.get(Kind::Image, &image.to_string()).await?.name.parse().ok();
        }
        spec.disks.0.retain(|name, disk| {
            let is_in_it = disk.place().is_none_or(|(pool, volume)| volumes.contains(&format!("{pool}/{volume}")));
            if !is_in_it {
                error::say(&format!("note: disk {name} is left out, because it is not in snapshot {snapshot}"));
            }
            is_in_it
        });
    }
    // An attached volume becomes a disk of the new system.
    for disk in spec.disks.0.values_mut().filter(|disk| disk.size_bytes.is_none()) {
        let Some((pool, volume)) = disk.place() else { continue };
        let volume = session.get(Kind::Volume, &format!("{pool}/{volume}")).await?;
        disk.size_bytes = volume.status().and_then(|status| status.data["size_bytes"].as_u64()).map(ByteSize);
    }
    Ok(spec)
}

/// Refuses a caller who could take the snapshot, but neither read nor delete it. `unused` names no snapshot.
async fn check_rights(session: &Session, spec: &SystemSpec, unused: &Name) -> Result<(), Failure> {
    let Some((pool, volume)) = spec.disks.0.values().find_map(|disk| disk.place()) else { return Ok(()) };
    let request = ExportVolumeRequest { pool: pool.clone(), volume: volume.clone(), snapshot: unused.clone() };
    match session.service("storage")?.bulk().upgrade::<ExportVolume>(request).await {
        Err(failure) if failure.code == Code::PermissionDenied => Err(failure),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// A file with mode 0600 that disappears with this process, unless it gets a name.
enum UnnamedFile {
    #[cfg(target_os = "linux")]
    Anonymous(File),
    /// For file systems without `O_TMPFILE`, such as NFS. It remains if the process is killed.
    Hidden(tempfile::NamedTempFile),
}

impl UnnamedFile {
    fn create(directory: &Path) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{Mode, OFlags, open};
            if let Ok(file) =
                open(directory, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)
            {
                return Ok(Self::Anonymous(file.into()));
            }
        }
        tempfile::Builder::new().prefix(".acp-export.").tempfile_in(directory).map(Self::Hidden)
    }

    fn as_file(&self) -> &File {
        match self {
            #[cfg(target_os = "linux")]
            Self::Anonymous(file) => file,
            Self::Hidden(file) => file.as_file(),
        }
    }

    /// Writes the data to disk and names the file. Fails if the name exists.
    fn persist(self, path: &Path) -> io::Result<File> {
        self.as_file().sync_all()?;
        match self {
            #[cfg(target_os = "linux")]
            Self::Anonymous(file) => {
                use std::os::fd::AsRawFd as _;

                use rustix::fs::{AtFlags, CWD, linkat};
                linkat(CWD, format!("/proc/self/fd/{}", file.as_raw_fd()), CWD, path, AtFlags::SYMLINK_FOLLOW)?;
                Ok(file)
            }
            Self::Hidden(file) => file.persist_noclobber(path).map_err(|error| error.error),
        }
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::invalid(format!("cannot write {}: {error}", path.display()))
}

/// Returns the format that the cluster can import after a rollback. Members of a project may not read its feature level.
async fn format_of_cluster(session: &Session) -> Result<Format, Failure> {
    match session.call::<GetStatus>("cluster", Empty {}).await {
        Err(failure) if failure.code == Code::PermissionDenied => Ok(Format::NEWEST),
        status => Ok(Format::of_level(status?.feature_level)),
    }
}

impl Writer<'_> {
    async fn system(
        &mut self,
        session: &Session,
        system: &Object,
        spec: &SystemSpec,
        snapshot: &Name,
    ) -> Result<(), Failure> {
        let (storage, progress) =
            (session.service("storage")?.bulk().deadline(session.timeout().unwrap_or(PACK_MAX)), Progress::new());
        let mut described = system.spec.clone();
        if let Some(disks) = described["disks"].as_object_mut() {
            disks.retain(|name, _disk| spec.disks.0.keys().any(|kept| kept.as_str() == name));
        }
        for (name, disk) in &spec.disks.0 {
            described["disks"][name.as_str()]["size_bytes"] = json!(disk.size_bytes);
        }
        self.bytes(
            SYSTEM,
            yaml::render(&json!({ "kind": Kind::System, "name": system.name, "spec": described })).as_bytes(),
        )?;
        let format = format_of_cluster(session).await?;
        if format >= Format::Three {
            self.bytes(FORMAT, format!("{format}\n").as_bytes())?;
            let exposures = networks::exposures(session, &system.name, spec).await?;
            if !exposures.is_empty() {
                self.bytes(NETWORKS, format!("{:#}\n", json!(exposures)).as_bytes())?;
            }
        }
        if let Some(image) = spec.image().filter(|_| spec.is_container()) {
            let (reply, stream) = storage.upgrade::<ExportImage>(ImageRequest { name: image.clone() }).await?;
            self.stream(IMAGE, reply.file_bytes.0, stream, &progress).await?;
        }
        for (name, (pool, volume)) in spec.disks.0.iter().filter_map(|(name, disk)| Some((name, disk.place()?))) {
            progress.say(&format!("packing disk {name}"));
            let request =
                ExportVolumeRequest { pool: pool.clone(), volume: volume.clone(), snapshot: snapshot.clone() };
            let (reply, stream) = storage.upgrade::<ExportVolume>(request).await?;
            progress.say("");
            self.stream(&disk_member(name), reply.file_bytes.0, stream, &progress).await?;
            for content in &reply.firmware {
                let bytes =
                    content.bytes().ok_or_else(|| Failure::internal("the node has sent an invalid firmware state"))?;
                self.bytes(&firmware_member(name, content.file), &bytes)?;
            }
        }
        self.bytes(SUMS, self.sums.clone().as_bytes())?;
        self.write(&[0; 2 * BLOCK_BYTES])
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).map_err(|error| unwritable(self.path, &error))
    }

    fn begin(&mut self, member: &str, length: u64) -> Result<(), Failure> {
        let mut header = tar::Header::new_gnu();
        header.set_path(member).map_err(|error| unwritable(self.path, &error))?;
        header.set_size(length);
        header.set_mode(0o600);
        header.set_mtime(now_ms() / 1000);
        header.set_uid(0);
        header.set_gid(0);
        header.set_cksum();
        self.write(header.as_bytes())
    }

    fn end(&mut self, member: &str, length: u64, digest: Sha256) -> Result<(), Failure> {
        self.sums.push_str(&format!("{}  {member}\n", hex(&digest.finalize())));
        let padding = usize::try_from(length.next_multiple_of(BLOCK_BYTES as u64) - length).unwrap_or_default();
        self.write(&[0; BLOCK_BYTES][..padding])
    }

    fn bytes(&mut self, member: &str, bytes: &[u8]) -> Result<(), Failure> {
        self.begin(member, bytes.len() as u64)?;
        self.write(bytes)?;
        self.end(member, bytes.len() as u64, Sha256::new_with_prefix(bytes))
    }

    async fn stream(
        &mut self,
        member: &str,
        length: u64,
        stream: UpgradedStream,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let (mut reader, mut digest, mut done) = (PlainReader::new(stream, SILENCE_MAX), Sha256::new(), 0);
        let broken =
            |reason: String| Failure::unavailable(format!("the transfer of {member} was interrupted: {reason}"));
        self.begin(member, length)?;
        while let Some(piece) = reader.next().await.map_err(|error| broken(error.to_string()))? {
            digest.update(&piece);
            self.write(&piece)?;
            done += piece.len() as u64;
            progress.count(member, done, length);
        }
        if done != length {
            return Err(broken(format!("{done} of {length} bytes have arrived")));
        }
        self.end(member, length, digest)
    }
}
