//! The storage service: volumes and images.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::Record;
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Method as _,
    storage::{
        DeleteImage, DeleteSnapshot, DeleteVolume, DeleteVolumeRequest, ImportImage, ResetPool, UploadImage,
        WriteVolume,
    },
};
use acp_wire_model::{Kind, entry::Action, system::SystemSpec};
use serde_json::{Value, json};

use super::{Call, Data, Reply, Site, call::Channel, cluster::spec_of};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VolumeId {
    pub(super) node: Name,
    pub(super) pool: Name,
    pub(super) name: Name,
}

impl VolumeId {
    pub(super) fn path(&self) -> String {
        format!("{}/{}", self.pool, self.name)
    }
}

/// Lists the disks of a system that have a volume.
pub(super) fn disks_of(spec: &SystemSpec) -> impl Iterator<Item = (&Name, VolumeId)> {
    spec.disks.0.iter().filter_map(|(name, disk)| {
        let (pool, volume) = disk.place()?;
        Some((name, VolumeId { node: spec.node.clone(), pool: pool.clone(), name: volume.clone() }))
    })
}

#[derive(Clone, Debug)]
pub(super) struct Volume {
    pub(super) uid: Uid,
    pub(super) data: Data,
    pub(super) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The volume was created or uploaded for a system.
    System {
        system: Uid,
        image: Option<Uid>,
    },
    /// The volume was restored from a backup of the one with this ID.
    Backup(Uid),
    Other,
}

impl Volume {
    pub(super) fn new(data: Data, origin: Origin) -> Self {
        Self { uid: new_uid(), data, origin }
    }
}

impl Site {
    pub(super) fn answer_storage(&mut self, call: &Call) -> Result<Reply, Failure> {
        match call.method.as_str() {
            ImportImage::NAME => return self.import_image(call).map(Reply::from),
            UploadImage::NAME => {
                let request = call.request::<UploadImage>()?;
                return self.declare_image(&request.name, "oci", &request.source, 1).map(|()| end_of_transfer());
            }
            WriteVolume::NAME => {
                let request = call.request::<WriteVolume>()?;
                let id = VolumeId { node: call.node.clone(), pool: request.pool, name: request.volume };
                return self.receive_volume(id, request.system).map(|()| end_of_transfer());
            }
            DeleteImage::NAME => {
                let uid = self.find(Kind::Image, &call.request::<DeleteImage>()?.name)?.uid;
                self.order(Action::Delete { kind: Kind::Image, uid })?;
            }
            DeleteSnapshot::NAME => {
                let request = call.request::<DeleteSnapshot>()?;
                let key = (self.find(Kind::System, &request.system)?.uid, request.snapshot);
                self.snapshots.remove(&key).ok_or_else(|| Failure::not_found("there is no such snapshot"))?;
            }
            DeleteVolume::NAME => self.delete_volume(&call.node, call.request::<DeleteVolume>()?)?,
            ResetPool::NAME => {
                self.failed_pools.remove(&(call.node.clone(), call.request::<ResetPool>()?.name));
            }
            _ => return Err(self.unknown(call)),
        }
        Ok(json!({}).into())
    }

    /// Returns the system that has a volume, also if it is in the recycle bin.
    pub(super) fn holder(&self, volume: &VolumeId) -> Option<&Arc<Record>> {
        self.state.all_objects(Kind::System).find(|system| disks_of(spec_of(system)).any(|(_disk, id)| id == *volume))
    }

    pub(super) fn declare_image(
        &mut self,
        name: &Name,
        format: &str,
        source: &str,
        version: u8,
    ) -> Result<(), Failure> {
        let spec = json!({
            "pool": "default", "format": format, "size_bytes": 1 << 20, "virtual_size_bytes": 1 << 20,
            "sha256": digest(version), "source": source,
        });
        self.order(Action::Create { kind: Kind::Image, name: name.clone(), uid: new_uid(), spec })
    }

    pub(super) fn receive_volume(&mut self, id: VolumeId, system: Option<Uid>) -> Result<(), Failure> {
        if self.volumes.contains_key(&id) {
            return Err(Failure::new(Code::AlreadyExists, format!("volume {} already exists", id.path())));
        }
        let origin = system.map_or(Origin::Other, |system| Origin::System { system, image: None });
        self.volumes.insert(id, Volume::new(Data::from(["from the upload".to_owned()]), origin));
        Ok(())
    }

    fn import_image(&mut self, call: &Call) -> Result<Value, Failure> {
        let request = call.request::<ImportImage>()?;
        if self.find(Kind::Image, &request.name).is_ok() {
            return Err(Failure::new(Code::AlreadyExists, format!("image {} already exists", request.name)));
        }
        let object = (Kind::Image, request.name.to_string());
        self.start_job(call, "image-import", object, move |site| {
            match (&request.url, &request.volume) {
                (Some(url), _) => {
                    let version =
                        site.registry.get(url).ok_or_else(|| Failure::not_found(format!("there is no {url}")))?;
                    site.declare_image(&request.name, "oci", url, *version)?;
                }
                (None, Some(frozen)) => {
                    site.frozen_data(frozen)?;
                    site.declare_image(&request.name, "qcow2", request.source.as_deref().unwrap_or_default(), 1)?;
                }
                (None, None) => return Err(Failure::not_found("the catalogue is empty")),
            }
            Ok(json!({}))
        })
    }

    fn delete_volume(&mut self, node: &Name, request: DeleteVolumeRequest) -> Result<(), Failure> {
        let id = VolumeId { node: node.clone(), pool: request.pool, name: request.volume };
        let image = request.from_image.map(|image| self.find(Kind::Image, &image)).transpose()?.map(|image| image.uid);
        let wanted = request.if_uploaded_for.map(|system| Origin::System { system, image });
        if self.volumes.get(&id).is_none_or(|volume| wanted.is_some_and(|wanted| wanted != volume.origin)) {
            let missing = Failure::not_found(format!("there is no volume {}", id.path()));
            return if request.if_exists { Ok(()) } else { Err(missing) };
        }
        if let Some(system) = self.holder(&id) {
            return Err(Failure::precondition(format!("system {} has volume {}", system.name, id.path())));
        }
        if !request.only_check {
            self.volumes.remove(&id);
        }
        Ok(())
    }
}

/// Returns the checksum of a version of an image.
pub(super) fn digest(version: u8) -> String {
    format!("{version:064x}")
}

fn end_of_transfer() -> Reply {
    Reply { parameters: json!({}), output: Some((Channel::Connection, b"{}\n".to_vec())) }
}
