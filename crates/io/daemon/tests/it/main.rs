//! Tests of the daemon library over real sockets.

mod calls;
mod hostile;
mod publishing;
