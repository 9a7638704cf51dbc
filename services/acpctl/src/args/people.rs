//! Commands for logins, contexts, users and their access.

use acp_base::Name;
use clap::{Args, Subcommand};

/// Arguments of `login`.
#[derive(Clone, Debug, Args)]
pub struct LoginArgs {
    /// A node of the cluster, like `https://n1:9943` [default: the cluster of the current context]
    pub url: Option<String>,
    /// SHA-256 fingerprint of the node's certificate [default: ask, unless this host trusts the certificate]
    #[arg(long, value_name = "HEX")]
    pub fingerprint: Option<String>,
    /// Sign in as this user with a password, without a browser; without a terminal, it reads the password and the code as lines
    #[arg(long, value_name = "USER")]
    pub password: Option<String>,
    /// Name of the new context [default: the name of the cluster]
    #[arg(long)]
    pub name: Option<Name>,
}

/// Commands for contexts.
#[derive(Clone, Debug, Subcommand)]
pub enum ContextVerb {
    /// List the clusters that you have logged in to
    List,
    /// Select the cluster for further commands
    Use {
        /// The context, or local for the node on which acpctl runs
        name: String,
    },
    /// Print the nodes and the secret of the context as JSON, for Terraform, Ansible and your own programs
    Credentials,
}

/// Commands for users.
#[derive(Clone, Debug, Subcommand)]
pub enum UserVerb {
    /// Remove the password of a user, end all sessions, revoke the API keys, and print a link that sets a new password
    Reset {
        /// The user
        name: Name,
        /// Remove only the second factor
        #[arg(long)]
        second_factor: bool,
    },
}

/// Commands for permissions.
#[derive(Clone, Debug, Subcommand)]
pub enum AccessVerb {
    /// Explain what a user may do, and why
    Why {
        /// The user
        user: Name,
        /// An object, like system/web [default: the cluster]
        #[arg(value_name = "KIND/NAME")]
        object: Option<String>,
    },
}

/// Arguments of `undo`.
#[derive(Clone, Debug, Args)]
pub struct UndoArgs {
    /// The API key, or the user with all their keys, or root
    #[arg(long, value_name = "KEY|USER")]
    pub by: String,
    /// How far to go back, like 1h
    #[arg(long, value_name = "TIME")]
    pub since: super::Span,
    /// Leave out the changes that somebody else has changed again
    #[arg(long)]
    pub partial: bool,
    /// Also return disks to their snapshots from before an undoable key went into the guests; this loses the writes of all users
    #[arg(long)]
    pub data: bool,
}

/// Commands for proposals.
#[derive(Clone, Debug, Subcommand)]
pub enum ProposalVerb {
    /// Show the plan of a proposal, ask, and make its changes
    Approve {
        /// The proposal
        name: Name,
    },
}

/// Commands of `acpctl tools`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum ToolsVerb {
    /// Fetch the provider and the collection of the cluster's version, and install them for this user
    Install,
}
