//! Watches on objects.

use acp_base::Failure;
use acp_wire_api::cluster::{Watch, WatchChange, WatchReply, WatchRequest};

use crate::{
    call::Call,
    events::{EventText, Events},
    operation::Operation,
    parameter,
};

pub(super) fn operations() -> Vec<Operation> {
    let about = "Streams the state of all objects, then each change, as server-sent events.";
    vec![
        Operation::get("/watch", "watchObjects", about, watch)
            .takes(&[&parameter::KINDS, &parameter::STATS, &parameter::LOCAL])
            .watch()
            .calls::<Watch>()
            .of_node(),
    ]
}

async fn watch(call: Call) -> Result<Events, Failure> {
    let permit = call.app.watches.open(call.identity.as_deref())?;
    let request = WatchRequest {
        object: None,
        kinds: call.kinds()?,
        cursor: call.last_event_id.clone(),
        without_stats: !call.query("stats")?.unwrap_or(false),
        local: call.query("local")?,
        on_node: false,
        uids: false,
    };
    let replies = call.service("cluster").stream::<Watch>(request).await?;
    Events::start(&call, permit, replies, render).await
}

/// Writes the events of a reply. Only the last one has the cursor as its ID, so a client that loses the connection in
/// between gets all of them again.
fn render(reply: &WatchReply, out: &mut EventText) {
    let last = reply.events.len().saturating_sub(1);
    for (index, event) in reply.events.iter().enumerate() {
        let id = (index == last).then_some(reply.cursor.as_str());
        let name = match event.change {
            WatchChange::Put => "put",
            WatchChange::Delete => "delete",
            WatchChange::Synced => "synced",
            WatchChange::Resync => "resync",
        };
        match &event.object {
            Some(object) => out.event(name, id, object),
            None => out.event(name, id, &serde_json::json!({})),
        }
    }
}
