//! House rules that the compiler does not know. Each rule is a function that reads the files of the workspace and
//! returns the violations.

mod code;
mod docs;
mod files;
mod services;
mod words;

use anyhow::{Result, bail};

pub(crate) use self::{docs::resolve, files::File};
use crate::{bench, command::workspace, linters::scripts, mutants};

/// Maximum number of findings to print.
const FINDINGS_MAX: usize = 60;

/// Checks every rule.
pub(crate) fn check() -> Result<()> {
    let files = files()?;
    let mut findings = Vec::new();
    findings.extend(code::check(&files));
    findings.extend(files::check(&files, &workspace()));
    findings.extend(docs::check(&files));
    findings.extend(services::check(&files));
    findings.extend(words::check(&files));
    findings.extend(scripts::stale_exemptions(&files));
    findings.extend(mutants::findings()?);
    findings.extend(bench::page::finding()?);
    if !findings.is_empty() {
        findings.sort();
        let more = findings.len().saturating_sub(FINDINGS_MAX);
        findings.truncate(FINDINGS_MAX);
        let tail = if more == 0 { String::new() } else { format!("\nand {more} more") };
        bail!("not tidy:\n{}{tail}", findings.join("\n"));
    }
    Ok(())
}

/// Reads the files of the workspace.
pub(crate) fn files() -> Result<Vec<File>> {
    files::read(&workspace())
}
