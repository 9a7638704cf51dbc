//! Finds the project of a name, for programs that derive other names from it.

use acp_base::{Failure, Name};
use acp_wire_model::{
    Kind, Object,
    project::{DEFAULT, ProjectSpec, qualify, suffix},
};

use crate::Objects;

/// A project, as far as the caller can see it.
#[derive(Clone, Debug)]
pub struct Project {
    /// Its name.
    pub name: String,
    /// Its spec, which is empty for `default`.
    pub spec: ProjectSpec,
    /// The names of all projects.
    all: Vec<String>,
}

impl Project {
    /// Whether a name ends with this project or another one.
    pub fn is_full(&self, name: &str) -> bool {
        suffix(name).is_some_and(|suffix| self.all.iter().any(|one| one == suffix))
    }

    /// Whether an object with this name is in the project.
    pub fn has(&self, name: &str) -> bool {
        if self.name == DEFAULT { !self.is_full(name) } else { suffix(name) == Some(&self.name) }
    }

    /// Whether the project uses this object of the cluster.
    pub fn uses(&self, kind: Kind, name: &str) -> bool {
        self.spec.uses.contains(&format!("{kind}/{name}"))
    }

    /// Returns the full name of one of its objects.
    pub fn qualify(&self, name: &str) -> Result<Name, Failure> {
        let full = qualify(name, &self.name);
        full.parse().map_err(|error| Failure::invalid(format!("{full:?} is not a valid name: {error}")))
    }
}

impl Objects<'_> {
    /// Returns the project of the object with this name, which need not exist.
    pub async fn project_of(self, name: &str) -> Result<Project, Failure> {
        let all = self.list(Kind::Project, Vec::new()).await?;
        let own = all.iter().find(|project| suffix(name) == Some(&project.name));
        Ok(Project {
            name: own.map_or(DEFAULT, |own| &own.name).to_owned(),
            spec: own.and_then(|own| own.spec_as().ok()).unwrap_or_default(),
            all: all.iter().map(|project| project.name.clone()).collect(),
        })
    }

    /// Lists the objects of a kind that a project has or uses.
    pub async fn list_for(self, kind: Kind, project: &Project) -> Result<Vec<Object>, Failure> {
        let mut all = self.list(kind, Vec::new()).await?;
        all.retain(|object| project.has(&object.name) || project.uses(kind, &object.name));
        Ok(all)
    }
}
