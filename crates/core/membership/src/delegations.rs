//! Delegations of jobs.
//!
//! **Invariant**: no object is in two delegations that have not expired.

use acp_wire_api::delegation::Delegation;

use crate::{Outcome, Rejection, State};

/// Maximum number of delegations, and of the objects in all of them. Every node stores them in its directory.
const DELEGATIONS_MAX: usize = 1_000;
const OBJECTS_MAX: usize = 4_000;

impl State {
    /// Returns the delegations, oldest job first.
    pub fn delegations(&self) -> Vec<Delegation> {
        self.delegations.values().cloned().collect()
    }

    pub(crate) fn delegate(&mut self, new: Delegation, now_ms: u64) -> Result<Outcome, Rejection> {
        if self.founded.is_some() && !self.members.contains_key(&new.node) {
            return Err(Rejection::NoMemberOfId { uid: new.node });
        }
        if self.delegations.get(&new.job).is_some_and(|old| old.node != new.node) {
            return Err(Rejection::UidTaken { uid: new.job });
        }
        let others = || self.delegations.values().filter(|other| other.job != new.job);
        let objects: usize = others().map(|other| other.objects.len()).sum();
        if others().count() >= DELEGATIONS_MAX || objects + new.objects.len() > OBJECTS_MAX {
            return Err(Rejection::DelegationsFull);
        }
        let overlaps = |other: &&Delegation| other.objects.iter().any(|object| new.objects.contains(object));
        if let Some(other) = others().filter(|other| now_ms < other.expires_ms).find(overlaps) {
            return Err(Rejection::ObjectBusy { job: other.job, procedure: other.procedure.clone() });
        }
        self.delegations.insert(new.job, new);
        self.directory_changed();
        Ok(Outcome::Changed)
    }

    pub(crate) fn end_delegations(&mut self, ends: impl Fn(&Delegation) -> bool) -> Outcome {
        let before = self.delegations.len();
        self.delegations.retain(|_job, delegation| !ends(delegation));
        if self.delegations.len() == before {
            return Outcome::Unchanged;
        }
        self.directory_changed();
        Outcome::Changed
    }
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_wire_api::principal::PrincipalKind;

    use super::*;
    use crate::Command;

    fn delegate(job: u128, node: u128, object: u128) -> Command {
        let delegation = Delegation {
            job: Uid::from_u128(job),
            procedure: "system-update".to_owned(),
            node: Uid::from_u128(node),
            principal_kind: PrincipalKind::Root,
            principal: None,
            generation: 0,
            objects: vec![Uid::from_u128(object)],
            expires_ms: 100,
        };
        Command::Delegate { delegation }
    }

    #[test]
    fn an_object_has_one_procedure_until_that_ends_or_expires() {
        let mut state = State::default();
        assert!(state.apply(delegate(1, 9, 5), 0).is_ok());
        assert!(state.apply(delegate(1, 9, 5), 0).is_ok(), "a job can get another caller");
        assert!(matches!(state.apply(delegate(1, 8, 5), 0), Err(Rejection::UidTaken { .. })));
        assert!(matches!(state.apply(delegate(2, 9, 5), 99), Err(Rejection::ObjectBusy { .. })));
        assert!(state.clone().apply(delegate(2, 9, 5), 100).is_ok());
        assert_eq!(state.apply(Command::EndDelegation { job: Uid::from_u128(1) }, 0), Ok(Outcome::Changed));
        assert!(state.apply(delegate(2, 9, 5), 0).is_ok());
        assert_eq!(state.apply(Command::Prune, 100), Ok(Outcome::Changed));
        assert_eq!(state.delegations(), []);
    }
}
