//! Completes the spec of a new object before its entry is proposed, and checks limits against what a container uses.

use std::{fs::File, io::Read, net::Ipv4Addr};

use acp_base::{ByteSize, Failure, Uid};
use acp_core_cdb::{Key, Spec};
use acp_wire_model::{Kind, cidr::Cidr};
use serde_json::Value;

use super::{App, objects::is_running};

/// Maximum length of the routing table that is read: 8,000 routes. A host that has the routes of the internet has more.
const ROUTES_BYTES_MAX: u64 = 1 << 20;

impl App {
    pub(super) async fn with_defaults(
        &self,
        kind: Kind,
        name: acp_base::Name,
        mut spec: Value,
    ) -> Result<Value, Failure> {
        let used = if kind == Kind::Network { self.used_subnets().await? } else { Vec::new() };

        let completed = self.database.look(move |state| {
            match kind {
                Kind::System => state.add_system_defaults(&name, &mut spec),
                Kind::Network => state.add_network_defaults(&name, &mut spec, &used)?,
                _ => {}
            }
            Ok(spec)
        });
        completed.await?
    }

    /// Returns the routes of this node, and the addresses that all nodes report.
    async fn used_subnets(&self) -> Result<Vec<Cidr>, Failure> {
        let mut table = String::new();
        let read =
            File::open("/proc/self/net/route").and_then(|file| file.take(ROUTES_BYTES_MAX).read_to_string(&mut table));
        read.map_err(|error| {
            Failure::unavailable(format!("cannot read the routes of this node: {error}; give an address"))
        })?;
        let mut used = routes(&table);
        for stats in self.database.list(vec![Kind::Node]).await?.0.iter().flat_map(|node| node.stats()) {
            let stats = stats.data.to_value();
            let addresses = stats["guest_access"]["addresses"].as_array().into_iter().flatten();
            used.extend(addresses.filter_map(|address| Some(Cidr::observed(address.as_str()?.parse().ok()?, 24))));
        }
        Ok(used)
    }

    /// Refuses to give a running container less memory than it uses. Its node checks that again.
    pub(super) async fn check_memory_in_use(&self, uid: Uid, patch: &Value) -> Result<(), Failure> {
        let Some(limit) = patch["memory_bytes"].as_u64().map(ByteSize) else { return Ok(()) };
        let Ok(found) = self.database.get(Kind::System, Key::Uid(uid)).await else { return Ok(()) };
        let is_lowered = found.view.record.as_ref().is_some_and(|record| {
            matches!(&record.spec, Spec::System(spec) if spec.is_container() && !spec.container.burst_memory && limit < spec.memory_bytes)
        });
        let used = found.view.stats().find_map(|stats| stats.data.to_value()["memory_bytes"].as_u64()).map(ByteSize);
        let Some(used) = used.filter(|used| is_lowered && is_running(&found.view) && *used > limit) else {
            return Ok(());
        };
        let name = &found.view.name;
        Err(Failure::precondition(format!(
            "memory_bytes: container {name} uses {used}, which is more than {limit}; to lower the limit, first: acpctl stop {name}"
        )))
    }
}

/// Parses `/proc/net/route`. The default route leads everywhere, also when it is written as two halves, so it is left out.
fn routes(table: &str) -> Vec<Cidr> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok();
        let prefix = u8::try_from(number(7)?.count_ones()).ok().filter(|prefix| *prefix > 1)?;
        Some(Cidr::observed(Ipv4Addr::from(number(1)?.to_ne_bytes()), prefix))
    };
    table.lines().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn default_routes_use_no_subnet() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask\neth0 00000000 0102A8C0 0003 0 0 0 00000000\n\
                     tun0 00000080 00000000 0001 0 0 0 00000080\ntun0 0000000A 00000000 0001 0 0 0 000000FF\n";
        assert_eq!(super::routes(table).iter().map(ToString::to_string).collect::<Vec<_>>(), ["10.0.0.0/8"]);
    }
}
