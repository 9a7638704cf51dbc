//! Frozen layers, as backups, restores and replicas use them.

use std::time::Duration;

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{snapshot::Label, volume::Extent};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Time limit for opening a layer. Finding the changes on a fragmented disk of several terabytes takes the longest.
pub const OPEN_LAYER_MAX: Duration = Duration::from_secs(900);

/// See [`ListLayers`](super::ListLayers).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ListLayersRequest {
    /// Id of the system, which may have been deleted.
    pub system: Uid,
}

/// See [`ListLayers`](super::ListLayers).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListLayersReply {
    /// The layers.
    pub layers: Vec<FrozenLayer>,
}

/// A frozen layer with a label.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct FrozenLayer {
    /// Id of the pool.
    pub pool: Uid,
    /// The volume.
    pub volume: Name,
    /// Size of the disk at that time, in bytes.
    pub size_bytes: ByteSize,
    /// Its label, with its restore point.
    pub label: Label,
    /// Number of files above it, up to its volume; absent: the volume does not depend on it, or does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depth: Option<u32>,
}

/// See [`OpenLayer`](super::OpenLayer).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenLayerRequest {
    /// The pool.
    pub pool: Name,
    /// The volume.
    pub volume: Name,
    /// The restore point to read.
    pub restore_point: Uid,
    /// Another restore point of the volume. Only the differences to it are listed; absent: all data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Uid>,
}

/// See [`OpenLayer`](super::OpenLayer).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenLayerReply {
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
    /// Parts of the disk that may differ from the other restore point, or that contain data if there is none; ordered,
    /// without overlaps. The rest is the same, or zeros.
    pub extents: Vec<Extent>,
}

/// See [`WriteLayer`](super::WriteLayer).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WriteLayerRequest {
    /// The pool.
    pub pool: Name,
    /// The volume to which the layer belongs. It does not have to exist.
    pub volume: Name,
    /// Label of the new layer, with its restore point.
    pub label: Label,
    /// Whether the layer is from the disk of a container.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_files: bool,
    /// Restore point of the volume on which the layer is based; absent: the disk consists of zeros where nothing is
    /// written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<Uid>,
    /// Size of the disk in bytes.
    pub size_bytes: ByteSize,
    /// UEFI variables and TPM state that belong to the disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub firmware: Vec<super::FirmwareContent>,
}

/// See [`SetBase`](super::SetBase).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SetBaseRequest {
    /// Id of the system.
    pub system: Uid,
    /// Repository or node.
    pub base_for: Uid,
    /// The new base; absent: there is none any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<Uid>,
}

/// See [`NameSnapshot`](super::NameSnapshot).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct NameSnapshotRequest {
    /// Id of the system.
    pub system: Uid,
    /// The restore point.
    pub restore_point: Uid,
    /// Name of the snapshot, unique for the system.
    pub snapshot: Name,
    /// Time at which it is deleted automatically, in milliseconds since 1970; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// See [`NameSnapshot`](super::NameSnapshot).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct NameSnapshotReply {
    /// Name of the snapshot. If the restore point was a snapshot already, it has kept its name.
    pub snapshot: Name,
}

/// See [`CompleteReplica`](super::CompleteReplica).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CompleteReplicaRequest {
    /// Id of the system.
    pub system: Uid,
    /// The new state of the replica.
    pub restore_point: Uid,
    /// Labels of this restore point and of all older ones that stay, as they are on the node of the system.
    pub labels: Vec<Label>,
}

/// See [`TrimReplica`](super::TrimReplica).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TrimReplicaRequest {
    /// Id of the system.
    pub system: Uid,
    /// Restore points whose incomplete transfers can still be used. Complete ones stay in any case; absent: the whole
    /// replica is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Vec<Uid>>,
}

/// See [`LeaveReplica`](super::LeaveReplica).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct LeaveReplicaRequest {
    /// Id of the system.
    pub system: Uid,
    /// Its volumes, if the system continues from a replica. They contain changes that the replica lacks, and are renamed
    /// to `VOLUME-superseded-TIME`.
    pub superseded: Vec<super::VolumeRequest>,
}

/// See [`CopyLayers`](super::CopyLayers).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CopyLayersRequest {
    /// The source pool.
    pub pool: Name,
    /// The volume. The copy has the same name.
    pub volume: Name,
    /// The target pool.
    pub to: Name,
    /// Owner of the copy.
    pub owner: acp_wire_model::system::VolumeOwner,
    /// Whether a guest writes to the volume. If so, the top layer of the copy stays empty, and QEMU has to fill it.
    pub is_running: bool,
}

/// See [`OpenMemory`](super::OpenMemory).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenMemoryRequest {
    /// The pool.
    pub pool: Name,
    /// The volume with which the memory is stored.
    pub volume: Name,
    /// The snapshot.
    pub snapshot: Name,
    /// The system of the snapshot. The volume may have been the disk of another system before.
    pub system: Uid,
}
