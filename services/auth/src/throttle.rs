//! Slows down the guessing of passwords and codes, by name and by address. It never locks an account, because then
//! anybody could lock out others.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

use acp_base::{Code, Failure};

/// Maximum number of names and addresses.
const ENTRIES_MAX: usize = 10_000;
/// Maximum delay in milliseconds.
const DELAY_MAX_MS: u64 = 60_000;
/// Time without an attempt after which failures are forgotten, in milliseconds.
const MEMORY_MS: u64 = 15 * 60_000;
/// Minimum time between two refusals of a name in the audit log, in milliseconds.
const AUDIT_PAUSE_MS: u64 = 60_000;

/// Number of failures of a name without a delay.
const FREE: u32 = 3;
/// Maximum number of first attempts at a name that are not delayed by its failures elsewhere.
const SPARED_PER_HOUR_MAX: u32 = 100;
const HOUR_MS: u64 = 3_600_000;

/// Subject whose failures are counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// A user name, from addresses at which this user has no session.
    Name(String),
    /// A user name, from one address. Strangers elsewhere cannot delay it.
    NameAt(String, String),
    /// An address.
    Address(String),
}

impl Subject {
    /// Returns the number of failures without a delay. Many people can share an address.
    const fn free(&self) -> u32 {
        if matches!(self, Self::Address(_)) { 10 } else { FREE }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Failures {
    count: u32,
    last_ms: u64,
    audited_ms: u64,
    /// For a name: the number of first attempts without its delay, since that time.
    spared: u32,
    spared_since_ms: u64,
}

/// Recent failures.
#[derive(Debug, Default)]
pub(crate) struct Throttle(BTreeMap<Subject, Failures>);

impl Throttle {
    /// Returns the subjects of an attempt, the name first. The first attempt of an address does not wait for strangers.
    pub(crate) fn subjects(&mut self, name: String, from: &str, has_session_there: bool, now_ms: u64) -> Vec<Subject> {
        // One host can use all addresses of an IPv6 subnet.
        let from = match from.parse().map(|address: IpAddr| address.to_canonical()) {
            Ok(IpAddr::V6(address)) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).to_string(),
            Ok(_) | Err(_) => from.to_owned(),
        };
        let (here, address) = (Subject::NameAt(name.clone(), from.clone()), Subject::Address(from));
        let is_first = self.0.get(&here).is_none_or(|failures| failures.count == 0);
        let everywhere =
            self.0.get_mut(&Subject::Name(name.clone())).filter(|failures| is_first && failures.count >= FREE);
        let is_spared = everywhere.is_some_and(|failures| {
            if now_ms.abs_diff(failures.spared_since_ms) >= HOUR_MS {
                (failures.spared, failures.spared_since_ms) = (0, now_ms);
            }
            failures.spared = failures.spared.saturating_add(1);
            failures.last_ms = failures.last_ms.max(now_ms.saturating_sub(DELAY_MAX_MS));
            failures.spared <= SPARED_PER_HOUR_MAX
        });
        if has_session_there || is_spared { vec![here, address] } else { vec![Subject::Name(name), here, address] }
    }

    /// Admits an attempt, and counts it as a failure at once. So parallel attempts gain nothing.
    pub(crate) fn admit(&mut self, subjects: &[Subject], now_ms: u64) -> Result<(), Failure> {
        self.0.retain(|_subject, failures| now_ms.abs_diff(failures.last_ms) < MEMORY_MS);
        let wait_ms = |subject: &Subject| {
            let failures = self.0.get(subject)?;
            let delay_ms = (1_000 << failures.count.checked_sub(subject.free())?.min(6)).min(DELAY_MAX_MS);
            Some(delay_ms.saturating_sub(now_ms.abs_diff(failures.last_ms)))
        };
        if let Some(wait_ms @ 1..) = subjects.iter().filter_map(wait_ms).max() {
            let text = format!("too many failed attempts: try again in {} s", wait_ms.div_ceil(1_000));
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        for subject in subjects {
            if self.0.len() >= ENTRIES_MAX {
                let mildest =
                    self.0.iter().min_by_key(|(_, failures)| failures.count).map(|(subject, _)| subject.clone());
                mildest.map(|subject| self.0.remove(&subject));
            }
            let failures = self.0.entry(subject.clone()).or_default();
            (failures.count, failures.last_ms) = (failures.count + 1, now_ms);
        }
        Ok(())
    }

    /// Takes back an attempt that was no guess. Only a complete sign-in also clears the earlier failures of the name:
    /// somebody who knows the password must not guess codes freely.
    pub(crate) fn forgive(&mut self, subjects: &[Subject], is_signed_in: bool, now_ms: u64) {
        for subject in subjects {
            if let Some(failures) = self.0.get_mut(subject) {
                let is_cleared = is_signed_in && !matches!(subject, Subject::Address(_));
                failures.count = if is_cleared { 0 } else { failures.count.saturating_sub(1) };
                // The delay before this attempt has passed, and the next step must not wait for it again.
                failures.last_ms = now_ms.saturating_sub(DELAY_MAX_MS);
            }
        }
    }

    /// Returns whether a refusal belongs in the audit log, which has at most one per minute.
    pub(crate) fn is_news(&mut self, subject: &Subject, now_ms: u64) -> bool {
        let due = self.0.get_mut(subject).filter(|failures| now_ms.abs_diff(failures.audited_ms) >= AUDIT_PAUSE_MS);
        due.map(|failures| failures.audited_ms = now_ms).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_do_not_delay_the_first_attempt_and_many_addresses_gain_little() {
        let (mut throttle, now_ms) = (Throttle::default(), 10_000_000);
        let mut attempt = |from: &str| {
            let subjects = throttle.subjects("tom".into(), from, false, now_ms);
            throttle.admit(&subjects, now_ms).is_ok()
        };
        assert_eq!((0..50).filter(|host| attempt(&format!("2001:db8::{host}"))).count(), 3);
        assert!(attempt("192.0.2.1") && !attempt("192.0.2.1"));
        assert_eq!((0..250).filter(|host| attempt(&format!("198.51.100.{host}"))).count(), 99);
    }

    #[test]
    fn knowing_the_password_does_not_speed_up_guessing_codes() {
        let (mut throttle, start) = (Throttle::default(), 1_000_000);
        let mut guesses = 0;
        for second in 0..3_600 {
            let (now_ms, tom) =
                (start + second * 1_000, [Subject::Name("tom".into()), Subject::Address(second.to_string())]);
            if throttle.admit(&tom, now_ms).is_ok() {
                throttle.forgive(&tom, false, now_ms);
                assert_eq!(throttle.admit(&tom, now_ms), Ok(()), "the code follows the password at once");
                guesses += 1;
            }
        }
        assert!((60..=70).contains(&guesses), "{guesses} in an hour");
        let at_home = [Subject::NameAt("tom".into(), "home".into()), Subject::Address("home".into())];
        assert_eq!(throttle.admit(&at_home, start + 3_600_000), Ok(()), "tom is not locked out");
    }
}
