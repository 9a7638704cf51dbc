//! Generates the reference of the configuration from `--config-schema` of each daemon, and from the files in `config`.

use std::{fmt::Write as _, os::unix::process::CommandExt as _, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{files, read};
use crate::{
    command::{output, workspace},
    programs::BACKUP_WORKER,
};

/// Programs that have a configuration file, but no directory of their own in `services`.
const WORKERS: [&str; 1] = ["storage-worker"];

/// Returns the page: its introduction from `docs`, a table for each file, and the built-in files.
pub(super) fn page(programs: &Path) -> Result<String> {
    let root = workspace();
    let mut page = read(&root.join("docs/reference/configuration.md"))?;
    for (noun, schema) in schemas(&root, programs)? {
        page.push_str(&section(&noun, &schema));
    }
    for file in files(&root.join("config"))? {
        write!(page, "\n## Built-in {file}\n\n```toml\n{}```\n", read(&root.join("config").join(&file))?)?;
    }
    Ok(page)
}

/// Returns the daemons that have a configuration in these sources, each with the schema that its program prints.
pub(crate) fn schemas(sources: &Path, programs: &Path) -> Result<Vec<(String, Value)>> {
    let mut nouns = WORKERS.map(str::to_owned).to_vec();
    for entry in sources.join("services").read_dir().context("cannot read the directory services")? {
        let entry = entry?;
        if entry.path().join("src/config.rs").is_file() {
            nouns.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    nouns.sort();
    let mut schemas = Vec::new();
    for noun in nouns {
        let name = format!("acp-{noun}");
        // The program `acp` becomes the daemon whose name it is called by.
        let program = programs.join(if name == BACKUP_WORKER { BACKUP_WORKER } else { "acp" });
        let schema = output(Command::new(program).arg0(&name).arg("--config-schema"))?;
        schemas.push((noun, serde_json::from_str(&schema).with_context(|| format!("{name} has printed no schema"))?));
    }
    Ok(schemas)
}

/// Returns the table of a daemon's settings, or nothing if it has none.
fn section(noun: &str, schema: &Value) -> String {
    let settings = schema["properties"].as_object().into_iter().flatten();
    let rows: Vec<String> = settings.map(|(key, setting)| row(key, setting)).collect();
    if rows.is_empty() {
        return String::new();
    }
    format!("\n## {noun}.toml\n\n| key | meaning |\n|---|---|\n{}", rows.concat())
}

/// Returns the row of a setting. The default is added unless the description names it.
fn row(key: &str, setting: &Value) -> String {
    let meaning = setting["description"].as_str().unwrap_or_default().replace('\n', " ").replace('|', "\\|");
    let default = &setting["default"];
    if default.is_null() || default.is_object() || meaning.contains("Default") {
        format!("| `{key}` | {meaning} |\n")
    } else {
        format!("| `{key}` | {meaning} Default: `{default}`. |\n")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_setting_is_one_row_with_its_default() {
        let schema = json!({"properties": {"port": {"description": "Port of\nthe server.", "default": 80}}});
        assert!(section("api", &schema).ends_with("|---|---|\n| `port` | Port of the server. Default: `80`. |\n"));
        assert_eq!(row("a", &json!({"description": "Default: none.", "default": []})), "| `a` | Default: none. |\n");
        assert_eq!(section("auth", &json!({"type": "object"})), "");
    }
}
