//! Writes changes of verdicts to the log. Only the leader does this.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::{BootInstant, Uid};
use acp_io_daemon::boot_now;
use acp_wire_api::hub::{Liveness, MemberLiveness};
use acp_wire_model::entry::{Action, NodeVerdict};

use super::App;
use crate::{
    announce::DueAnnouncement,
    orders::{Draft, ENTRIES_MAX},
};

impl App {
    /// Writes the verdicts that differ from the log. Returns when to check again.
    pub(super) fn announce(self: &Arc<Self>) -> Option<BootInstant> {
        let now = boot_now();
        if !self.verdicts.can_judge(now) {
            return None;
        }
        let members = self.snapshot();
        let open = {
            let mut announcements = self.verdicts.announcements();
            announcements.begin(members.state.members().keys().copied());
            announcements.open()
        };
        if open.is_empty() {
            return None;
        }
        let judged = |node| Some((node, self.verdicts.of(node, |other| self.called(other))?));
        let judged: BTreeMap<Uid, Liveness> = open.into_iter().filter_map(judged).collect();
        let known = |node| {
            let standing = logged_as(judged.get(&node)?.state)?;
            Some((standing, self.replica.read(|state| state.verdict(node))))
        };
        let (due, deadline) = {
            let mut announcements = self.verdicts.announcements();
            (announcements.due(now, ENTRIES_MAX, known), announcements.deadline())
        };
        if !due.is_empty() {
            let drafts = due.iter().filter_map(|due| Some(draft(due, judged.get(&due.node)?))).collect();
            let app = Arc::clone(self);
            self.tasks.spawn("announce", async move { app.order_verdicts(due, drafts).await });
        }
        deadline
    }

    async fn order_verdicts(&self, due: Vec<DueAnnouncement>, drafts: Vec<Draft>) {
        let ordered = self.orders.order_here(drafts).await;
        if let Err(error) = &ordered {
            tracing::debug!(?error, "cannot write verdicts to the log yet");
        }
        // Rejected entries are already in the log, or the node was removed.
        self.verdicts.ordered(&due, ordered.is_ok());
    }
}

fn draft(due: &DueAnnouncement, judged: &Liveness) -> Draft {
    let DueAnnouncement { node, standing, omitted } = *due;
    Draft::new("hub", "", Action::Verdict { node, state: standing, evidence: judged.evidence.clone(), omitted })
}

/// Returns the standing that the log contains for a verdict, or `None` if the verdict is not written to the log.
pub(super) const fn logged_as(standing: MemberLiveness) -> Option<NodeVerdict> {
    match standing {
        MemberLiveness::Online => Some(NodeVerdict::Online),
        MemberLiveness::Isolated => Some(NodeVerdict::Isolated),
        MemberLiveness::Unmanaged => Some(NodeVerdict::Unmanaged),
        MemberLiveness::Down => Some(NodeVerdict::Down),
        MemberLiveness::Unknown => None,
    }
}
