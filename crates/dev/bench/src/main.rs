//! `acp-dev-bench NAME` runs one benchmark, and prints its figures as JSON. `cargo xtask bench` calls it, and judges them.

use std::{io::Write as _, path::PathBuf, process::ExitCode};

use acp_dev_bench::{
    Peers, Report, Setup, alarm, api, bare_tls, catch_up, detect, failover_guest, failover_leader, history, join,
    lease_load, local_call, memory, messages, moves, propagate, reads, recover, remote_call, scale, spec_write,
    system_start, tunnel, watch,
};
use anyhow::Result;
use clap::{Parser, ValueEnum};

/// Measures a promised figure, and compares it with another program where there is one.
#[derive(Parser, Debug)]
struct Arguments {
    /// Name of the benchmark
    name: Bench,
    /// Directory with the optimised programs of ACP
    #[arg(long)]
    bin_dir: PathBuf,
    /// The demo image
    #[arg(long)]
    image: PathBuf,
    /// Directory with the unpacked packages of the programs to compare with
    #[arg(long)]
    peers: Option<PathBuf>,
}

// xtask reads the names of the benchmarks from these lines, up to the first hidden variant.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Bench {
    /// Calls to a daemon on the same node, compared with a plain exchange of the same bytes
    LocalCall,
    /// Start of a system, compared with starting QEMU by hand
    SystemStart,
    /// Memory of the daemons of an idle node, and of a vmm
    Memory,
    /// Recovery of each daemon after it was killed
    Recover,
    /// Listing 10,000 objects, and the delay from publishing to the watch event
    Watch,
    /// Calls through both agents, compared with plain TLS and nginx
    RemoteCall,
    /// A bulk transfer through both agents, compared with plain TLS
    Tunnel,
    /// Reads of one object through the HTTP API, compared with etcd and LXD
    Api,
    /// Time for a node to join a cluster
    Join,
    /// Writes of specs with three voters, compared with etcd
    SpecWrite,
    /// Time from the death of the leader to the next write, compared with etcd
    FailoverLeader,
    /// Time from cutting off a node until its guest runs on another one
    FailoverGuest,
    /// Pause of a guest during a live migration
    Move,
    /// Linearizable reads, compared with etcd
    LinearRead,
    /// Local reads, compared with etcd's serializable reads
    LocalRead,
    /// Catch-up of a node that missed 100,000 entries
    CatchUp,
    /// Load of the leader with the sessions of 1,000 nodes
    LeaseLoad,
    /// Cost per node in domains of 100, 300 and 1,000 nodes
    Scale,
    /// Detection of silent and dead nodes, compared with serf
    Detect,
    /// Delay from publishing on one node to the event on another one, compared with etcd
    Propagate,
    /// Time from losing a node until a webhook receives the alarm
    Alarm,
    /// Charts and scrapes of 1,300 systems, and the monitor's memory
    History,
    /// Throughput of external messages to the disk and to their receiver
    Messages,
    /// Server for plain TLS, started by `remote-call` and `tunnel`
    #[value(hide = true)]
    TlsServer,
    /// Server for the plain exchange, started by `local-call`
    #[value(hide = true)]
    RawServer,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(Some(report)) => {
            drop(writeln!(std::io::stdout(), "{}", report.to_json()));
            ExitCode::SUCCESS
        }
        Ok(None) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<Option<Report>> {
    let setup = Setup {
        bin: arguments.bin_dir.clone(),
        image: arguments.image.clone(),
        peers: arguments.peers.as_deref().map(Peers::new).transpose()?,
    };
    match arguments.name {
        Bench::LocalCall => local_call::run(&setup).map(Some),
        Bench::SystemStart => system_start::run(&setup).map(Some),
        Bench::Memory => memory::run(&setup).map(Some),
        Bench::Recover => recover::run(&setup).map(Some),
        Bench::Watch => watch::run(&setup).map(Some),
        Bench::RemoteCall => remote_call::run(&setup).map(Some),
        Bench::Tunnel => tunnel::run(&setup).map(Some),
        Bench::Api => api::run(&setup).map(Some),
        Bench::Join => join::run(&setup).map(Some),
        Bench::SpecWrite => spec_write::run(&setup).map(Some),
        Bench::FailoverLeader => failover_leader::run(&setup).map(Some),
        Bench::FailoverGuest => failover_guest::run(&setup).map(Some),
        Bench::Move => moves::run(&setup).map(Some),
        Bench::LinearRead => reads::run_linear(&setup).map(Some),
        Bench::LocalRead => reads::run_local(&setup).map(Some),
        Bench::CatchUp => catch_up::run(&setup).map(Some),
        Bench::LeaseLoad => lease_load::run().map(Some),
        Bench::Scale => scale::run().map(Some),
        Bench::Propagate => propagate::run(&setup).map(Some),
        Bench::Alarm => alarm::run(&setup).map(Some),
        Bench::History => history::run(&setup).map(Some),
        Bench::Messages => messages::run(&setup).map(Some),
        Bench::Detect => detect::run(&setup).map(Some),
        Bench::TlsServer => bare_tls::serve().map(|()| None),
        Bench::RawServer => local_call::serve_raw().map(|()| None),
    }
}
