//! Names of the files in a pool.

use std::fmt;

use acp_base::{Name, Uid};
use acp_wire_model::image::DiskFormat;

/// A file of a pool. It is directly below `images/` or `volumes/`, and its name consists of a [`Uid`] or a [`Name`] and the format as the
/// extension. Files cannot be named in any other way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PoolFile {
    /// An image, named by the uid of its object.
    Image(Uid),
    /// A volume, identified by its name in the pool. The system writes to this file.
    Volume(Name),
    /// A frozen layer: earlier content of a volume. It is read-only.
    Layer(Name, LayerId),
}

/// Distinguishes the frozen layers of a volume. Users see the names of snapshots instead, which are in the layers' labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LayerId(pub u32);

impl fmt::Display for LayerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl LayerId {
    /// Parses exactly the form that [`Display`](fmt::Display) writes.
    fn parse(text: &str) -> Option<Self> {
        let id = u32::from_str_radix(text, 16).map(Self).ok()?;
        (id.to_string() == text).then_some(id)
    }
}

/// Reason why the name of a backing file is rejected. The program that wrote the header is the cause. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PoolFileError {
    /// The name has neither of the two forms that are allowed in a volume's header.
    #[error(
        "its backing file {0:?} is not allowed: a volume lies above an image or a volume of its own pool \
         (../images/UID.FORMAT or ../volumes/NAME.FORMAT)"
    )]
    Outside(String),
    /// The header and the file name disagree about the format of the backing file.
    #[error("its header says that its backing file is {said:?} where the file's name says {named:?}")]
    Format {
        /// Format in the header.
        said: String,
        /// Format in the file name.
        named: &'static str,
    },
}

/// Name of the directory with images.
pub(crate) const IMAGES: &str = "images";
/// Name of the directory with volumes.
pub(crate) const VOLUMES: &str = "volumes";

impl PoolFile {
    /// Returns the directory of the file, relative to the pool's directory.
    pub const fn directory(&self) -> &'static str {
        match self {
            Self::Image(_) => IMAGES,
            Self::Volume(_) | Self::Layer(..) => VOLUMES,
        }
    }

    /// Returns the name of the file in that directory, without any slash.
    pub fn file_name(&self, format: DiskFormat) -> String {
        let ending = ending(format);
        match self {
            Self::Image(uid) => format!("{}.{ending}", uid.simple()),
            Self::Volume(name) => format!("{name}.{ending}"),
            Self::Layer(name, id) => format!("{name}@{id}.{ending}"),
        }
    }

    /// Returns the path by which a volume's header refers to this file. It is valid in `volumes/` and in `staging/`, because both are next
    /// to the directory of the file.
    pub fn backing_name(&self, format: DiskFormat) -> String {
        format!("../{}/{}", self.directory(), self.file_name(format))
    }

    /// Parses the file name of an image.
    pub fn image(file_name: &str) -> Option<(Self, DiskFormat)> {
        let (stem, format) = split(file_name)?;
        let uid: Uid = stem.parse().ok()?;
        (uid.simple() == stem).then_some((Self::Image(uid), format))
    }

    /// Parses the file name of a volume or frozen layer.
    pub fn volume(file_name: &str) -> Option<(Self, DiskFormat)> {
        let (stem, format) = split(file_name).filter(|(_, format)| *format != DiskFormat::Oci)?;
        Some((Self::of_volume(stem)?, format))
    }

    /// Parses `NAME` (a volume) or `NAME@ID` (a frozen layer).
    pub fn of_volume(text: &str) -> Option<Self> {
        match text.split_once('@') {
            Some((name, id)) => Some(Self::Layer(name.parse().ok()?, LayerId::parse(id)?)),
            None => text.parse().ok().map(Self::Volume),
        }
    }

    /// Returns the name of the volume to which this file belongs, or `None` for an image.
    pub const fn volume_name(&self) -> Option<&Name> {
        match self {
            Self::Image(_) => None,
            Self::Volume(name) | Self::Layer(name, _) => Some(name),
        }
    }

    /// Parses the name and format of a backing file in a volume's header.
    pub fn of_backing(name: &str, format: Option<&str>) -> Result<(Self, DiskFormat), PoolFileError> {
        let file = name.strip_prefix("../").and_then(|rest| rest.split_once('/'));
        let place = match file {
            Some((IMAGES, file)) => Self::image(file),
            Some((VOLUMES, file)) => Self::volume(file),
            _ => None,
        };
        let (place, named) = place.ok_or_else(|| PoolFileError::Outside(name.to_owned()))?;
        match format {
            Some(said) if said != ending(named) => {
                Err(PoolFileError::Format { said: said.to_owned(), named: ending(named) })
            }
            _ => Ok((place, named)),
        }
    }
}

impl fmt::Display for PoolFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Image(uid) => write!(f, "image {uid}"),
            Self::Volume(name) => write!(f, "volume {name:?}", name = name.as_str()),
            Self::Layer(name, id) => write!(f, "layer {id} of volume {name:?}", name = name.as_str()),
        }
    }
}

/// Returns the file extension, which is also QEMU's name of the format.
pub(crate) const fn ending(format: DiskFormat) -> &'static str {
    match format {
        DiskFormat::Qcow2 => "qcow2",
        DiskFormat::Raw => "raw",
        DiskFormat::Oci => "oci",
    }
}

fn split(file_name: &str) -> Option<(&str, DiskFormat)> {
    match file_name.rsplit_once('.')? {
        (stem, "qcow2") => Some((stem, DiskFormat::Qcow2)),
        (stem, "raw") => Some((stem, DiskFormat::Raw)),
        (stem, "oci") => Some((stem, DiskFormat::Oci)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UID: Uid = Uid::from_u128(0x0192_0000_0000_7000_8000_0000_0000_0001);

    #[test]
    fn pool_file_names_round_trip() {
        let volume = PoolFile::Volume("a.raw".parse().expect("a name"));
        let layer = PoolFile::Layer("a.raw".parse().expect("a name"), LayerId(0x1f3a));
        assert_eq!(layer.file_name(DiskFormat::Qcow2), "a.raw@00001f3a.qcow2");
        for (place, format) in
            [(PoolFile::Image(UID), DiskFormat::Raw), (volume, DiskFormat::Qcow2), (layer, DiskFormat::Qcow2)]
        {
            let name = place.backing_name(format);
            assert_eq!(PoolFile::of_backing(&name, Some(ending(format))), Ok((place.clone(), format)));
            assert_eq!(PoolFile::of_backing(&name, None), Ok((place, format)));
        }
    }

    #[test]
    fn names_outside_the_pool_layout_are_rejected() {
        let outside = [
            "/etc/passwd",
            "../../etc/passwd.raw",
            "../images/../volumes/a.raw",
            "../images/a.qcow2",
            "../volumes/../a.raw",
            "../volumes/.raw",
            "../volumes/-a.raw",
            "../volumes/a",
            "../volumes/a.vmdk",
            "../volumes/a@1.raw",
            "../volumes/a@0000000A.raw",
            "../volumes/@00000001.raw",
            "../volumes/a@00000001@00000001.raw",
            "../staging/a.raw",
            "images/0192000000007000800000000000000001.raw",
            "../images/01920000-0000-7000-8000-000000000001.raw",
            "volumes/a.raw",
            "a.raw",
            "json:{\"driver\":\"raw\"}",
            "nbd://host/x",
            "",
        ];
        for name in outside {
            assert_eq!(PoolFile::of_backing(name, None), Err(PoolFileError::Outside(name.to_owned())));
        }
    }

    #[test]
    fn a_backing_format_that_contradicts_the_file_name_is_rejected() {
        let error = PoolFile::of_backing("../volumes/a.raw", Some("qcow2"));
        assert_eq!(error, Err(PoolFileError::Format { said: "qcow2".into(), named: "raw" }));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_backing_names_cannot_escape_the_pool(text in "(\\.\\./)?(images|volumes)?/?[a-zA-Z0-9./@-]{0,40}(\\.raw|\\.qcow2)?") {
            if let Ok((place, format)) = PoolFile::of_backing(&text, None) {
                proptest::prop_assert_eq!(place.backing_name(format), text);
                proptest::prop_assert!(!place.file_name(format).contains('/'));
            }
        }
    }
}
