//! Arguments of `acpctl apply`.

use std::path::PathBuf;

use acp_base::Name;
use clap::{Args, ValueEnum};

/// Arguments of `apply`.
#[derive(Clone, Debug, Args)]
pub struct ApplyArgs {
    /// A compose file, a file with objects, or a directory with .yaml, .yml and .json files; can be repeated
    #[arg(short, long = "file", value_name = "PATH", required = true)]
    pub files: Vec<PathBuf>,
    /// Record the objects under this name, so that --prune finds those that leave the files [default with --prune: the
    /// name of the directory]
    #[arg(long, value_name = "NAME")]
    pub manifest: Option<Name>,
    /// Delete the objects of the manifest that are no longer in the files; those that hold data need --prune=data
    #[arg(
        long,
        value_enum,
        value_name = "data",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "specs",
        hide_possible_values = true
    )]
    pub prune: Option<Prune>,
    /// Only show what would change
    #[arg(long)]
    pub plan: bool,
}

/// Objects that `--prune` may delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Prune {
    /// Objects that can be created again from their specs
    Specs,
    /// Also systems, pools, shares, images and repositories
    Data,
}
