//! `acp.storage`: pools, volumes and images.

mod copy;
mod export;
mod firmware;
mod image;
mod layer;
pub(crate) mod mirror;
mod pool;

use std::time::Duration;

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_wire_model::{
    image::DiskFormat,
    job::JobError,
    snapshot::{FrozenVolume, Label},
    system::VolumeOwner,
};
pub use copy::{CloneVolumeRequest, CopyVolumeRequest};
pub use export::{CheckExportReply, ExportReply, ExportVolumeRequest};
pub use firmware::{
    FIRMWARE_FILE_BYTES_MAX, FirmwareContent, FirmwareFile, OpenFirmwareRequest, ReadFirmwareReply,
    ReadFirmwareRequest, WriteFirmwareRequest,
};
pub use image::{
    CatalogueReply, FetchImageRequest, ImageRequest, ImportImageRequest, KnownImage, ReadImageRequest,
    UploadImageRequest, UploadPartEnd, UploadPartRequest,
};
pub use layer::{
    CompleteReplicaRequest, CopyLayersRequest, FrozenLayer, LeaveReplicaRequest, ListLayersReply, ListLayersRequest,
    NameSnapshotReply, NameSnapshotRequest, OPEN_LAYER_MAX, OpenLayerReply, OpenLayerRequest, OpenMemoryRequest,
    SetBaseRequest, TrimReplicaRequest, WriteLayerRequest,
};
pub use mirror::{CheckMirrorReply, CheckMirrorRequest, VerifyMirrorRequest};
pub use pool::{ListVolumesReply, PoolRequest};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Empty,
    cluster::Retention,
    jobs::StartedJob,
    worker::{CopyReply, ReadReply},
};

/// Time limit for combining a volume and the files that it depends on, such as an image, into one file before it is
/// sent.
pub const PACK_MAX: Duration = Duration::from_secs(6 * 3600);

interface! {
    /// Pools, volumes and images of this node. Read them as objects of kind `pool`, `volume` and `image`; pools are
    /// also declared as such.
    "acp.storage";
    /// Creates a volume: empty, or as a linked clone of an image or a snapshot. If it already exists, a repeated call
    /// returns it and changes nothing.
    Once CreateVolume(CreateVolumeRequest) -> VolumeReply, Write, ["backup", "hypervisor"], volume pool volume
        => POST createVolume "/volumes" "volume create";
    /// Clones a volume in its pool: as a full copy, or immediately as a linked clone.
    Once CloneVolume(CloneVolumeRequest) -> StartedJob | Empty, Write, ["hypervisor"], volume pool volume => POST cloneVolume "/volumes/{pool}/{volume}/clone";
    /// Copies or moves an unused volume to another pool or node.
    Once CopyVolume(CopyVolumeRequest) -> StartedJob | Empty, Write, [], volume pool volume => POST copyVolume "/volumes/{pool}/{volume}/copy";
    /// Uploads a new volume in parts without holes, in the format of `acp-io-sparse-transfer`. The last message is a
    /// `WriteVolumeEnd` in JSON.
    Upgrade WriteVolume(WriteVolumeRequest) -> Empty, Write, ["backup", "storage", "node"], volume pool volume;
    /// Downloads an unused volume in the same format.
    Upgrade ReadVolume(VolumeRequest) -> ReadReply, Write, [], volume pool volume;
    /// Checks that the archive of a system would contain all data that the system writes.
    Once CheckExport(crate::hypervisor::SystemRequest) -> CheckExportReply, Read, [], system name;
    /// Sends a disk of a snapshot as one qcow2 file, in pieces. Its system can run meanwhile, and must pass `CheckExport`.
    Upgrade ExportVolume(ExportVolumeRequest) -> ExportReply, Write, [], volume pool volume;
    /// Sends the file of an image that this node has, in pieces.
    Upgrade ExportImage(ImageRequest) -> ExportReply, Write, [], image name;
    /// Enlarges a volume.
    Once ExpandVolume(ExpandVolumeRequest) -> VolumeReply, Write, ["hypervisor"], volume pool volume
        => POST expandVolume "/volumes/{pool}/{volume}/expand" "volume expand";
    /// Moves an unused volume to the recycle bin. It takes its snapshots with it.
    Once DeleteVolume(DeleteVolumeRequest) -> Empty | Retention, Write, ["hypervisor"], volume pool volume
        => DELETE deleteVolume "/volumes/{pool}/{volume}" "volume delete";
    /// Deletes the TPM that is stored with a boot disk, so that its system gets a new one. Encrypted disks then need their
    /// recovery key. The system must be off.
    Once ResetTpm(VolumeRequest) -> Empty, Write, [], volume pool volume
        => POST resetTpm "/volumes/{pool}/{volume}/reset-tpm" "--yes volume reset-tpm";
    /// Allows containers to use a volume that was uploaded or copied, or that a virtual machine has used. The kernel of the node
    /// mounts its ext4 file system, so a crafted one can take over the node.
    Once TrustVolume(VolumeRequest) -> Empty, Admin, [], volume pool volume
        => POST trustVolume "/volumes/{pool}/{volume}/trust" "--yes volume trust";
    /// Makes room in a volume on block storage, before a running guest enlarges its disk.
    Once PrepareExpansion(ExpandVolumeRequest) -> Empty, Internal, ["hypervisor"];
    /// Opens a volume for a system. Returns its layers from top to bottom, with one file descriptor each.
    Once OpenVolume(OpenVolumeRequest) -> OpenVolumeReply, Internal, ["hypervisor"];
    /// Copies a volume with all its snapshots to another pool of this node, and reports the progress. The copy appears
    /// when it is complete, and depends on no other file.
    Stream CopyLayers(CopyLayersRequest) -> CopyReply, Internal, ["hypervisor"];
    /// Opens a share: its directory, or the file with its file system if it has a size. The reply contains the file
    /// descriptor.
    Once OpenShare(ShareRequest) -> acp_wire_model::share::OpenedShare, Internal, ["backup", "hypervisor"];
    /// Opens a file with UEFI variables or a TPM next to a volume, for writing. The reply contains the file descriptor.
    Once OpenFirmware(OpenFirmwareRequest) -> Empty, Internal, ["backup", "hypervisor"];
    /// Returns the UEFI variables and the TPM state of a volume or of one of its layers.
    Once ReadFirmware(ReadFirmwareRequest) -> ReadFirmwareReply, Internal, ["backup", "hypervisor"];
    /// Replaces the UEFI variables and the TPM state of a new volume, before a guest uses it.
    Once WriteFirmware(WriteFirmwareRequest) -> Empty, Internal, ["hypervisor"];
    /// Freezes a volume: its content becomes a read-only layer, and a new layer on top receives further changes.
    Once FreezeVolume(FreezeVolumeRequest) -> OpenVolumeReply, Internal, ["hypervisor"];
    /// Opens the guest memory of a snapshot for reading. The reply contains the file descriptor.
    Once OpenMemory(OpenMemoryRequest) -> Empty, Internal, ["hypervisor"];
    /// Sets or removes the label of a frozen layer. A layer without a label is deleted when nothing depends on it.
    Once KeepLayer(KeepLayerRequest) -> Empty, Internal, ["hypervisor"];
    /// Finds two frozen layers of a volume that can be merged. If a running system uses them, only its QEMU can merge
    /// them. The reply then contains the layers that it must write to: the lower one, and if that is not the top layer,
    /// also the one above both.
    Once FindMerge(VolumeRequest) -> FindMergeReply, Internal, ["hypervisor"];
    /// Completes a merge: the lower layer, which now contains the data of both, gets the name of the upper one.
    Once EndMerge(EndMergeRequest) -> Empty, Internal, ["hypervisor"];
    /// Deletes a snapshot of a system. Data that other snapshots and clones need is kept.
    Once DeleteSnapshot(DeleteSnapshotRequest) -> Empty | Empty, Write, ["hypervisor"], snapshot system snapshot
        => DELETE deleteSnapshot "/systems/{name}/snapshots/{snapshot}" "--yes snapshot delete";
    /// Scans a pool, and lists its volumes.
    Once ListVolumes(PoolRequest) -> ListVolumesReply, Internal, ["backup"];
    /// Lets a failed pool begin empty on this node, after its disk was replaced. Deletes nothing, and does not change a
    /// pool that works.
    Once ResetPool(PoolRequest) -> Empty | Empty, Admin, [], pool name;
    /// Lists the frozen layers of a system that have a label, with their restore points.
    Once ListLayers(ListLayersRequest) -> ListLayersReply, Internal, ["backup", "cluster", "hypervisor", "node"];
    /// Opens a frozen layer for reading, and lists the parts of the disk that have changed since another restore point.
    /// The reply contains a socket that is connected to an NBD server with the disk as its default export. While the
    /// socket is open, no file that the layer depends on is merged.
    Once OpenLayer(OpenLayerRequest) -> OpenLayerReply, Internal, ["backup", "hypervisor"];
    /// Does the same for all data of a volume that no system has. While the socket is open, nothing can write to the volume.
    Once OpenUnusedVolume(VolumeRequest) -> OpenLayerReply, Internal, ["backup"];
    /// Creates a frozen layer from the changes since another restore point, which follow in the format of
    /// `acp-io-sparse-transfer`. The layer appears when all changes are on disk. The last message is the same as for
    /// `WriteVolume`. Another node can only write replicas of its own systems.
    Upgrade WriteLayer(WriteLayerRequest) -> Empty, Internal, ["backup", "hypervisor", "node"];
    /// Makes a restore point the base for the next backup or replica, in place of the last one.
    Once SetBase(SetBaseRequest) -> Empty, Internal, ["backup"];
    /// Makes a restore point a snapshot, to which the system can be reverted.
    Once NameSnapshot(NameSnapshotRequest) -> NameSnapshotReply, Internal, ["backup"];
    /// Makes a restore point that has arrived completely the state of a replica, and deletes its outdated layers. Only
    /// the node of the system may call it.
    Once CompleteReplica(CompleteReplicaRequest) -> Empty, Internal, ["backup", "hypervisor", "node"];
    /// Deletes a replica, or the remains of interrupted transfers. Another node may only call it for its own systems.
    Once TrimReplica(TrimReplicaRequest) -> Empty, Internal, ["backup", "node"];
    /// Keeps the layers of a system that has left this node as a replica, if its new node has their restore point too.
    Once LeaveReplica(LeaveReplicaRequest) -> Empty, Internal, ["hypervisor"];
    /// Says whether this node could store a copy of a mirror.
    Once CheckMirror(CheckMirrorRequest) -> CheckMirrorReply, Internal, ["cluster", "node"];
    /// Compares the two copies of a system while it runs. The job fails if they differ.
    Once VerifyMirror(VerifyMirrorRequest) -> StartedJob, Write, [], system name
        => POST verifyMirror "/systems/{name}/verify-mirror" "mirror verify";
    /// Imports an image: from `url`, by name from the node's catalogue, or from a snapshot. A call on the same node can also
    /// contain a file descriptor. The job detects the format, rejects invalid images and those that refer to files outside
    /// the pool, and declares the image at its end.
    Once ImportImage(ImportImageRequest) -> StartedJob | Empty, Write, [], image name => POST importImage "/images";
    /// Uploads and imports an image in parts without holes, for callers that cannot send a file descriptor. The last
    /// message is the same as for `WriteVolume`.
    Upgrade UploadImage(UploadImageRequest) -> Empty, Write, ["backup"], image name;
    /// Uploads one part of an image or a volume, whose bytes follow. The job ends when all parts have arrived and are
    /// checked. The last message is an `UploadPartEnd` in JSON. All parts except the last one have 1 MiB.
    Upgrade UploadPart(UploadPartRequest) -> Empty, Write, [], node;
    /// Lists the images that this node can import by name.
    Once ReadCatalogue(Empty) -> CatalogueReply, Read, [], node => GET readCatalogue "/catalogue" "image search";
    /// Opens an image for the CD drive of a system, for reading. The reply contains the file descriptor.
    Once OpenImage(ImageRequest) -> OpenVolumeReply, Internal, ["backup", "hypervisor"];
    /// Copies an image from a node that has it, or downloads it again from its source. Does nothing if this node has it.
    Once FetchImage(FetchImageRequest) -> StartedJob | Empty, Write, ["hypervisor", "node"], image name => POST fetchImage "/images/{name}/fetch";
    /// Sends this node's copy of an image to another node, in parts without holes. Fails with `ResourceExhausted` while
    /// others are served.
    Upgrade ReadImage(ReadImageRequest) -> Empty, Internal, ["storage", "node"];
    /// Deletes an image that no volume or system uses, with its copies on all nodes.
    Once DeleteImage(ImageRequest) -> Empty | Empty, Write, [], image name => DELETE deleteImage "/images/{name}" "--yes image delete";
}

/// Which volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct VolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
}

/// See [`CreateVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The new volume.
    pub volume: Name,
    /// Size of the disk in bytes, a multiple of 512; absent: the size of its source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<ByteSize>,
    /// Image for a linked clone; absent: the volume is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Name>,
    /// Disk of a snapshot in this pool for a linked clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<FrozenVolume>,
    /// File format; absent: `qcow2`. A linked clone is always `qcow2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<DiskFormat>,
    /// Whether the volume is for a container: an empty file system, or a full copy of the snapshot. The format is then `raw`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// Whether to allocate all its space. The space stays allocated only for a disk with `reserve`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reserve: bool,
    /// The system that the volume is created for. Storage records it as the owner, so that a repeated call for the same
    /// system returns the volume. Another volume of this name is an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Uid>,
}

/// See [`WriteVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WriteVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The new volume.
    pub volume: Name,
    /// Length of the file.
    pub file_bytes: ByteSize,
    /// File format; absent: detected. Invalid disks are rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<DiskFormat>,
    /// Job that copies the volume. If it has created the volume before an interruption, this succeeds at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
    /// The system that the volume is uploaded for, which need not exist yet. Storage records it as the owner, so that
    /// the system treats the volume like one that was created for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<Uid>,
    /// UEFI variables and TPM state that belong to the disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firmware: Vec<FirmwareContent>,
    /// Whether it is the disk of a container. The kernel of the node mounts it, so this needs the scope `admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
}

/// Last message of [`WriteVolume`], one line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WriteVolumeEnd {
    /// Error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<JobError>,
}

impl WriteVolumeEnd {
    /// Returns the result of the transfer.
    ///
    /// # Errors
    /// The error of the transfer, or a missing result.
    pub fn read(said: &[u8]) -> Result<(), Failure> {
        let end: Self = serde_json::from_slice(said)
            .map_err(|_cut_off| Failure::unavailable("the connection ended before the transfer was confirmed"))?;
        end.error.map_or(Ok(()), |error| Err(error.to_failure()))
    }
}

/// See [`ExpandVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ExpandVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// New size in bytes, a multiple of 512, at least the current one.
    pub size_bytes: ByteSize,
}

/// See [`DeleteVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// Whether a missing volume is no error.
    #[serde(default)]
    pub if_exists: bool,
    /// Whether to check only if the volume can be deleted.
    #[serde(default)]
    pub only_check: bool,
    /// The system for which the volume must have been uploaded. Any other volume counts as missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_uploaded_for: Option<Uid>,
    /// With `if_uploaded_for`: the volume was created for that system from this image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_image: Option<Name>,
    /// Whether to delete its data at once, without the recycle bin. This needs the scope `admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
}

/// Format and size of a volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VolumeReply {
    /// File format.
    pub format: DiskFormat,
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
}

/// One layer of a volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Layer {
    /// File format.
    pub format: DiskFormat,
    /// Whether the file descriptor is writable: only for the top layer.
    pub writable: bool,
    /// Label of a frozen layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
}

/// See [`OpenVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// Whether to open the volume although another process writes to it: for the QEMU that receives a migrated guest
    /// and does not write before the other one has finished, or to inspect the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incoming: bool,
    /// Only checks whether the volume was created for this disk of the system, or was that disk last. If not, the call
    /// fails because the volume exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_for: Option<VolumeOwner>,
    /// The system that uses the volume from now on; absent: its recorded owner does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<VolumeOwner>,
}

/// See [`OpenVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenVolumeReply {
    /// Repositories and nodes that have an earlier state of the volume. Its layer may have been left behind by a revert.
    #[serde(default)]
    pub bases: Vec<Uid>,
    /// The layers from top to bottom, in the order of the file descriptors.
    pub layers: Vec<Layer>,
}

/// A share by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ShareRequest {
    /// Its name.
    pub share: Name,
}

/// See [`FreezeVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FreezeVolumeRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// Number of the new layer, unique for the volume.
    pub layer: u32,
    /// Snapshot to revert to; absent: the content does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revert_to: Option<Name>,
    /// Label of the frozen layer; absent: it is set later, or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Number of layers that must stay free for others. Otherwise the call fails with `ResourceExhausted`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub layers_free: u32,
    /// Whether a running system writes to the volume. The reply then contains two file descriptors: the new top layer
    /// for writing, and the frozen layer for reading. The system writes to the frozen layer until it receives both.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_running: bool,
    /// Whether the volume contains the file system of a container. The layer is then a copy, and the volume remains a
    /// single raw file. The call fails if the volume is written to meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// Size of the guest's memory, if it is stored with the layer. The reply then contains another file descriptor for
    /// writing it. [`KeepLayer`] with a matching label keeps the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<ByteSize>,
    /// Time until which this node may change the layers of a floating system, in milliseconds since the host booted;
    /// absent: the system is pinned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// Whether a number has its default.
pub(crate) const fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// See [`DeleteSnapshot`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteSnapshotRequest {
    /// The system.
    pub system: Name,
    /// Its snapshot.
    pub snapshot: Name,
}

/// See [`KeepLayer`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct KeepLayerRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// The layer.
    pub layer: u32,
    /// The new label; absent: the layer is no longer needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
}

/// See [`FindMerge`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct FindMergeReply {
    /// The two layers; absent: there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merge: Option<Merge>,
}

/// Two layers of a volume that can be merged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Merge {
    /// Number of layers of the volume.
    pub files: u32,
    /// Position of the lower layer, counted from the top (0). The upper layer is directly before it.
    pub at: u32,
    /// Name of the upper layer in the header of the layer above. It does not change.
    pub backing: String,
    /// Name of the upper layer, for example `web-root@0000001f`.
    pub upper: String,
    /// Name of the lower layer.
    pub lower: String,
}

/// See [`EndMerge`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct EndMergeRequest {
    /// The pool.
    pub pool: Name,
    /// As in [`Merge`].
    pub upper: String,
    /// As in [`Merge`].
    pub lower: String,
    /// Time until which this node may change the layers of a floating system, in milliseconds since the host booted;
    /// absent: the system is pinned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}
