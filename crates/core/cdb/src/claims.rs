//! Index of exclusive claims (such as addresses and volumes) and of references between declared objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use acp_base::{Name, Uid};
use acp_wire_model::{Kind, resource::Claim};

use crate::{Record, Spec};

/// An index over the specs of all declared objects.
///
/// **Invariant**: it equals the result of [`Claims::insert`] for all objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    holders: BTreeMap<Claim, Uid>,
    users: BTreeMap<(Kind, Name), BTreeSet<Uid>>,
    /// Addresses of the systems in the recycle bin. They are free, but assigned last.
    spare: BTreeSet<(Claim, Uid)>,
}

impl Claims {
    /// Adds the claims and references of an object.
    pub(crate) fn insert(&mut self, record: &Record) {
        let uid = record.uid;
        self.holders.extend(claims_of(record).into_iter().map(|claim| (claim, uid)));
        self.spare.extend(spare_of(record));
        for target in references_of(record) {
            self.users.entry(target).or_default().insert(uid);
        }
    }

    /// Removes the claims and references of an object.
    pub(crate) fn remove(&mut self, record: &Record) {
        let uid = record.uid;
        for spare in spare_of(record) {
            self.spare.remove(&spare);
        }
        for claim in claims_of(record) {
            self.holders.remove(&claim);
        }
        for target in references_of(record) {
            if let Some(users) = self.users.get_mut(&target) {
                users.remove(&uid);
                if users.is_empty() {
                    self.users.remove(&target);
                }
            }
        }
    }

    /// Returns the object that holds a claim.
    pub(crate) fn holder(&self, claim: &Claim) -> Option<Uid> {
        self.holders.get(claim).copied()
    }

    /// Returns the addresses in use in a network with their holders, in ascending order.
    pub(crate) fn addresses(&self, network: &Name) -> impl Iterator<Item = (IpAddr, Uid)> + '_ {
        let at = |address: IpAddr| Claim::Address(network.clone(), address);
        let range = at(Ipv4Addr::UNSPECIFIED.into())..=at(Ipv6Addr::from(u128::MAX).into());
        self.holders.range(range).filter_map(|(claim, uid)| match claim {
            Claim::Address(_, address) => Some((*address, *uid)),
            _ => None,
        })
    }

    /// Whether a system in the recycle bin had this address.
    pub(crate) fn is_spare(&self, claim: &Claim) -> bool {
        self.spare.range((claim.clone(), Uid::from_u128(0))..).next().is_some_and(|(first, _uid)| first == claim)
    }

    /// Returns the objects that refer to this object, except itself.
    pub(crate) fn users(&self, kind: Kind, name: &Name) -> impl Iterator<Item = Uid> + '_ {
        self.users.get(&(kind, name.clone())).into_iter().flatten().copied()
    }
}

fn spare_of(record: &Record) -> impl Iterator<Item = (Claim, Uid)> {
    let claims = record.is_deleted().then(|| record.spec.claims(&record.name)).into_iter().flatten();
    claims.filter(|claim| matches!(claim, Claim::Mac(_) | Claim::Address(..))).map(|claim| (claim, record.uid))
}

/// Returns the claims of the spec and of the runtime state. A system in the recycle bin only keeps its own volumes.
pub(crate) fn claims_of(record: &Record) -> Vec<Claim> {
    let mut claims = record.spec.claims(&record.name);
    if let Spec::System(spec) = &record.spec {
        if record.is_deleted() {
            let own = spec.disks.0.values().filter(|disk| disk.is_own()).flat_map(|disk| disk.places());
            claims = own.map(|(pool, volume)| Claim::Volume(pool.clone(), volume.clone())).collect();
        } else {
            claims.push(Claim::Identity(spec.identity(record.uid)));
        }
        claims.extend(
            record.runtime.stale_volumes(spec).map(|(pool, volume)| Claim::Volume(pool.clone(), volume.clone())),
        );
    }
    claims
}

/// Returns the other objects that the spec and the runtime state refer to.
fn references_of(record: &Record) -> BTreeSet<(Kind, Name)> {
    let mut references = record.spec.references_of_others(&record.name);
    record.runtime.clone().names(&mut |kind, name| {
        references.insert((kind, name.clone()));
    });
    references
}
