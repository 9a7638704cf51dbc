//! Pauses between attempts.

use std::{fmt::Display, time::Duration};

use acp_base::{Failure, Retry};
use tokio::time::{Instant, sleep};

/// Time after which [`until`] logs why it still waits. Most conditions are fulfilled earlier.
const QUIET: Duration = Duration::from_secs(1);

/// Time after which [`persistently`] logs the same reason again.
const ROUND: Duration = Duration::from_secs(3600);

/// Pause between attempts, which doubles up to a maximum.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a back-off with this first and this maximum pause.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, next: first, max }
    }

    /// Waits before the next attempt.
    pub async fn wait(&mut self) {
        sleep(self.next).await;
        self.next = (self.next * 2).min(self.max);
    }

    /// Waits before the next attempt. Returns `false` immediately if the pause would not end before the deadline.
    pub async fn until(&mut self, deadline: Instant) -> bool {
        let is_in_time = Instant::now() + self.next < deadline;
        if is_in_time {
            self.wait().await;
        }
        is_in_time
    }

    /// Starts again with the first pause, after an attempt has succeeded.
    pub const fn reset(&mut self) {
        self.next = self.first;
    }
}

/// Repeats a check until it succeeds, with this pause in between. If that takes long, logs each reason once. `what` names
/// the result that is waited for.
///
/// # Errors
/// The last failure of the check, if it does not succeed before the deadline.
pub async fn until<T, E: Display, F: Future<Output = Result<T, E>>>(
    deadline: Instant,
    pause: Duration,
    what: &'static str,
    mut check: impl FnMut() -> F,
) -> Result<T, E> {
    let (mut backoff, mut last, begun) = (Backoff::new(pause, pause), String::new(), Instant::now());
    loop {
        let failure = match check().await {
            Ok(found) => return Ok(found),
            Err(failure) => failure,
        };
        let reason = failure.to_string();
        if reason != last && begun.elapsed() >= QUIET {
            tracing::info!(what, reason, "still waiting");
            last = reason;
        }
        if !backoff.until(deadline).await {
            return Err(failure);
        }
    }
}

/// Repeats a check until it succeeds, however long that takes. Otherwise like [`until`].
pub async fn persistently<T, E: Display, F: Future<Output = Result<T, E>>>(
    pause: Duration,
    what: &'static str,
    mut check: impl FnMut() -> F,
) -> T {
    loop {
        if let Ok(found) = until(Instant::now() + ROUND, pause, what, &mut check).await {
            return found;
        }
    }
}

/// Repeats a call until it succeeds, or fails for a reason that a retry does not change. Otherwise like [`until`].
///
/// # Errors
/// The last failure of the call.
pub async fn while_passing<T, F: Future<Output = Result<T, Failure>>>(
    deadline: Instant,
    pause: Duration,
    what: &'static str,
    mut call: impl FnMut() -> F,
) -> Result<T, Failure> {
    let check = || {
        let answer = call();
        async {
            match answer.await {
                Err(failure) if failure.retry == Retry::Later => Err(failure),
                answer => Ok(answer),
            }
        }
    };
    until(deadline, pause, what, check).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_check_is_repeated_until_it_succeeds_or_the_deadline_has_passed() {
        let mut count = 0;
        let mut check = |wanted| {
            count += 1;
            std::future::ready(if count >= wanted { Ok(count) } else { Err(format!("only {count}")) })
        };
        let soon = |limit| Instant::now() + Duration::from_millis(limit);
        let pause = Duration::from_millis(1);
        assert_eq!(until(soon(10_000), pause, "three checks", || check(3)).await, Ok(3));
        assert_eq!(until(soon(0), pause, "more", || check(9)).await, Err("only 4".to_owned()));
    }

    #[tokio::test]
    async fn backoff_doubles_up_to_the_maximum_and_resets() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(1), ms(3));
        let mut next = Vec::new();
        for _attempt in 0..3 {
            backoff.wait().await;
            next.push(backoff.next.as_millis());
        }
        backoff.reset();
        assert_eq!((next, backoff.next), (vec![2, 3, 3], ms(1)));
    }
}
