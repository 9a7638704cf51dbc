//! Typed API client for a cluster: systems, jobs, objects, events, nodes and the quorum.
//!
//! The program runs on a node. It reaches the daemons of this node at their sockets, and the daemons of other nodes
//! through the agent. Start with a [`Connection`]:
//!
//! ```no_run
//! # async fn run() -> Result<(), acp_client::Failure> {
//! let acp = acp_client::Connection::new(acp_client::Options::default())?;
//! let web = "web".parse().expect("a name");
//! let acp = acp.at_system(&web).await?;
//! if let Some(id) = acp.systems().act::<acp_client::api::hypervisor::StartSystem>(&web).await?.job {
//!     acp.jobs("hypervisor").follow(id, acp_client::JOB_LIMIT, |_news| {}).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Methods without a typed call here can be called with [`Connection::call`]. Their types are in [`api`] and [`model`].
//! This crate never prints and never prompts; `acpctl` does that.
//!
//! **Invariant**: every error is a [`Failure`]. It says who must act, whether anything was changed, and whether a retry
//! can help. A request is sent again only if executing it twice is harmless.

mod conditions;
mod connection;
mod copies;
mod events;
mod fields;
pub mod home;
pub mod import;
mod jobs;
mod leave;
mod log_level;
mod mirrors;
mod nodes;
mod object_view;
mod objects;
mod offline;
mod options;
pub mod password;
mod past_image;
mod path_problems;
mod pipelines;
mod projects;
mod quorum;
mod reconcilers;
mod settled;
mod sign_of_life;
pub mod support_bundle;
mod systems;
pub mod units;
pub mod versions;

pub use acp_base::{ByteSize, Change, Code, Failure, Name, Party, Retry, Uid};
pub use acp_io_rpc::{CallTrace, Replies, ServiceClient, Trace, UpgradedStream, key_file};
pub use acp_wire_api as api;
pub use acp_wire_model as model;
pub use conditions::conditions;
pub use connection::Connection;
pub use copies::without_identity;
pub use events::{Event, EventStart, Events, EventsWatch};
pub use fields::{Field, Fields};
pub use jobs::{JOB_LIMIT, JobNews, Jobs, until_end};
pub use leave::leave;
pub use nodes::{Nodes, NodesNews, NodesWatch};
pub use object_view::view;
pub use objects::{ObjectNews, Objects, ObjectsWatch};
pub use offline::is_offline;
pub use options::{Options, RUN_DIR};
pub use past_image::image_at;
pub use path_problems::path_problem;
pub use pipelines::pipeline_patch;
pub use projects::Project;
pub use quorum::Quorum;
pub use settled::{AppliedObject, PendingNode, in_words};
pub use sign_of_life::{read_console, sign_of_life};
pub use systems::{ProgramOutput, Systems};
