//! Reads one object through the HTTP API, compared with etcd's HTTP gateway and LXD's API.
//!
//! All three return JSON from memory: we return a network, etcd a value of the same size, LXD a profile. The client is
//! the same.

mod peers;

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::{
    API, Setup, block_on,
    cluster::Cluster,
    figure::{Figure, Report, micros, percentile},
    http::{HttpRequest, ServerAddress},
};

/// Path of the object.
const PATH: &str = "/v1/networks/default";
/// Number of connections. Each has one request at a time.
const CLIENTS: usize = 16;
/// Number of rounds. The servers take turns in each round, and all answers count.
const ROUNDS: usize = 5;
/// Time for each server in a round.
const ROUND_TIME: Duration = Duration::from_secs(1);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let cluster = Cluster::start(&setup.bin, 1)?;
    cluster.run(1, &["network", "create", "default", "--address", "10.77.0.1/24"])?;
    let namespace = cluster.member(1)?.layout.namespace();
    let authorization = format!("Authorization: Bearer {}\r\n", cluster.root_key(1)?);
    let ours = HttpRequest::get(ServerAddress::Tcp(API), PATH, &authorization);
    let answer = namespace.run(|| block_on(ours.ask()))?;
    let etcd = peers::Etcd::start(setup.peers()?, &namespace, &cluster.dir().join("etcd"), answer.len())?;
    let lxd = peers::Lxd::start(setup.peers()?, &namespace, &cluster.dir().join("lxd"))?;
    let sides = [ours, etcd.question(), lxd.question()];
    let [ours, etcd, lxd] = namespace.run(|| block_on(measure(&sides)))?;
    let figures = vec![
        Figure::shown("GET of one object, etcd", ours.rate, etcd.rate, "req/s"),
        Figure::tails("GET of one object, etcd, p99", ours.p99, etcd.p99, "us"),
        Figure::shown("GET of one object, LXD", ours.rate, lxd.rate, "req/s"),
        Figure::tails("GET of one object, LXD, p99", ours.p99, lxd.p99, "us"),
    ];
    Ok(Report { bench: "api", figures })
}

/// Speed of a server.
#[derive(Clone, Debug)]
struct Speed {
    /// Answers per second
    rate: f64,
    /// 99th percentile in microseconds
    p99: f64,
}

/// Measures all servers. The first round warms up and does not count.
async fn measure(sides: &[HttpRequest; 3]) -> Result<[Speed; 3]> {
    let mut times: [Vec<f64>; 3] = Default::default();
    for round in 0..=ROUNDS {
        for (side, times) in sides.iter().zip(&mut times) {
            let taken = ask_for_a_while(side).await?;
            if round > 0 {
                times.extend(taken);
            }
        }
    }
    Ok(times.map(|mut times| {
        let answers = f64::from(u32::try_from(times.len()).unwrap_or(u32::MAX));
        let rate = answers / (ROUND_TIME * u32::try_from(ROUNDS).unwrap_or(u32::MAX)).as_secs_f64();
        Speed { rate, p99: percentile(&mut times, 0.99) }
    }))
}

/// Sends requests from many clients for one round. Returns the microseconds of every answer.
async fn ask_for_a_while(question: &HttpRequest) -> Result<Vec<f64>> {
    let clients = (0..CLIENTS).map(|_| async {
        let mut asking = question.connect().await?;
        let (begun, mut times) = (Instant::now(), Vec::new());
        while begun.elapsed() < ROUND_TIME {
            let started = Instant::now();
            asking.ask().await?;
            times.push(micros(started.elapsed()));
        }
        Ok::<_, anyhow::Error>(times)
    });
    Ok(futures_util::future::try_join_all(clients).await?.concat())
}
