//! Commands for systems.

use std::path::PathBuf;

use acp_base::Name;
use clap::{Args, Subcommand};

use super::{ImportArgs, NamesArg, Span, Wait};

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
    #[arg(long, alias = "back", conflicts_with = "image")]
    pub rollback: bool,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// Commands for systems.
#[derive(Clone, Debug, Subcommand)]
pub enum SystemVerb {
    /// Move a system to another node, with its disks; a running guest keeps running (live migration)
    Move {
        /// The system
        name: Name,
        /// The target node [default: the best one, as `acpctl why` shows it]
        node: Option<Name>,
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
    /// Import a virtual machine from VMware, Proxmox VE, libvirt, VirtualBox or Hyper-V (V2V)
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
    /// Run a program in a container, or in a virtual machine through its guest agent, and exit with its status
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
    /// Copy a file or a directory into a running container, or out of it
    Copy {
        /// A local path, NAME:PATH in a container, or - for a tar archive on standard input; DIR/. is the content of DIR
        from: String,
        /// NAME:PATH, a local path, or - for a tar archive on standard output
        to: String,
        /// Keep the owners of files that are copied into the container [default: they belong to its program's user]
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
    /// Print the end of a system's console output, also if it is stopped
    Log {
        /// The system
        name: Name,
        /// Print the messages of its QEMU process instead
        #[arg(long, conflicts_with = "bytes")]
        qemu: bool,
        /// Number of bytes, at most 1048576
        #[arg(short = 'n', long, default_value_t = 65_536, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
        bytes: u32,
        /// Continue with new output as it is written
        #[arg(short, long)]
        follow: bool,
    },
}
