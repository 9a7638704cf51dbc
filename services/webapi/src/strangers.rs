//! Places for connections that have not authenticated.
//!
//! **Invariant**: a full table never refuses a newcomer. The address with the most connections loses its oldest.

use std::{
    collections::{BTreeMap, VecDeque},
    net::{IpAddr, Ipv6Addr},
};

use acp_base::Mutex;
use tokio_util::sync::CancellationToken;

use crate::limits::{CONNECTIONS_PER_ADDRESS_MAX, STRANGERS_MAX};

/// The connections by address, the oldest first. Each has a token that is cancelled when it ends, or has to.
#[derive(Debug, Default)]
pub(crate) struct Strangers(Mutex<BTreeMap<IpAddr, VecDeque<CancellationToken>>>);

impl Strangers {
    /// Returns a future that does the work of a connection while it has a place; `None` if its address has too many.
    pub(crate) fn admit<F: Future>(
        &self,
        from: IpAddr,
        work: F,
    ) -> Option<impl Future<Output = Option<F::Output>> + use<F>> {
        let (mut all, place) = (self.0.lock(), CancellationToken::new());
        all.retain(|_address, places| {
            places.retain(|place| !place.is_cancelled());
            !places.is_empty()
        });
        if all.get(&from).is_some_and(|places| places.len() >= CONNECTIONS_PER_ADDRESS_MAX) {
            return None;
        }
        if all.values().map(VecDeque::len).sum::<usize>() >= STRANGERS_MAX {
            let mut counts = BTreeMap::<IpAddr, usize>::new();
            all.iter().for_each(|(address, places)| *counts.entry(host(*address)).or_default() += places.len());
            let most = all.iter_mut().max_by_key(|(address, places)| (counts[&host(**address)], places.len()));
            most.and_then(|(_address, places)| places.pop_front()).iter().for_each(CancellationToken::cancel);
        }
        all.entry(from).or_default().push_back(place.clone());
        let ends = place.clone().drop_guard();
        Some(async move {
            let _ends = ends;
            place.run_until_cancelled(work).await
        })
    }
}

/// One host can use all addresses of an IPv6 subnet.
fn host(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_flood_only_ends_its_own_connections() {
        let (strangers, address) = (Strangers::default(), |number: u8| IpAddr::from([192, 0, 2, number]));
        let admit = |number| strangers.admit(address(number), std::future::ready(()));
        let before = admit(100).expect("a place");
        let flood: Vec<_> = (0..20).flat_map(|number| (0..200).filter_map(move |_attempt| admit(number))).collect();
        let after = admit(101).expect("a place");
        assert_eq!([before, after].map(|work| work.now_or_never()), [Some(Some(())); 2]);
        assert_eq!(flood.into_iter().filter_map(|work| work.now_or_never()?).count(), STRANGERS_MAX - 2);
    }
}
