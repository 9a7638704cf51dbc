//! Images: import, upload, the catalogue, and copies from other nodes.

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{job::JobError, snapshot::FrozenVolume};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`ImportImage`](super::ImportImage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportImageRequest {
    /// The new image.
    pub name: Name,
    /// The pool; absent: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// `http://`, `https://`, or `docker://` for a container image in a registry; absent: the call contains a file
    /// descriptor, or the image is in the catalogue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Disk of a snapshot in that pool, instead of a URL or a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<FrozenVolume>,
    /// Description of its origin; absent: the URL without credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Expected checksum of the uncompressed file: SHA-256 or SHA-512, as digits, as `sha256:DIGITS` or as a line of
    /// `SHA256SUMS`; or the URL of such a list, which must contain the file name of `url`. One star in that name stands
    /// for any characters, for example a version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Whether to allow downloads from loopback, link-local and this node's own addresses. Needs the scope `admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_local: bool,
}

/// See [`UploadImage`](super::UploadImage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct UploadImageRequest {
    /// The new image.
    pub name: Name,
    /// The pool; absent: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Description of its origin.
    pub source: String,
    /// As in [`ImportImage`](super::ImportImage).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Length of the file.
    pub file_bytes: ByteSize,
}

/// See [`UploadPart`](super::UploadPart).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct UploadPartRequest {
    /// The new image or volume.
    pub name: Name,
    /// Whether it is a volume.
    #[serde(default)]
    pub is_volume: bool,
    /// The pool; absent: `default`. Required for volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Description of its origin.
    pub source: String,
    /// As in [`ImportImage`](super::ImportImage).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// Id of the job from the reply to the first part. It prevents mixing the parts of different files with the same
    /// name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
    /// Offset of the part in the file.
    pub offset: u64,
    /// Length of the part.
    pub part_bytes: ByteSize,
    /// Length of the file.
    pub file_bytes: ByteSize,
}

/// Last message of [`UploadPart`](super::UploadPart).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UploadPartEnd {
    /// Id of the import job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Uid>,
    /// Error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<JobError>,
}

/// See [`ReadCatalogue`](super::ReadCatalogue).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CatalogueReply {
    /// By name.
    pub images: Vec<KnownImage>,
}

/// An image in the catalogue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KnownImage {
    /// Its name.
    pub name: Name,
    /// Short description.
    pub description: String,
    /// Its URL.
    pub url: String,
}

/// Which image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ImageRequest {
    /// The image.
    pub name: Name,
}

/// See [`FetchImage`](super::FetchImage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FetchImageRequest {
    /// The image.
    pub name: Name,
    /// The pool in which a disk is to stand on it; absent: the image's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
}

/// See [`ReadImage`](super::ReadImage).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadImageRequest {
    /// The image.
    pub uid: Uid,
    /// Offset to continue from.
    #[serde(default)]
    pub offset: u64,
}
