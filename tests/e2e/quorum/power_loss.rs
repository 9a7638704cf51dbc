//! S7: all nodes lose power and start again.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{partitions::wait_writes, registers::Registers};
use crate::fixtures::five::{Five, LIMIT, NODES};

cases! {
    alone {
        a_cluster_keeps_all_acknowledged_data_over_a_restart: power;
    }
}

/// Time limit from the moment when all daemons are ready until writes work through every node. Five nodes share two
/// processors.
const ONE_CLUSTER_LIMIT: Duration = Duration::from_secs(10);

fn power(five: &Five) -> Result<()> {
    let registers = Registers::declare(five)?;
    registers.beside(|registers| {
        registers.wait_acknowledged(LIMIT)?;
        {
            let lab = five.lab();
            lab.each(|member| lab.kill(member.name, None))?;
            lab.each(|member| lab.start(member.name))?;
        }
        let started = Instant::now();
        for node in NODES {
            wait_writes(five, node, ONE_CLUSTER_LIMIT)?;
        }
        ensure!(started.elapsed() <= ONE_CLUSTER_LIMIT, "one cluster again after {:?}", started.elapsed());
        registers.wait_acknowledged(LIMIT).map(drop)
    })?;
    registers.judge()?;
    registers.delete()
}
