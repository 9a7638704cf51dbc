//! Lists all data of the cluster with its backups. `health` uses the same function.

use acp_base::Failure;
use acp_client::{conditions, versions};
use acp_core_health::Measurements;
use acp_io_daemon::wall_now;
use acp_wire_api::backup::CoverageReply;
use acp_wire_model::Kind;

use crate::api::Api;

pub(crate) async fn list(api: Api) -> Result<CoverageReply, Failure> {
    let mut known = Measurements::default();
    for kind in [Kind::System, Kind::Share, Kind::Image, Kind::Volume, Kind::Repository, Kind::Schedule, Kind::Backup] {
        api.list_everywhere(kind, Vec::new()).await?.iter().for_each(|object| known.take(object));
    }
    for (schedule, filter) in known.backed_up() {
        let Ok(filter) = conditions(Kind::System, &filter) else { continue };
        known
            .take_backed_up(schedule, api.list_everywhere(Kind::System, filter).await?.iter().map(|system| system.uid));
    }
    let outdated = versions::outdated_among(api.client(), &known.version_dependent_nodes()).await;
    known.take_outdated(outdated);
    Ok(CoverageReply { rows: known.coverage(wall_now()) })
}
