//! The addresses of a system, and waiting until its guest is ready.

use std::{net::IpAddr, num::NonZeroU16, sync::atomic::Ordering, time::Duration};

use acp_base::{Code, Failure};
use hyper::Method;
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{
    api::Api,
    schema::{RUNNING, WAIT_FOR, WAIT_TIMEOUT},
    value::is_unknown,
};

/// Default time limit in seconds. It is enough for a first boot under emulation, as for `acpctl ssh`.
const LIMIT_S: u64 = 1_200;

/// Time between two checks. The node logs each check of a port.
const INTERVAL: Duration = Duration::from_secs(2);

/// Returns the assigned addresses of a system in the order of its interfaces, then the observed ones; IPv4 before IPv6.
pub(crate) fn addresses(system: &Value) -> Vec<IpAddr> {
    let mut nics: Vec<&Value> = system["spec"]["nics"].as_object().into_iter().flat_map(|nics| nics.values()).collect();
    nics.sort_by_key(|nic| nic["slot"].as_u64());
    let assigned = nics.into_iter().flat_map(|nic| [&nic["address"], &nic["address6"]]);
    let mut all = Vec::<IpAddr>::new();
    for address in assigned.chain(system["stats"]["addresses"].as_array().into_iter().flatten()) {
        all.extend(
            address.as_str().and_then(|text| text.parse::<IpAddr>().ok()).filter(|address| !all.contains(address)),
        );
    }
    all.sort_by_key(IpAddr::is_ipv6);
    all
}

/// Returns whether a plan changes an attribute after which a system can have other addresses, and is waited for again.
pub(crate) fn is_affected(prior: &Value, planned: &Value) -> bool {
    ["nics", RUNNING, WAIT_FOR].iter().any(|name| prior[name] != planned[name])
}

#[derive(Clone, Copy)]
enum Condition {
    Address,
    Port(NonZeroU16),
    Healthy,
}

/// A condition with its time limit.
pub(crate) struct Wait {
    condition: Condition,
    limit_s: u64,
}

impl Wait {
    /// Reads the attributes of a system. Returns `None` if there is nothing to wait for, or if that is not known yet.
    pub(crate) fn of(system: &Value) -> Result<Option<Self>, Failure> {
        let invalid = |text: &str| Err(Failure::invalid(text));
        if [RUNNING, WAIT_FOR, WAIT_TIMEOUT].iter().any(|name| is_unknown(&system[name])) {
            return Ok(None);
        }
        let condition = match system[WAIT_FOR].as_str() {
            None if system[WAIT_TIMEOUT].is_null() => return Ok(None),
            None => return invalid("wait_timeout_s has no effect without wait_for; set both, or neither"),
            Some("address") => Condition::Address,
            Some("healthy") if system["type"] == "container" || is_unknown(&system["type"]) => Condition::Healthy,
            Some("healthy") => {
                return invalid(
                    r#"wait_for: only containers have a health check; set type = "container", or use "port:22""#,
                );
            }
            Some(other) => match other.strip_prefix("port:").and_then(|port| port.parse().ok()) {
                Some(port) => Condition::Port(port),
                None => return invalid(r#"wait_for: write "address", "healthy", or a port like "port:22""#),
            },
        };
        let limit_s = if system[WAIT_TIMEOUT].is_null() { Some(LIMIT_S) } else { system[WAIT_TIMEOUT].as_u64() };
        match (system[RUNNING].as_bool(), limit_s) {
            (_, None) => invalid("wait_timeout_s: give a whole number of seconds"),
            (None, _) => invalid("wait_for needs a system that is started; set running = true"),
            (Some(is_on), Some(limit_s)) => Ok(is_on.then_some(Self { condition, limit_s })),
        }
    }

    /// Waits until a system meets the condition. A node that does not answer is no reason to give up.
    pub(crate) async fn until_ready(self, api: &Api, uid: &str) -> Result<(), Failure> {
        let (start, mut checks) = (Instant::now(), interval(INTERVAL));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            checks.tick().await;
            let reason = match self.check(api, uid).await {
                Err(failure) if matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) => failure,
                other => return other,
            };
            let waited_s = start.elapsed().as_secs();
            if waited_s >= self.limit_s || api.is_stopping.load(Ordering::Relaxed) {
                let text = format!("after {waited_s} s: {reason}; see `acpctl logs`, or raise wait_timeout_s");
                return Err(Failure::new(Code::DeadlineExceeded, text));
            }
        }
    }

    async fn check(&self, api: &Api, uid: &str) -> Result<(), Failure> {
        let system = api.send(Method::GET, &format!("systems/{uid}"), None).await?;
        let (status, not_yet) = (&system["status"], |text: &str| Err(Failure::unavailable(text)));
        let reason = status["reason"].as_str().unwrap_or_default();
        match self.condition {
            _ if status["state"] == "failed" => Err(Failure::precondition(format!("it has failed: {reason}"))),
            _ if status["state"] != "running" => not_yet(format!("it is not running {reason}").trim_end()),
            Condition::Healthy if status["healthy"] == true => Ok(()),
            Condition::Healthy => not_yet("its health check does not pass"),
            Condition::Address | Condition::Port(_) if addresses(&system).is_empty() => not_yet("it has no address"),
            Condition::Address => Ok(()),
            Condition::Port(port) => {
                let name = system["name"].as_str().unwrap_or(uid);
                api.acpctl.run(&["tunnel", "--check", name, &port.to_string()], "").await.map(drop)
            }
        }
    }
}
