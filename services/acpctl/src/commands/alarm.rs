//! `acpctl alarm`: acknowledges and mutes alarms.

use acp_base::{Code, Failure, Name};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use super::{declare, in_turn};
use crate::{
    args::AlarmVerb,
    output::{age, now_ms},
    session::Session,
};

pub(super) async fn run(session: &mut Session, verb: AlarmVerb) -> Result<u8, Failure> {
    match verb {
        AlarmVerb::Ack { alarms, note } => {
            let acknowledge = async |session: &mut Session, name: &Name| {
                declare::change(session, Kind::Alarm, name, &json!({ "acknowledged": note }), false).await?;
                let done = format!("alarm {name} is acknowledged: nobody is notified of it again until it is over");
                session.out.done(&done, &json!({ "name": name }))?;
                Ok(crate::DONE)
            };
            in_turn(session, Kind::Alarm, &alarms.names, acknowledge).await
        }
        AlarmVerb::Mute { alarms, span, note } => {
            let silence = async |session: &mut Session, name: &Name| {
                session.get(Kind::Alarm, name.as_str()).await?;
                let until_ms = now_ms().saturating_add(span.millis());
                let spec = json!({ "filter": format!("alarm={name}"), "until_ms": until_ms, "note": note });
                mute(session, name, spec).await?;
                let done = format!("alarm {name} is muted for {}", age(span.millis()));
                session.out.done(&done, &json!({ "name": name }))?;
                Ok(crate::DONE)
            };
            in_turn(session, Kind::Alarm, &alarms.names, silence).await
        }
    }
}

/// Mutes an alarm. The mute has the name of the alarm. If it exists already, only its end time changes.
async fn mute(session: &Session, name: &Name, spec: Value) -> Result<(), Failure> {
    match declare::declare(session, Kind::Mute, name, spec.clone(), true).await {
        Err(failure) if failure.code == Code::AlreadyExists => {
            declare::change(session, Kind::Mute, name, &spec, true).await.map(drop)
        }
        declared => declared.map(drop),
    }
}
