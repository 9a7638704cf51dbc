//! Links from notifications to the web interface.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use acp_base::Name;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    agent::GetStatus,
    cluster::{List, ListRequest},
    webapi::GetEndpoint,
};
use acp_wire_model::{
    Kind,
    message::{ALARM, ALIVE, Message},
};
use serde_json::Value;
use tokio::time::timeout;

/// Time limit for finding the address. An alarm without a link is better than a late one.
const LIMIT: Duration = Duration::from_secs(2);

/// Adds the field `link` to alarms that have none. It leads to the shared address, or else to this node.
pub(crate) async fn add(client: &Client, messages: &mut [Message]) {
    let lacks_link = |message: &&mut Message| {
        let body = &message.body;
        message.r#type.as_str() == ALARM && body.is_object() && body["state"] != ALIVE && body["link"].is_null()
    };
    let alarms: Vec<_> = messages.iter_mut().filter(lacks_link).collect();
    if alarms.is_empty() {
        return;
    }
    let Ok(Some(server)) = timeout(LIMIT, server(client)).await else { return };
    for alarm in alarms {
        alarm.body["link"] = format!("https://{server}{}", page(&alarm.body)).into();
    }
}

async fn server(client: &Client) -> Option<SocketAddr> {
    let port = client.service("webapi").call::<GetEndpoint>(Empty {}).await.ok()?.port;
    let networks = client
        .service("cluster")
        .call::<List>(ListRequest {
            kind: Some(Kind::Network),
            selectors: Vec::new(),
            min_index: None,
            local: Some(false),
        })
        .await;
    let mut networks = networks.into_iter().flat_map(|reply| reply.objects);
    let shared = networks.find_map(|network| network.spec["shared_address"].as_str()?.parse::<IpAddr>().ok());
    let address = match shared {
        Some(shared) => shared,
        None => {
            client.service("agent").call::<GetStatus>(Empty {}).await.ok()?.address?.parse::<SocketAddr>().ok()?.ip()
        }
    };
    Some(SocketAddr::new(address, port))
}

/// Returns the path of the page that shows the problem with its remedies.
fn page(alarm: &Value) -> String {
    let name = alarm["object"].as_str().and_then(|name| name.parse::<Name>().ok());
    match (alarm["object_kind"].as_str(), name) {
        (Some(kind @ ("node" | "system")), Some(name)) => format!("/{kind}s/{name}"),
        _ => "/alarms".to_owned(),
    }
}
