//! Tests of plans for links and of firewall rules.

mod fuzz;
mod host_links;
mod host_routing;
mod nft;
mod plan;
