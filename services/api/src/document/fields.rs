//! Hints for a single field of a form, which follow from its name: title, format, and the kind that it refers to.

use acp_wire_model::{Kind, resource::ABOUT};
use serde_json::{Value, json};

/// Titles of fields whose names say too little. A key is the name of a field, or `Schema.field`.
const TITLES: [(&str, &str); 21] = [
    ("address6", "IPv6 address"),
    ("ca", "CA certificate"),
    ("env", "Environment"),
    ("every_s", "Interval"),
    ("for_ms", "Duration"),
    ("for_s", "Duration"),
    ("may", "Scope"),
    ("nics", "Network interfaces"),
    ("vm", "Virtual machine"),
    ("CloneSystemRequest.to", "New name"),
    ("NetworkSpec.at", "Settings by node"),
    ("PipelineSpec.as", "Format"),
    ("PipelineSpec.on", "Active"),
    ("PipelineSpec.run", "Command"),
    ("PipelineSpec.to", "Receiver"),
    ("PoolSpec.at", "Settings by node"),
    ("RenameRequest.to", "New name"),
    ("ScheduleSpec.at", "Time of day"),
    ("ScheduleSpec.backup", "Backup repository"),
    ("UserSpec.display", "Full name"),
    ("WindowSpec.at", "Time of day"),
];

/// Words that are written with capitals.
const SPELLINGS: &str = "2FA CD CPU CPUs DHCP DNS ID MAC MTU NAT NIC NICs NUMA OS QEMU SHA256 TLS TPM URL UTC VLAN VNI";

/// Fields with texts of several lines.
const MULTILINE: [&str; 8] = [
    "ca",
    "chain",
    "content",
    "user_data",
    "network_config",
    "CertificateSpec.key",
    "IssuerSpec.key",
    "RepositorySpec.login",
];

/// Fields in milliseconds that are points in time. All others are durations.
const TIMES: [&str; 7] = ["until_ms", "since_ms", "expires_ms", "renew_ms", "started_ms", "ended_ms", "taken_ms"];

/// References that neither `Resource::names` nor the name of the field shows.
const REFERENCES: [(&str, Kind); 13] = [
    ("dependent_nodes", Kind::Node),
    ("from_replica", Kind::Node),
    ("powered_off", Kind::Node),
    ("replicate", Kind::Node),
    ("target_pool", Kind::Pool),
    ("CopyVolumeRequest.to", Kind::Node),
    ("MappingSpec.devices", Kind::Device),
    ("MoveDiskRequest.to", Kind::Pool),
    ("MoveSystemRequest.to", Kind::Node),
    ("SkipUpgradeNodeRequest.name", Kind::Node),
    ("TakeOverSystemRequest.target", Kind::Node),
    ("RecoverNodeRequest.on", Kind::Node),
    ("TransferRequest.to", Kind::Node),
];

/// Returns a heading for a name like `memory_bytes` or `SERVED BY`, without its unit.
pub(super) fn title(name: &str) -> String {
    let name = name.to_lowercase();
    let bare = ["_bytes", "_ms", "_s"].iter().find_map(|unit| name.strip_suffix(unit)).unwrap_or(&name);
    let word = |word: &str| SPELLINGS.split(' ').find(|one| one.eq_ignore_ascii_case(word)).unwrap_or(word).to_owned();
    let mut title = bare.split(['_', ' ']).map(word).collect::<Vec<_>>().join(" ");
    title.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    title
}

/// Returns the name of the schema that a reference points to.
pub(super) fn referenced(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// Returns the pointer, below the schemas, of the definition of a value: behind references and a choice with null.
pub(super) fn definition(schemas: &Value, pointer: &str) -> String {
    let schema = schemas.pointer(pointer).unwrap_or(&Value::Null);
    let choice = schema["oneOf"].as_array().and_then(|all| all.iter().position(|one| one["type"] != "null"));
    match (referenced(schema), choice) {
        (Some(name), _) => definition(schemas, &format!("/{name}")),
        (None, Some(index)) => definition(schemas, &format!("{pointer}/oneOf/{index}")),
        (None, None) => pointer.to_owned(),
    }
}

/// A property of an object in the schemas.
pub(super) struct Property {
    /// Pointer to its schema, below the schemas.
    pub(super) pointer: String,
    /// Keys from the outermost object to its value. A star stands for each named part.
    pub(super) path: Vec<String>,
}

/// Lists the properties of an object and of all objects in it, except those in lists.
pub(super) fn properties(schemas: &Value, pointer: &str, path: &[String]) -> Vec<Property> {
    let pointer = definition(schemas, pointer);
    let schema = schemas.pointer(&pointer).unwrap_or(&Value::Null);
    let below = |key: &str| [path, &[key.to_owned()]].concat();
    if schema["additionalProperties"].is_object() {
        return properties(schemas, &format!("{pointer}/additionalProperties"), &below("*"));
    }
    let names = schema["properties"].as_object().into_iter().flat_map(|all| all.keys());
    let with_inner = |name: &String| {
        let property = Property { pointer: format!("{pointer}/properties/{name}"), path: below(name) };
        let inner = properties(schemas, &property.pointer, &property.path);
        std::iter::once(property).chain(inner)
    };
    names.flat_map(with_inner).collect()
}

impl Property {
    pub(super) fn name(&self) -> &str {
        self.path.last().map_or("", String::as_str)
    }

    /// Whether a key of the tables above stands for this property.
    fn is(&self, key: &str) -> bool {
        match key.split_once('.') {
            Some((schema, field)) => self.pointer == format!("/{schema}/properties/{field}"),
            None => key == self.name(),
        }
    }

    /// Adds hints to its schema. Those that are null are left out.
    pub(super) fn add(&self, schemas: &mut Value, hints: &Value) {
        if let Some(schema) = schemas.pointer_mut(&self.pointer) {
            acp_wire_model::merge(schema, hints);
        }
    }

    /// Returns the hints that follow from its name.
    pub(super) fn hints(&self, schemas: &Value) -> Value {
        let known = TITLES.iter().find(|(key, _title)| self.is(key));
        json!({
            "title": known.map_or_else(|| title(self.name()), |(_key, title)| (*title).to_owned()),
            "x-format": self.format(),
            "x-ref": self.reference(schemas),
            "x-secret": (definition(schemas, &self.pointer) == "/Secret").then_some(true),
        })
    }

    fn format(&self) -> Option<&'static str> {
        let units = [("_bytes", "size"), ("_ms", "milliseconds"), ("_s", "seconds")];
        if TIMES.contains(&self.name()) && !self.is("UndoChangesRequest.since_ms") {
            Some("time")
        } else if MULTILINE.iter().any(|key| self.is(key)) {
            Some("multiline")
        } else {
            units.iter().find(|(unit, _format)| self.name().ends_with(unit)).map(|(_unit, format)| *format)
        }
    }

    /// A name, or a list of names, in a field that is called like a kind refers to objects of that kind.
    fn reference(&self, schemas: &Value) -> Option<Kind> {
        let known = REFERENCES.iter().find(|(key, _kind)| self.is(key)).map(|(_key, kind)| *kind);
        let own = definition(schemas, &self.pointer);
        let is_name = own == "/Name" || definition(schemas, &format!("{own}/items")) == "/Name";
        // This is the name of a new image.
        let is_existing = is_name && !self.is("PublishSystemRequest.image");
        let named = ABOUT.iter().find(|info| is_existing && [info.kind.name(), info.plural].contains(&self.name()));
        known.or(named.map(|info| info.kind))
    }
}
