//! The small JSON files of the daemons. Those that [`record`] does not name are the same in format 2.

mod jobs;
mod member;
mod systems;
mod uplinks;

use serde_json::{Map, Value, json};

pub use self::uplinks::{UPLINKS, uplinks};
use crate::MigrationError;

/// Facts about the host on which a state directory is converted.
#[derive(Clone, Copy, Debug)]
pub struct Host<'a> {
    /// ID of the current boot.
    pub boot_id: &'a str,
    /// Whether the hypervisor has last run during this boot.
    pub is_same_boot: bool,
    /// Time in milliseconds since 1970.
    pub now_ms: u64,
}

/// The result for one file.
#[derive(Clone, Debug, PartialEq)]
pub enum Conversion {
    /// The file stays as it is.
    Keep,
    /// The file gets this content.
    Replace(Value),
    /// The file is deleted.
    Delete,
}

/// File with the ID of the boot during which the hypervisor has last run, as a JSON string.
pub const HYPERVISOR_BOOT: &str = "hypervisor/boot";

type Record = Map<String, Value>;

/// Converts a record in place.
type Converter = fn(&mut Record, Host<'_>) -> Result<(), String>;

/// Converts the file with this path in the state directory.
///
/// A file that format 2 has written, when it failed to start on this state, stays as it is.
///
/// # Errors
/// If the file is damaged, or has a version, a field or a value that format 1 does not have.
pub fn record(path: &str, content: &[u8], host: Host<'_>) -> Result<Conversion, MigrationError> {
    let Some((directory, name)) = path.strip_suffix(".json").and_then(|path| path.rsplit_once('/')) else {
        return Ok(Conversion::Keep);
    };
    let convert: Converter = match (directory, name) {
        // No unit runs during the migration. A reboot would delete these records, too.
        ("framework/units", _) => return Ok(Conversion::Delete),
        // This cache also held failed tests of KVM, which would now count as passed. The hypervisor tests again.
        ("hypervisor", "accelerator") => return Ok(Conversion::Delete),
        ("framework", "node") => assignment,
        ("agent", "member") => member::convert,
        ("hypervisor/systems", _) => systems::convert,
        ("backup/jobs", _) => jobs::convert,
        ("backup/repositories", _) => repository,
        ("api/answers", _) => answer,
        ("telemetry", "progress") => progress,
        _ => return Ok(Conversion::Keep),
    };
    let old = parse(path, content)?;
    let mut new = old.clone();
    convert(&mut new, host).map_err(|reason| refusal(path, reason))?;
    Ok(if new == old { Conversion::Keep } else { Conversion::Replace(Value::Object(new)) })
}

/// Reads a record. One that stayed unconverted would be read wrongly after its repair, so damage stops the migration.
fn parse(path: &str, bytes: &[u8]) -> Result<Record, MigrationError> {
    const REMEDY: &str = "restore it from a backup, or move it away";
    // The error of the parser may quote a key.
    let record: Record =
        serde_json::from_slice(bytes).map_err(|_quoting| refusal(path, format!("it is damaged; {REMEDY}")))?;
    match record.get("version").filter(|found| **found != 1) {
        Some(found) => Err(refusal(path, format!("it has layout {found}, and that format has only 1; {REMEDY}"))),
        None => Ok(record),
    }
}

fn refusal(path: &str, reason: String) -> MigrationError {
    MigrationError { what: format!("the file {path}"), reason }
}

/// Fails if a record has other fields than these, which are separated by spaces, and the version.
fn check_fields(record: &Record, known: &str) -> Result<(), String> {
    let unknown = record.keys().find(|field| *field != "version" && !known.split(' ').any(|known| known == *field));
    unknown.map_or(Ok(()), |field| Err(format!("that format has no field {field:?}")))
}

fn rename(record: &mut Record, old: &str, new: &str) {
    if let Some(value) = record.remove(old) {
        record.insert(new.to_owned(), value);
    }
}

fn assignment(record: &mut Record, _host: Host<'_>) -> Result<(), String> {
    rename(record, "withheld", "disabled_units");
    check_fields(record, "configured uid name disabled_units bootstrap")
}

fn repository(record: &mut Record, _host: Host<'_>) -> Result<(), String> {
    // This field has ended, because the repository itself now records its damage.
    let Some(damaged) = record.remove("damaged") else { return Ok(()) };
    if damaged.as_object().is_some_and(|parts| !parts.is_empty()) {
        // The next verification is due at once, and its first part looks at every backup.
        record.extend([("checked_ms".to_owned(), json!(0)), ("part".to_owned(), json!(0))]);
    }
    check_fields(record, "pruned_ms checked_ms part")
}

fn answer(record: &mut Record, _host: Host<'_>) -> Result<(), String> {
    rename(record, "begun_ms", "started_ms");
    if let Some(Value::Object(answer)) = record.get_mut("answer") {
        rename(answer, "why", "reason");
        check_fields(answer, "status media_type location body reason")?;
    }
    check_fields(record, "owner digest fingerprint started_ms answer")
}

fn progress(record: &mut Record, _host: Host<'_>) -> Result<(), String> {
    let pipelines = record.get_mut("pipelines").and_then(Value::as_object_mut);
    for pipeline in pipelines.into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut) {
        rename(pipeline, "taken", "accepted");
        check_fields(pipeline, "next accepted given lost")?;
    }
    check_fields(record, "pipelines cursors")
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const HOST: Host<'static> = Host { boot_id: "this-boot", is_same_boot: true, now_ms: 77 };

    pub(super) fn converted(path: &str, old: &Value, host: Host<'_>) -> Result<Value, String> {
        match record(path, old.to_string().as_bytes(), host).map_err(|error| error.to_string())? {
            Conversion::Keep => Ok(old.clone()),
            Conversion::Replace(new) => Ok(new),
            Conversion::Delete => Ok(Value::Null),
        }
    }

    #[test]
    fn renamed_fields_keep_their_values_and_converted_records_stay() {
        let cases = [
            ("framework/node.json", json!({"withheld": ["dns"]}), json!({"disabled_units": ["dns"]})),
            (
                "api/answers/a.json",
                json!({"version": 1, "begun_ms": 5, "answer": {"status": 201, "why": "large"}}),
                json!({"version": 1, "started_ms": 5, "answer": {"status": 201, "reason": "large"}}),
            ),
            (
                "telemetry/progress.json",
                json!({"pipelines": {"a": {"next": 9, "taken": 8}}}),
                json!({"pipelines": {"a": {"next": 9, "accepted": 8}}}),
            ),
            (
                "backup/repositories/a.json",
                json!({"checked_ms": 6, "part": 7, "damaged": {}}),
                json!({"checked_ms": 6, "part": 7}),
            ),
        ];
        for (path, old, new) in cases {
            assert_eq!(converted(path, &old, HOST), Ok(new.clone()));
            assert_eq!(converted(path, &new, HOST), Ok(new));
            let mut unknown = old;
            unknown["colour"] = json!("red");
            let refusal =
                format!("the file {path} cannot be converted from format 1: that format has no field \"colour\"");
            assert_eq!(converted(path, &unknown, HOST), Err(refusal));
        }
    }

    #[test]
    fn a_repository_with_known_damage_is_verified_at_once() {
        let old = json!({"pruned_ms": 5, "checked_ms": 6, "part": 7, "damaged": {"3": ["ab"]}});
        let new = json!({"pruned_ms": 5, "checked_ms": 0, "part": 0});
        assert_eq!(converted("backup/repositories/a.json", &old, HOST), Ok(new));
    }

    #[test]
    fn a_failed_test_of_kvm_does_not_become_a_passed_one() {
        assert_eq!(converted("hypervisor/accelerator.json", &json!({"kvm": false}), HOST), Ok(Value::Null));
    }

    #[test]
    fn damaged_and_newer_records_are_refused() {
        let cases = [
            ("", "it is damaged"),
            (r#"{"withheld": ["#, "it is damaged"),
            (r#"{"version": 2, "withheld": []}"#, "it has layout 2"),
        ];
        for (content, reason) in cases {
            let refusal = record("framework/node.json", content.as_bytes(), HOST).expect_err(content);
            assert_eq!(refusal.what, "the file framework/node.json");
            assert!(refusal.reason.starts_with(reason), "{refusal}");
        }
    }
}
