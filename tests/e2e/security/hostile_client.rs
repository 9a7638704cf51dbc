//! S10: a malicious client in the group `acp` uses as many resources of each daemon's socket as possible. Other clients
//! are not affected.

mod attacks;
mod figures;
mod user;
mod visitors;

use std::{path::PathBuf, thread, time::Duration};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, anyhow, ensure};

use self::{figures::Figures, visitors::Visitors};
use crate::fixtures::world::World;

cases! {
    alone {
        a_hostile_client_does_not_affect_others: nobody_else_is_hurt;
    }
}

/// Daemons that every member of the group can reach.
const NOUNS: [&str; 5] = ["framework", "cluster", "storage", "network", "hypervisor"];
/// User that keeps connections open.
const SITTER: u32 = 61_901;
/// User that makes all other attacks.
const ATTACKER: u32 = 61_902;
/// User that only queries the health of the daemons.
const VISITOR: u32 = 61_903;
/// Maximum duration of 99 % of the calls by others, while debug builds share two processors with the attackers. A
/// blocked daemon answers after seconds or not at all.
const OTHERS_P99_MAX: Duration = Duration::from_millis(250);
/// Maximum growth of a daemon in bytes: 16 MiB for messages of the attacking user, the same amount while a message is
/// read, and the memory of the connections.
const GROWTH_MAX: u64 = 48 << 20;
/// Maximum growth after the attacks, in bytes: memory that the allocator keeps.
const REST_MAX: u64 = 24 << 20;
/// Time limit until the daemons have noticed that the attackers are gone.
const SETTLE_LIMIT: Duration = Duration::from_secs(15);
/// Number of systems that are created and deleted, for the watches whose clients never read.
const CHANGES: usize = 5;

fn nobody_else_is_hurt(world: &World) -> Result<()> {
    user::raise_descriptor_limit()?;
    let sockets: Vec<PathBuf> = NOUNS.iter().map(|noun| world.node.socket(noun)).collect();
    let before = Figures::take(world, &NOUNS)?;
    before.forget_peaks()?;
    let (attacked, visits) = thread::scope(|scope| {
        let visitors = Visitors::start(scope, &sockets, &[0, VISITOR]);
        let attacked = attack(world, &sockets);
        (attacked, visitors.finish())
    });
    let peak = Figures::take(world, &NOUNS)?;
    let settled = wait_for("the daemons' usage to return to normal", SETTLE_LIMIT, || {
        let now = Figures::take(world, &NOUNS).map_err(|error| format!("{error:#}"))?;
        now.check_rest(&before, REST_MAX).map_err(|error| format!("{error:#}"))
    });
    // A run is long, so all results are reported together.
    let visited = visits.and_then(|visits| visits.iter().try_for_each(|visit| visit.check(OTHERS_P99_MAX)));
    let checks =
        [attacked, visited, peak.check_same_processes(&before), peak.check_peaks(&before, GROWTH_MAX), settled];
    let wrong: Vec<String> = checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(wrong.is_empty(), "{}", wrong.join("\n    "));
    Ok(())
}

/// Makes all attacks while objects are created and deleted.
fn attack(world: &World, sockets: &[PathBuf]) -> Result<()> {
    thread::scope(|scope| {
        let slow = scope.spawn(|| user::run_as(ATTACKER, || attacks::begun_and_never_finished(&sockets[0])));
        let sitting = user::run_as(SITTER, || attacks::sit(sockets))?;
        let deaf = user::run_as(ATTACKER, || attacks::watch_and_never_read(&world.node.socket("cluster")))?;
        let attackers = scope.spawn(|| {
            user::run_as(ATTACKER, || {
                sockets.iter().try_for_each(|socket| {
                    attacks::half_messages(socket).with_context(|| format!("half messages at {}", socket.display()))?;
                    attacks::one_gigabyte(socket).with_context(|| format!("1 GB at {}", socket.display()))?;
                    attacks::calls_ahead(socket).with_context(|| format!("calls ahead at {}", socket.display()))?;
                    attacks::garbage(socket).with_context(|| format!("garbage at {}", socket.display()))?;
                    attacks::descriptors(socket).with_context(|| format!("descriptors at {}", socket.display()))?;
                    attacks::come_and_go(socket).with_context(|| format!("a storm at {}", socket.display()))
                })
            })
        });
        let changed = (0..CHANGES).try_for_each(|number| come_and_go(world, number));
        for thread in [attackers, slow] {
            thread.join().map_err(|_panic| anyhow!("an attacker panicked"))??;
        }
        drop(deaf);
        attacks::still_sits(sitting)?;
        changed
    })
}

/// Creates and deletes a system.
fn come_and_go(world: &World, number: usize) -> Result<()> {
    let name = format!("s10-{number}");
    world.create(&name)?;
    world.delete(&name)
}
