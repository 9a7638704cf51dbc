//! Timer for a time of CLOCK_BOOTTIME, which is also on time after the host was suspended. The timers of the async
//! runtime stop during that time, and are late.
//!
//! **Invariant**: a timer whose time has passed fires as soon as the process runs.

use std::{io, os::fd::OwnedFd};

use acp_base::BootInstant;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::{Interest, unix::AsyncFd};

/// Timer that continues while the host is suspended.
#[derive(Debug)]
pub struct Alarm(AsyncFd<OwnedFd>);

impl Alarm {
    /// Creates a timer that is not set.
    ///
    /// # Errors
    /// The system has no free file descriptor.
    pub fn new() -> io::Result<Self> {
        let fd = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
        Ok(Self(watch(fd)?))
    }

    /// Sets or disables the timer. A time in the past fires immediately.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn set(&self, at: Option<BootInstant>) -> io::Result<()> {
        // Zero would disable the timer.
        let nanos = at.map_or(0, |at| at.as_nanos().max(1));
        let seconds = i64::try_from(nanos / 1_000_000_000).unwrap_or(i64::MAX);
        let value = Timespec { tv_sec: seconds, tv_nsec: i64::try_from(nanos % 1_000_000_000).unwrap_or(0) };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &once)?;
        Ok(())
    }

    /// Waits until the timer fires. Cancel-safe.
    ///
    /// # Errors
    /// The async runtime is stopping.
    pub async fn rings(&self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            let mut count = [0; 8];
            match ready.try_io(|fd| Ok(rustix::io::read(fd.get_ref(), &mut count)?)) {
                Ok(read) => return read.map(drop),
                Err(_would_block) => {}
            }
        }
    }
}

#[expect(unsafe_code, reason = "registering has a contract about the descriptor's life, which owning it fulfils")]
fn watch(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is open, and has the same number and file description until it is dropped. The `AsyncFd`
    // owns it.
    unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }.map_err(|error| error.into_parts().1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use acp_io_daemon::boot_now;

    use super::*;

    #[tokio::test]
    async fn fires_at_its_deadline_and_immediately_for_a_past_one() {
        let alarm = Alarm::new().expect("the kernel has timers");
        let at = boot_now() + Duration::from_millis(30);
        alarm.set(Some(at)).expect("set");
        alarm.rings().await.expect("it rings");
        assert!(boot_now() >= at);
        alarm.set(Some(BootInstant::from_nanos(0))).expect("set");
        alarm.rings().await.expect("it rings");
        alarm.set(None).expect("set");
        let silence = tokio::time::timeout(Duration::from_millis(30), alarm.rings()).await;
        assert!(silence.is_err(), "it is not set");
    }
}
