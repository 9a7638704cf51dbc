//! The Varlink interfaces, as other programs use them.

mod bad_input;
mod reference_client;
