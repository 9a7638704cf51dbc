//! Tests with nodes that use real connections on the loopback interface.

mod bulk;
mod conversations;
mod door;
mod world;
