//! Counts the verdicts of a running node for all compose files below a directory.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::{
    command::{command, output},
    out,
};

/// Beginning of the error for a file that Docker Compose itself refuses.
const INVALID: &str = "Docker Compose refuses";

/// Prints the reasons of each file that does not work as under Docker, and the totals.
pub(crate) fn count(directory: &Path) -> Result<()> {
    let files = output(command("find", &[]).arg(directory).args(["-regex", r".*/\(docker-\)?compose\.ya?ml"]))?;
    let (acpctl, mut totals) = (std::env::current_exe()?.with_file_name("acpctl"), BTreeMap::<String, usize>::new());
    for file in files.lines() {
        let mut plan = std::process::Command::new(&acpctl);
        let done = plan
            .args(["--output", "json", "stack", "up", "--plan", "--file", file, "--allow-read"])
            .arg(directory)
            .output()?;
        let first = serde_json::Deserializer::from_slice(&done.stdout).into_iter::<Value>().next();
        let (report, errors) = (first.and_then(Result::ok).unwrap_or_default(), String::from_utf8_lossy(&done.stderr));
        let is_invalid = errors.contains(INVALID) || report.to_string().contains(INVALID);
        let verdict = report["verdict"].as_str().unwrap_or(if is_invalid { "invalid" } else { "failed" });
        *totals.entry(verdict.to_owned()).or_default() += 1;
        for key in report["keys"].as_array().into_iter().flatten().filter(|key| key["verdict"] != "same") {
            let [verdict, path, reason] =
                ["verdict", "path", "reason"].map(|field| key[field].as_str().unwrap_or_default());
            out::line(format_args!("{file}\t{verdict}\t{path}\t{reason}"));
        }
        if report["verdict"].is_null() {
            out::line(format_args!("{file}\t{verdict}\t\t{}", errors.split_whitespace().collect::<Vec<_>>().join(" ")));
        }
    }
    let invalid = totals.remove("invalid").unwrap_or_default();
    let valid: usize = totals.values().sum();
    ensure!(valid > 0, "there is no valid compose file below {}", directory.display());
    for (verdict, count) in totals {
        out::line(format_args!("{verdict}: {count} of {valid} ({} %)", count * 100 / valid));
    }
    out::line(format_args!("not counted, because Docker Compose refuses them: {invalid}"));
    Ok(())
}
