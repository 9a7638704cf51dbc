//! Parses conditions on objects: `state=running,failed node!=n2 memory>=1GiB web-*`.
//!
//! Conditions are separated by spaces, and all of them must match. Values are separated by commas, and one of them must
//! match. Fields have the names of the command line flags. A field that exists in several parts, like `network`,
//! matches if one of the parts matches. `tag=prod` selects objects with the tag `prod`, and `rack>=10` compares the value
//! of the tag `rack`, because no field has this name. If one has, `tag.rack` is the tag.

use acp_base::{ByteSize, Failure, Name};
use acp_wire_api::cluster::{Selector, SelectorOp};
use acp_wire_model::{
    Kind,
    device::DeviceStatus,
    job::Job,
    message::split_condition,
    pipeline::SourceStatus,
    replica::{ReplicaStats, ReplicaStatus},
    repository::BackupStatus,
    resource::KindInfo,
    runtime::Runtime,
    section::{FlatField, flat_fields},
    snapshot::SnapshotStatus,
    unit::{UnitStats, UnitStatus},
    volume::VolumeStatus,
};
use zlink::{idl::Type, introspect::Type as _};

/// Operators. An operator comes before the operators that it contains.
const OPERATORS: [(&str, SelectorOp); 4] =
    [("!=", SelectorOp::Ne), (">=", SelectorOp::Ge), ("<=", SelectorOp::Le), ("=", SelectorOp::Eq)];

/// Path of the tags in an object.
const TAGS: &str = "spec.notes.tags";

/// Path of the description in an object.
const DESCRIPTION: &str = "spec.notes.description";

/// Shortest name of a field for which a similar name counts as a typing error.
const SIMILAR_MIN: usize = 4;

/// Field that the names of objects imply.
const PROJECT: &str = "project";

/// Parses conditions on objects of a kind. A word without an operator is a name.
///
/// # Errors
/// `InvalidArgument` if objects of this kind cannot have the field or the value. The message lists the possible ones.
pub fn conditions(kind: Kind, text: &str) -> Result<Vec<Selector>, Failure> {
    text.split_whitespace().map(|word| condition(kind, word)).collect()
}

fn condition(kind: Kind, word: &str) -> Result<Selector, Failure> {
    let Some((field, op, values)) = split_condition(word, &OPERATORS) else {
        if word.contains(['<', '>']) {
            return Err(Failure::invalid(format!("{word:?}: a condition needs =, !=, >= or <=")));
        }
        let values = word.split(',').map(str::to_owned).collect();
        return Ok(Selector { path: "name".to_owned(), op: SelectorOp::Eq, values });
    };
    let path = if field == PROJECT && kind.is_in_project() { field.to_owned() } else { path(kind, field)? };
    if path.starts_with(TAGS) || path == PROJECT {
        return Ok(Selector { path, op, values: values.split(',').map(str::to_owned).collect() });
    }
    let choices = choices(kind, &path);
    let is_unknown = |value: &&str| !value.contains('*') && !choices.iter().any(|choice| choice == value);
    if let Some(value) = values.split(',').find(is_unknown).filter(|_value| !choices.is_empty()) {
        return Err(Failure::invalid(format!("{field}: {value:?} is not one of {}", choices.join(", "))));
    }
    let is_size = path.ends_with("_bytes");
    let is_text = has_text(kind, &path);
    let value = |value: &str| match value.parse::<ByteSize>() {
        Ok(size) if is_size => Ok(size.0.to_string()),
        Err(error) if is_size => Err(Failure::invalid(format!("{field}: {error}"))),
        _ if is_text => Ok(value.to_owned()),
        _ => Ok(match value {
            "yes" => "true".to_owned(),
            "no" => "false".to_owned(),
            other => other.to_owned(),
        }),
    };
    Ok(Selector { path, op, values: values.split(',').map(value).collect::<Result<_, _>>()? })
}

/// Returns the possible values of the field at this path; empty unless it is an enumeration.
fn choices(kind: Kind, path: &str) -> Vec<String> {
    match type_at(kind, path) {
        Some(Type::Enum(variants)) => variants.iter().map(|variant| variant.name().to_string()).collect(),
        _ => Vec::new(),
    }
}

/// Returns whether the field at this path has text, in which `yes` and `no` are words like others.
fn has_text(kind: Kind, path: &str) -> bool {
    matches!(path, "name" | "node" | DESCRIPTION) || matches!(type_at(kind, path), Some(Type::String | Type::Enum(_)))
}

/// Returns the type of the field at this path, or of its parts, if it is known.
fn type_at(kind: Kind, path: &str) -> Option<&'static Type<'static>> {
    let mut keys = path.split('.');
    let head = keys.next()?;
    let (_head, ty) = parts(kind).into_iter().find(|part| part.0 == head)?;
    type_below(ty, keys)
}

fn type_below(ty: &'static Type<'static>, mut keys: std::str::Split<'_, char>) -> Option<&'static Type<'static>> {
    match (bare(ty), keys.next()) {
        (Type::Map(part) | Type::Array(part), _) => type_below(part.inner(), keys),
        (Type::Object(fields), Some(key)) => type_below(fields.iter().find(|field| *field.name() == *key)?.ty(), keys),
        (ty, None) => Some(ty),
        (_, Some(_)) => None,
    }
}

/// Finds the path of a field: accepts a full path, or the name of the field without its unit.
pub(crate) fn path(kind: Kind, field: &str) -> Result<String, Failure> {
    let is_path = ["spec.", "runtime.", "status.", "stats."].iter().any(|head| field.starts_with(head));
    // The status of a volume has this field itself.
    let is_reporter = field == "node" && kind.is_per_node() && kind != Kind::Volume;
    if is_path || is_reporter || matches!(field, "name" | "uid") {
        return Ok(field.to_owned());
    }
    match field.strip_prefix("tag.") {
        _ if !kind.is_declared() => {}
        Some(tag) => return Ok(format!("{TAGS}.{tag}")),
        None if field == "tag" => return Ok(TAGS.to_owned()),
        None if field == "description" => return Ok(DESCRIPTION.to_owned()),
        None => {}
    }
    let mut known = Vec::new();
    for (head, ty) in parts(kind) {
        collect(head, ty, &mut known);
    }
    let found = known.iter().find(|(name, _)| name == field).map(|(_, path)| path.clone());
    // The fields of messages are defined by their senders, so any name is accepted for a source.
    let found = found.or_else(|| (kind == Kind::Source).then(|| format!("stats.{field}")));
    let is_tag = kind.is_declared() && field.parse::<Name>().is_ok();
    let is_typo = known.iter().any(|(name, _)| is_similar(field, name));
    let found = found.or_else(|| (is_tag && !is_typo).then(|| format!("{TAGS}.{field}")));
    found.ok_or_else(|| {
        let mut names: Vec<&str> = known.iter().map(|(name, _)| name.as_str()).collect();
        names.extend(kind.is_per_node().then_some("node"));
        names.sort_unstable();
        names.dedup();
        let tag = if is_tag { format!("; for a tag of this name: tag.{field}") } else { String::new() };
        Failure::invalid(format!("{} has no {field:?}; it has name, {}{tag}", kind.one(), names.join(", ")))
    })
}

/// Whether two names differ in one letter only, which is missing, added or wrong.
fn is_similar(word: &str, name: &str) -> bool {
    let same = |pairs: &mut dyn Iterator<Item = (u8, u8)>| pairs.take_while(|(one, other)| one == other).count();
    let head = same(&mut word.bytes().zip(name.bytes()));
    let (word_rest, name_rest) = (&word.as_bytes()[head..], &name.as_bytes()[head..]);
    let tail = same(&mut word_rest.iter().rev().copied().zip(name_rest.iter().rev().copied()));
    name.len() >= SIMILAR_MIN && word_rest.len().max(name_rest.len()) - tail <= 1
}

fn parts(kind: Kind) -> Vec<(&'static str, &'static Type<'static>)> {
    match (KindInfo::of(kind), kind) {
        (Some(about), Kind::System | Kind::Node) => {
            vec![("spec", about.spec), ("status", about.status), ("stats", about.stats), ("runtime", Runtime::TYPE)]
        }
        (Some(about), _) => vec![("spec", about.spec), ("status", about.status), ("stats", about.stats)],
        (None, Kind::Volume) => vec![("status", VolumeStatus::TYPE)],
        (None, Kind::Snapshot) => vec![("status", SnapshotStatus::TYPE)],
        (None, Kind::Service) => vec![("status", UnitStatus::TYPE), ("stats", UnitStats::TYPE)],
        (None, Kind::Device) => vec![("status", DeviceStatus::TYPE)],
        (None, Kind::Backup) => vec![("status", BackupStatus::TYPE)],
        (None, Kind::Replica) => vec![("status", ReplicaStatus::TYPE), ("stats", ReplicaStats::TYPE)],
        (None, Kind::Source) => vec![("status", SourceStatus::TYPE)],
        (None, _) => vec![("status", Job::TYPE)],
    }
}

/// Collects the fields of a type, then the fields of its parts. If two fields have the same name, the first one is
/// used.
fn collect(head: &str, ty: &'static Type<'static>, known: &mut Vec<(String, String)>) {
    let fields = flat_fields(ty);
    for FlatField { name, path, .. } in &fields {
        let name = ["_bytes", "_percent", "_ms", "_s"].iter().find_map(|unit| name.strip_suffix(unit)).unwrap_or(name);
        known.push((name.to_owned(), format!("{head}.{path}")));
    }
    for FlatField { path, field, .. } in &fields {
        if let Type::Map(part) | Type::Array(part) = bare(field.ty()) {
            collect(&format!("{head}.{path}.*"), bare(part.inner()), known);
        }
    }
}

fn bare<'a>(ty: &'a Type<'a>) -> &'a Type<'a> {
    match ty {
        Type::Optional(inner) => bare(inner.inner()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(kind: Kind, text: &str) -> String {
        let said = |Selector { path, op, values }: Selector| format!("{path} {op:?} {}", values.join("|"));
        conditions(kind, text).expect(text).into_iter().map(said).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn short_field_names_map_to_object_paths() {
        assert_eq!(
            read(Kind::System, "state=running,failed node!=n2 memory>=1GiB web-*"),
            "status.state Eq running|failed; spec.node Ne n2; spec.memory_bytes Ge 1073741824; name Eq web-*"
        );
        assert_eq!(
            read(Kind::System, "network=lan image=debian"),
            "spec.nics.*.network Eq lan; spec.disks.*.image Eq debian"
        );
        assert_eq!(read(Kind::System, "cpu>=50 autostart=yes"), "stats.cpu_percent Ge 50; spec.autostart Eq true");
        assert_eq!(read(Kind::Volume, "size<=1MiB"), "status.size_bytes Le 1048576");
        assert_eq!(read(Kind::Service, "state=failed"), "status.state Eq failed");
        assert_eq!(read(Kind::System, "reason=a=b"), "status.reason Eq a=b");
        assert_eq!(read(Kind::Source, "hashrate<=5 type=x"), "stats.hashrate Le 5; status.type Eq x");
    }

    #[test]
    fn yes_and_no_stay_words_in_fields_with_text() {
        assert_eq!(read(Kind::System, "name=no name>=yes node!=no"), "name Eq no; name Ge yes; spec.node Ne no");
        assert_eq!(read(Kind::System, "network=no"), "spec.nics.*.network Eq no");
        assert_eq!(read(Kind::Pool, "description=yes"), "spec.notes.description Eq yes");
        assert_eq!(read(Kind::Source, "online=no"), "stats.online Eq false");
    }

    #[test]
    fn tags_are_found_by_name_and_by_value() {
        assert_eq!(read(Kind::System, "tag=prod,web tag!=old"), "spec.notes.tags Eq prod|web; spec.notes.tags Ne old");
        assert_eq!(read(Kind::Node, "rack>=10 ssd=yes"), "spec.notes.tags.rack Ge 10; spec.notes.tags.ssd Eq yes");
        assert_eq!(read(Kind::System, "tag.cpus=many"), "spec.notes.tags.cpus Eq many", "there is a field `cpus`");
        assert_eq!(read(Kind::Pool, "description=*nvme*"), "spec.notes.description Eq *nvme*");
    }

    #[test]
    fn invalid_conditions_are_rejected_with_the_valid_choices() {
        let refused = |kind, text| conditions(kind, text).expect_err(text).message;
        let said = refused(Kind::Network, "adress=10.0.0.1/24");
        assert!(said.starts_with("a network has no \"adress\"; it has name, address"), "{said}");
        assert!(said.ends_with("; for a tag of this name: tag.adress"), "{said}");
        assert!(refused(Kind::Service, "colour=red").starts_with("a service has no \"colour\""), "it has no tags");
        assert!(refused(Kind::System, "memory>=much").contains("is not a size"));
        assert!(refused(Kind::Device, "class=pci,lunn").starts_with("class: \"lunn\" is not one of disk, "));
        assert!(refused(Kind::System, "bus!=ide").contains("sata"));
        assert_eq!(read(Kind::System, "state=st*"), "status.state Eq st*");
        assert!(refused(Kind::System, "cpu>90").contains("needs =, !=, >= or <="));
    }
}
