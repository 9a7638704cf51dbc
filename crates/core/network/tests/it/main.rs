//! Tests of plans for links and of firewall rules.

mod fuzz;
mod host_links;
mod nft;
mod plan;
