//! Tests of the whole API with real HTTP, the real daemon library and client, and simulated services on two nodes. The
//! simulated agent authenticates keys, adds the principal to calls, and forwards bytes between sockets.

mod access;
mod bounds;
mod document;
mod harness;
mod history;
mod http;
mod idempotency;
mod parts;
mod peers;
mod resources;
mod schemathesis;
mod watches;
