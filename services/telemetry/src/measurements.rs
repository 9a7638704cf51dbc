//! Measurements of this node and its systems, sent as messages if a pipeline takes them.

use std::time::Duration;

use acp_base::Failure;
use acp_io_daemon::wall_now;
use acp_io_rpc::Client;
use acp_wire_api::cluster::ListRequest;
use acp_wire_model::{
    Kind, Object, merge,
    message::{Message, SYSTEM_METRICS},
    object::Facet,
};
use serde_json::json;
use tokio::{sync::watch, time::MissedTickBehavior};

use crate::{intake::Intake, pipelines::PipelineMap};

/// Interval of the measurements.
const PERIOD: Duration = Duration::from_secs(10);

/// Sends measurements until it is dropped.
pub(crate) async fn send_measurements(client: Client, intake: Intake, known: watch::Receiver<Option<PipelineMap>>) {
    let mut period = tokio::time::interval(PERIOD);
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        period.tick().await;
        let is_taken = known.borrow().iter().flat_map(|known| known.values()).any(|pipeline| {
            pipeline.spec.on && pipeline.spec.inputs.iter().any(|r#type| r#type.as_str() == SYSTEM_METRICS)
        });
        if !is_taken {
            continue;
        }
        let told = match measured(&client).await {
            Ok(messages) if messages.is_empty() => continue,
            Ok(messages) => intake.take(messages).await.map(drop),
            Err(failure) => Err(failure),
        };
        if let Err(failure) = told {
            tracing::debug!(%failure, "cannot send the measurements of this node");
        }
    }
}

async fn measured(client: &Client) -> Result<Vec<Message>, Failure> {
    let mut messages = Vec::new();
    for kind in [Kind::Node, Kind::System] {
        let request = ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(true) };
        messages.extend(client.service("cluster").list(request).await?.iter().filter_map(message));
    }
    Ok(messages)
}

/// Returns the measurements of an object by the services of this node, if there are any.
fn message(object: &Object) -> Option<Message> {
    let stats = object.slots.iter().filter(|slot| slot.facet == Facet::Stats).map(|slot| &slot.data);
    // Several services may measure one object. For a system, one counts processor time and another one counts network
    // traffic.
    let body = stats.fold(json!({}), |mut all, data| {
        merge(&mut all, data);
        all
    });
    let has_any = body.as_object().is_some_and(|body| !body.is_empty());
    has_any.then(|| Message {
        r#type: SYSTEM_METRICS.parse().expect("a name"),
        source: format!("{}/{}", object.kind, object.name),
        sequence: None,
        time: Some(wall_now().0),
        body,
    })
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_wire_model::Slot;

    use super::*;

    #[test]
    fn stats_from_several_services_are_merged_into_one_message() {
        let slot = |reporter: &str, facet, data| {
            let reporter = reporter.to_owned();
            Slot { reporter, facet, incarnation: 1, sequence: 1, age_ms: 0, data }
        };
        let (kind, name, uid) = (Kind::System, "web".to_owned(), Uid::from_u128(1));
        let slots = vec![
            slot("hypervisor@n1", Facet::Status, json!({"state": "running"})),
            slot("hypervisor@n1", Facet::Stats, json!({"cpu_percent": 3.0})),
            slot("network@n1", Facet::Stats, json!({"rx_bytes_total": 7})),
        ];
        let object = Object { kind, name, uid, version: 1, spec: json!({}), runtime: Default::default(), slots };
        let said = message(&object).expect("it is measured");
        assert_eq!((said.source.as_str(), said.body), ("system/web", json!({"cpu_percent": 3.0, "rx_bytes_total": 7})));
        assert_eq!(message(&Object { slots: Vec::new(), ..object }), None, "it is another node's");
    }
}
