//! Sizes of random tests: a few seeds in the gate, and many under `cargo xtask test --all`.

use std::ops::Range;

/// Limit of the first seed, because simulations multiply their seeds.
const SEEDS_MAX: u64 = 1 << 32;

/// The run that a random test is part of. [`tiers!`](crate::tiers) creates a test for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// The gate, which always uses the same few seeds.
    Gate,
    /// The long run, which `ACP_SEED` and `ACP_TIMES` configure.
    Slow,
}

impl Tier {
    /// Returns the number of cases: `few` in the gate, otherwise `many` multiplied by `ACP_TIMES`.
    pub fn cases(self, few: u32, many: u32) -> u32 {
        match self {
            Self::Gate => few,
            Self::Slow => many.saturating_mul(times()),
        }
    }

    /// Returns one seed for each of the [cases](Self::cases). The first is 1, or `ACP_SEED` in the long run.
    pub fn seeds(self, few: u32, many: u32) -> Range<u64> {
        let count = u64::from(self.cases(few, many));
        let first = seed().filter(|_seed| self == Self::Slow).map_or(1, |seed| seed % SEEDS_MAX);
        first..first + count
    }
}

/// Returns `ACP_SEED`, the seed of random tests.
///
/// # Panics
/// If it is not a number.
pub fn seed() -> Option<u64> {
    std::env::var("ACP_SEED").ok().map(|text| text.parse().expect("ACP_SEED is a number"))
}

/// Returns `ACP_TIMES`, the factor for the length of random tests. The default is 1.
///
/// # Panics
/// If it is not a number.
pub fn times() -> u32 {
    std::env::var("ACP_TIMES").map_or(1, |text| text.parse().expect("ACP_TIMES is a number"))
}

/// Creates the tests `gate::NAME` and `slow::NAME` for each function `NAME(Tier)`.
#[macro_export]
macro_rules! tiers {
    ($($test:ident),+ $(,)?) => {
        mod gate {
            $(
                #[test]
                fn $test() {
                    super::$test($crate::Tier::Gate);
                }
            )+
        }

        mod slow {
            $(
                #[test]
                #[ignore = "slow; run `cargo xtask test --all`"]
                fn $test() {
                    super::$test($crate::Tier::Slow);
                }
            )+
        }
    };
}
