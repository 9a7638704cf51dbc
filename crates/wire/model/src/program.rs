//! Commands inside a system, and the protocol for their input and output.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// Size of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TerminalSize {
    /// Lines.
    pub rows: u16,
    /// Columns.
    pub columns: u16,
}

/// A command to run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Size of its terminal; absent: none, and standard error is separate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terminal: Option<TerminalSize>,
    /// Its user, as `USER` or `USER:GROUP`; absent: the one of the container's program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its working directory; absent: the one of the container's program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workdir: Option<String>,
    /// Files to copy instead of running a command. The input or the output is a tar archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<FileCopy>,
    /// Image to build instead of running a command, in a builder. The input is a tar archive of the build context, the output is
    /// the archive of the image, and the log goes to standard error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildOrder>,
}

/// The build of an image.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct BuildOrder {
    /// Text of the Dockerfile. In place of other images, it names the builder's disks with their images, like `acp-disk:base1`.
    pub dockerfile: String,
    /// Values of its `ARG` instructions.
    #[serde(default)]
    pub args: std::collections::BTreeMap<String, String>,
    /// The stage to build; absent: the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

/// Text before the name of a disk in [`BuildOrder::dockerfile`].
pub const BUILD_DISK: &str = "acp-disk:";

/// A copy of files into a container or out of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FileCopy {
    /// Path in the container.
    pub path: String,
    /// Whether the files are copied into the container. If `path` is no directory there, the top entry of the archive gets
    /// this path.
    pub is_upload: bool,
    /// Whether uploaded files keep their owners. Otherwise they belong to the user of the program.
    pub keeps_owners: bool,
    /// Whether an upload first deletes the content of the directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces: bool,
}

/// Maximum content of a frame in bytes.
pub const FRAME_BYTES_MAX: usize = 64 << 10;

/// Header: the type, and the length of the content.
const HEAD_BYTES: usize = 5;

/// Frame between a program and its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// Standard input or output.
    Bytes(Vec<u8>),
    /// Standard error.
    Errors(Vec<u8>),
    /// End of the input.
    InputEnds,
    /// New size of the terminal.
    Size(TerminalSize),
    /// Exit status of the program. This is the last frame.
    Ended(u8),
}

/// Error: invalid frame. The other side uses another protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the received data is not a valid frame of a program's input or output")]
pub struct NoFrame;

impl Frame {
    /// Encodes the frame.
    pub fn encode(&self) -> Vec<u8> {
        let (kind, content) = match self {
            Self::Bytes(bytes) => (0, bytes.clone()),
            Self::Errors(bytes) => (1, bytes.clone()),
            Self::InputEnds => (2, Vec::new()),
            Self::Size(size) => (3, [size.rows.to_be_bytes(), size.columns.to_be_bytes()].concat()),
            Self::Ended(status) => (4, vec![*status]),
        };
        let length = u32::try_from(content.len()).unwrap_or(u32::MAX).to_be_bytes();
        [&[kind][..], &length, &content].concat()
    }

    /// Removes the first complete frame from the received data, if there is one.
    ///
    /// # Errors
    /// When it is none.
    pub fn take(buffer: &mut Vec<u8>) -> Result<Option<Self>, NoFrame> {
        let Some((&[kind, length @ ..], rest)) = buffer.split_first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > FRAME_BYTES_MAX {
            return Err(NoFrame);
        }
        let Some(content) = rest.get(..length) else { return Ok(None) };
        let frame = match (kind, content) {
            (0, bytes) => Self::Bytes(bytes.to_vec()),
            (1, bytes) => Self::Errors(bytes.to_vec()),
            (2, []) => Self::InputEnds,
            (3, &[a, b, c, d]) => {
                Self::Size(TerminalSize { rows: u16::from_be_bytes([a, b]), columns: u16::from_be_bytes([c, d]) })
            }
            (4, &[status]) => Self::Ended(status),
            _ => return Err(NoFrame),
        };
        buffer.drain(..HEAD_BYTES + length);
        Ok(Some(frame))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn frames_round_trip_in_order_when_fed_byte_by_byte() {
        let size = TerminalSize { rows: 24, columns: 80 };
        let frames = [
            Frame::Bytes(b"ls".to_vec()),
            Frame::Errors(vec![7]),
            Frame::InputEnds,
            Frame::Size(size),
            Frame::Ended(3),
        ];
        let (mut buffer, mut seen) = (Vec::new(), Vec::new());
        for byte in frames.iter().flat_map(Frame::encode) {
            buffer.push(byte);
            seen.extend(Frame::take(&mut buffer).expect("well-formed"));
        }
        assert_eq!((seen.as_slice(), buffer.len()), (frames.as_slice(), 0));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            while let Ok(Some(_)) = Frame::take(&mut bytes) {}
        }
    }
}
