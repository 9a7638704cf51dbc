//! End-to-end tests with real daemons, a real QEMU and a real guest, in one module for each feature.
//!
//! A case is a function whose parameter selects its fixture: a node (`&World`), three nodes (`&Cluster`), five nodes
//! (`&Five`, `&RoutedLab`), or only programs (`&Programs`, `&Release`). A case without a parameter gets nothing.
//!
//! **Invariant**: every case has its own fixture, so cases run in any order and at the same time.

/// Declares the cases of a file, each as `test_name: function;` or `test_name: function, needs DEBIAN_PACKAGES;`.
///
/// - `gate`: short cases that `cargo xtask test` runs. They must pass on a busy machine.
/// - `slow`: cases that only `cargo xtask test --all` runs.
/// - `alone`: slow cases that need an idle machine, for example because they check a time limit.
macro_rules! cases {
    ($($tier:ident { $($cases:tt)* })+) => {
        $(cases!(@$tier $($cases)*);)+
    };
    (@gate $($cases:tt)*) => {
        cases!(@tests #[ignore = "needs root and QEMU; run `cargo xtask test`"] $($cases)*);
    };
    (@slow $($cases:tt)*) => {
        cases!(@module slow $($cases)*);
    };
    (@alone $($cases:tt)*) => {
        cases!(@module alone $($cases)*);
    };
    (@module $tier:ident $($cases:tt)*) => {
        mod $tier {
            use super::*;
            cases!(@tests #[ignore = "slow; run `cargo xtask test --all`"] $($cases)*);
        }
    };
    (@tests #[$ignore:meta] $($name:ident: $case:expr $(, needs $packages:expr)?;)+) => {$(
        #[test]
        #[$ignore]
        fn $name() -> ::anyhow::Result<()> {
            $crate::fixtures::run(concat!(module_path!(), "::", stringify!($name)), &[$(&$packages[..])?], $case)
        }
    )+};
}

mod api;
mod backups;
mod cli;
mod console;
mod containers;
mod crashes;
mod failover;
mod fixtures;
mod health;
mod images;
mod import;
mod links;
mod machines;
mod maintenance;
mod membership;
mod migration;
mod names;
mod networks;
mod passthrough;
mod pipelines;
mod placement;
mod pools;
mod procedures;
mod quick_start;
mod quorum;
mod releases;
mod replicas;
mod security;
mod snapshots;
mod soak;
mod status;
mod systems;
mod tools;
mod upgrades;
mod users;
mod volumes;
mod web;
