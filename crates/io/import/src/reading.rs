//! The two passes over the files of a machine: the survey reads descriptions and headers, and the conversion reads everything.

use acp_wire_api::storage::FIRMWARE_FILE_BYTES_MAX;
use std::{fs::File, path::PathBuf};

use acp_base::Failure;
use acp_core_import::{
    Disk, DiskSource, FileReference, read_firmware,
    reader::{Conversion, Drivers, GuestOrder, Survey},
};

use crate::{
    drivers,
    files::{Location, Part, Scratch},
    guest,
    source::{Content, Source, header_of},
};

/// A machine whose files are open.
pub struct OpenMachine {
    /// Its description.
    pub survey: Survey,
    source: Source,
    /// Disks that can be imported, with their identifiers.
    contents: Vec<(String, Content)>,
    windows_drivers: Option<PathBuf>,
}

/// Returns what the first part of an upload says.
pub(crate) fn describe_beginning(source: &Source) -> Result<Survey, Failure> {
    let mut survey = describe(source);
    if let (Some(part), Some(disk)) = (&source.bare_disk, source.machine.disks.first()) {
        survey.omit_snapshots(&disk.id, &header_of(part)?);
    }
    Ok(survey)
}

/// Returns what the description alone says.
fn describe(source: &Source) -> Survey {
    let mut survey = Survey {
        has_guestfish: guest::is_installed("guestfish"),
        drivers: drivers::available(),
        ..Survey::from(&source.machine)
    };
    survey.machines = source.machines.iter().map(|machine| machine.name.clone()).collect();
    for (surveyed, disk) in survey.disks.iter_mut().zip(&source.machine.disks) {
        surveyed.size_bytes = source.described_size(disk);
    }
    survey
}

impl std::fmt::Debug for OpenMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.survey.fmt(f)
    }
}

impl OpenMachine {
    /// Opens a description, an archive or a disk file, with the files next to it. `given` has other files for disks, or none for
    /// those that are left out. `only` selects one of several machines.
    pub async fn open(
        path: &std::path::Path,
        only: Option<&str>,
        given: &[(String, Option<PathBuf>)],
        scratch: &Scratch,
    ) -> Result<Self, Failure> {
        Self::survey(Source::open(Part::open(path)?, Location::next_to(path), scratch)?.select(only)?, given, scratch)
            .await
    }
    /// Opens a machine on ESXi or vCenter. It may still be running.
    pub async fn open_remote(
        machine: &crate::RemoteMachine,
        given: &[(String, Option<PathBuf>)],
        scratch: &Scratch,
    ) -> Result<Self, Failure> {
        Self::survey(Source::of_server(machine, scratch)?, given, scratch).await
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
            let disk = Disk::new(id, DiskSource::File(FileReference::default()));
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
        for (id, content) in &contents {
            survey.omit_snapshots(id, &content.header()?);
        }
        if let (None, Some((id, Content::Image(image)))) = (survey.firmware, contents.first()) {
            survey.firmware =
                Some(image.firmware(scratch).await.map_err(|failure| failure.context(format!("disk {id}")))?);
        }
        Ok(Self { survey, source, contents, windows_drivers: None })
    }

    /// Takes the virtio drivers for Windows from an ISO image or a directory.
    pub fn use_drivers(&mut self, path: &std::path::Path) -> Result<(), Failure> {
        let unreadable = |error| Failure::invalid(format!("--drivers: cannot read {}: {error}", path.display()));
        self.windows_drivers = Some(path.canonicalize().map_err(unreadable)?);
        if self.survey.drivers == Drivers::None {
            return Err(Failure::precondition("--drivers needs virt-v2v: apt install virt-v2v rhsrvany"));
        }
        self.survey.drivers = Drivers::All;
        Ok(())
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
        let state_in = |id: &str| self.survey.disks.iter().find(|disk| disk.id == id).and_then(|disk| disk.firmware);
        if self.contents.iter().filter(|(id, _content)| state_in(id).is_none()).count() != files.len() {
            return Err(Failure::internal("the disks differ from the plan"));
        }
        on_step("verifying the file");
        let all: Vec<&Content> = self.contents.iter().map(|(_id, content)| content).collect();
        let (mut extracted, mut conversion) = (self.source.read_all(&all, scratch)?, Conversion::default());
        let mut targets = files.iter();
        for (id, content) in self.contents {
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
            if let Some(file) = state_in(&id) {
                let head = image.beginning(FIRMWARE_FILE_BYTES_MAX, scratch).await.map_err(context)?;
                let refused =
                    |error| Failure::invalid(format!("disk {id}: {error}; for a new state, add --disk {id}=none"));
                conversion.firmware_state.extend(read_firmware(file, &head).map_err(refused)?);
                continue;
            }
            let Some(file) = targets.next() else { break };
            if self.survey.firmware.or(conversion.firmware).is_none() {
                conversion.firmware = Some(image.firmware(scratch).await.map_err(context)?);
            }
            image.convert(&id, file, scratch).await.map_err(context)?;
            conversion.sizes_bytes.insert(id, image.size_bytes);
        }
        if order.installs_drivers {
            on_step(drivers::STEP);
            match drivers::install(files, self.windows_drivers.as_deref(), order.has_kvm, scratch).await? {
                Ok(()) => conversion.has_virtio = true,
                Err(reason) => {
                    conversion.remarks.push(format!("the guest has no virtio drivers, and keeps SATA: {reason}"))
                }
            }
        }
        if self.survey.has_guestfish && !order.macs.is_empty() && !files.is_empty() {
            on_step(guest::STEP);
            let by_slot = (0..order.macs.len()).map(|at| self.survey.nics.get(at)?.guest_name.clone());
            match guest::keep_names(files, order, &by_slot.collect::<Vec<_>>(), scratch).await? {
                Ok(interfaces) => conversion.interfaces = interfaces,
                Err(reason) => {
                    conversion.remarks.push(format!("the guest's interfaces may get other names: {reason}"));
                }
            }
        }
        Ok(conversion)
    }
}
