//! Arguments of `acpctl stack`.

use std::path::PathBuf;

use acp_base::Name;
use clap::{Args, Subcommand};

use super::{LogOptions, Wait};

/// Commands for stacks. Others are the same for all kinds.
#[derive(Clone, Debug, Subcommand)]
pub enum StackVerb {
    /// Create or change a stack so that it matches a compose file, and start it
    Up(UpArgs),
    /// Remove the containers of a stack; its data stays
    Down {
        /// The stack
        name: Name,
        /// Delete its volumes, networks and grants too, without the recycle bin; this needs the scope admin
        #[arg(long)]
        volumes: bool,
    },
    /// Start the containers of a stack, each after those that it depends on
    Start(StackArgs),
    /// Stop the containers of a stack
    Stop(StackArgs),
    /// Stop the containers of a stack, and start them again
    Restart(StackArgs),
    /// Restart a stack with the newest versions of its images, and go back if it does not become ready
    Update {
        /// The stack.
        #[command(flatten)]
        stack: StackArgs,
        /// Return to the images and the disks from before the last update
        #[arg(long)]
        rollback: bool,
    },
    /// Run a program in the container of a service; if that is stopped, it starts without its own program meanwhile
    Run {
        /// The stack
        name: Name,
        /// The service
        service: String,
        /// The program with its arguments
        #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Print the output of a stack's programs
    Logs {
        /// The stack
        name: Name,
        /// Only these services
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
        /// The records and their form.
        #[command(flatten)]
        options: LogOptions,
    },
    /// Print the compose file of a stack as it was resolved, with its secrets
    Config {
        /// The stack
        name: Name,
    },
}

/// A stack for which a job is started.
#[derive(Clone, Debug, Args)]
pub struct StackArgs {
    /// The stack
    pub name: Name,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// Arguments of `stack up`.
#[derive(Clone, Debug, Default, Args)]
pub struct UpArgs {
    /// Name of the stack [default: as under Docker Compose]
    pub name: Option<Name>,
    /// A compose file, or its directory; can be repeated [default: the one in this directory or above]
    #[arg(short, long = "file", value_name = "PATH")]
    pub files: Vec<PathBuf>,
    /// Read variables from this file instead of .env; can be repeated
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Also create the services of this profile; can be repeated
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Leave this service out; can be repeated
    #[arg(long, value_name = "SERVICE")]
    pub skip: Vec<String>,
    /// Grant the paths, devices and capabilities that the plan lists; this needs the scope admin
    #[arg(long)]
    pub grant: bool,
    /// Accept the keys that work differently than under Docker; the stack remembers them
    #[arg(long)]
    pub accept: bool,
    /// Upload the sources of bind mounts to volumes; the stack remembers this
    #[arg(long)]
    pub copy: bool,
    /// Copy the volumes that Docker has for this project on this machine; stop its containers first
    #[arg(long)]
    pub data: bool,
    /// Let the compose file read below this path, outside its own directory; can be repeated
    #[arg(long, value_name = "PATH")]
    pub allow_read: Vec<PathBuf>,
    /// Only show how the keys work, what is missing, and what would change
    #[arg(long)]
    pub plan: bool,
}
