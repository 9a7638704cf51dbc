//! Lists the components of a release in the format CycloneDX: the crates of all Cargo workspaces, the packages of the web interface,
//! and Docker Compose.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::VERSION;
use crate::{
    command::{cargo, output, workspace},
    programs::COMPOSE,
    ui,
};

/// Directories of the Cargo workspaces.
const WORKSPACES: [&str; 3] = [".", "tools/terraform", "crates/dev/launcher"];

/// Writes the list to `file`, and the licence texts of the crates and of the packages of the web interface to `licenses`.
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
            let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
            for text in license_texts(manifest.parent().context("a manifest is in a directory")?)? {
                texts.entry(text).or_default().insert(name.to_owned());
            }
        }
    }
    ui::install_packages()?;
    for package in web_packages(&ui::directory())? {
        add("npm", &package.name, &json!({ "version": package.version, "license": package.license }));
        for text in package.texts {
            texts.entry(text).or_default().insert(package.name.clone());
        }
    }
    let section =
        |(text, names): (String, BTreeSet<String>)| format!("==== {}\n\n{text}\n\n", Vec::from_iter(names).join(", "));
    fs::write(licenses, texts.into_iter().map(section).collect::<String>())?;
    let compose = crate::recipe::build(COMPOSE)?.join(COMPOSE);
    let version = output(Command::new(compose).args(["version", "--short"]))?;
    add("golang", "github.com/docker/compose", &json!({ "version": version.trim(), "license": "Apache-2.0" }));
    let own = json!({ "type": "application", "name": "acp", "version": VERSION, "licenses": [{ "expression": "Apache-2.0" }] });
    let components: Vec<Value> = components.into_values().collect();
    let sbom = json!({ "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": { "component": own }, "components": components });
    fs::write(file, format!("{sbom:#}\n")).with_context(|| format!("cannot write {}", file.display()))
}

/// Content of `package-lock.json`.
#[derive(Debug, Deserialize)]
struct LockFile {
    /// The packages by their directory
    packages: BTreeMap<String, LockedPackage>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LockedPackage {
    version: String,
    license: Option<String>,
    #[serde(rename = "dev")]
    is_for_development: bool,
    /// Whether it is a part of this repository
    #[serde(rename = "link")]
    is_own: bool,
}

/// A library of the web interface.
#[derive(Debug)]
struct WebPackage {
    name: String,
    version: String,
    license: Option<String>,
    /// Its licences and notices
    texts: Vec<String>,
}

/// Lists the libraries of the npm project in a directory, where they must be installed. Fails if one has no licence text.
fn web_packages(project: &Path) -> Result<Vec<WebPackage>> {
    let lock: LockFile = serde_json::from_slice(&fs::read(project.join("package-lock.json"))?)?;
    let mut packages = Vec::new();
    for (path, locked) in lock.packages {
        let Some((_parents, name)) = path.rsplit_once("node_modules/") else { continue };
        if locked.is_for_development || locked.is_own {
            continue;
        }
        let directory = project.join(&path);
        let mut texts = license_texts(&directory)?;
        texts.extend(nested_license_texts(&directory)?);
        ensure!(!texts.is_empty(), "cannot ship the npm package {name}: {} has no licence text", directory.display());
        packages.push(WebPackage { name: name.to_owned(), version: locked.version, license: locked.license, texts });
    }
    Ok(packages)
}

/// Reads the licences and notices in the top directory of a library.
fn license_texts(directory: &Path) -> Result<Vec<String>> {
    read_files(directory, |name| is_license(&name.to_uppercase()))
}

/// Reads the licences and notices in all subdirectories, where noVNC has the MPL and the licences of the code that it includes.
/// Only names in capitals count, because `license.svg` is an icon.
fn nested_license_texts(directory: &Path) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && entry.file_name() != "node_modules" {
            texts.extend(read_files(&entry.path(), is_license)?);
            texts.extend(nested_license_texts(&entry.path())?);
        }
    }
    Ok(texts)
}

fn is_license(name: &str) -> bool {
    ["LICEN", "COPYING", "NOTICE"].iter().any(|start| name.starts_with(start))
}

fn read_files(directory: &Path, is_wanted: fn(&str) -> bool) -> Result<Vec<String>> {
    let files = fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?.flatten();
    let files = files.filter(|file| is_wanted(&file.file_name().to_string_lossy()));
    Ok(files.filter_map(|file| fs::read_to_string(file.path()).ok()).map(|text| text.trim().to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_library_of_the_web_interface_needs_its_licence_texts() {
        let project = tempfile::tempdir().expect("a directory");
        let lock = json!({ "packages": {
            "": { "version": "0.0.0" },
            "node_modules/@a/viewer": { "version": "1.0.0", "license": "MPL-2.0" },
            "node_modules/linter": { "version": "2.0.0", "dev": true },
            "node_modules/own": { "link": true },
        } });
        fs::write(project.path().join("package-lock.json"), lock.to_string()).expect("written");
        let viewer = project.path().join("node_modules/@a/viewer");
        fs::create_dir_all(viewer.join("vendor/zip")).expect("a directory");
        fs::write(viewer.join("vendor/license.svg"), "icon").expect("written");
        let error = web_packages(project.path()).expect_err("it has no text");
        assert!(error.to_string().contains("@a/viewer"), "{error}");

        fs::write(viewer.join("license.txt"), "own\n").expect("written");
        fs::write(viewer.join("vendor/zip/LICENSE"), "included").expect("written");
        let packages = web_packages(project.path()).expect("it has texts");
        assert_eq!(packages.len(), 1);
        assert_eq!(packages[0].name, "@a/viewer");
        assert_eq!(packages[0].texts, ["own", "included"]);
    }
}
