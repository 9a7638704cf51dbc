//! Errors of the worker's operations.

use std::{io, net::IpAddr};

use acp_base::{ByteSize, Code, Failure, Name, Party, Uid};
use acp_core_storage::{
    CHAIN_LAYERS_MAX, ChainError, Checksum, ChecksumError, InspectError, PoolFile, SizeError, SourceError,
};
use acp_io_command::ProcessError;
use acp_io_failpoint::InjectedFailure;

/// Explanation and remedy for a file system without free inodes.
pub(crate) const OUT_OF_INODES: &str = "its file system has no inodes left (`df -i` shows them); delete files there, or move the pool to a file system with more inodes";

/// Error of a worker's operation. Unless a variant says otherwise, nothing has changed: incomplete files are removed.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The directory belongs to another user. The operator has to correct this.
    #[error("the storage service cannot use the pool's directory {path}: run `chown {uid} {path}`")]
    Permission {
        /// The directory.
        path: String,
        /// User id that must own the directory.
        uid: u32,
    },
    /// The exported directory belongs to another user. The operator has to correct this.
    #[error(
        "the storage service may not write to {path}: on the server, change the owner of the directory to user ID \
         {uid} (`chown {uid}`)"
    )]
    ServerPermission {
        /// The server and its directory.
        path: String,
        /// User id that must own the directory.
        uid: u32,
    },
    /// The device is not empty, and does not contain this pool.
    #[error("{device} is not empty, it contains {what}: choose another device, or erase it: wipefs -a {device}")]
    Holds {
        /// The device.
        device: String,
        /// Contents of the device.
        what: String,
    },
    /// The device or exported directory cannot be mounted.
    #[error("{0}")]
    Mount(String),
    /// Workers of other nodes hold the lock for too long.
    #[error("other nodes have been changing the shared pool for {0} s: try again")]
    Busy(u64),
    /// File locks are not shared between the nodes that use the directory. The operator has to correct this.
    #[error(
        "locks of other nodes in {0} have no effect here, so two nodes could write to the same disk: mount the file \
         system so that all nodes see each other's file locks (OCFS2: with the cluster stack pcmk; NFS: without \
         nolock)"
    )]
    NoLocks(String),
    /// The service may not enter a parent directory. The operator has to correct this.
    #[error(
        "the storage service may not enter {closed}, which contains the pool's directory {path}: run `chmod a+x \
         {closed}`, or choose another directory"
    )]
    Closed {
        /// The pool's directory.
        path: String,
        /// Closed parent directory.
        closed: String,
    },
    /// The directory does not exist and cannot be created.
    #[error(
        "the pool's directory {path} does not exist, and the storage service may not create it; as root on this node: install -d -o {uid} {path}"
    )]
    Missing {
        /// The directory.
        path: String,
        /// User id that must own the directory.
        uid: u32,
    },
    /// The directory contained the pool before, but does not contain it now.
    #[error("the directory {0} no longer contains the pool: mount its file system")]
    NotMounted(String),
    /// The device or dataset that contained the pool is missing.
    #[error("{0}")]
    Gone(String),
    /// The directory contains other files.
    #[error("the directory {path} is not empty (it contains {entry:?}): a pool needs an empty directory")]
    NotEmpty {
        /// The directory.
        path: String,
        /// One of its entries.
        entry: String,
    },
    /// The directory belongs to another pool.
    #[error("the directory {path} belongs to the pool with the uid {owner}; to take it over, {remedy}")]
    Foreign {
        /// The directory.
        path: String,
        /// Uid of the other pool.
        owner: String,
        /// How to remove the marker file.
        remedy: String,
    },
    /// The pool has a format that this version cannot use, or not yet.
    #[error("{0}")]
    Format(String),
    /// An owner or a label is damaged, or has an unknown field.
    #[error("the file {file} cannot be read: {reason}; repair it, or delete it and lose {loss}")]
    Sidecar {
        /// Path of the file in the pool.
        file: String,
        /// Error of the parser or the kernel.
        reason: String,
        /// The data that only this file has.
        loss: &'static str,
    },
    /// The marker file is damaged.
    #[error(
        "{path}/.acp-pool contains {found:?} instead of a pool's uid: if this is the pool's directory, write {uid} into it"
    )]
    Mark {
        /// The directory.
        path: String,
        /// Content of the marker file.
        found: String,
        /// Uid of this pool.
        uid: Uid,
    },
    /// A system call failed.
    #[error("cannot {doing}")]
    Io {
        /// Description of the operation.
        doing: String,
        /// Error from the kernel.
        source: io::Error,
    },
    /// The file system is full, or would be afterwards.
    #[error("the pool has too little space: {free} are free{}; delete volumes or images, or enlarge its file system", needed.map(|needed| format!(" and {needed} are needed")).unwrap_or_default())]
    NoSpace {
        /// Space available for new files.
        free: ByteSize,
        /// Space that the new file needs, if known.
        needed: Option<ByteSize>,
    },
    /// The volume group has too little space. Nothing has changed.
    #[error(
        "the pool has too little space: {free} are free and {needed} are needed, because a disk on a SAN takes its whole size, \
         and a snapshot needs as much for a moment; delete volumes or snapshots, or enlarge the LUN"
    )]
    NoThickSpace {
        /// Space available for new volumes.
        free: ByteSize,
        /// Space that the volume needs.
        needed: ByteSize,
    },
    /// Another node has a lock on the volume.
    #[error(
        "{0} is in use on another node: stop the system that uses it; after the loss of a node, wait up to 3 minutes"
    )]
    InUseElsewhere(PoolFile),
    /// The volumes would exceed the provisioning limit. Nothing has changed.
    #[error("{0}")]
    Overprovisioned(String),
    /// The file system has no inodes left.
    #[error("the pool cannot have more files: {OUT_OF_INODES}")]
    NoFiles,
    /// The backing chain is broken, or does not allow the operation.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The size is not allowed.
    #[error(transparent)]
    Size(#[from] SizeError),
    /// The file is not an image.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// The URL is not valid.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The checksum is not valid.
    #[error(transparent)]
    NoChecksum(#[from] ChecksumError),
    /// A parameter is not valid.
    #[error("{0}")]
    Invalid(String),
    /// A file with this name exists, but has other properties.
    #[error("{place} already exists, {difference}")]
    Exists {
        /// The file.
        place: PoolFile,
        /// Difference from the requested file.
        difference: String,
    },
    /// A process has the file open for writing.
    #[error("{0} is in use: stop the system that uses it, or wait until the copy is complete")]
    InUse(PoolFile),
    /// No frozen layer of the volume contains the restore point.
    #[error("volume {:?} does not have the restore point {restore_point}", volume.as_str())]
    NoRestorePoint {
        /// The volume.
        volume: Name,
        /// The restore point.
        restore_point: Uid,
    },
    /// A running system merges the layer.
    #[error("{0} is being merged: try again")]
    Written(PoolFile),
    /// The label has changed since the caller has read it.
    #[error("the label of {0} was changed meanwhile: try again")]
    Relabelled(PoolFile),
    /// The snapshot took too long, and some data of its layer has been freed as unused.
    #[error("{0} was frozen over an hour ago and was released since: take the snapshot again")]
    Hollow(PoolFile),
    /// The snapshot was deleted just before it was used.
    #[error("the snapshot that {0} belonged to was deleted meanwhile: choose another one")]
    Deleted(PoolFile),
    /// The lease that allows this node to change the layers of a floating system has expired in the meantime.
    #[error(
        "{0} was not changed, because this node's lease of its system expired before the pool was ready: try again"
    )]
    Late(PoolFile),
    /// The disk has changed. A repeated revert completes the work.
    #[error("the disk was reverted, but its UEFI variables and its TPM were not")]
    HalfReverted(#[source] Box<Self>),
    /// The chain has too many layers for another one.
    #[error("volume {:?} has {layers} layers, the limit is {CHAIN_LAYERS_MAX}{}: delete snapshots or clones of its \
             system; after a revert or clone, also stop the system once so that unused layers are merged", volume.as_str(), reserved(*.free))]
    Layers {
        /// The volume.
        volume: Name,
        /// Number of its layers.
        layers: usize,
        /// Number of layers that have to stay free.
        free: u32,
    },
    /// The content does not match the checksum.
    #[error("the {} of the file is {}, not {}: the source is damaged or is another file", found.algorithm, found.digits, wanted.digits)]
    Checksum {
        /// Actual checksum.
        found: Checksum,
        /// Expected checksum.
        wanted: Checksum,
    },
    /// The content differs from the copies on other nodes.
    #[error(
        "the file differs from the image that other nodes have under this name: choose another name, or import the \
         same file"
    )]
    NoCopy,
    /// The image has errors.
    #[error(
        "the qcow2 image is damaged or incomplete: qemu-img check reports {0} errors; copy it again while its machine is off, or \
         accept the loss and repair it with qemu-img check -r all"
    )]
    Damaged(u64),
    /// The file exceeds the limit for imports.
    #[error("the file is larger than {0}, the maximum for an import")]
    TooLarge(ByteSize),
    /// The source sends no data.
    #[error("the source has sent no data for {0} s")]
    Stalled(u64),
    /// The sender has closed the connection before the end of the file.
    #[error("only a part of the file has arrived")]
    BrokenOff,
    /// The server did not provide the file.
    #[error("the download failed: {0}")]
    Download(String),
    /// The registry does not have this image.
    #[error("there is no image {0}")]
    NotInRegistry(String),
    /// The server is this node, and the request does not allow that.
    #[error(
        "{} an address of this node itself or of its local link: the download is refused unless you allow it with \
         --allow-local (`allow_local` in a request)", leading(.host, .address)
    )]
    Local {
        /// Name of the server.
        host: String,
        /// Its address.
        address: IpAddr,
    },
    /// The caller has closed the connection.
    #[error("the operation was cancelled")]
    Cancelled,
    /// A tool failed.
    #[error("{doing} failed")]
    Tool {
        /// Description of the operation.
        doing: &'static str,
        /// Error of the tool.
        source: ProcessError,
    },
    /// A thread has panicked.
    #[error("a file operation ended unexpectedly: {0}")]
    Defect(String),
}

impl WorkerError {
    /// Wraps the error of a system call.
    pub(super) fn io(doing: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| source.downcast().unwrap_or_else(|source| Self::Io { doing: doing.into(), source })
    }

    /// Wraps the error of a system call from `rustix`.
    pub(super) fn errno(doing: impl Into<String>) -> impl FnOnce(rustix::io::Errno) -> Self {
        move |errno| Self::Io { doing: doing.into(), source: errno.into() }
    }

    fn code(&self) -> Code {
        match self {
            Self::Permission { .. }
            | Self::ServerPermission { .. }
            | Self::Holds { .. }
            | Self::Mount(_)
            | Self::NoLocks(_)
            | Self::Closed { .. }
            | Self::Missing { .. }
            | Self::NotEmpty { .. }
            | Self::Foreign { .. }
            | Self::Mark { .. }
            | Self::Format(_)
            | Self::Local { .. }
            | Self::Hollow(_)
            | Self::InUseElsewhere(_)
            | Self::InUse(_) => Code::FailedPrecondition,
            Self::NotMounted(_) | Self::Gone(_) | Self::Sidecar { .. } => Code::DataLoss,
            Self::Io { source, .. } => io_code(source),
            Self::NoSpace { .. }
            | Self::NoThickSpace { .. }
            | Self::NoFiles
            | Self::TooLarge(_)
            | Self::Layers { .. } => Code::ResourceExhausted,
            Self::Overprovisioned(_) => Code::FailedPrecondition,
            Self::Chain(ChainError::Missing(_))
            | Self::Deleted(_)
            | Self::NoRestorePoint { .. }
            | Self::NotInRegistry(_) => Code::NotFound,
            Self::Chain(_) => Code::FailedPrecondition,
            Self::Size(_) | Self::Inspect(_) | Self::Source(_) | Self::Invalid(_) => Code::InvalidArgument,
            Self::NoChecksum(_) | Self::Checksum { .. } | Self::NoCopy | Self::Damaged(_) => Code::InvalidArgument,
            Self::Exists { .. } => Code::AlreadyExists,
            Self::Stalled(_) | Self::BrokenOff | Self::Download(_) => Code::Unavailable,
            Self::Busy(_) | Self::Written(_) | Self::Relabelled(_) => Code::Conflict,
            Self::HalfReverted(source) => source.code(),
            Self::Late(_) => Code::DeadlineExceeded,
            Self::Cancelled => Code::Cancelled,
            Self::Tool { .. } | Self::Defect(_) => Code::Internal,
        }
    }

    fn is_operators(&self) -> bool {
        matches!(
            self,
            Self::Permission { .. }
                | Self::ServerPermission { .. }
                | Self::Holds { .. }
                | Self::Mount(_)
                | Self::NoLocks(_)
                | Self::Closed { .. }
                | Self::Missing { .. }
                | Self::NotMounted(_)
                | Self::Gone(_)
                | Self::NotEmpty { .. }
                | Self::Foreign { .. }
                | Self::Mark { .. }
                | Self::Format(_)
                | Self::Sidecar { .. }
                | Self::Io { .. }
        )
    }
}

/// Says how many layers stay free, if any.
fn reserved(free: u32) -> String {
    if free == 0 { String::new() } else { format!(", of which {free} are reserved for others") }
}

/// Describes the address of a host. For a name, adds the address to which it resolves.
fn leading(host: &str, address: &IpAddr) -> String {
    if host == address.to_string() { format!("{host} is") } else { format!("{host} resolves to {address},") }
}

fn io_code(error: &io::Error) -> Code {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            Code::ResourceExhausted
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => Code::FailedPrecondition,
        _ => Code::Unavailable,
    }
}

impl From<InjectedFailure> for WorkerError {
    fn from(injected: InjectedFailure) -> Self {
        Self::io("go on")(injected.into())
    }
}

impl From<WorkerError> for Failure {
    fn from(error: WorkerError) -> Self {
        if let WorkerError::Tool { doing, source } = error {
            return Self::from(source).context(format!("{doing} failed"));
        }
        let mut message = error.to_string();
        if let WorkerError::HalfReverted(source) = error {
            return Self::from(*source).context(message).changed(acp_base::Change::Partial);
        }
        if let WorkerError::Io { source, .. } = &error {
            message = format!("{message}: {source}");
        }
        let failure = Self::new(error.code(), message);
        if error.is_operators() { failure.responsible(Party::Operator) } else { failure }
    }
}
