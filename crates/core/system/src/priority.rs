//! Divides the processors of a busy node among its systems, and selects the systems that give up their memory.

use std::cmp::Reverse;

use acp_base::ByteSize;
use acp_wire_model::system::{Priority, SystemSpec};

/// Part of each processor that systems can reserve, in percent. The rest is for the other systems.
const RESERVABLE_PERCENT: u64 = 90;

/// Returns the processor time that can still be reserved on a node, in percent of one processor.
pub fn reservable_cpu(cpus: u32, reserved: u64) -> u64 {
    (u64::from(cpus) * RESERVABLE_PERCENT).saturating_sub(reserved)
}

/// Returns the cgroup weight of each running system. Daemons have 100.
///
/// One percent of reserved processor time adds 1 to the weight. The sum of all weights stays within 100 for each
/// processor, so a system gets at least its reservation. The kernel's smallest weight is 1, so this needs one
/// unreserved percent for each other system.
pub fn cpu_weights(cpus: u32, running: &[&SystemSpec]) -> Vec<u32> {
    let base = |spec: &SystemSpec| match spec.priority() {
        Priority::Low => 2,
        Priority::Normal => 10,
        Priority::High => 40,
    };
    let reserved: u64 = running.iter().map(|spec| u64::from(spec.cpu_reserve())).sum();
    let wanted: u64 = running.iter().map(|spec| base(spec)).sum();
    let left = if reserved == 0 { wanted } else { (u64::from(cpus) * 100).saturating_sub(reserved).min(wanted) };
    let share = |spec: &SystemSpec| u32::try_from(base(spec) * left / wanted).unwrap_or(u32::MAX);
    running.iter().map(|spec| (spec.cpu_reserve() + share(spec)).max(1)).collect()
}

/// Returns whether systems of low priority may be shut down for this system. Nothing is shut down to free huge pages.
pub fn may_preempt(spec: &SystemSpec) -> bool {
    spec.priority() != Priority::Low && !spec.vm.hugepages
}

/// Selects systems of low priority that together free the missing memory. Each candidate comes with the memory that it
/// would free. Systems with a low start order are spared first, then large ones. Returns `None` if all are not enough.
pub fn to_preempt<'a, K>(
    missing: ByteSize,
    running: impl IntoIterator<Item = (K, &'a SystemSpec, ByteSize)>,
) -> Option<Vec<K>> {
    let mut low: Vec<_> = running.into_iter().filter(|(_key, spec, _frees)| spec.priority() == Priority::Low).collect();
    let mut surplus = low.iter().map(|(_key, _spec, frees)| frees.0).sum::<u64>().checked_sub(missing.0)?;
    low.sort_by_key(|(_key, spec, frees)| (spec.start_order(), Reverse(*frees)));
    low.retain(|(_key, _spec, frees)| {
        let is_needed = frees.0 > surplus;
        surplus -= if is_needed { 0 } else { frees.0 };
        is_needed
    });
    Some(low.into_iter().map(|(key, _spec, _frees)| key).collect())
}

#[cfg(test)]
mod tests {
    use acp_wire_model::resource::BoundedU32;

    use super::*;

    fn spec(priority: Priority, reserve: u32) -> SystemSpec {
        let (priority, cpu_reserve_percent) = (Some(priority), BoundedU32::new(reserve));
        SystemSpec { priority, cpu_reserve_percent, ..SystemSpec::on("n1".parse().expect("a name")) }
    }

    #[test]
    fn a_reservation_holds_among_many_busy_systems() {
        let [low, normal, high] = [Priority::Low, Priority::Normal, Priority::High].map(|priority| spec(priority, 0));
        assert_eq!(cpu_weights(1, &[&low, &normal, &high, &high, &high]), [2, 10, 40, 40, 40]);
        let db = spec(Priority::Normal, 300);
        for others in 0..=100 {
            let weights = cpu_weights(4, &[vec![&db], vec![&high; others]].concat());
            assert!(400 * weights[0] / weights.iter().sum::<u32>() >= 300, "{weights:?}");
        }
    }

    #[test]
    fn only_as_many_low_systems_as_necessary_are_preempted() {
        let (low, normal) = (spec(Priority::Low, 0), spec(Priority::Normal, 0));
        let early = SystemSpec { start_order: BoundedU32::new(1), ..low.clone() };
        let all = [("web", &normal, 8), ("early", &early, 1), ("small", &low, 1), ("large", &low, 4)];
        let victims =
            |gib| to_preempt(ByteSize::gib(gib), all.map(|(name, spec, gib)| (name, spec, ByteSize::gib(gib))));
        assert_eq!([0, 1, 2].map(victims), [Some(vec![]), Some(vec!["small"]), Some(vec!["large"])]);
        assert_eq!([6, 7].map(victims), [Some(vec!["early", "large", "small"]), None]);
    }
}
