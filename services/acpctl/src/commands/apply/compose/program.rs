//! Translates the keys of a service that describe its program.

use acp_base::ByteSize;
use acp_wire_model::container::{NO_PROBE, words};
use serde_json::{Value, json};

use super::{Translator, check_keys, entries, files, is_true, items, texts};

/// Memory that is reserved for a service without a limit, and the smallest limit.
const MEMORY_RESERVED: u64 = 128 << 20;
const MEMORY_MIN: u64 = 32 << 20;

/// Keys whose values are taken as they are, with their fields.
const SAME: [(&str, &str); 5] = [
    ("user", "user"),
    ("working_dir", "workdir"),
    ("hostname", "hostname"),
    ("stop_signal", "stop_signal"),
    ("sysctls", "sysctls"),
];

impl Translator<'_> {
    pub(super) fn program(&mut self, key: &str, service: &Value, spec: &mut Value) -> Result<(), String> {
        for (key, field) in SAME.into_iter().filter(|(key, _field)| !service[key].is_null() && service[key] != "") {
            spec["container"][field] = service[key].clone();
        }
        match (command(&service["entrypoint"])?, command(&service["command"])?) {
            // An empty entry point removes that of the image.
            (Some(entry), Some(command)) if entry.is_empty() => spec["container"]["command"] = json!(command),
            (Some(entry), None) if entry.is_empty() => {
                return Err("entrypoint: it is empty, so give a command".to_owned());
            }
            (entry, arguments) => {
                spec["container"]["command"] = json!(entry);
                spec["container"]["arguments"] = json!(arguments);
            }
        }
        spec["container"]["env"] = json!(self.environment(service)?);
        let listed = texts(&service["extra_hosts"]).into_iter().filter_map(|text| text.split_once([':', '=']));
        let named =
            entries(&service["extra_hosts"]).filter_map(|(host, address)| Some((host.as_str(), address.as_str()?)));
        for (host, address) in listed.chain(named) {
            match address {
                "host-gateway" => self.note(format!("service {key}: {host} is left out; use the address of the node")),
                address => spec["container"]["hosts"][host] = json!(address.trim_matches(['[', ']'])),
            }
        }
        let policy = service["deploy"]["restart_policy"]
            .as_object()
            .map(|policy| policy.get("condition").and_then(Value::as_str).unwrap_or("any"));
        let (restart, autostart) = match policy.or(service["restart"].as_str()).unwrap_or("no") {
            "always" | "unless-stopped" | "any" => ("always", true),
            "no" | "false" | "none" => ("never", false),
            policy if policy.starts_with("on-failure") => ("failure", false),
            other => return Err(format!("restart: {other:?} is not a restart policy")),
        };
        (spec["container"]["restart"], spec["autostart"]) = (json!(restart), json!(autostart));
        spec["container"]["read_only"] = json!(is_true(&service["read_only"]));
        spec["container"]["init"] = json!(is_true(&service["init"]));
        spec["stop_timeout_s"] = seconds(service, "stop_grace_period")?;
        check_keys(
            "healthcheck",
            &service["healthcheck"],
            "test disable interval timeout retries start_period start_interval",
        )?;
        health_check(&service["healthcheck"], spec).map_err(|reason| format!("healthcheck: {reason}"))?;
        resources(service, spec)?;
        // A merge leaves out the fields that are null.
        let given = spec.take();
        acp_wire_model::merge(spec, &given);
        Ok(())
    }

    fn environment(&mut self, service: &Value) -> Result<files::Variables, String> {
        let (mut all, known) = (files::Variables::new(), &self.project.variables);
        for file in items(&service["env_file"]) {
            let path = self.project.directory.join(file.as_str().or(file["path"].as_str()).unwrap_or_default());
            if path.exists() || file["required"].is_null() || is_true(&file["required"]) {
                let mut notes = Vec::new();
                let read = files::env_file(&path, known, &mut notes);
                all.extend(read.map_err(|failure| format!("env_file: {}", failure.message))?);
                notes.into_iter().for_each(|note| self.note(note));
            }
        }
        for (name, value) in entries(&service["environment"]) {
            let value = value.as_str().or(known.get(name).map(String::as_str));
            all.extend(value.map(|value| (name.clone(), value.to_owned())));
        }
        Ok(all)
    }
}

/// Returns a command as one text with shell quoting.
fn command(value: &Value) -> Result<Option<String>, String> {
    match value {
        Value::Null => Ok(None),
        Value::String(line) => {
            words(line).map(|words| Some(quoted(&words))).map_err(|error| format!("command: {error}"))
        }
        list => Ok(Some(quoted(&texts(list)))),
    }
}

fn quoted(words: &[impl AsRef<str>]) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./=:,@%+".contains(letter);
    let word = |word: &str| match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    words.iter().map(|one| word(one.as_ref())).collect::<Vec<_>>().join(" ")
}

/// Returns whether a service has no health check, not even that of its image.
pub(super) fn is_disabled(check: &Value) -> bool {
    is_true(&check["disable"]) || check["test"][0] == "NONE"
}

/// Returns the command of a health check, if it has one.
fn health_command(check: &Value) -> Result<Option<String>, String> {
    Ok(Some(match (check["test"].as_str(), texts(&check["test"]).as_slice()) {
        (None, [] | ["NONE", ..]) => return Ok(None),
        (Some(line), _) => quoted(&["/bin/sh", "-c", line]),
        (None, ["CMD-SHELL", line @ ..]) => quoted(&["/bin/sh", "-c", &line.join(" ")]),
        (None, ["CMD", words @ ..]) => quoted(words),
        (None, _) => return Err("test: the list must begin with CMD, CMD-SHELL or NONE".to_owned()),
    }))
}

/// Translates a health check with Docker's defaults. As in Docker, zero means the default.
fn health_check(check: &Value, spec: &mut Value) -> Result<(), String> {
    if check.is_null() {
        return Ok(());
    }
    let (command, settings) = (health_command(check)?, &mut spec["container"]["health_check"]);
    if is_disabled(check) {
        settings["probe"] = json!(NO_PROBE);
        return Ok(());
    }
    // Without a test, the image has the other defaults too.
    let time = |key: &str, default: u64| {
        let is_zero = check[key].as_str().is_some_and(|text| text.trim_end_matches(char::is_alphabetic) == "0");
        seconds(check, key)
            .map(|given| json!(given.as_u64().filter(|_| !is_zero).or(command.as_ref().and(Some(default)))))
    };
    settings["probe"] = json!(command);
    (settings["interval_s"], settings["timeout_s"]) = (time("interval", 30)?, time("timeout", 30)?);
    (settings["grace_s"], settings["start_interval_s"]) = (time("start_period", 0)?, time("start_interval", 5)?);
    if let Some(text) = check["retries"].as_str() {
        let retries: u32 = text.parse().map_err(|_error| format!("retries: {text:?} is not a number"))?;
        settings["failures"] = json!((retries > 0).then_some(retries));
    }
    Ok(())
}

/// Parses a time like `1m30s`, and rounds it up to whole seconds.
fn seconds(fields: &Value, key: &str) -> Result<Value, String> {
    let Some(text) = fields[key].as_str() else { return Ok(Value::Null) };
    let numbers = text.split(char::is_alphabetic).filter(|part| !part.is_empty());
    let units = text.split(|letter: char| !letter.is_alphabetic()).filter(|part| !part.is_empty());
    let part = |(number, unit): (&str, &str)| {
        let factor = [("h", 3600.0), ("m", 60.0), ("s", 1.0), ("ms", 1e-3)].iter().find(|(known, _)| *known == unit)?.1;
        Some(number.parse::<f64>().ok()? * factor)
    };
    let sum: Option<f64> = numbers.zip(units.chain(std::iter::repeat("s"))).map(part).sum();
    sum.and_then(whole).map(|seconds| json!(seconds.max(1))).ok_or_else(|| format!("{key}: {text:?} is not like 1m30s"))
}

/// Rounds up.
fn whole(number: f64) -> Option<u64> {
    format!("{}", number.ceil()).parse().ok()
}

/// Parses a size like `512m` or `1.5GB`, whose units are powers of 1,024. Rounds it up to whole MiB.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let power = ["", "k", "m", "g", "t"]
        .iter()
        .zip(0..)
        .find(|(known, _)| **known == unit.to_lowercase().trim_end_matches(['b', 'i']));
    let size = power.and_then(|(_unit, power)| whole(number.trim().parse::<f64>().ok()? * 1024_f64.powi(power)));
    let size = size.and_then(|size| size.checked_next_multiple_of(ByteSize::mib(1).bytes()));
    size.ok_or_else(|| format!("{text:?} is not a size like 512m"))
}

fn resources(service: &Value, spec: &mut Value) -> Result<(), String> {
    let (deploy, all) = (&service["deploy"], &service["deploy"]["resources"]);
    check_keys("deploy", deploy, "replicas resources restart_policy labels")?;
    check_keys("deploy.restart_policy", &deploy["restart_policy"], "condition")?;
    check_keys("deploy.resources", all, "limits reservations")?;
    check_keys("deploy.resources.limits", &all["limits"], "cpus memory pids")?;
    check_keys("deploy.resources.reservations", &all["reservations"], "cpus memory devices")?;
    if deploy["replicas"].as_str().is_some_and(|count| count != "1") {
        return Err("deploy.replicas: write one service for each instance".to_owned());
    }
    if !all["reservations"]["devices"].is_null() {
        return Err("deploy.resources: containers cannot use devices".to_owned());
    }
    let limit = service["mem_limit"].as_str().or(all["limits"]["memory"].as_str()).map(bytes).transpose()?;
    let reserved =
        service["mem_reservation"].as_str().or(all["reservations"]["memory"].as_str()).map(bytes).transpose()?;
    let limit = limit.filter(|limit| *limit > 0);
    spec["memory_bytes"] = json!(limit.or(reserved).unwrap_or(MEMORY_RESERVED).max(MEMORY_MIN));
    spec["container"]["burst_memory"] = json!(limit.is_none());
    let percent = |text: &str| whole((text.parse::<f64>().ok()? * 100.0).round());
    let cpus = service["cpus"].as_str().or(all["limits"]["cpus"].as_str());
    let percent = cpus.map(|text| percent(text).ok_or_else(|| format!("cpus: {text:?} is not a number")));
    match percent.transpose()?.filter(|percent| *percent > 0) {
        Some(percent) => {
            (spec["cpus"], spec["cpu_max_percent"]) =
                (json!(percent.div_ceil(100)), json!(Some(percent).filter(|percent| percent % 100 > 0)))
        }
        None => spec["container"]["burst_cpus"] = json!(true),
    }
    Ok(())
}
