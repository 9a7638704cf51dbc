//! Reasons why a file cannot be imported.

/// Reason why a file cannot be imported. The file is the cause, so a retry does not help. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The text is in none of the supported formats.
    #[error(
        "it is not the description of a virtual machine; give an OVA, OVF or VMX file, a backup or configuration of \
         Proxmox VE, the output of `virsh dumpxml`, or a disk file"
    )]
    UnknownDescription,
    /// The file ends too early.
    #[error("it is truncated: {0}; copy or export it again")]
    Truncated(String),
    /// The file violates its format.
    #[error("it is damaged: {0}; copy or export it again")]
    Damaged(String),
    /// The disk contains only the changes since a snapshot, or relative to a template.
    #[error(
        "it contains only the changes to another disk (a snapshot or a linked clone); delete the snapshots on the old \
         platform, or, if you trust the file, merge it with: qemu-img convert -O qcow2 FILE merged.qcow2"
    )]
    HasParent,
    /// The file is valid, but ACP cannot import it. The text says why, and what to do.
    #[error("{0}")]
    Unsupported(String),
}

impl ImportError {
    /// Returns the error for a machine or a container with another kind of processor.
    pub(crate) fn not_x86() -> Self {
        Self::Unsupported("only systems with x86 processors can be imported".to_owned())
    }

    /// Returns the error for a setting with an invalid value.
    pub(crate) fn setting(what: &str, value: &str) -> Self {
        Self::Unsupported(format!("{value:?} is not a valid value for {what}; correct the description"))
    }
}
