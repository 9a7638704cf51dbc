//! Finds the image for a reference such as `nginx:1.27`.
//!
//! The images of one reference have it as their `source`. Each new version is a new image, so systems keep theirs until
//! they are updated.

use acp_base::{Failure, Name};
use acp_wire_model::Object;
use serde_json::Value;

use crate::Source;

/// Maximum length of an image's name without the number of its version.
const STEM_CHARS_MAX: usize = 56;

/// A reference to an image in a registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference(String);

impl Reference {
    /// Parses a reference as Docker does: the default registry is Docker Hub, and the default tag is `latest`.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let source = Source::parse(&format!("docker://{}", text.trim_start_matches("docker://")));
        let url = source.map_err(|error| Failure::invalid(format!("image {text:?}: {error}")))?.to_string();
        let (place, last) = url.rsplit_once('/').unwrap_or_default();
        let last = match last.split_once('@') {
            // The digest decides, and `skopeo` refuses a tag beside it.
            Some((tagged, digest)) => format!("{}@{digest}", tagged.split(':').next().unwrap_or_default()),
            None if last.contains(':') => last.to_owned(),
            None => format!("{last}:latest"),
        };
        let place = if place == "docker://docker.io" { "docker://docker.io/library" } else { place };
        Ok(Self(format!("{place}/{last}")))
    }

    /// Returns the reference from which an image was fetched.
    pub fn of(image: &Object) -> Option<Self> {
        image.spec["source"]
            .as_str()
            .filter(|source| source.starts_with("docker://"))
            .and_then(|url| Self::parse(url).ok())
    }

    /// Returns whether the name of an image is a reference.
    pub fn is_one(text: &str) -> bool {
        text.contains(['/', ':'])
    }

    /// Returns its URL, which begins with `docker://`.
    pub fn url(&self) -> &str {
        &self.0
    }

    /// Returns an image of this reference that has the content of `new`, in this pool if one is given.
    pub fn find_same<'a>(&self, images: &'a [Object], new: &Object, pool: Option<&Name>) -> Option<&'a Object> {
        let is_same = |old: &&Object| old.spec["sha256"] == new.spec["sha256"] && Self::of(old).as_ref() == Some(self);
        images.iter().filter(|old| old.uid != new.uid && is_in(old, pool)).find(is_same)
    }

    /// Returns the usual name of its image, like `nginx-1.27`.
    pub fn stem(&self) -> String {
        let last = self.0.rsplit('/').next().unwrap_or_default().trim_end_matches(":latest");
        let plain =
            last.replace(|character: char| !character.is_ascii_alphanumeric() && !"._".contains(character), "-");
        plain.chars().take(STEM_CHARS_MAX).collect()
    }

    /// Returns its newest image, in this pool if one is given. An image from a file counts if it has the usual name.
    pub fn find<'a>(&self, images: &'a [Object], pool: Option<&Name>) -> Option<&'a Object> {
        let is_it = |image: &&Object| match Self::of(image) {
            Some(reference) => reference == *self && is_in(image, pool),
            None => image.name == self.stem() && image.spec["format"] == "oci",
        };
        images.iter().filter(is_it).max_by_key(|image| image.uid)
    }

    /// Returns a name for a new image of a project.
    pub fn free_name(&self, project: &str, is_taken: impl Fn(&str) -> bool) -> Result<Name, Failure> {
        let stem: String =
            self.stem().chars().take(STEM_CHARS_MAX - acp_wire_model::project::qualify("", project).len()).collect();
        let names = std::iter::once(stem.clone()).chain((2..u32::MAX).map(|number| format!("{stem}_{number}")));
        let name = names
            .map(|name| acp_wire_model::project::qualify(&name, project))
            .find(|name| !is_taken(name))
            .unwrap_or_default();
        name.parse().map_err(|error| Failure::invalid(format!("image {self}: {error}")))
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0.trim_start_matches("docker://"))
    }
}

fn is_in(image: &Object, pool: Option<&Name>) -> bool {
    pool.is_none_or(|pool| image.spec["pool"] == pool.as_str())
}

/// Returns the pool for the image of a floating container: that of its disk at `/`. Others use the default pool.
pub fn image_pool(spec: &Value) -> Option<Name> {
    let own = spec["disks"].as_object()?.values().find(|disk| disk["mount"] == "/")?;
    own["pool"].as_str().filter(|_| spec["floating"] == true)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_completed_as_docker_does() {
        for (text, full, stem) in [
            ("nginx", "docker.io/library/nginx:latest", "nginx"),
            ("docker.io/redis:6.2-alpine", "docker.io/library/redis:6.2-alpine", "redis-6.2-alpine"),
            ("grafana/loki:3", "docker.io/grafana/loki:3", "loki-3"),
            ("docker://host:5000/a/b", "host:5000/a/b:latest", "b"),
            ("ghcr.io/a/b:1@sha256:ff", "ghcr.io/a/b@sha256:ff", "b-sha256-ff"),
        ] {
            let reference = Reference::parse(text).expect(text);
            assert_eq!((reference.to_string().as_str(), reference.stem().as_str()), (full, stem));
        }
    }
}
