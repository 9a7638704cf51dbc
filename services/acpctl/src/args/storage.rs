//! Commands for images and volumes.

use std::{fmt, path::PathBuf, str::FromStr};

use acp_base::{Name, NameError};
use acp_wire_model::image::{DiskFormat, ImageSpec, Template};
use clap::{Subcommand, ValueEnum};
use serde_json::{Map, Value};
use zlink::introspect::Type as _;

use super::{
    NamesArg, Wait,
    declared::{part_fields, read_part},
    notes::NotesArgs,
};

/// Commands for images.
#[derive(Clone, Debug, Subcommand)]
pub enum ImageVerb {
    /// List the images of the catalogue, which are fetched by their names
    Search {
        /// Show only those with this word, like debian
        word: Option<String>,
    },
    /// Import an image from the catalogue, a file, a URL or a container registry; its format is detected
    Import {
        /// Name of the new image
        name: Name,
        /// A file, an http:// or https:// URL, or docker://HOST/NAME:TAG; - reads a URL from standard input, for one with a password
        /// [default: the catalogue's URL for this name]
        #[arg(value_name = "FILE-OR-URL")]
        from: Option<String>,
        /// The pool for the image [default: default]
        #[arg(long)]
        pool: Option<Name>,
        /// SHA-256 or SHA-512 of the file: the digits, sha256:DIGITS, a line of a file like SHA256SUMS, or the URL of such a file; a
        /// file with another checksum is rejected
        #[arg(long)]
        checksum: Option<String>,
        /// Allow URLs that lead to the node itself: its own, loopback and link-local addresses (admins only)
        #[arg(long)]
        allow_local: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Build a container image from a directory with a Dockerfile, in a temporary container on the node
    Build(ImageBuild),
    /// Delete the container images that no system uses, or needs for a rollback or in the recycle bin
    Prune,
    /// Change which nodes have a copy of images, and the defaults of systems created from them
    Set {
        /// The images.
        #[command(flatten)]
        images: NamesArg,
        /// Defaults for new systems, like cpus=2,memory=2GiB; KEY is one of cpus, memory, size, firmware, cpu-model, login,
        /// system-container; '' removes them
        #[arg(long, value_name = "KEY=VALUE,...", value_parser = template, required_unless_present_any = ["nodes", "unset", "description", "tags"])]
        template: Option<Value>,
        /// The nodes that have a copy: new ones download it now, others delete it once no volume depends on it; `--unset nodes` selects every node
        #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
        nodes: Vec<Name>,
        /// Description and tags; `--unset nodes` keeps a copy on every node.
        #[command(flatten)]
        notes: NotesArgs<ImageSpec>,
        /// Return at once, without waiting for the copies
        #[arg(long)]
        no_wait: bool,
    },
    /// Create an image from the boot disk of a system
    Publish {
        /// Name of the new image
        name: Name,
        /// The system, or one of its snapshots
        #[arg(long, value_name = "SYSTEM[@SNAPSHOT]")]
        from: SystemAtSnapshot,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
}

/// Arguments of `image build`.
#[derive(Clone, Debug, clap::Args)]
pub struct ImageBuild {
    /// Name of the new image
    pub name: Name,
    /// The build context; it is sent to the node without the files that its .dockerignore names
    #[arg(value_name = "DIRECTORY")]
    pub directory: PathBuf,
    /// The Dockerfile [default: Dockerfile in that directory]
    #[arg(long, short = 'f', value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Value of an ARG instruction; it is no secret, because the image records it
    #[arg(long, value_name = "NAME=VALUE", value_parser = build_arg)]
    pub build_arg: Vec<(String, String)>,
    /// The stage to build [default: the last one]
    #[arg(long, value_name = "STAGE")]
    pub target: Option<String>,
    /// Network of the build [default: default]
    #[arg(long)]
    pub network: Option<Name>,
    /// The pool for the image [default: default]
    #[arg(long)]
    pub pool: Option<Name>,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

fn build_arg(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("use the form NAME=VALUE")
}

/// Returns the template as a patch that replaces the previous one completely.
fn template(text: &str) -> Result<Value, String> {
    let mut patch = read_part(Template::TYPE, text)?;
    if patch.as_object().is_none_or(Map::is_empty) {
        return Ok(Value::Null);
    }
    for field in part_fields(Template::TYPE) {
        // Indexing inserts null for missing fields, which removes their old values.
        let _given = &mut patch[field.name().as_ref()];
    }
    Ok(patch)
}

/// Commands for volumes.
#[derive(Clone, Debug, Subcommand)]
pub enum VolumeVerb {
    /// Clone a volume in the same pool
    Clone {
        /// The volume
        #[arg(value_name = "POOL/SOURCE")]
        source: VolumeName,
        /// The new volume
        #[arg(value_name = "POOL/TARGET")]
        target: VolumeName,
        /// Share the data instead of copying it; the source becomes read-only and cannot be deleted
        #[arg(long)]
        linked: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Copy an unused volume to another pool or node
    Copy {
        /// The volume
        #[arg(value_name = "POOL/SOURCE")]
        source: VolumeName,
        /// The new volume
        #[arg(value_name = "POOL/TARGET")]
        target: VolumeName,
        /// The target node [default: the same]
        #[arg(long, value_name = "NODE")]
        to: Option<Name>,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Move an unused volume to another pool or node; `system move` moves disks with their system
    Move {
        /// The volume
        #[arg(value_name = "POOL/SOURCE")]
        source: VolumeName,
        /// Its pool and name there [default: the same]
        #[arg(value_name = "POOL/TARGET", required_unless_present = "to")]
        target: Option<VolumeName>,
        /// The target node [default: the same]
        #[arg(long, value_name = "NODE")]
        to: Option<Name>,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Create a volume from a local disk file, also on another node
    Upload {
        /// The file: qcow2 or raw
        file: PathBuf,
        /// The new volume
        #[arg(value_name = "POOL/NAME")]
        name: VolumeName,
        /// Its layout [default: detected; what is no disk is refused]
        #[arg(long, value_enum, value_name = "FORMAT")]
        format: Option<DiskFormatArg>,
    },
    /// Save an unused volume to a new local file
    Download {
        /// The volume
        #[arg(value_name = "POOL/NAME")]
        name: VolumeName,
        /// The file
        file: PathBuf,
    },
}

/// File formats of volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DiskFormatArg {
    /// QEMU's own format
    Qcow2,
    /// The plain data of the disk
    Raw,
}

impl From<DiskFormatArg> for DiskFormat {
    fn from(format: DiskFormatArg) -> Self {
        match format {
            DiskFormatArg::Qcow2 => Self::Qcow2,
            DiskFormatArg::Raw => Self::Raw,
        }
    }
}

/// A system, either in its present state or at a snapshot: `SYSTEM[@SNAPSHOT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemAtSnapshot {
    /// Name of the system.
    pub system: Name,
    /// Name of the snapshot. `None` means the present state.
    pub snapshot: Option<Name>,
}

impl FromStr for SystemAtSnapshot {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (system, snapshot) = text.split_once('@').map_or((text, None), |(system, then)| (system, Some(then)));
        Ok(Self { system: system.parse()?, snapshot: snapshot.map(str::parse).transpose()? })
    }
}

/// Full name of a volume: `POOL/NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeName {
    /// Name of the pool.
    pub pool: Name,
    /// Name of the volume in the pool.
    pub volume: Name,
}

impl FromStr for VolumeName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((pool, volume)) = text.split_once('/') else {
            return Err(format!("a volume is named POOL/NAME, like default/{text}"));
        };
        Ok(Self { pool: part("pool", pool)?, volume: part("volume", volume)? })
    }
}

fn part(what: &str, name: &str) -> Result<Name, String> {
    name.parse().map_err(|error| format!("the {what}'s name {name:?}: {error}"))
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.pool, self.volume)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_name_requires_a_pool_prefix() {
        assert_eq!("default/a.b".parse::<VolumeName>().map(|name| name.to_string()), Ok("default/a.b".into()));
        let refused = |text: &str| text.parse::<VolumeName>().expect_err(text);
        assert_eq!(refused("disk"), "a volume is named POOL/NAME, like default/disk");
        assert!(refused("default/../x").starts_with("the volume's name \"../x\": "));
        assert!(refused("/x").starts_with("the pool's name \"\": "));
    }

    #[test]
    fn template_flag_resets_omitted_fields() {
        assert_eq!(
            template("cpus=2,memory=2GiB"),
            Ok(
                json!({"cpus": 2, "memory_bytes": 2_u64 << 30, "firmware": null, "cpu_model": null, "login": null, "size_bytes": null,
                    "system_container": null})
            )
        );
        assert_eq!(template(""), Ok(Value::Null));
        assert!(template("colour=red").expect_err("unknown").contains("KEY is one of cpus, memory, firmware"));
    }
}
