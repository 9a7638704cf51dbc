//! Lists the components of a release in the format CycloneDX: the crates of all Cargo workspaces, the packages of the web interface,
//! and Docker Compose.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::VERSION;
use crate::{
    command::{cargo, output, workspace},
    programs::COMPOSE,
};

/// Directories of the Cargo workspaces.
const WORKSPACES: [&str; 3] = [".", "tools/terraform", "crates/dev/launcher"];

/// Writes the list to `file`, and the licence texts of the crates to `licenses`.
pub(super) fn write(file: &Path, licenses: &Path) -> Result<()> {
    let (mut components, mut texts) = (BTreeMap::new(), BTreeMap::<String, BTreeSet<String>>::new());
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
            let name = package["name"].as_str().unwrap_or_default();
            add("cargo", name, package);
            for text in license_texts(Path::new(package["manifest_path"].as_str().unwrap_or_default()))? {
                texts.entry(text).or_default().insert(name.to_owned());
            }
        }
    }
    let section =
        |(text, names): (String, BTreeSet<String>)| format!("==== {}\n\n{text}\n\n", Vec::from_iter(names).join(", "));
    fs::write(licenses, texts.into_iter().map(section).collect::<String>())?;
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

/// Reads the licences and notices beside the manifest of a crate.
fn license_texts(manifest: &Path) -> Result<Vec<String>> {
    let files = fs::read_dir(manifest.parent().context("a manifest is in a directory")?)?.flatten();
    let is_license = |name: String| ["LICEN", "COPYING", "NOTICE"].iter().any(|start| name.starts_with(start));
    let files = files.filter(|file| is_license(file.file_name().to_string_lossy().to_uppercase()));
    Ok(files.filter_map(|file| fs::read_to_string(file.path()).ok()).map(|text| text.trim().to_owned()).collect())
}
