//! `acp.vmm`: monitor of one running system.

use acp_wire_model::{
    program::Program,
    snapshot::Consistency,
    system::{Phase, UngrownDisk},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zlink::introspect::Type;

use crate::Empty;

/// Reason in the status of a machine whose guest has reported a crash.
pub const PANICKED: &str = "the guest's kernel panicked";

interface! {
    /// Monitor of one running system: controls its QEMU and its console.
    "acp.vmm";
    /// Sends the state of the system now and after each change.
    Stream Watch(Empty) -> MachineStatus, Read, [], system;
    /// Pauses the processors until [`Resume`].
    Once Pause(Empty) -> MachineStatus, Internal, ["hypervisor"];
    /// Continues the processors.
    Once Resume(Empty) -> MachineStatus, Internal, ["hypervisor"];
    /// Presses the power button (ACPI).
    Once Powerdown(Empty) -> Empty, Internal, ["hypervisor"];
    /// Presses the reset button.
    Once Reset(Empty) -> Empty, Internal, ["hypervisor"];
    /// Returns the devices of the machine, as QEMU reports them.
    Once Inspect(Empty) -> Hardware, Internal, ["hypervisor"];
    /// Executes steps in order. If one fails, the rest is skipped and the previous ones are undone.
    Once Apply(ApplyRequest) -> Empty, Internal, ["hypervisor"];
    /// Lets QEMU begin to send or to receive the guest's memory. Returns its connections as descriptors, the main one first.
    /// A sender also gets a pipe, last. When that is closed, the rest of the memory is dropped.
    Once Migrate(MigrateRequest) -> Empty, Internal, ["hypervisor"];
    /// Live snapshot: makes a running guest write to new layers, for all disks at the same moment. Before that, its
    /// memory is written, or the guest agent freezes the file systems if there is one. The guest continues in any case,
    /// even if a step, the caller or this service fails.
    Once SwitchDisks(SwitchDisksRequest) -> SwitchDisksReply, Internal, ["hypervisor"];
    /// Pauses a guest, and writes the files of a container to its disks. Replies when the disks can be copied. The guest
    /// continues when the caller ends the call, even if the caller or this service fails.
    Stream Quiesce(Empty) -> Empty, Internal, ["hypervisor"];
    /// Returns the progress of copying disks and of the migration, as reported by QEMU.
    Once GetProgress(Empty) -> Progress, Internal, ["hypervisor"];
    /// Measures for one second how fast the guest changes its memory.
    Once MeasureDirtyRate(Empty) -> DirtyRate, Internal, ["hypervisor"];
    /// Extends the lease of the system. Before the first call, a system runs without a lease. Afterwards, its
    /// processors are stopped and QEMU is killed at the given times, unless a new call extends them. Older terms are
    /// rejected.
    Once ExtendLease(ExtendLeaseRequest) -> MachineStatus, Internal, ["hypervisor"];
    /// Kills QEMU immediately.
    Once Quit(Empty) -> Empty, Internal, ["hypervisor"];
    /// Turns the connection into the serial console: earlier output as requested, then new output. Several clients can
    /// connect, and all can type.
    Upgrade AttachConsole(AttachConsoleRequest) -> AttachConsoleReply, Exec, ["hypervisor"], system;
    /// Turns the connection into VNC (RFB) with the system's screen, keyboard and mouse. Several clients can connect.
    Upgrade AttachDisplay(Empty) -> Empty, Exec, ["hypervisor"], system;
    /// Takes a screenshot. The bytes of a PNG file follow the reply. At most one per second.
    Upgrade TakeScreenshot(Empty) -> ScreenshotReply, Operate, ["hypervisor"], system;
    /// Runs a program in the guest through the guest agent. Replies when it has ended, followed by its output.
    Upgrade Execute(ExecuteRequest) -> ExecuteReply, Exec, ["backup", "hypervisor"], system;
    /// Reads or writes a file of a virtual machine with its guest agent. The content and the result follow in the frames of
    /// [`AttachProgram`]. The agent creates files that everybody can write, so write only into a private directory.
    Upgrade TransferFile(TransferFileRequest) -> Empty, Exec, [], system;
    /// Runs a program in a container. The connection then carries its input and output as frames of
    /// `acp_wire_model::program`. Closing the connection ends the program.
    Upgrade AttachProgram(Program) -> Empty, Exec, [], system;
    /// Returns the end of the console log, and new output if requested.
    Stream ReadConsole(ReadConsoleRequest) -> ReadConsoleReply, Operate, ["backup"], system;
}

/// State of the virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum MachineState {
    /// No connection to QMP yet.
    Connecting,
    /// Connected to QMP; the processors have not started yet.
    Prelaunch,
    /// The processors run.
    Running,
    /// The processors are paused.
    Paused,
    /// The guest has powered off, or QEMU was told to quit. The process is about to end.
    Shutdown,
    /// The connection to QEMU is closed. Its process has ended or is about to.
    Gone,
}

/// See [`Watch`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct MachineStatus {
    /// State of the system.
    pub state: MachineState,
    /// The state in QEMU's terms; empty if unknown.
    #[serde(default)]
    pub run_state: String,
    /// Whether the guest itself has requested the shutdown.
    #[serde(default)]
    pub guest_shutdown: bool,
    /// Whether it has shut down for a restart, which the caller must perform.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reset: bool,
    /// Whether the guest has rebooted repeatedly within the last minute.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_looping: bool,
    /// For a container: whether it is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_healthy: Option<bool>,
    /// For a container: the phase of its program, as its monitor reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    /// For a container: the disks that could not grow at its start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ungrown_disks: Vec<UngrownDisk>,
    /// Number of times that the guest has restarted by itself, since its monitor started.
    #[serde(default)]
    pub restarts: u32,
    /// Number of times that its watchdog has reset the guest, since its monitor started.
    #[serde(default)]
    pub watchdog_resets: u32,
    /// The last problem, as a sentence; empty if there was none.
    #[serde(default)]
    pub reason: String,
    /// Number of clients of the console.
    pub console_readers: u32,
}

/// See [`Inspect`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct Hardware {
    /// Version of the running QEMU, for example `7.2.22`. An upgrade of the host does not change it.
    #[serde(default)]
    pub qemu: String,
    /// Devices with an id.
    pub devices: Vec<Device>,
    /// Nodes of the block layer.
    pub nodes: Vec<BlockNode>,
    /// Names of the nodes that bypass the page cache.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub direct_nodes: Vec<String>,
    /// Names of the nodes that are block devices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub device_nodes: Vec<String>,
    /// Whether the processors are stopped, for whatever reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// While they are stopped: the names of the nodes to which QEMU has written nothing since it opened them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unwritten_nodes: Vec<String>,
    /// Whether QEMU has an I/O thread for the virtio disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_io_thread: bool,
    /// Whether the guest has read the disk that tests its virtio driver.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_read_probe: bool,
    /// File descriptors that it received.
    pub files: Vec<GivenFile>,
    /// Memory that the guest's kernel manages, in bytes. Absent without hot-plugged memory, or without a balloon driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_memory_bytes: Option<u64>,
}

/// A device of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Device {
    /// Its id.
    pub id: String,
    /// MAC address of a network interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
    /// Its type in QEMU, for example `virtio-blk-pci`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub driver: String,
}

/// Prefix of the block nodes that stand in for the disks of an arriving guest. [`Resume`] fails while there is one.
pub const PLACEHOLDER: &str = "placeholder";

/// Slot of the disk that tests the virtio driver of a guest. No spec has it, so each hot-plug removes it.
pub const PROBE_SLOT: u32 = 30;

/// A node of QEMU's block layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct BlockNode {
    /// Its name.
    pub name: String,
    /// Size of its content in bytes.
    pub size_bytes: u64,
}

/// File descriptor that QEMU has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct GivenFile {
    /// Number of its set.
    pub set: u32,
    /// Its number in QEMU.
    #[serde(default)]
    pub fd: u32,
    /// Name that the sender gave it.
    pub name: String,
}

/// See [`GetProgress`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Progress {
    /// Running and completed copies of disks that were not dismissed.
    pub jobs: Vec<BlockJob>,
    /// State of the migration in QEMU's terms; empty if there is none.
    pub migration: String,
    /// Error of the migration.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub migration_error: String,
    /// Remaining memory in bytes.
    pub memory_left_bytes: u64,
    /// Total memory in bytes.
    pub memory_bytes: u64,
    /// Bytes that the migration has sent.
    #[serde(default)]
    pub sent_bytes: u64,
    /// Number of the present pass over the memory, beginning with 1.
    #[serde(default)]
    pub pass: u64,
    /// Part of the time in which the migration stops the guest's processors.
    #[serde(default)]
    pub throttle_percent: u64,
}

/// See [`MeasureDirtyRate`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct DirtyRate {
    /// Size of the pages that the guest has changed within one second.
    pub changed_bytes: u64,
}

/// A job of QEMU's block layer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct BlockJob {
    /// Its id.
    pub id: String,
    /// Its state in QEMU's terms.
    pub status: String,
    /// Completed bytes.
    pub done_bytes: u64,
    /// Total bytes; increases while the guest writes.
    pub total_bytes: u64,
    /// Its error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// See [`Apply`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// At most 256, in order. They receive the file descriptors of the call in the same order.
    pub steps: Vec<Step>,
}

/// See [`Migrate`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct MigrateRequest {
    /// Whether QEMU receives the memory.
    pub is_incoming: bool,
    /// Number of channels for pages that QEMU was given. It has one more connection.
    pub channels: u8,
}

/// See [`SwitchDisks`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SwitchDisksRequest {
    /// At most 256 steps that start writing the guest's memory; empty: without memory. They receive their file
    /// descriptors first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory: Vec<Step>,
    /// At most 256 steps that switch its disks.
    pub disks: Vec<Step>,
}

/// See [`SwitchDisks`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct SwitchDisksReply {
    /// Consistency of the previous content of the disks.
    pub consistency: Consistency,
}

/// One command for QEMU.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The command.
    pub command: Command,
    /// Whether it receives the next file descriptor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_fd: bool,
    /// Whether it may fail, because the object that it ends may not exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_fail: bool,
    /// Device that must be gone for the step to be complete. The guest needs a moment to release it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_gone: Option<String>,
    /// Job that must have ended for the step to be complete. The step fails if the job fails or does
    /// not exist, unless it may fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ended: Option<String>,
    /// Whether the migration of the memory must have completed for the step to be complete. The step fails if the
    /// migration fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_migrated: bool,
    /// Command that undoes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Command>,
}

/// A QMP command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// Its name.
    pub execute: String,
    /// Its arguments.
    pub arguments: Value,
}

/// See [`ExtendLease`]. Times are in milliseconds of CLOCK_BOOTTIME.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExtendLeaseRequest {
    /// Term of the lease.
    pub term: u64,
    /// When the processors are paused.
    pub pause_at_ms: u64,
    /// When QEMU is killed.
    pub kill_at_ms: u64,
}

/// See [`AttachConsole`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct AttachConsoleRequest {
    /// Number of last bytes to send first; absent: all that are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog_bytes: Option<u32>,
    /// Continues after this position of an earlier connection instead, if it is still stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// Sends the last screen instead of earlier output, unless a position is given. Interactive clients need this:
    /// earlier output may contain queries, and the guest would receive the terminal's answers as input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub screen: Option<ScreenRequest>,
}

/// Size of the requested screen for [`AttachConsole`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ScreenRequest {
    /// Lines of the client's terminal, 2 to 300. Other values are adjusted.
    pub rows: u16,
    /// Columns, 20 to 600. Other values are adjusted.
    pub columns: u16,
    /// Number of earlier lines to send first, at most 1,000.
    #[serde(default)]
    pub lines_before: u32,
    /// Whether to send plain text without control sequences.
    #[serde(default)]
    pub is_text: bool,
}

/// See [`AttachConsole`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct AttachConsoleReply {
    /// Position of the first byte that follows, counted since the start of the guest.
    pub position: u64,
    /// Number of requested bytes that are no longer stored.
    pub lost_bytes: u64,
    /// Control sequences that draw the requested screen. Write them to the terminal before the following bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub screen: String,
}

/// See [`TakeScreenshot`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ScreenshotReply {
    /// Number of bytes that follow.
    pub size_bytes: u64,
}

/// See [`Execute`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ExecuteRequest {
    /// Path or name of the program in the guest.
    pub program: String,
    /// Its arguments.
    #[serde(default)]
    pub arguments: Vec<String>,
}

/// See [`Execute`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ExecuteReply {
    /// Exit status as in a shell: 128 plus the signal number if it was killed.
    pub status: u32,
    /// Number of bytes of standard output that follow.
    pub output_bytes: u64,
    /// Number of bytes of standard error that follow those.
    pub errors_bytes: u64,
    /// Whether the output was cut off because the agent stores no more.
    #[serde(default)]
    pub is_truncated: bool,
}

/// See [`ReadConsole`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReadConsoleRequest {
    /// Number of last bytes, at most 1 MiB.
    pub bytes: u32,
    /// Keeps sending new output.
    #[serde(default)]
    pub follow: bool,
}

/// See [`ReadConsole`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ReadConsoleReply {
    /// Output. Invalid UTF-8 is replaced.
    pub text: String,
}

/// End of the error of a guest without an agent.
pub const NO_AGENT: &str = "has no agent: install qemu-guest-agent in it, or use the console";

/// End of the message of a call that has failed because the guest was stopped.
pub const GUEST_ENDED: &str = "the guest ended meanwhile";

/// See [`TransferFile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TransferFileRequest {
    /// Path in the guest.
    pub path: String,
    /// Whether the file is written.
    pub is_upload: bool,
}
