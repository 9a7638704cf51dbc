//! Applies the limits for the traffic of guests with `ip` and `tc`.

use std::time::Duration;

use acp_base::sentence;
use acp_core_network::{DesiredState, ObservedState, rates};
use acp_io_command::Command;

use crate::faults::Faults;

/// Time limit for one program. It needs milliseconds, but may wait for the kernel's lock of all links.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Sets and removes limits. A failure is a fault of the tap's network.
pub(crate) async fn apply(desired: &DesiredState, observed: &ObservedState, faults: &mut Faults) {
    for (link, commands) in rates::changes(desired, observed) {
        for (program, lines) in commands {
            let Err(error) =
                Command::new(program).args(["-batch", "-"]).stdin(lines).time_limit(TIME_MAX).run_ok().await
            else {
                continue;
            };
            let tap = desired.taps.get(&link);
            let interface = tap.map_or(link, |tap| format!("interface {} of system {}", tap.nic, tap.system_name));
            faults.failed(
                tap.map(|tap| tap.network),
                format!("cannot set the rate of {interface}: {}", sentence(&error)),
            );
            break;
        }
    }
}
