//! Finds and fetches the image for a reference such as `nginx:1.27`.
//!
//! The images of one reference have it as their `source`. Each new version is a new image, so systems keep theirs until
//! they are updated.

use acp_base::{Failure, Name};
use acp_core_storage::Source;
use acp_wire_api::storage::{DeleteImage, ImageRequest, ImportImage, ImportImageRequest};
use acp_wire_model::{Kind, Object};
use serde_json::{Value, json};

use crate::{error, session::Session, wait};

/// Maximum length of an image's name without the number of its version.
const STEM_CHARS_MAX: usize = 56;

/// A reference to an image in a registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference(String);

impl Reference {
    /// Parses a reference as Docker does: the default registry is Docker Hub, and the default tag is `latest`.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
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
    pub(crate) fn of(image: &Object) -> Option<Self> {
        image.spec["source"]
            .as_str()
            .filter(|source| source.starts_with("docker://"))
            .and_then(|url| Self::parse(url).ok())
    }

    /// Returns the usual name of its image, like `nginx-1.27`.
    pub(crate) fn stem(&self) -> String {
        let last = self.0.rsplit('/').next().unwrap_or_default().trim_end_matches(":latest");
        let plain =
            last.replace(|character: char| !character.is_ascii_alphanumeric() && !"._".contains(character), "-");
        plain.chars().take(STEM_CHARS_MAX).collect()
    }

    /// Returns its newest image, in this pool if one is given. An image from a file counts if it has the usual name.
    pub(crate) fn find<'a>(&self, images: &'a [Object], pool: Option<&Name>) -> Option<&'a Object> {
        let is_it = |image: &&Object| match Self::of(image) {
            Some(reference) => reference == *self && is_in(image, pool),
            None => image.name == self.stem() && image.spec["format"] == "oci",
        };
        images.iter().filter(is_it).max_by_key(|image| image.uid)
    }

    /// Returns a name for a new image.
    pub(crate) fn free_name(&self, is_taken: impl Fn(&str) -> bool) -> Result<Name, Failure> {
        let stem = self.stem();
        let mut names = std::iter::once(stem.clone()).chain((2..u32::MAX).map(|number| format!("{stem}_{number}")));
        let name = names.find(|name| !is_taken(name)).unwrap_or_default();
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
pub(crate) fn pool_for(spec: &Value) -> Option<Name> {
    let own = spec["disks"].as_object()?.values().find(|disk| disk["mount"] == "/")?;
    own["pool"].as_str().filter(|_| spec["floating"] == true)?.parse().ok()
}

/// An image to fetch.
#[derive(Debug)]
pub(crate) struct NewImage {
    pub(crate) reference: Reference,
    pub(crate) name: Name,
    pub(crate) pool: Option<Name>,
}

/// Imports an image.
pub(crate) async fn fetch(session: &Session, NewImage { reference, name, pool }: &NewImage) -> Result<(), Failure> {
    if session.out.is_for_people() {
        error::say(&format!("fetching {reference}"));
    }
    let (name, pool, url) = (name.clone(), pool.clone(), Some(reference.0.clone()));
    let request =
        ImportImageRequest { name, pool, url, volume: None, source: None, checksum: None, allow_local: false };
    let fetched = async {
        let Some(job) = session.call::<ImportImage>("storage", request).await?.job else { return Ok(()) };
        wait::follow(session, "storage", job).await.map(drop)
    };
    fetched.await.map_err(|failure: Failure| failure.context(format!("cannot fetch {reference}")))
}

/// Fetches the current version of an image, and returns its name. This is an existing image if that has the same content.
pub(crate) async fn fetch_newest(
    session: &Session,
    reference: &Reference,
    pool: Option<&Name>,
) -> Result<String, Failure> {
    let images = session.list(Kind::Image, Vec::new()).await?;
    let name = reference.free_name(|name| images.iter().any(|image| image.name == name))?;
    fetch(session, &NewImage { reference: reference.clone(), name: name.clone(), pool: pool.cloned() }).await?;
    let new = session.get(Kind::Image, name.as_str()).await?;
    let is_same =
        |old: &&Object| old.spec["sha256"] == new.spec["sha256"] && Reference::of(old).as_ref() == Some(reference);
    let Some(old) = images.iter().filter(|old| is_in(old, pool)).find(is_same) else { return Ok(new.name) };
    session.call::<DeleteImage>("storage", ImageRequest { name }).await.map(|_empty| old.name.clone())
}

/// Replaces a reference in the spec of a system by the name of its image, which is fetched if necessary. Returns whether
/// there was one.
pub(crate) async fn resolve(session: &Session, spec: &mut Value) -> Result<bool, Failure> {
    let pool = pool_for(spec);
    let image = spec.pointer_mut("/disks/root/image");
    let Some(image) = image.filter(|image| image.as_str().is_some_and(|text| text.contains(['/', ':']))) else {
        return Ok(false);
    };
    let reference = Reference::parse(image.as_str().unwrap_or_default())?;
    *image = json!(match reference.find(&session.list(Kind::Image, Vec::new()).await?, pool.as_ref()) {
        Some(found) => found.name.clone(),
        None => fetch_newest(session, &reference, pool.as_ref()).await?,
    });
    Ok(true)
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
