//! Tests of single parts of the API. As unit tests, they would make the compiler build the whole crate a second time.

mod access;
mod body;
mod config;
mod connections;
mod host;
mod idempotency;
mod json;
mod messages;
mod picture;
mod scrape;
mod stream;
mod time;
