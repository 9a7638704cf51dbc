//! `acpctl source bye`: removes sources from their dashboards.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Change, Code, Failure, Name};
use acp_io_rpc::until;
use acp_wire_api::telemetry::{Send, SendRequest};
use acp_wire_model::{Kind, Object, message::Message, object::Facet, pipeline::SourceStatus};
use serde_json::json;
use tokio::time::Instant;

use super::in_turn;
use crate::{args::SourceVerb, session::Session};

/// Time limit for the dashboards to remove a source.
const REMOVAL_LIMIT: Duration = Duration::from_secs(10);

/// Pause between two checks.
const CHECK_PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn run(session: &mut Session, SourceVerb::Bye { names }: SourceVerb) -> Result<u8, Failure> {
    in_turn(session, Kind::Source, &names, async |session, name| bye(session, name).await).await
}

async fn bye(session: &mut Session, name: &str) -> Result<u8, Failure> {
    let sources = named(session, name).await?;
    if sources.is_empty() {
        return Err(Failure::not_found(format!("there is no source {name:?}; see: acpctl source list")));
    }
    let here = session.acp().here().await?;
    for (node, r#type) in sources.iter().flat_map(places).collect::<BTreeSet<_>>() {
        let acp = if node == here { session.acp().clone() } else { session.acp().on(Some(&node)) };
        let messages = vec![Message::bye(r#type, name.to_owned())];
        acp.call::<Send>("telemetry", SendRequest { messages }).await?;
    }
    let is_gone = async || {
        if named(session, name).await?.is_empty() {
            return Ok(());
        }
        let text = format!(
            "source {name} is still shown: it sends again, or the filter of its dashboard does not accept the message \
             {{\"bye\": true}}; see: acpctl source show {name}"
        );
        Err(Failure::new(Code::DeadlineExceeded, text).changed(Change::Unknown))
    };
    until(Instant::now() + REMOVAL_LIMIT, CHECK_PAUSE, "the removal of a source", is_gone).await?;
    let done = format!("source {name} is removed; it returns with its next message");
    session.out.done(&done, &json!({ "name": name }))?;
    Ok(crate::DONE)
}

/// Returns the sources with this name. Each dashboard has its own.
async fn named(session: &Session, name: &str) -> Result<Vec<Object>, Failure> {
    let mut sources = session.list(Kind::Source, Vec::new()).await?;
    sources.retain(|source| source.name == name);
    Ok(sources)
}

/// Returns the nodes that show a source, each with the type of its messages.
fn places(source: &Object) -> impl Iterator<Item = (Name, Name)> {
    source.slots.iter().filter_map(|slot| {
        let status: SourceStatus =
            serde_json::from_value(slot.data.clone()).ok().filter(|_| slot.facet == Facet::Status)?;
        Some((slot.node()?.parse().ok()?, status.r#type))
    })
}
