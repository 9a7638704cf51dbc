//! Tests of the daemon with real processes of pipelines. The cluster service and the framework are simulated.

mod mail;
mod pipelines;
mod world;
