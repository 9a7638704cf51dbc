//! The two passes over the files of a machine: the survey reads descriptions and headers, and the conversion reads everything.

use std::{fs::File, path::PathBuf};

use acp_base::Failure;
use acp_core_import::{
    Disk, DiskSource, FileReference, Nic,
    reader::{Conversion, GuestOrder, Survey, SurveyedDisk, SurveyedNic},
};

use crate::{
    files::{Location, Part, Scratch},
    guest,
    source::{Content, Source},
};

/// A machine whose files are open.
pub struct OpenMachine {
    /// Its description.
    pub survey: Survey,
    source: Source,
    /// Disks that can be imported, with their identifiers.
    contents: Vec<(String, Content)>,
}

/// Returns what the description alone says.
pub(crate) fn describe(source: &Source) -> Survey {
    let machine = &source.machine;
    let disk = |disk: &Disk| {
        let (size_bytes, is_empty) = (source.described_size(disk), matches!(disk.source, DiskSource::Empty(_)));
        SurveyedDisk { id: disk.id.clone(), bus: disk.bus, is_empty, size_bytes, ..SurveyedDisk::default() }
    };
    let nic = |nic: &Nic| SurveyedNic {
        network: nic.network.clone(),
        mac: nic.mac.map(|mac| mac.to_string()),
        is_virtio: nic.is_virtio,
    };
    Survey {
        name: machine.name.clone(),
        cpus: machine.cpus,
        memory_bytes: machine.memory_bytes,
        firmware: machine.firmware,
        clock: machine.clock,
        disks: machine.disks.iter().map(disk).collect(),
        nics: machine.nics.iter().map(nic).collect(),
        omitted: machine.omitted.clone(),
        is_complete: false,
        has_guestfish: guest::has_guestfish(),
    }
}

impl std::fmt::Debug for OpenMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.survey.fmt(f)
    }
}

impl OpenMachine {
    /// Opens a description, an archive or a disk file, with the files next to it. `given` has other files for disks, or none for
    /// those that are left out.
    pub async fn open(
        path: &std::path::Path,
        given: &[(String, Option<PathBuf>)],
        scratch: &Scratch,
    ) -> Result<Self, Failure> {
        Self::survey(Source::open(Part::open(path)?, Location::next_to(path), scratch)?, given, scratch).await
    }
    /// Opens and checks the disks. `given` has other files for disks, or none for those that are left out.
    pub(crate) async fn survey(
        mut source: Source,
        given: &[(String, Option<PathBuf>)],
        scratch: &Scratch,
    ) -> Result<Self, Failure> {
        for (id, _file) in given {
            let known: Vec<&String> = source.machine.disks.iter().map(|disk| &disk.id).collect();
            if known.contains(&id) {
                continue;
            }
            if source.bare_disk.is_none() {
                return Err(Failure::invalid(format!("--disk: the machine has no disk {id}; its disks are {known:?}")));
            }
            let disk = Disk { id: id.clone(), source: DiskSource::File(FileReference::default()), bus: None };
            source.machine.disks.push(disk);
        }
        let (mut survey, mut contents) = (Survey { is_complete: true, ..describe(&source) }, Vec::new());
        for (disk, surveyed) in source.machine.disks.clone().into_iter().zip(&mut survey.disks) {
            let is_raw = matches!(&disk.source, DiskSource::File(reference) if reference.is_raw);
            let content = match given.iter().rfind(|(id, _file)| *id == disk.id) {
                Some((_id, None)) => continue,
                Some((_id, Some(path))) => Content::of_file(path, is_raw, scratch).await,
                None => source.content(&disk, scratch).await,
            };
            match content {
                Ok(content) => {
                    (surveyed.size_bytes, surveyed.is_empty) =
                        (content.size_bytes(), matches!(content, Content::Empty(_)));
                    surveyed.files = content.files().into_iter().map(str::to_owned).collect();
                    contents.push((disk.id, content));
                }
                Err(failure) => surveyed.problem = Some(failure.message),
            }
        }
        if let (None, Some((id, Content::Image(image)))) = (survey.firmware, contents.first()) {
            survey.firmware =
                Some(image.firmware(scratch).await.map_err(|failure| failure.context(format!("disk {id}")))?);
        }
        Ok(Self { survey, source, contents })
    }

    /// Verifies the disks that are not empty, and converts each of them into one of `files`.
    pub async fn convert(
        mut self,
        files: &[File],
        order: &GuestOrder,
        scratch: &Scratch,
        on_step: impl Fn(&str),
    ) -> Result<Conversion, Failure> {
        self.contents.retain(|(_id, content)| !matches!(content, Content::Empty(_)));
        if self.contents.len() != files.len() {
            return Err(Failure::internal("the disks differ from the plan"));
        }
        on_step("verifying the file");
        let all: Vec<&Content> = self.contents.iter().map(|(_id, content)| content).collect();
        let (mut extracted, mut conversion) = (self.source.read_all(&all, scratch)?, Conversion::default());
        for ((id, content), file) in self.contents.into_iter().zip(files) {
            on_step(&format!("converting disk {id}"));
            let context = |failure: Failure| failure.context(format!("disk {id}"));
            let image = match content {
                Content::Empty(_) => continue,
                Content::Image(image) => image,
                Content::Packed(packed) => packed.unpack(scratch).await.map_err(context)?,
                Content::Device { number, .. } => {
                    extracted.remove(&number).ok_or_else(|| Failure::internal("a disk was not extracted"))?
                }
            };
            if self.survey.firmware.or(conversion.firmware).is_none() {
                conversion.firmware = Some(image.firmware(scratch).await.map_err(context)?);
            }
            image.convert(&id, file, scratch).await.map_err(context)?;
            conversion.sizes_bytes.insert(id, image.size_bytes);
        }
        if self.survey.has_guestfish && !order.macs.is_empty() && !files.is_empty() {
            on_step(guest::STEP);
            match guest::keep_names(files, order, scratch).await? {
                Ok(interfaces) => conversion.interfaces = interfaces,
                Err(reason) => {
                    conversion.remark = Some(format!("the guest's interfaces may get other names: {reason}"))
                }
            }
        }
        Ok(conversion)
    }
}
