//! Publishes the slots of this node's reporters to the other members.

use std::collections::BTreeSet;

use acp_base::BootInstant;
use acp_core_cdb::PendingSlots;
use acp_core_status_sync::SlotKey;
use acp_io_daemon::boot_now;
use acp_wire_model::object::Facet;

use super::{
    Domain, count,
    rollup::{self, RollUps},
    value,
};

impl Domain {
    /// Starts rolling up measurements when there is another domain, and stops when there is none.
    pub(super) fn roll_up(&mut self, now: BootInstant) {
        let is_alone = self.roster.near().count() == self.roster.peers.len();
        match (is_alone, &self.rollups) {
            (false, None) => self.rollups = Some(RollUps::default()),
            (true, Some(_)) => {
                self.rollups = None;
                let is_rolled_up = |key: &SlotKey| rollup::is_reporter(&key.reporter);
                let said: Vec<_> = self.sync.own_slots().map(|(key, _)| key.clone()).filter(is_rolled_up).collect();
                for key in said {
                    self.sync.withdraw(now, &key);
                }
            }
            (true, None) | (false, Some(_)) => {}
        }
    }

    /// Takes the changed slots from the database and replicates them.
    pub(super) async fn replicate_pending_slots(&mut self) {
        loop {
            // If the database task has ended, this task ends soon, too.
            let Ok(said) = self.database.take_pending_slots().await else { return };
            let is_more = said.is_more;
            self.publish(boot_now(), said);
            if !is_more {
                return;
            }
        }
    }

    fn publish(&mut self, now: BootInstant, said: PendingSlots) {
        let mut kept = BTreeSet::new();
        if let Some(rollups) = self.rollups.as_mut().filter(|_| said.is_whole) {
            rollups.forget(None);
        }
        for (id, says) in said.slots {
            let key = value::key(&id);
            match says {
                Some((name, slot)) => {
                    let value = value::encode(name.as_deref(), &slot);
                    if let Some(rollups) = &mut self.rollups {
                        rollups.note(now, &key, &value);
                    }
                    count(self.sync.publish(now, &key, value).err());
                    if said.is_whole {
                        kept.insert(key);
                    }
                }
                None => {
                    self.sync.withdraw(now, &key);
                    if let Some(rollups) = self.rollups.as_mut().filter(|_| key.facet == Facet::Stats) {
                        rollups.forget(Some(&key));
                        self.sync.withdraw(now, &rollup::abroad(&key));
                    }
                }
            }
        }
        if said.is_whole {
            let is_kept = |key: &SlotKey| match rollup::measured(key) {
                Some(measured) => kept.contains(&measured),
                None => kept.contains(key),
            };
            let gone: Vec<_> = self.sync.own_slots().map(|(key, _)| key.clone()).filter(|key| !is_kept(key)).collect();
            for key in gone {
                self.sync.withdraw(now, &key);
            }
        }
        for reporter in said.confirmed {
            let noun = reporter.rsplit_once('@').map_or(&*reporter, |(noun, _node)| noun);
            self.sync.confirm(now, noun);
        }
    }
}
