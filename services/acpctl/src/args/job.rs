//! Commands of `acpctl job`.

use clap::{Args, Subcommand};

/// Commands for jobs.
#[derive(Clone, Debug, Subcommand)]
pub enum JobVerb {
    /// Show the progress of jobs until they end; fails if a job does
    Watch(JobsArg),
    /// Cancel jobs; their changes are undone
    Cancel {
        /// The jobs.
        #[command(flatten)]
        jobs: JobsArg,
        /// Give up a procedure without undoing its steps, also if its node is lost
        #[arg(long)]
        force: bool,
    },
    /// Continue paused jobs with your rights
    Resume(JobsArg),
}

/// Several jobs.
#[derive(Clone, Debug, Args)]
pub struct JobsArg {
    /// Job IDs, or unique beginnings or ends of them
    #[arg(value_name = "ID", required = true)]
    pub ids: Vec<String>,
}
