//! Notes about snapshots.

use acp_base::Uid;

use acp_wire_api::cluster::{Selector, SelectorOp};
use acp_wire_model::Kind;

use crate::session::Session;

/// Maximum number of snapshots in a suggested command.
const NAMED_MAX: usize = 24;

/// Returns a note about the snapshots of a deleted schedule and how to delete them. It is the end of a sentence.
pub(super) async fn left_by(session: &Session, schedule: Uid) -> String {
    let its = Selector { path: "status.schedule".into(), op: SelectorOp::Eq, values: vec![schedule.to_string()] };
    let Ok(left) = session.list(Kind::Snapshot, vec![its]).await else {
        return "; the snapshots that it took stay; to see them: acpctl snapshot list".to_owned();
    };
    let names: Vec<&str> = left.iter().map(|snapshot| snapshot.name.as_str()).collect();
    match names.len() {
        0 => String::new(),
        1..=NAMED_MAX => format!("; its snapshots stay; to delete them: acpctl snapshot delete {}", names.join(" ")),
        count => format!("; its {count} snapshots stay; to see them: acpctl snapshot list --where schedule={schedule}"),
    }
}
