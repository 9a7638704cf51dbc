//! `acp.storage.worker`: worker process of one pool. Only the storage service calls it.

mod create;
mod other_files;

use acp_base::{ByteSize, Uid};
use acp_wire_model::{
    image::DiskFormat,
    pool::PoolStats,
    registry::RegistrySpec,
    snapshot::Label,
    system::{Firmware, VolumeOwner},
};
pub use create::CreateRequest;
pub use other_files::{OpenMirrorReply, OpenMirrorRequest, OpenShareRequest, RemoveMirrorRequest};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Empty,
    storage::{
        FindMergeReply, FirmwareContent, Layer, OpenFirmwareRequest, OpenLayerReply, ReadFirmwareReply,
        ReadFirmwareRequest, WriteFirmwareRequest, is_zero,
    },
};

interface! {
    /// Worker process of one pool, which performs all its file operations. So a hanging file system blocks this process
    /// and nothing else.
    "acp.storage.worker";
    /// Scans the pool: space, volumes, images.
    Once Scan(ScanRequest) -> ScanReply, Internal, ["storage"];
    /// Creates a volume: empty, or on top of a backing file.
    Once Create(CreateRequest) -> FileInfo, Internal, ["storage"];
    /// Copies a volume and reports the progress.
    Stream Copy(CopyRequest) -> CopyReply, Internal, ["storage"];
    /// Enlarges a volume.
    Once Expand(ExpandRequest) -> FileInfo, Internal, ["storage"];
    /// Deletes a file. A missing file is no error.
    Once Remove(FileRequest) -> Empty, Internal, ["storage"];
    /// Checks whether a file can be deleted.
    Once CheckRemove(FileRequest) -> Empty, Internal, ["storage"];
    /// Opens a volume with all its layers, or a container image. The reply contains the file descriptors, top layer first.
    Once Open(OpenRequest) -> OpenReply, Internal, ["storage"];
    /// Opens a share, and creates or enlarges it if necessary: its directory, or the file with its file system if it
    /// has a size. The reply contains the file descriptor.
    Once OpenShare(OpenShareRequest) -> Empty, Internal, ["storage"];
    /// Opens the directory for the files of a mirror's copy. The reply contains the file descriptor.
    Once OpenMirror(OpenMirrorRequest) -> OpenMirrorReply, Internal, ["storage"];
    /// Deletes the copy of a mirror.
    Once RemoveMirror(RemoveMirrorRequest) -> Empty, Internal, ["storage"];
    /// Opens a file with UEFI variables or a TPM next to a volume, for writing. The reply contains the file descriptor.
    Once OpenFirmware(OpenFirmwareRequest) -> Empty, Internal, ["storage"];
    /// Returns the UEFI variables and the TPM state of a volume or of one of its layers.
    Once ReadFirmware(ReadFirmwareRequest) -> ReadFirmwareReply, Internal, ["storage"];
    /// Deletes the TPM state of a volume that is not in use.
    Once ResetTpm(FileRequest) -> Empty, Internal, ["storage"];
    /// Allows containers to use a volume that is not in use.
    Once Trust(FileRequest) -> Empty, Internal, ["storage"];
    /// Replaces the UEFI variables and the TPM state of a new volume, before a guest uses it.
    Once WriteFirmware(WriteFirmwareRequest) -> Empty, Internal, ["storage"];
    /// Freezes a volume: its content becomes a read-only layer, and a new, empty one on top gets its name.
    Once Freeze(FreezeRequest) -> OpenReply, Internal, ["storage"];
    /// Does the same for the volume of a container, by copying it.
    Once FreezeFiles(FreezeRequest) -> Empty, Internal, ["storage"];
    /// Renames an unused volume if it was last a disk of this system. Otherwise does nothing.
    Once SetAside(SetAsideRequest) -> Empty, Internal, ["storage"];
    /// Opens the guest memory that is stored with a frozen layer, for reading. The reply contains the file descriptor.
    Once OpenMemory(FileRequest) -> Empty, Internal, ["storage"];
    /// Sets or removes the label of a frozen layer.
    Once Keep(KeepRequest) -> Empty, Internal, ["storage"];
    /// Finds two frozen layers of a volume that its running system can merge. The reply contains the file descriptors
    /// that it must write to.
    Once FindMerge(FileRequest) -> FindMergeReply, Internal, ["storage"];
    /// Completes a merge: the lower layer, which now contains the data of both, gets the name of the upper one.
    Once EndMerge(MergedRequest) -> Empty, Internal, ["storage"];
    /// Opens a frozen layer for reading, and lists the parts that have changed since another restore point. The reply
    /// contains a socket that is connected to an NBD server with the disk.
    Once OpenLayer(OpenLayerRequest) -> OpenLayerReply, Internal, ["storage"];
    /// Does the same for all data of a volume that is not in use, and refuses writers while the socket is open.
    Once OpenUnused(FileRequest) -> OpenLayerReply, Internal, ["storage"];
    /// Creates a frozen layer from the changes that follow. The last message is the result.
    Upgrade WriteLayer(WriteLayerRequest) -> Empty, Internal, ["storage"];
    /// Opens all files that a volume and its snapshots need. The only reply contains their file descriptors. No layer
    /// changes until the caller ends the call.
    Stream ExportLayers(ExportLayersRequest) -> ExportLayersReply, Internal, ["storage"];
    /// Creates a volume with its snapshots from the file descriptors of `ExportLayers`, and reports the progress.
    Stream ImportLayers(ImportLayersRequest) -> CopyReply, Internal, ["storage"];
    /// Imports a file: writes it to the staging area from the file descriptor of the call, from a URL or from a frozen
    /// layer, checks it and moves it into place. Reports the progress.
    Stream Import(ImportRequest) -> ImportReply, Internal, ["storage"];
    /// Sends the file of an image, or an unused volume, in parts without holes.
    Upgrade Read(ReadRequest) -> ReadReply, Internal, ["storage"];
}

/// A file of the pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FileRef {
    /// `volume` or `image`.
    pub kind: acp_wire_model::Kind,
    /// Name of a volume, or uid of an image.
    pub name: String,
}

/// A file of the pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FileRequest {
    /// The file.
    pub file: FileRef,
}

/// See [`Open`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenRequest {
    /// The file.
    pub file: FileRef,
    /// Whether to open it although another process writes to it. The caller does not write before that one has finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incoming: bool,
    /// Whether other containers of this node may have it mounted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
    /// Only checks whether the volume belongs to this system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_for: Option<VolumeOwner>,
    /// The system that uses the volume from now on; absent: its recorded owner does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<VolumeOwner>,
}

/// A file with the properties in its header and inode.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct FileInfo {
    /// The file.
    pub file: FileRef,
    /// File format.
    pub format: DiskFormat,
    /// Size of the disk in bytes.
    pub virtual_size_bytes: ByteSize,
    /// Allocated bytes.
    pub allocated_bytes: ByteSize,
    /// Length of the file in bytes.
    pub file_bytes: ByteSize,
    /// File of the next lower layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<FileRef>,
    /// Distinguishes this file from an earlier one of the same name: inode number and creation time.
    #[serde(default)]
    pub identity: String,
    /// Label of a frozen layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Why it cannot be used, as a sentence; empty if it can.
    #[serde(default)]
    pub reason: String,
}

/// See [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ScanRequest {
    /// Free space of the thin pool below the file system in bytes, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thin_free_bytes: Option<u64>,
    /// Volumes whose space must stay allocated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<acp_base::Name>,
}

/// See [`Scan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ScanReply {
    /// The directory of the pool.
    pub path: String,
    /// Identifies a shared directory; empty for other pools.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub identity: String,
    /// Whether systems whose disks grow here must be paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// Whether no new file can be created, although there is free space.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_out_of_inodes: bool,
    /// Whether the file system is mounted read-only, for example by the kernel after an error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_read_only: bool,
    /// Problem of the storage below the file system, with its remedy. The storage service fills it in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
    /// Space and number of files.
    pub stats: PoolStats,
    /// All volumes and images, ordered.
    pub files: Vec<FileInfo>,
}

/// See [`struct@Copy`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    /// The source.
    pub source: FileRef,
    /// The new volume's name.
    pub target: String,
}

/// See [`struct@Copy`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct CopyReply {
    /// Progress, 0 to 100.
    pub percent: u32,
    /// The complete volume, in the last reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<FileInfo>,
}

/// See [`SetAside`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetAsideRequest {
    /// The volume's name.
    pub name: String,
    /// Its new name.
    pub to: String,
    /// Id of the system.
    pub system: Uid,
}

/// See [`Expand`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExpandRequest {
    /// The volume's name.
    pub name: String,
    /// The new size in bytes.
    pub size_bytes: ByteSize,
    /// Whether a guest uses the volume, and enlarges its disk itself. The volume then only gets room for that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_running: bool,
}

/// See [`Open`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenReply {
    /// Repositories and nodes that have an earlier state of the volume.
    #[serde(default)]
    pub bases: Vec<Uid>,
    /// The layers from top to bottom, in the order of the file descriptors.
    pub layers: Vec<Layer>,
}

/// See [`Freeze`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FreezeRequest {
    /// The volume's name.
    pub volume: String,
    /// Number of the new layer, unique for the volume.
    pub layer: u32,
    /// Frozen layer that the volume depends on afterwards; absent: the new one, so that the content does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub onto: Option<u32>,
    /// Label of the frozen layer; absent: it is set later, or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Number of layers that must stay free for others. Otherwise the call fails with `ResourceExhausted`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub layers_free: u32,
    /// Whether a running system writes to the volume. The reply then contains two file descriptors: the new top layer
    /// for writing, and the frozen layer for reading. The system writes to the frozen layer until it receives both.
    #[serde(default)]
    pub is_running: bool,
    /// Size of the guest's memory, if it is stored with the layer. The reply then contains another file descriptor for
    /// writing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<ByteSize>,
    /// Time until which this node may change the layers of a floating system, in milliseconds since the host booted;
    /// absent: the system is pinned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// See [`Keep`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct KeepRequest {
    /// The volume's name.
    pub volume: String,
    /// The layer.
    pub layer: u32,
    /// The new label; absent: the layer is no longer needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Current label, if the new one depends on it. If it has changed meanwhile, the call fails with `Conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_label: Option<Label>,
}

/// See [`OpenLayer`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenLayerRequest {
    /// The volume's name.
    pub volume: String,
    /// The restore point to read.
    pub restore_point: Uid,
    /// Another restore point of the volume. Only the differences to it are listed; absent: all data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Uid>,
}

/// See [`WriteLayer`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WriteLayerRequest {
    /// The volume's name. The volume does not have to exist.
    pub volume: String,
    /// Number of the new layer, unique for the volume.
    pub layer: u32,
    /// Label of the new layer, with its restore point.
    pub label: Label,
    /// Whether the layer is from the disk of a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// Restore point of the volume on which the layer is based; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<Uid>,
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
    /// UEFI variables and TPM state that belong to the disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firmware: Vec<FirmwareContent>,
}

/// See [`EndMerge`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct MergedRequest {
    /// The upper layer, as in [`crate::storage::Merge`].
    pub upper: String,
    /// The lower one.
    pub lower: String,
    /// Time until which this node may change the layers of a floating system, in milliseconds since the host booted;
    /// absent: the system is pinned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// See [`Read`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadRequest {
    /// The file.
    pub file: FileRef,
    /// Offset to continue from.
    #[serde(default)]
    pub offset: u64,
}

/// See [`Read`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadReply {
    /// File format.
    pub format: DiskFormat,
    /// Length of the file.
    pub file_bytes: ByteSize,
}

/// See [`Import`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    /// The new file: an image, or a volume with this content.
    pub file: FileRef,
    /// Length of the file, if the file descriptor sends it in parts, in the format of [`Read`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sparse_bytes: Option<ByteSize>,
    /// File format if known; otherwise it is detected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<DiskFormat>,
    /// Its URL; absent: the call contains a file descriptor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Frozen layer to create it from, including all lower layers; instead of a URL or a file descriptor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<FileRef>,
    /// Whether to allow downloads from this node itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_local: bool,
    /// Settings for the registry in the URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<RegistrySpec>,
    /// Expected checksum of the image, as in its spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Expected checksum as `sha256:DIGITS` or `sha512:DIGITS`, or the URL of a list that contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Owner of a new volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<VolumeOwner>,
    /// UEFI variables and TPM state that belong to the disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firmware: Vec<FirmwareContent>,
}

/// See [`Import`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct ImportReply {
    /// Progress, 0 to 100; absent if the length is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// Received bytes, if the length is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<ByteSize>,
    /// The complete image, in the last reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<FileInfo>,
    /// Checksum of the image, in the last reply; as in its spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// Whether it is an ISO image for installations, in the last reply.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub iso: bool,
    /// URL where it was found, in the last reply, if the list of checksums determined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Firmware that can boot it, in the last reply.
    #[serde(default, skip_serializing_if = "Firmware::is_bios")]
    pub firmware: Firmware,
}

/// See [`ExportLayers`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExportLayersRequest {
    /// The volume.
    pub volume: String,
    /// Whether a guest writes to the volume. Otherwise it is locked.
    pub is_running: bool,
}

/// See [`ExportLayers`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExportLayersReply {
    /// The files, each after its backing file. The volume's own file is the last one.
    pub layers: Vec<ExportedLayer>,
}

/// A file of an exported volume. Its descriptor is followed by those of its sidecar files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExportedLayer {
    /// The file. It has no label if it belongs to another volume.
    pub info: FileInfo,
    /// Extensions of its sidecar files: `firmware`, `memory`.
    pub sidecars: Vec<String>,
}

/// See [`ImportLayers`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ImportLayersRequest {
    /// The exported files.
    pub layers: Vec<ExportedLayer>,
    /// Owner of the new volume.
    pub owner: VolumeOwner,
    /// UEFI variables and TPM state of the new volume.
    pub firmware: Vec<FirmwareContent>,
    /// Whether the top layer stays empty, because a guest writes to the original.
    pub is_running: bool,
}
