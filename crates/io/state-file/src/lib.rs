//! Records: small JSON files with a format version, which survive restarts of a process.
//!
//! The key `version` contains the version of the format. If it is missing, the version is 1. If the version is newer
//! than the reader supports, the error contains the file and a remedy. [`write()`] and [`replace()`] replace a file as a
//! whole.
//!
//! Unknown fields are logged and ignored, so a new optional field needs no new format version.
//!
//! **Invariant**: a rejected file is not used, moved or overwritten.

mod replace;
mod reserve;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

pub use replace::{Draft, publish, remove, replace, sync_directory};
pub use reserve::with_reserve;

/// Key of the format version.
const VERSION: &str = "version";

/// A record cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The file was written by a newer version of ACP. An operator must act.
    #[error(
        "{} has layout {found}, but this version of ACP supports up to {known}: install the newer version again, or \
         move the file away",
        path.display()
    )]
    Newer {
        /// Path of the file.
        path: PathBuf,
        /// Format version of the file.
        found: u64,
        /// Newest format version that this program supports.
        known: u64,
    },
    /// The content of the file is invalid. An operator must act.
    #[error("{} is damaged ({source}): restore it from a backup, or move the file away", path.display())]
    Damaged {
        /// Path of the file.
        path: PathBuf,
        /// Error of the parser.
        source: serde_json::Error,
    },
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    Io {
        /// Path of the file or directory.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
}

impl RecordError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    /// Returns whether an operator must act first, so that a retry cannot help.
    pub const fn is_for_the_operator(&self) -> bool {
        matches!(self, Self::Newer { .. } | Self::Damaged { .. })
    }
}

/// Errors that require an operator have the kind `InvalidData`.
impl From<RecordError> for io::Error {
    fn from(error: RecordError) -> Self {
        let kind = match &error {
            RecordError::Newer { .. } | RecordError::Damaged { .. } => io::ErrorKind::InvalidData,
            RecordError::Io { source, .. } => source.kind(),
        };
        Self::new(kind, error)
    }
}

/// Encodes a value, which must be a struct or map, with the format version.
///
/// # Errors
/// JSON cannot represent the value.
pub fn to_bytes<T: Serialize>(version: u64, value: &T) -> io::Result<Vec<u8>> {
    let mut content = serde_json::to_value(value)?;
    if let Value::Object(keys) = &mut content {
        keys.insert(VERSION.to_owned(), version.into());
    }
    Ok(serde_json::to_vec(&content)?)
}

/// Replaces a record durably. Only its owner can read it.
///
/// # Errors
/// Errors of [`to_bytes`] and [`replace()`].
pub fn write<T: Serialize>(path: &Path, version: u64, value: &T) -> io::Result<()> {
    replace(path, &to_bytes(version, value)?, 0o600)
}

/// Reads a record with a format version up to `known`; `None` if the file does not exist.
///
/// # Errors
/// [`RecordError`]. The file is not changed.
pub fn read<T: DeserializeOwned>(path: &Path, known: u64) -> Result<Option<T>, RecordError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(RecordError::io(path)(error)),
    };
    let damaged = |source| RecordError::Damaged { path: path.to_owned(), source };
    let mut content: Value = serde_json::from_slice(&bytes).map_err(damaged)?;
    let found = match &mut content {
        Value::Object(keys) => keys.remove(VERSION).map_or(Ok(1), serde_json::from_value).map_err(damaged)?,
        _ => 1,
    };
    if found > known {
        return Err(RecordError::Newer { path: path.to_owned(), found, known });
    }
    let record = acp_base::lenient::read(&content).map_err(damaged)?;
    let fields = unknown_fields::<T>(&content);
    if !fields.is_empty() {
        tracing::warn!(file = %path.display(), ?fields, "ignoring fields of a newer version; the next write drops them");
    }
    Ok(Some(record))
}

/// Lists the keys that `T` does not have.
fn unknown_fields<T: DeserializeOwned>(value: &Value) -> Vec<String> {
    let unknown = std::cell::RefCell::default();
    // This pass only collects keys. It ends early at a map with numbers as keys.
    drop(T::deserialize(acp_base::lenient::LenientDeserializer { value, unknown: &unknown, hides_null: false }));
    unknown.into_inner().into_iter().map(|unknown| unknown.key).collect()
}

/// Reads all records in a directory, which is created if it does not exist. Damaged files are renamed to
/// `<name>.damaged` and logged. Incomplete ones that a crash has left are deleted.
///
/// # Errors
/// [`RecordError::Newer`] for the first record of a newer version, and errors of the operating system.
pub fn read_all<T: DeserializeOwned>(directory: &Path, known: u64) -> Result<Vec<T>, RecordError> {
    let failed = || RecordError::io(directory);
    fs::create_dir_all(directory).map_err(failed())?;
    let mut records = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed())? {
        let path = entry.map_err(failed())?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("json") => match read(&path, known) {
                Ok(record) => records.extend(record),
                Err(error @ RecordError::Damaged { .. }) => set_aside(&path, &error)?,
                Err(error) => return Err(error),
            },
            Some("new") => fs::remove_file(&path).map_err(RecordError::io(&path))?,
            _ => {}
        }
    }
    Ok(records)
}

/// Renames a damaged record, so that an operator can examine it.
fn set_aside(path: &Path, error: &RecordError) -> Result<(), RecordError> {
    tracing::error!(%error, "a record is damaged; renamed it");
    fs::rename(path, path.with_extension("damaged")).map_err(RecordError::io(path))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Record = BTreeMap<String, u32>;

    fn record() -> Record {
        BTreeMap::from([("a".to_owned(), 1)])
    }

    #[test]
    fn read_distinguishes_valid_damaged_and_newer_records() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.json");
        let cases: [(&[u8], Result<bool, bool>); 8] = [
            (b"{\"a\":1}", Ok(true)),
            (b"{\"a\":1,\"version\":1}", Ok(true)),
            (b"{\"a\":1,\"version\":2}", Ok(true)),
            (b"{\"anything\":\"else\",\"version\":3}", Err(true)),
            (b"{\"a\":1,\"version\":\"x\"}", Err(false)),
            (b"{\"a\":", Err(false)),
            (b"", Err(false)),
            (b"{\"a\":\"not a number\"}", Err(false)),
        ];
        for (bytes, expected) in cases {
            let text = String::from_utf8_lossy(bytes);
            fs::write(&path, bytes).expect("written");
            match (read::<Record>(&path, 2), expected) {
                (Ok(found), Ok(_)) => assert_eq!(found, Some(record()), "{text}"),
                (Err(RecordError::Newer { found: 3, known: 2, .. }), Err(true)) => {}
                (Err(RecordError::Damaged { .. }), Err(false)) => {}
                (found, _) => panic!("{text}: {found:?}"),
            }
            assert_eq!(fs::read(&path).expect("kept"), bytes);
        }
        fs::remove_file(&path).expect("removed");
        assert_eq!(read::<Record>(&path, 2).expect("no error"), None);
    }

    #[test]
    fn fields_of_a_newer_version_are_ignored() {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Strict {
            sizes: BTreeMap<String, Option<u32>>,
        }
        let directory = tempfile::tempdir().expect("a directory");
        let content = r#"{"a": [{"sizes": {"root": null}, "newer": true}]}"#;
        fs::write(directory.path().join("a.json"), content).expect("written");
        let read = read_all::<BTreeMap<String, Vec<Strict>>>(directory.path(), 1).expect("readable");
        assert_eq!(read[0]["a"], [Strict { sizes: [("root".to_owned(), None)].into() }]);
    }

    #[test]
    fn unknown_fields_are_found_at_any_depth() {
        #[derive(serde::Deserialize)]
        struct Empty {}
        let content = serde_json::json!({"a": [{"newer": true}, {}]});
        assert_eq!(unknown_fields::<BTreeMap<String, Vec<Empty>>>(&content), ["newer"]);
    }

    #[test]
    fn a_newer_record_is_reported_and_not_modified() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.json");
        let before = to_bytes(2, &record()).expect("JSON");
        fs::write(&path, &before).expect("written");
        let error = read_all::<Record>(directory.path(), 1).expect_err("newer");
        let said = error.to_string();
        assert!(said.contains("a.json has layout 2, but this version of ACP supports up to 1: install"), "{said}");
        assert_eq!(io::Error::from(error).kind(), io::ErrorKind::InvalidData);
        assert_eq!(fs::read(&path).expect("there"), before);
    }

    #[test]
    fn read_all_returns_valid_records_and_quarantines_damaged_ones() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("a.json"), to_bytes(1, &record()).expect("JSON")).expect("written");
        fs::write(path("bad.json"), b"{").expect("written");
        fs::write(path("half.new"), b"{").expect("written");
        assert_eq!(read_all::<Record>(directory.path(), 1).expect("readable"), [record()]);
        assert!(path("bad.damaged").exists() && !path("half.new").exists());
    }
}
