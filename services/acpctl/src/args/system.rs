//! Commands for systems.

use std::path::PathBuf;

use acp_base::Name;
use clap::{Args, Subcommand};

use super::{ExportArgs, ImportArgs, NamesArg, Span, SshArgs, StopArgs, TunnelArgs, Wait};

/// Arguments of `system update`.
#[derive(Clone, Debug, Args)]
pub struct UpdateArgs {
    /// The containers
    #[arg(value_name = "NAME", required_unless_present = "conditions", conflicts_with = "conditions")]
    pub names: Vec<Name>,
    /// All containers that meet this condition, like stack=shop
    #[arg(long = "where", value_name = "CONDITION")]
    pub conditions: Vec<String>,
    /// Use this image, like nginx:1.28 [default: fetch the same tag again]
    #[arg(long, conflicts_with = "conditions")]
    pub image: Option<String>,
    /// Return to the image and the disks from before the last update, within 7 days
    #[arg(long, conflicts_with = "image")]
    pub rollback: bool,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// Commands for systems.
#[derive(Clone, Debug, Subcommand)]
pub enum SystemVerb {
    /// Shut down systems cleanly
    Stop(StopArgs),
    /// Open a shell in a system
    Shell {
        /// The system
        name: Name,
    },
    /// Log in to a system with OpenSSH, through its node
    Ssh(SshArgs),
    /// Connect standard input and output, or a local port, to a TCP port of a system
    Tunnel(TunnelArgs),
    /// Write a system with its disks to a file; it can run meanwhile
    Export(ExportArgs),
    /// Move a system to another node, with its disks; a running guest keeps running (live migration)
    Move {
        /// The system
        name: Name,
        /// The target node [default: the best one, as `acpctl why` shows it]
        node: Option<Name>,
        /// Fail instead of pausing the guest for longer [default: the system's --pause-max]
        #[arg(long, value_name = "TIME")]
        pause_max: Option<Span>,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Reinstall stopped systems from an image; names, addresses and other disks stay, and the old disk is kept as a volume
    Rebuild {
        /// The systems.
        #[command(flatten)]
        systems: NamesArg,
        /// The image [default: the one from which the system was created]
        #[arg(long)]
        image: Option<Name>,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Clone a system with its disks; the data is shared, and either can be deleted
    Clone {
        /// The system
        name: Name,
        /// Name of the new system
        #[arg(value_name = "NEW")]
        to: Name,
        /// Use the disks of this snapshot [default: the present ones]
        #[arg(long)]
        snapshot: Option<Name>,
        /// Use the replica on this node, for a test there without networks and shares
        #[arg(long, value_name = "NODE", conflicts_with = "snapshot")]
        from_replica: Option<Name>,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Create a system from an exported file, or from a virtual machine of VMware, Proxmox VE, libvirt, VirtualBox or Hyper-V
    Import(Box<ImportArgs>),
    /// Open a system's serial console; Ctrl-] closes it
    Console {
        /// The system
        name: Name,
        /// Print this many earlier lines first, at most 1,000
        #[arg(long, value_name = "LINES", default_value_t = 0)]
        backlog: u32,
        /// Print the current screen and exit
        #[arg(long, conflicts_with = "backlog")]
        screen: bool,
    },
    /// Run a program in a system and exit with its status; a virtual machine needs a guest agent or an SSH server
    Exec {
        /// The system
        name: Name,
        /// How long the program may run in a virtual machine [default: 1h]
        #[arg(long, value_name = "TIME")]
        within: Option<Span>,
        /// In a container: the user, as USER or USER:GROUP [default: the one of its program]
        #[arg(short, long)]
        user: Option<String>,
        /// In a container: the working directory [default: the one of its program]
        #[arg(short, long, value_name = "PATH")]
        workdir: Option<String>,
        /// The program with its arguments; for pipes and the like: sh -c 'dmesg | tail'
        #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Copy a file or a directory into a running system, or out of it
    #[command(name = "cp")]
    Copy {
        /// A local path or NAME:PATH. `DIR/.` is the content of DIR. For a container also - for a tar archive
        from: String,
        /// NAME:PATH or a local path; for a container also - for a tar archive
        to: String,
        /// Keep the owners of files that are copied into the system [default: root, or the user of a container's program]
        #[arg(short, long)]
        archive: bool,
    },
    /// Restart containers with the newest version of their image, and go back if they do not become healthy
    Update(UpdateArgs),
    /// Save a screenshot of a system's display as PNG
    Screenshot {
        /// The system
        name: Name,
        /// The file, like web.png; an existing file is overwritten
        file: PathBuf,
    },
    /// Print the log of containers, or the console output of a virtual machine, also if they are stopped
    #[command(name = "logs")]
    Log(super::LogArgs),
}
