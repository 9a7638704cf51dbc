//! Table columns of each kind.

use acp_client::{Field, Fields};
use acp_wire_model::{Kind, resource::KindInfo};

use crate::output::Column;

/// Headings of the columns between name and age, with the JSON pointers of their values.
type Columns = &'static [(&'static str, &'static str)];

const REASON: (&str, &str) = ("REASON", "/status/reason");

const NODE: (&str, &str) = ("NODE", "/node");

const VOLUME: Columns = &[
    ("NODE", "/status/node"),
    ("SYSTEM", "/status/system"),
    ("UNUSED", "/status/unused_ms"),
    ("CREATED", "/status/created_ms"),
    ("FORMAT", "/status/format"),
    ("SIZE", "/status/size_bytes"),
    ("ALLOCATED", "/status/allocated_bytes"),
    ("BACKING", "/status/backing/name"),
    REASON,
];

const SNAPSHOT: Columns = &[
    ("TAKEN", "/status/taken_ms"),
    ("CONSISTENCY", "/status/consistency"),
    ("VOLUMES", "/status/volumes"),
    ("ALLOCATED", "/status/allocated_bytes"),
    ("ORPHANED", "/status/is_orphaned"),
    REASON,
];

const SERVICE: Columns = &[
    NODE,
    ("STATE", "/status/state"),
    ("PID", "/status/pid"),
    ("USER", "/status/uid"),
    ("RESTARTS", "/status/restarts"),
    ("CPU", "/stats/cpu_ms"),
    ("MEMORY", "/stats/memory_bytes"),
    ("LOG", "/stats/log_bytes"),
    ("SINCE", "/status/since_ms"),
    REASON,
];

const JOB: Columns = &[
    NODE,
    ("VERB", "/status/verb"),
    ("KIND", "/status/object_kind"),
    ("OBJECT", "/status/object_name"),
    ("STATE", "/status/state"),
    ("STEP", "/status/step"),
    ("DONE", "/status/percent"),
    ("STARTED", "/status/started_ms"),
    ("ERROR", "/status/error/message"),
];

const SOURCE: Columns = &[NODE, ("TYPE", "/status/type"), ("PIPELINE", "/status/pipeline"), REASON];

const DEVICE: Columns = &[
    NODE,
    ("STATE", "/status/state"),
    ("PATH", "/status/path"),
    ("SIZE", "/status/size_bytes"),
    ("PATHS", "/status/paths"),
    ("EMPTY", "/status/is_empty"),
    ("POOLS", "/status/pools"),
    ("CELSIUS", "/status/celsius"),
    ("WEAR", "/status/wear_percent"),
    ("MAPPING", "/status/mapping"),
    ("MODEL", "/status/model"),
    REASON,
];

const BACKUP: Columns = &[
    ("TAKEN", "/status/taken_ms"),
    ("BACKUPS", "/status/backups"),
    ("READ", "/status/read_bytes"),
    ("STORED", "/status/stored_bytes"),
    ("FROM", "/status/from"),
    ("WAS", "/status/former_name"),
    REASON,
];

const REPLICA: Columns = &[
    ("TAKEN", "/status/taken_ms"),
    ("SENT", "/stats/sent_bytes"),
    ("ALLOCATED", "/status/allocated_bytes"),
    ("ERROR", "/stats/error"),
    REASON,
];

/// Columns of lists whose items are no objects, by their commands.
const LISTS: [(&str, Columns); 14] = [
    ("access list", &[("WHO", "/name"), ("SCOPE", "/scope"), ("SESSIONS", "/sessions"), ("WHY", "/reason")]),
    (
        "context list",
        &[("NAME", "/name"), ("CURRENT", "/current"), ("SERVERS", "/servers"), ("EXPIRES", "/expires_ms")],
    ),
    (
        "session list",
        &[
            ("USER", "/user"),
            ("FROM", "/from"),
            ("METHOD", "/method"),
            ("STARTED", "/started_ms"),
            ("KEYS", "/keys"),
            ("ID", "/uid"),
        ],
    ),
    (
        "backup list",
        &[
            ("TAKEN", "/state/taken_ms"),
            ("NODE", "/node"),
            ("READ", "/statistics/read_bytes"),
            ("STORED", "/statistics/stored_bytes"),
            ("UNTIL", "/state/until_ms"),
            ("ID", "/id"),
            ("WARNING", "/warning"),
        ],
    ),
    (
        "backup coverage",
        &[
            ("NAME", "/name"),
            ("REPOSITORY", "/repository"),
            ("TAKEN", "/taken_ms"),
            ("VERIFIED", "/verified_ms"),
            ("TESTED", "/tested_ms"),
            ("REASON", "/reason"),
        ],
    ),
    (
        "backup restore",
        &[("DISK", "/disk"), ("ACTION", "/action"), ("FETCHED", "/fetched_bytes"), ("REASON", "/reason")],
    ),
    ("image search", &[("NAME", "/name"), ("DESCRIPTION", "/description")]),
    (
        "key list",
        &[
            ("NAME", "/name"),
            ("USER", "/details/user"),
            ("SCOPE", "/scope"),
            ("CREATED", "/created_ms"),
            ("EXPIRES", "/expires_ms"),
            ("USED", "/details/used_ms"),
            ("FROM", "/details/used_from"),
            ("ID", "/uid"),
        ],
    ),
    (
        "lease list",
        &[("SYSTEM", "/name"), ("NODE", "/node"), ("TERM", "/term"), ("INDEX", "/index"), ("ID", "/system")],
    ),
    (
        "mirror list",
        &[
            ("SYSTEM", "/system"),
            ("NODE", "/node"),
            ("PARTNER", "/partner"),
            ("STATE", "/state"),
            ("DETAIL", "/detail"),
        ],
    ),
    (
        "node requests",
        &[
            ("ID", "/request"),
            ("NODE", "/name"),
            ("ADDRESS", "/address"),
            ("ASKED", "/requested_ms"),
            ("EXPIRES", "/until_ms"),
            ("FINGERPRINT", "/fingerprint"),
        ],
    ),
    (
        "node token list",
        &[("ID", "/uid"), ("EXPIRES", "/expires_ms"), ("USES LEFT", "/uses_left"), ("NO ROOT KEY", "/no_root_key")],
    ),
    ("template list", &[("NAME", "/name"), ("TITLE", "/title"), ("REASON", "/reason")]),
    (
        "role list",
        &[
            ("ROLE", "/name"),
            ("UNITS", "/units"),
            ("NODES", "/nodes"),
            ("REQUIRES", "/requires"),
            ("BEGINS AFTER", "/bootstrap"),
        ],
    ),
];

/// Returns the columns of the list that a command prints.
pub(crate) fn of_list(command: &str) -> Vec<Column> {
    let columns = LISTS.iter().find(|(known, _columns)| *known == command).map_or(&[][..], |(_, columns)| columns);
    columns.iter().map(|(heading, path)| Column::of(heading, path)).collect()
}

/// Returns the columns of this kind.
pub(crate) fn of(kind: Kind) -> Vec<Column> {
    let (name, columns) = match kind {
        Kind::Volume => ("NAME", VOLUME),
        Kind::Snapshot => ("NAME", SNAPSHOT),
        Kind::Service => ("NAME", SERVICE),
        Kind::Job => ("ID", JOB),
        Kind::Source => ("NAME", SOURCE),
        Kind::Device => ("NAME", DEVICE),
        Kind::Backup => ("NAME", BACKUP),
        Kind::Replica => ("NAME", REPLICA),
        declared => ("NAME", KindInfo::of(declared).map_or(&[][..], |about| about.columns)),
    };
    // The reason is the last column, because it can be long.
    let has_why = columns.last().is_some_and(|(heading, path)| Column::of(heading, path).is_reason());
    let (rest, reason) = columns.split_at(columns.len() - usize::from(has_why));
    let tags: Columns = if kind.is_declared() { &[("TAGS", "/spec/notes/tags")] } else { &[] };
    let all = [&[(name, "/name")][..], rest, tags, &[("HEARD", "/age_ms")], reason].concat();
    all.into_iter().map(|(heading, path)| Column::of(heading, path)).collect()
}

/// Returns the columns of the selected fields, or the default columns of the kind if none are selected.
pub(crate) fn chosen(kind: Kind, fields: &Fields) -> Vec<Column> {
    let column = |field: &Field| {
        let heading = field.name.rsplit('.').next().unwrap_or_default().to_uppercase();
        // Leaking is fine: the text is short, and it happens once for each run of the program.
        Column::of(heading.leak(), format!("/{}", field.path.replace('.', "/")).leak())
    };
    let columns: Vec<Column> = fields.iter().map(column).collect();
    if columns.is_empty() { of(kind) } else { columns }
}

/// Returns the columns for past versions of objects. Only the spec is stored in the log, not the status.
pub(crate) fn of_past(kind: Kind) -> Vec<Column> {
    let asked = of(kind).into_iter().filter(|column| column.1 == "/name" || column.1.starts_with("/spec/"));
    asked.chain([Column::of("VERSION", "/version"), Column::of("ID", "/uid")]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Style;

    #[test]
    fn every_declared_list_has_columns() {
        for method in acp_wire_api::all().into_iter().flat_map(|interface| interface.methods) {
            if let Some(verb) = method.verb.filter(|verb| method.list().is_some() && !verb.command.is_empty()) {
                assert!(!of_list(verb.command).is_empty(), "{}", verb.command);
            }
        }
    }

    #[test]
    fn historical_lists_have_no_status_columns() {
        let headings = |kind| of_past(kind).iter().map(|column| column.0).collect::<Vec<_>>();
        let of_network = ["NAME", "UPLINK", "VLAN", "VNI", "ADDRESS", "DHCP", "NAT", "NODES", "TAGS", "VERSION", "ID"];
        assert_eq!(headings(Kind::Network), of_network);
        assert_eq!(headings(Kind::Node), ["NAME", "TAGS", "VERSION", "ID"]);
    }

    #[test]
    fn every_table_starts_with_the_name_and_has_an_age_column() {
        for kind in Kind::ALL.iter().copied() {
            assert_eq!(of(kind)[0].1, "/name", "{kind}");
            assert!(of(kind).iter().any(|column| column.2 == Style::Age), "{kind}");
        }
    }
}
