//! The invariants detect deliberate errors. Otherwise the simulation would prove nothing.

use acp_dev_simulator::{Mistake, run};

/// Number of seeds within which an error must be detected.
const SEEDS: u64 = 300;

mod slow {
    use super::*;

    #[test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    fn invariants_detect_wrong_migrations() {
        for mistake in [Mistake::MovesBeforeItStands, Mistake::GoesOnByItself, Mistake::TakesAnyMemory] {
            let is_noticed = |broken: String| broken.contains(" runs on ") || broken.contains(" resumes from ");
            let noticed = (1..=SEEDS).find(|seed| run(*seed, mistake).is_err_and(is_noticed));
            println!("{mistake:?} is detected with seed {noticed:?}");
            assert!(noticed.is_some(), "{mistake:?}");
        }
    }
}
