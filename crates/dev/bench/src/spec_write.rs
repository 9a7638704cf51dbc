//! Measures writes of specs through the public API with three voters, compared with three members of etcd in the same
//! namespaces and on the same disk.

use std::time::Duration;

use anyhow::Result;

use crate::{
    Setup,
    cluster::Cluster,
    etcd::{Client, Etcd, MEMBERS, within},
    figure::{Figure, Report},
    load::{self, LoadResult},
    registers::{Caller, Registers},
};

/// Numbers of concurrent writers.
const WRITERS: [usize; 3] = [1, 64, 500];
/// Number of objects that the writers share.
const OBJECTS: usize = 64;
/// Number of rounds and the writing time of each side per round. Rounds are short, so that slow phases of the disk
/// affect both sides. An additional first round does not count.
const ROUNDS: usize = 10;
const ROUND_TIME: Duration = Duration::from_secs(1);
/// Promised ratio: at least as fast as etcd.
const RATIO: f64 = 1.0;
/// The written value.
const VALUE: &[u8; 64] = &[b'x'; 64];

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let cluster = Cluster::start(&setup.bin, 3)?;
    let etcd = Etcd::start(setup.peers()?, &cluster)?;
    let figures = within(&cluster, async || {
        let registers = Registers::declare(&cluster, OBJECTS).await?;
        let mut figures = Vec::new();
        for writers in WRITERS {
            let (ours, theirs) = measure(&cluster, &etcd, &registers, writers).await?;
            let name = |what: &str| format!("{writers} writers, {what}");
            let (rate, etcds) = (ours.rate(), theirs.rate());
            figures.push(Figure::ratio_at_least(&name("etcd"), rate, etcds, RATIO, "writes/s"));
            figures.push(Figure::shown(&name("etcd, p50"), ours.within(0.5), theirs.within(0.5), "us"));
            figures.push(Figure::tails(&name("etcd, p99"), ours.within(0.99), theirs.within(0.99), "us"));
        }
        Ok(figures)
    })?;
    Ok(Report { bench: "spec-write", figures })
}

async fn measure(
    cluster: &Cluster,
    etcd: &Etcd<'_>,
    registers: &Registers,
    writers: usize,
) -> Result<(LoadResult, LoadResult)> {
    let mut ours: Vec<Caller> =
        (0..writers).map(|number| registers.caller(cluster, number, MEMBERS)).collect::<Result<_>>()?;
    let mut theirs = Vec::new();
    for number in 0..writers {
        let key = format!("register-{}", number % OBJECTS);
        theirs.push((Client::connect(etcd.address(number % MEMBERS + 1)?).await?, key));
    }
    let value = String::from_utf8_lossy(VALUE).into_owned();
    let (mut our_sum, mut their_sum) = (LoadResult::default(), LoadResult::default());
    for round in 0..=ROUNDS {
        let done = load::run(&mut ours, ROUND_TIME, async |caller| caller.write(&value).await.map(drop)).await?;
        let peers = load::run(&mut theirs, ROUND_TIME, async |(client, key)| client.put(key.as_bytes(), VALUE).await);
        let peers = peers.await?;
        if round > 0 {
            our_sum.add(done);
            their_sum.add(peers);
        }
    }
    Ok((our_sum, their_sum))
}
