//! Output of `cargo metadata` for the workspace.

use std::path::Path;

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::command::{cargo, output, workspace};

/// The packages of the workspace.
#[derive(Debug, Deserialize)]
pub(crate) struct Metadata {
    packages: Vec<Package>,
}

/// A package.
#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) dependencies: Vec<Dependency>,
    manifest_path: String,
}

/// A declared dependency.
#[derive(Debug, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    pub(crate) kind: Option<String>,
    pub(crate) path: Option<String>,
}

impl Metadata {
    /// Runs `cargo metadata` without changing the lock file.
    pub(crate) fn load() -> Result<Self> {
        let text = output(&mut cargo(&["metadata", "--format-version=1", "--locked", "--no-deps"]))?;
        serde_json::from_str(&text).context("`cargo metadata` has an unknown output format")
    }

    /// Returns the packages of the workspace.
    pub(crate) fn own(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter()
    }

    /// Returns a package's folder, relative to the workspace.
    pub(crate) fn folder(&self, package: &Package) -> String {
        let root = workspace();
        let manifest = Path::new(&package.manifest_path);
        let folder = manifest.parent().unwrap_or(manifest);
        folder.strip_prefix(&root).unwrap_or(folder).display().to_string()
    }
}
