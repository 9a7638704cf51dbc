//! The programs that the orchestrator talks to through a stream: its own units, and those in guests.

use acp_base::Failure;
use acp_wire_api::{
    Method as _,
    framework::{RemoveUnit, SpawnUnit},
    vmm::{AttachProgram, ReadConsole},
};
use acp_wire_model::program::Frame;
use serde_json::json;

use super::{Call, Reply, Site, call::Channel};

/// Names of the file descriptors to which units write their output.
const OUTPUTS: [&str; 2] = ["answer", "channel"];

impl Site {
    pub(super) fn answer_unit(&mut self, call: &Call) -> Result<Reply, Failure> {
        match call.method.as_str() {
            SpawnUnit::NAME => self.spawn_unit(call),
            RemoveUnit::NAME => Ok(json!({}).into()),
            ReadConsole::NAME => Ok(json!({ "text": "login:" }).into()),
            AttachProgram::NAME => {
                let build = [Frame::Bytes(b"an image".to_vec()).encode(), Frame::Ended(0).encode()].concat();
                Ok(Reply { parameters: json!({}), output: Some((Channel::Connection, build)) })
            }
            _ => Err(self.unknown(call)),
        }
    }

    fn spawn_unit(&mut self, call: &Call) -> Result<Reply, Failure> {
        let request = call.request::<SpawnUnit>()?;
        let name = format!("{}@{}", request.template, request.instance);
        let descriptor = request.fds.iter().position(|name| OUTPUTS.contains(&name.as_str()));
        let output = descriptor.zip(self.unit_outputs.get(&name).cloned());
        let (descriptor, output) = output.ok_or_else(|| self.unknown(call))?;
        let unit = json!({
            "name": name, "uid": Self::NODE, "stats": { "cpu_ms": 0, "memory_bytes": 0, "log_bytes": 0 },
            "status": { "state": "ready", "template": request.template, "uid": 0, "restarts": 0, "since_ms": 0 },
        });
        Ok(Reply {
            parameters: json!({ "unit": unit }),
            output: Some((Channel::Descriptor(descriptor), output.into())),
        })
    }
}
