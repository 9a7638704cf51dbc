//! Tests of plans for links and of firewall rules.

mod foreign;
mod fuzz;
mod nft;
mod plan;
