//! Translates the keys of a service that describe its program.

use acp_wire_model::{container::NO_PROBE, output};
use serde_json::{Value, json};

use crate::keys::{Key, bytes, whole};

/// Memory that is reserved for a service without a limit, and the smallest limit.
const MEMORY_RESERVED: u64 = 128 << 20;
const MEMORY_MIN: u64 = 32 << 20;

pub(crate) fn translate(service: &Key<'_>, spec: &mut Value) {
    let container = &mut spec["container"];
    for (key, field) in
        [("user", "user"), ("working_dir", "workdir"), ("hostname", "hostname"), ("stop_signal", "stop_signal")]
    {
        container[field] = json!(service.get(key).text().filter(|text| !text.is_empty()));
    }
    for key in ["read_only", "tty", "stdin_open"] {
        container[key] = json!(service.get(key).is_true().then_some(true));
    }
    container["init"] = json!(service.get("init").is_true());
    let line =
        |key: &str| Some(service.get(key)).filter(|words| !words.value.is_null()).map(|words| quoted(&words.texts()));
    (container["command"], container["arguments"]) = match (line("entrypoint"), line("command")) {
        // An empty entry point removes that of the image.
        (Some(entry), command) if entry.is_empty() || entry == "''" => {
            if command.is_none() {
                service.get("entrypoint").refuse("it is empty, so give a command");
            }
            (json!(command), Value::Null)
        }
        (None, Some(command)) if command.is_empty() => (Value::Null, Value::Null),
        (entry, arguments) => (json!(entry), json!(arguments)),
    };
    container["env"] = json!(service.get("environment").pairs());
    container["log_size_bytes"] = json!(log_size(&service.get("logging")));
    container["health_check"] = health_check(&service.get("healthcheck"));
    spec["stop_timeout_s"] = json!(service.get("stop_grace_period").seconds().map(|seconds| seconds.max(1)));
    restart(service, spec);
    resources(service, spec);
}

/// Returns a command as one text with shell quoting.
fn quoted(words: &[impl AsRef<str>]) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./=:,@%+".contains(letter);
    let word = |word: &str| match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    words.iter().map(|one| word(one.as_ref())).collect::<Vec<_>>().join(" ")
}

fn restart(service: &Key<'_>, spec: &mut Value) {
    let (policy, own) = (service.at("deploy.restart_policy"), service.get("restart"));
    let (text, mut limit) = (own.text(), policy.get("max_attempts").parsed::<u32>());
    let (key, text) =
        if policy.is_set() { (policy.get("condition"), policy.get("condition").text()) } else { (own, text) };
    let restart = match text.as_deref().unwrap_or("no") {
        "always" | "unless-stopped" | "any" => "always",
        "no" | "none" | "false" | "" => "never",
        "on-failure" => "failure",
        limited if limited.starts_with("on-failure:") => {
            limit = limit.or_else(|| limited.trim_start_matches("on-failure:").parse().ok());
            "failure"
        }
        _ => return key.refuse("use no, always, unless-stopped or on-failure"),
    };
    spec["container"]["restarts_max"] = json!(limit.filter(|limit| *limit > 0 && restart == "failure"));
    // Without autostart, a system keeps its power intent over a reboot, which is what `unless-stopped` means.
    let autostart = matches!(text.as_deref(), Some("always" | "any"));
    (spec["container"]["restart"], spec["autostart"]) = (json!(restart), json!(autostart));
}

/// Returns the size of the log, if the file limits it.
fn log_size(logging: &Key<'_>) -> Option<u64> {
    let (driver, options) = (logging.get("driver"), logging.get("options"));
    if driver.text().is_some_and(|driver| !["json-file", "local"].contains(&driver.as_str())) {
        logging.changed("the output is kept on the node, and sent nowhere; read it with: acpctl stack logs NAME");
    }
    // They change how Docker stores the records.
    ["compress", "tag", "labels", "env", "mode"].iter().for_each(|key| options.get(key).same());
    let files = options.get("max-file").parsed::<u64>().unwrap_or(1);
    let size = bytes(&options.get("max-size").text()?)?.saturating_mul(files);
    Some(size.clamp(output::SIZES.start().bytes(), output::SIZES.end().bytes()))
}

/// Returns whether a service has no health check, not even that of its image.
pub(crate) fn has_no_check(check: &Key<'_>) -> bool {
    check.get("disable").is_true() || check.value["test"][0] == "NONE"
}

/// Translates a health check with Docker's defaults. As in Docker, zero means the default.
fn health_check(check: &Key<'_>) -> Value {
    if has_no_check(check) {
        check.same();
        return json!({ "probe": NO_PROBE });
    }
    let test = check.get("test").texts();
    let probe = test.split_first().map(|(kind, words)| match kind.as_str() {
        "CMD-SHELL" => quoted(&["/bin/sh", "-c", &words.join(" ")]),
        _ => quoted(words),
    });
    // Without a test, the image has the other defaults too.
    let time = |key: &str, default: u64| {
        check.get(key).seconds().filter(|time| *time > 0).or(probe.as_ref().and(Some(default)))
    };
    json!({
        "probe": probe,
        "interval_s": time("interval", 30),
        "timeout_s": time("timeout", 30),
        "grace_s": time("start_period", 0),
        "start_interval_s": time("start_interval", 5),
        "failures": check.get("retries").parsed::<u32>().filter(|count| *count > 0),
    })
}

/// Returns the first of two keys that has a positive number.
pub(crate) fn either(service: &Key<'_>, paths: [&str; 2]) -> Option<f64> {
    let [first, second] = paths.map(|path| service.at(path).parsed::<f64>().filter(|number| *number > 0.0));
    first.or(second)
}

fn resources(service: &Key<'_>, spec: &mut Value) {
    let limit = either(service, ["mem_limit", "deploy.resources.limits.memory"]).and_then(whole);
    let reserved = either(service, ["mem_reservation", "deploy.resources.reservations.memory"]).and_then(whole);
    // A limit reserves nothing under Docker, but here the memory of a system is both.
    spec["memory_bytes"] =
        json!(limit.or(reserved).unwrap_or(MEMORY_RESERVED).max(MEMORY_MIN).checked_next_multiple_of(1 << 20));
    spec["container"]["burst_memory"] = json!(limit.is_none());
    match either(service, ["cpus", "deploy.resources.limits.cpus"])
        .and_then(|cpus| whole((cpus * 100.0).round().max(1.0)))
    {
        Some(percent) => {
            spec["cpus"] = json!(percent.div_ceil(100));
            spec["cpu_max_percent"] = json!(Some(percent).filter(|percent| percent % 100 > 0));
        }
        None => spec["container"]["burst_cpus"] = json!(true),
    }
}
