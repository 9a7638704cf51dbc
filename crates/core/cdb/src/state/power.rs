//! The entry `Power`, which changes whether a floating system should run.

use std::sync::Arc;

use acp_base::{Code, Uid};
use acp_wire_model::{Kind, entry::PowerReport, runtime::Power, system::PowerIntent};

use super::{EntryEffects, Record, State};
use crate::Refusal;

/// Number of generations of each epoch.
const GENERATIONS: u64 = 1_000_000_000;

impl State {
    /// Raises a new generation above those of earlier epochs. After a restore, nodes may have followed generations that
    /// the log no longer has.
    pub(crate) fn in_epoch(&self, power: Power) -> Power {
        let first = self.epoch().map_or(0, |epoch| epoch.number.saturating_sub(1).saturating_mul(GENERATIONS));
        Power { generation: power.generation.max(first), ..power }
    }

    pub(super) fn change_power(
        &mut self,
        system: Uid,
        intent: PowerIntent,
        report: Option<PowerReport>,
    ) -> Result<EntryEffects, Refusal> {
        let find = if intent == PowerIntent::On { Self::present } else { Self::living };
        let old = Arc::clone(find(self, Kind::System, system)?);
        let object = self.describe(system);
        let Some(power) = old.runtime.power.filter(|_| self.floats(system)) else {
            return Err(Refusal::precondition(format!("{object} is pinned, so only its node can start or stop it")));
        };
        let power = match report {
            None => self.in_epoch(power.after_request(intent)),
            Some(PowerReport { node, observed }) => {
                let is_owner = self.get(node).is_some_and(|node| old.nodes.is_only(&node.name));
                power.after_report(is_owner, intent, observed).ok_or_else(|| {
                    Refusal::new(Code::Conflict, format!("{object} was started, stopped or moved meanwhile"))
                })?
            }
        };
        let mut new = Record::clone(&old);
        new.runtime.power = Some(power);
        Ok(self.put_changed(old, new))
    }
}
