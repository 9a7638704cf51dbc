//! Import of images: the worker fetches, measures and checks the file, and moves it into place.

use std::{fs::File, io::Read as _, os::fd::OwnedFd};

use acp_base::{ByteSize, Failure};
use acp_core_storage::{
    Algorithm, Checksum, Content, DISK_BYTES_MAX, HEAD_BYTES, PoolFile, RawKind, Source, TABLE_BYTES, check_extent,
    firmware, inspect, listed, unpacker,
};
use acp_io_command::{Command, ProcessError};
use acp_io_daemon::Sink;
use acp_io_failpoint::point;
use acp_wire_api::worker::{Import, ImportReply, ImportRequest};
use acp_wire_model::{image::DiskFormat, system::Firmware};
use rustix::fs::SeekFrom;
use tokio::sync::watch;

use super::{
    download::Download,
    registry::{self, Layout},
    retrieve::{self, Bounds, Input, Length, Progress, RetrievalSummary, Stop},
};
use crate::worker::{
    Worker, WorkerError, blocking,
    directory::Directory,
    inventory,
    staged::StagedFile,
    store::{Room, is_device},
    tool::{self, OutputFormat},
    volume::{PROGRESS_PAUSE, open_layers, stage},
};

/// Source of an image.
enum Origin {
    Descriptor(OwnedFd),
    /// A file of this length in pieces, as sent by another node.
    Pieces(OwnedFd, ByteSize),
    Url {
        url: Source,
        allow_local: bool,
    },
    Layer(PoolFile),
}

/// Maximum size of a list of checksums. Some lists cover a whole folder of a mirror.
const LIST_BYTES_MAX: u64 = 1 << 20;

/// Request for an import, with the checksum and source from a list of checksums.
struct ImportPlan {
    request: ImportRequest,
    checksum: Option<Checksum>,
    /// Actual URL of the file, if the list of checksums determined it.
    source: Option<String>,
}

/// Properties of an imported file.
struct FileInspection {
    content: Content,
    firmware: Firmware,
}

/// Parameters of all ways to retrieve an image.
struct Retrieval<'a> {
    /// Algorithm of the requested checksum.
    asked: Option<Algorithm>,
    bounds: Bounds,
    directory: &'a Directory,
    progress: watch::Sender<Progress>,
    stop: Stop,
}

impl Worker {
    /// Imports an image and reports the progress.
    pub(crate) async fn import(
        self,
        request: ImportRequest,
        fds: Vec<OwnedFd>,
        sink: Sink<Import>,
    ) -> Result<ImportReply, Failure> {
        let (progress, seen) = watch::channel(Progress::default());
        let work = self.import_file(request, fds, progress);
        tokio::pin!(work);
        let mut said = ImportReply::default();
        let mut pause = tokio::time::interval(PROGRESS_PAUSE);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done?),
                _ = pause.tick() => {
                    let progress = *seen.borrow();
                    let now = ImportReply { percent: progress.percent(), bytes: progress.so_far(), ..ImportReply::default() };
                    if now != said {
                        said = now.clone();
                        sink.send(now).await?;
                    }
                }
            }
        }
    }

    async fn import_file(
        &self,
        request: ImportRequest,
        fds: Vec<OwnedFd>,
        progress: watch::Sender<Progress>,
    ) -> Result<ImportReply, WorkerError> {
        let place = inventory::place(&request.file)?;
        let ImportPlan { request, checksum: wanted, source } = self.wanted(request).await?;
        let origin = origin(&request, fds)?;
        let directory = self.directory().await?;
        self.check_space(&directory, None).await?;
        let room = match (&origin, &place) {
            // The node's own disk could be too small.
            (Origin::Pieces(_, bytes), PoolFile::Volume(_)) => Room::Exact(bytes.0),
            _ => Room::Unknown,
        };
        let staged = stage(&directory, room).await?;
        let asked = wanted.as_ref().map(|wanted| wanted.algorithm);
        // Images from other nodes have been checked there, and so have copied volumes.
        let is_made_here = request.format.is_some()
            || matches!(&origin, Origin::Layer(_))
            || matches!(&origin, Origin::Url { url, .. } if url.is_in_registry());
        let bounds = self.bounds(&place);
        let retrieval = Retrieval { asked, bounds, directory: &directory, progress, stop: Stop::default() };
        let (staged, retrieved) = match origin {
            Origin::Descriptor(source) => {
                let length = retrieve::length(&source);
                self.copy_source(source, false, staged, &retrieval, move || length).await?
            }
            Origin::Pieces(source, ByteSize(bytes)) => {
                // The required space is unknown in advance, because the pieces omit holes.
                let length = move || Some(Length { bytes, data_bytes: 0 });
                let (staged, taken) = self.copy_source(source, true, staged, &retrieval, length).await?;
                // The sender's file may have been truncated during the transfer.
                if taken.bytes < bytes {
                    return Err(WorkerError::BrokenOff);
                }
                (staged, taken)
            }
            Origin::Url { url, allow_local } if url.is_in_registry() => {
                // Only admins declare registries. That allows the registry itself, but no list of checksums.
                let allow_local = allow_local || request.registry.is_some();
                let layout = self.fetch_container(&url, allow_local, request.registry.as_ref(), &directory).await?;
                self.pack_container(&layout, staged, &retrieval).await?
            }
            Origin::Url { url, allow_local } => self.download(url, allow_local, staged, &retrieval).await?,
            Origin::Layer(layer) => self.pack(&layer, staged, &retrieval).await?,
        };
        if let Some((found, wanted)) = retrieved.checksum.clone().zip(wanted).filter(|(found, wanted)| found != wanted)
        {
            return Err(WorkerError::Checksum { found, wanted });
        }
        point("storage-worker.import.retrieved")?;
        let is_known = request.sha256.as_ref() == Some(&retrieved.sha256);
        let (staged, retrieved, found) = match request.format {
            // A raw disk may have any content, because it was already the disk of a system.
            Some(DiskFormat::Raw) => (staged, retrieved, None),
            Some(_) | None if is_known || is_made_here => {
                let found = self.verify(&staged, retrieved.bytes).await?;
                (staged, retrieved, Some(found))
            }
            Some(_) | None => {
                let (staged, retrieved, found) = self.accept(staged, retrieved, &retrieval).await?;
                (staged, retrieved, Some(found))
            }
        };
        if request.sha256.is_some_and(|sha256| sha256 != retrieved.sha256) {
            return Err(WorkerError::NoCopy);
        }
        let format = found.as_ref().map_or(DiskFormat::Raw, |found| found.content.format());
        let size = found.as_ref().map_or(ByteSize(retrieved.bytes), |found| found.content.virtual_size());
        let (staged, format) =
            match request.owner.as_ref().is_some_and(|owner| owner.has_files) && format == DiskFormat::Qcow2 {
                true => (self.to_raw(staged, size, &directory).await?, DiskFormat::Raw),
                false => (self.move_staged(staged, retrieved.bytes, &directory).await?, format),
            };
        let mut staged = finish(staged, &place, format).await?;
        staged.set_owner(request.owner);
        staged.set_firmware(request.firmware);
        point("storage-worker.import.verified")?;
        let changing = self.change().await?;
        let info = self.put(changing, &directory, staged, place, format).await?;
        let is_iso = |found: &FileInspection| matches!(found.content, Content::Raw { kind: RawKind::Iso9660, .. });
        Ok(ImportReply {
            percent: Some(100),
            bytes: None,
            done: Some(info),
            sha256: Some(retrieved.sha256),
            iso: found.as_ref().is_some_and(is_iso),
            firmware: found.map(|found| found.firmware).unwrap_or_default(),
            source,
        })
    }

    /// Completes the request: if the checksum is the URL of a list, reads the checksum and the exact file name from the list.
    async fn wanted(&self, mut request: ImportRequest) -> Result<ImportPlan, WorkerError> {
        let Some(list) = request.checksum.as_deref().filter(|text| text.contains("://")) else {
            let checksum = request.checksum.as_deref().map(str::parse).transpose()?;
            return Ok(ImportPlan { request, checksum, source: None });
        };
        let list = Source::parse(list)?;
        let asked = request.url.as_deref().ok_or_else(|| {
            WorkerError::Invalid(
                "a list of checksums refers to files in its own directory: for this file, give its checksum".into(),
            )
        })?;
        let asked = Source::parse(asked)?;
        let text = self.read_list(list.clone(), request.allow_local).await?;
        let (file, checksum) = listed(&text, asked.file()).ok_or_else(|| {
            let text =
                format!("{list} has no SHA-256 or SHA-512 of {}: give another list, or the checksum", asked.file());
            WorkerError::Invalid(text)
        })?;
        let found = asked.beside(&file)?;
        let source = (found != asked).then(|| found.to_string());
        request.url = Some(found.secret().to_owned());
        Ok(ImportPlan { request, checksum: Some(checksum), source })
    }

    /// Downloads a list of checksums.
    async fn read_list(&self, mut list: Source, allow_local: bool) -> Result<String, WorkerError> {
        for _ in 0..=self.config.redirects_max {
            let (download, _headers) = Download::start(&list, allow_local, &self.config).await?;
            let (content, download) = download.into_parts()?;
            let read = blocking(move || {
                let mut text = Vec::new();
                let read = File::from(content).take(LIST_BYTES_MAX).read_to_end(&mut text);
                read.map_err(WorkerError::io("read the list of checksums"))?;
                Ok(String::from_utf8_lossy(&text).into_owned())
            });
            let (text, ended) = tokio::join!(read, download.finish(&list));
            let text = text?;
            let Some(next) = ended? else { return Ok(text) };
            stay_encrypted(&list, &next)?;
            list = next;
        }
        Err(self.too_many_redirects())
    }

    fn too_many_redirects(&self) -> WorkerError {
        WorkerError::Download(format!("the download has more than {} redirects", self.config.redirects_max))
    }

    /// Converts a frozen layer with its backing files to one compressed file, and measures it.
    async fn pack(
        &self,
        layer: &PoolFile,
        staged: StagedFile,
        retrieval: &Retrieval<'_>,
    ) -> Result<(StagedFile, RetrievalSummary), WorkerError> {
        let _using = self.use_files().await?;
        let inventory = self.inventory(retrieval.directory).await?;
        let chain = inventory.files.chain(layer)?;
        inventory.check_kept(layer)?;
        let layers = open_layers(retrieval.directory, &chain).await?;
        let say = |percent| {
            retrieval.progress.send_replace(Progress { bytes: u64::from(percent), total: Some(100) });
        };
        // `qemu-img` does not respect the reserve of the pool, but systems are paused when it is used up.
        tokio::select! {
            packed = tool::convert(layers, &staged, OutputFormat::Image, self.config.copy_limit(), say) => packed?,
            error = registry::full(staged.directory()) => return Err(error),
        }
        measure(staged, retrieval).await
    }

    /// Checks and prepares a file from an external source. Truncated and damaged files are rejected, and archives
    /// of containers are rewritten to a uniform layout.
    async fn accept(
        &self,
        staged: StagedFile,
        retrieved: RetrievalSummary,
        retrieval: &Retrieval<'_>,
    ) -> Result<(StagedFile, RetrievalSummary, FileInspection), WorkerError> {
        let (staged, retrieved) = match unpacker(&self.head(&staged, HEAD_BYTES).await?) {
            Some(program) => {
                let packed = self.move_staged(staged, retrieved.bytes, retrieval.directory.with_files()).await?;
                self.unpack(program, &packed, retrieval).await?
            }
            None => (staged, retrieved),
        };
        let (staged, retrieved) = match self.verify(&staged, retrieved.bytes).await {
            Ok(FileInspection { content: Content::Container(archive, _), .. }) => {
                let layout = self.unpack_container(&staged, archive, retrieval.directory).await?;
                let new = stage(retrieval.directory, Room::Unknown).await?;
                self.pack_container(&layout, new, retrieval).await?
            }
            Ok(found) => {
                let beginning = self.beginning(&staged, &found.content, HEAD_BYTES).await?;
                check_extent(&beginning, found.content.virtual_size())?;
                return Ok((staged, retrieved, found));
            }
            Err(error) => return Err(error),
        };
        let found = self.verify(&staged, retrieved.bytes).await?;
        Ok((staged, retrieved, found))
    }

    /// Decompresses a file into a new one.
    async fn unpack(
        &self,
        program: &'static str,
        staged: &StagedFile,
        retrieval: &Retrieval<'_>,
    ) -> Result<(StagedFile, RetrievalSummary), WorkerError> {
        let failed = |source| WorkerError::Tool { doing: "unpacking the image", source };
        let mut command = Command::new(program).time_limit(self.config.copy_limit());
        let source = format!("/proc/self/fd/{}", command.inherit(staged.descriptor()?));
        let mut process = command.args(["-dcf", &source]).start().map_err(failed)?;
        let unpacked = process.take_stdout().map_err(WorkerError::io("read the unpacked image"))?;
        let unpacked = unpacked.ok_or_else(|| WorkerError::Defect("the unpacked image has no output".into()))?;
        let new = stage(retrieval.directory, Room::Unknown).await?;
        let (copied, ended) =
            tokio::join!(self.copy_source(unpacked, false, new, retrieval, || None), process.finish());
        let copied = copied?;
        match ended.and_then(acp_io_command::Output::success) {
            Ok(_output) => Ok(copied),
            Err(ProcessError::Failed { .. }) => Err(WorkerError::Invalid(format!(
                "the file is compressed with {program}, and is damaged or incomplete: download it again"
            ))),
            Err(other) => Err(failed(other)),
        }
    }

    /// Reads the first bytes of a file.
    async fn head(&self, staged: &StagedFile, bytes: usize) -> Result<Vec<u8>, WorkerError> {
        let file = staged.file().try_clone().map_err(WorkerError::io("read the image"))?;
        blocking(move || inventory::head(&file, bytes).map_err(WorkerError::io("read the image"))).await
    }

    /// Reads the first bytes of the disk in a file.
    async fn beginning(&self, staged: &StagedFile, content: &Content, bytes: usize) -> Result<Vec<u8>, WorkerError> {
        if matches!(content, Content::Qcow2(_)) {
            return tool::beginning(staged, bytes).await;
        }
        self.head(staged, bytes).await
    }

    /// Downloads a file and follows redirects, up to the limits of the configuration.
    async fn download(
        &self,
        mut url: Source,
        allow_local: bool,
        mut staged: StagedFile,
        retrieval: &Retrieval<'_>,
    ) -> Result<(StagedFile, RetrievalSummary), WorkerError> {
        for _ in 0..=self.config.redirects_max {
            let (download, headers) = Download::start(&url, allow_local, &self.config).await?;
            let (source, download) = download.into_parts()?;
            // It is unknown in advance how much of the file is zeros.
            let length = move || headers.length().map(|bytes| Length { bytes, data_bytes: bytes });
            let copy = self.copy_source(source, false, staged, retrieval, length);
            let (copied, ended) = tokio::join!(copy, download.finish(&url));
            let copied = copied?;
            let Some(next) = ended? else { return Ok(copied) };
            if retrieval.asked.is_none() {
                stay_encrypted(&url, &next)?;
            }
            // A redirect has no content, so the empty file can be used again.
            (url, staged) = (next, copied.0);
        }
        Err(self.too_many_redirects())
    }

    async fn pack_container(
        &self,
        layout: &Layout,
        staged: StagedFile,
        retrieval: &Retrieval<'_>,
    ) -> Result<(StagedFile, RetrievalSummary), WorkerError> {
        let (archive, packing) = layout.pack(&self.config)?;
        let (copied, packed) =
            tokio::join!(self.copy_source(archive, false, staged, retrieval, || None), packing.finish());
        let copied = copied?;
        let packed = packed.and_then(acp_io_command::Output::success);
        packed.map(|_output| copied).map_err(|source| WorkerError::Tool { doing: "packing the image", source })
    }

    async fn copy_source(
        &self,
        source: OwnedFd,
        is_in_pieces: bool,
        staged: StagedFile,
        retrieval: &Retrieval<'_>,
        length: impl Fn() -> Option<Length> + Send + 'static,
    ) -> Result<(StagedFile, RetrievalSummary), WorkerError> {
        let (asked, bounds, flag) = (retrieval.asked, retrieval.bounds, retrieval.stop.flag());
        let (space, progress) = (staged.directory().clone(), retrieval.progress.clone());
        blocking(move || {
            let input = Input { descriptor: &source, is_in_pieces };
            let retrieved = retrieve::copy(input, Some(staged.file()), asked, &bounds, &space, &flag, |bytes| {
                let length = length();
                progress.send_replace(Progress { bytes, total: length.map(|length| length.bytes) });
                length
            });
            // Closing the reader stops a server that continues to send after the import was rejected.
            drop(source);
            retrieved.map(|retrieved| (staged, retrieved))
        })
        .await
    }

    /// Returns the limits of a retrieval. Volumes may be as large as disks, images have a limit in the configuration.
    fn bounds(&self, place: &PoolFile) -> Bounds {
        let bytes_max = if matches!(place, PoolFile::Image(_)) { self.config.image_bytes_max } else { DISK_BYTES_MAX };
        Bounds { bytes_max, stall_limit: self.config.stall_limit() }
    }

    /// Checks that the staged file is a complete disk without a backing file, or a container image. Returns its properties.
    async fn verify(&self, staged: &StagedFile, bytes: u64) -> Result<FileInspection, WorkerError> {
        let content = inspect(&self.head(staged, HEAD_BYTES).await?, bytes)?;
        match content {
            Content::Qcow2(_) => tool::check(staged, self.config.check_limit()).await?,
            Content::Container(..) => tool::check_archive(staged, self.config.check_limit()).await?,
            Content::Raw { .. } => {}
        }
        let beginning = self.beginning(staged, &content, TABLE_BYTES).await?;
        Ok(FileInspection { content, firmware: firmware(&beginning) })
    }
}

/// Computes the hash and the length of a staged file again.
async fn measure(staged: StagedFile, retrieval: &Retrieval<'_>) -> Result<(StagedFile, RetrievalSummary), WorkerError> {
    let (source, flag) = (staged.descriptor()?, retrieval.stop.flag());
    let (bounds, space) = (retrieval.bounds, staged.directory().clone());
    blocking(move || {
        rustix::fs::seek(&source, SeekFrom::Start(0)).map_err(WorkerError::errno("read the image"))?;
        let input = Input { descriptor: &source, is_in_pieces: false };
        let measured = retrieve::copy(input, None, None, &bounds, &space, &flag, |_bytes| None)?;
        Ok((staged, measured))
    })
    .await
}

/// Rejects redirects from HTTPS to HTTP. An attacker on the network could replace the image together with its checksum.
fn stay_encrypted(from: &Source, to: &Source) -> Result<(), WorkerError> {
    if from.is_tls() && !to.is_tls() {
        let text = format!("{from} redirects to {to}, which is not encrypted: give the checksum of the image");
        return Err(WorkerError::Download(text));
    }
    Ok(())
}

/// Syncs the file before the pool is locked. Images become read-only, and a volume must be a disk.
async fn finish(staged: StagedFile, place: &PoolFile, format: DiskFormat) -> Result<StagedFile, WorkerError> {
    let is_image = matches!(place, PoolFile::Image(_));
    if !is_image && format == DiskFormat::Oci {
        return Err(WorkerError::Invalid("the file is a container image, not a disk image".into()));
    }
    blocking(move || {
        if is_image && !is_device(staged.file()) {
            let mode = rustix::fs::Mode::RUSR;
            rustix::fs::fchmod(staged.file(), mode).map_err(WorkerError::errno("make the image read-only"))?;
        }
        staged.sync().map(|()| staged)
    })
    .await
}

fn origin(request: &ImportRequest, mut fds: Vec<OwnedFd>) -> Result<Origin, WorkerError> {
    if let Some(layer) = &request.layer {
        return Ok(Origin::Layer(inventory::place(layer)?));
    }
    match (&request.url, fds.pop(), fds.is_empty()) {
        (Some(url), None, _) => Ok(Origin::Url { url: Source::parse(url)?, allow_local: request.allow_local }),
        (None, Some(descriptor), true) => Ok(match request.sparse_bytes {
            None => Origin::Descriptor(descriptor),
            Some(length) => Origin::Pieces(descriptor, length),
        }),
        _ => Err(WorkerError::Invalid("an image comes from a URL or from exactly one file descriptor".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn https_downloads_stay_encrypted() {
        let source = |url: &str| Source::parse(url).expect(url);
        let [safe, other, open] = ["https://a/x", "https://b/x", "http://b/x"].map(source);
        for (from, to) in [(&safe, &other), (&open, &safe), (&open, &open)] {
            stay_encrypted(from, to).expect("nothing is lost");
        }
        let refused = stay_encrypted(&safe, &open).expect_err("anybody can answer there").to_string();
        assert!(
            refused.ends_with(
                "https://a/x redirects to http://b/x, which is not encrypted: give the checksum of the image"
            )
        );
    }
}
