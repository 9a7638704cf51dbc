//! Lists the components of a release in the format CycloneDX: the crates of all Cargo workspaces, the packages of the web interface,
//! and Docker Compose.

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::VERSION;
use crate::{
    command::{cargo, output, workspace},
    programs::COMPOSE,
};

/// Directories of the Cargo workspaces.
const WORKSPACES: [&str; 3] = [".", "tools/terraform", "crates/dev/launcher"];

pub(super) fn write(file: &Path) -> Result<()> {
    let mut components = BTreeMap::new();
    let mut add = |ecosystem: &str, name: &str, package: &Value| {
        let version = package["version"].as_str().unwrap_or_default();
        let purl = format!("pkg:{ecosystem}/{}@{}", name.replace('@', "%40"), version.replace('+', "%2B"));
        let mut component = json!({ "type": "library", "name": name, "version": version, "purl": purl });
        if let Some(license) = package["license"].as_str() {
            // Old crates separate alternatives with a slash.
            component["licenses"] =
                json!([{ "expression": license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ") }]);
        }
        components.insert(purl, component);
    };
    for directory in WORKSPACES {
        let mut metadata = cargo(&["metadata", "--locked", "--format-version=1"]);
        let metadata: Value = serde_json::from_str(&output(metadata.current_dir(workspace().join(directory)))?)?;
        for package in metadata["packages"].as_array().into_iter().flatten().filter(|one| !one["source"].is_null()) {
            add("cargo", package["name"].as_str().unwrap_or_default(), package);
        }
    }
    let lock: Value = serde_json::from_slice(&fs::read(workspace().join("services/webapi/ui/package-lock.json"))?)?;
    for (path, package) in lock["packages"].as_object().into_iter().flatten() {
        if let Some((_parents, name)) = path.rsplit_once("node_modules/").filter(|_| package["dev"] != true) {
            add("npm", name, package);
        }
    }
    let compose = crate::recipe::build(COMPOSE)?.join(COMPOSE);
    let version = output(Command::new(compose).args(["version", "--short"]))?;
    add("golang", "github.com/docker/compose", &json!({ "version": version.trim(), "license": "Apache-2.0" }));
    let own = json!({ "type": "application", "name": "acp", "version": VERSION, "licenses": [{ "expression": "Apache-2.0" }] });
    let components: Vec<Value> = components.into_values().collect();
    let sbom = json!({ "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": { "component": own }, "components": components });
    fs::write(file, format!("{sbom:#}\n")).with_context(|| format!("cannot write {}", file.display()))
}
