//! Integration tests of the daemon with its real store and socket.

mod archive;
mod cluster;
mod containers;
mod damage;
mod first_start;
mod history;
mod log;
mod node;
mod objects;
mod publish;
mod replay;
mod secrets;
mod source;
mod watch;
mod writer_networks;
mod writers;
