//! Limits of the membership.

/// Members. Every node stores the directory, and it is always sent as a whole; it is designed for this number.
pub const MEMBERS_MAX: usize = 1_000;

/// Members plus removed nodes whose certificates may still be valid. Removals are never rejected, so joining is:
/// otherwise nodes that join and leave repeatedly could let the list of removed nodes grow without limit.
pub const NODES_MAX: usize = 4_000;

/// IDs of nodes that were removed longer ago; only the latest ones are kept. An older node can only come from a very
/// old backup, and none of its credentials is valid any more.
pub const RETIRED_MAX: usize = 10_000;

/// API keys. The directory contains all of them, and each node searches through them.
pub const KEYS_MAX: usize = 1_000;

/// API keys of one user.
pub const USER_KEYS_MAX: usize = 50;

/// API keys that remain for root of the nodes when users have taken all others.
pub const KEYS_RESERVED: usize = 100;

/// Time for which the old secret of a rotated key works: enough to distribute the new one.
pub const FORMER_KEY_MS: u64 = DAY_MS;

/// Tokens: one for each group of nodes that is being installed.
pub const TOKENS_MAX: usize = 256;

/// Nodes that can join with one token: the maximum number of members.
pub const TOKEN_USES_MAX: u32 = 1_000;

/// Maximum lifetime of a token: 30 days, the duration of a roll-out. Long-lived tokens would be a risk.
pub const TOKEN_LIFETIME_MAX_MS: u64 = 30 * DAY_MS;

/// Maximum lifetime of an API key with an expiry time: ten years, like the certificate authority.
pub const KEY_LIFETIME_MAX_MS: u64 = 10 * 365 * DAY_MS;

/// Time for which an expired API key is still listed, so that users can see why it no longer works.
pub const KEY_SHOWN_MS: u64 = DAY_MS;

/// Maximum lifetime of a node's certificate: one week. A removed node stays listed for this time, whatever the lifetime
/// of its own certificate was.
pub const CERTIFICATE_LIFETIME_MAX_MS: u64 = 7 * DAY_MS;

/// Maximum clock difference between the node that signs a certificate and the node that checks it.
pub const CLOCK_SLACK_MS: u64 = 60 * 60 * 1_000;

/// Pending join requests: more than an operator can review. New nodes need no credentials to create one.
pub const REQUESTS_MAX: usize = 64;

/// Maximum lifetime of a join request: one hour.
pub const REQUEST_WAIT_MAX_MS: u64 = 60 * 60 * 1_000;

/// Systems that a node brings when it joins: a full node of today, with a reserve. Pending requests contain their
/// names.
pub const SYSTEMS_MAX: usize = 1_000;

/// Roles: kinds of nodes that an operator distinguishes.
pub const ROLES_MAX: usize = 64;

/// Units of one role: several times the number of units on a node.
pub const ROLE_UNITS_MAX: usize = 32;

/// Voters: a majority of 5 survives the failure of any two. More voters would make every write slower.
pub const VOTERS_MAX: u32 = 5;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
