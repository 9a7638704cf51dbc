//! Catalogue of the images that can be imported by name, with their URLs, checksums and default values for systems.
//!
//! The default list is part of the program. `images.toml` in the configuration directory adds entries, and replaces entries of the same
//! name. It is read for each request, so changes do not need a restart.

use std::{collections::BTreeMap, io, path::Path};

use acp_base::{Failure, Name};
use acp_core_storage::Source;
use acp_wire_api::storage::{CatalogueReply, KnownImage};
use acp_wire_model::image::Template;
use serde::Deserialize;

use crate::api::Api;

/// Default list.
const SHIPPED: &str = include_str!("../../../config/images.toml");

/// File with additional entries, in the configuration directory.
const FILE: &str = "images.toml";

/// An image that can be imported by name.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    /// Short description.
    #[serde(default)]
    description: String,
    /// URL of the image.
    pub(crate) url: String,
    /// Checksum, or the URL of a list that contains it.
    pub(crate) checksum: Option<String>,
    /// Default values for systems that are created from the image.
    pub(crate) template: Option<Template>,
}

type Catalogue = BTreeMap<Name, Entry>;

/// Answers `ReadCatalogue`.
pub(crate) async fn answer(api: Api) -> Result<CatalogueReply, Failure> {
    let known = read(&api).await?.into_iter();
    // URLs are shown without credentials, because everyone with the scope `read` may call this method.
    let shown = |url: &str| Source::parse(url).map(|source| source.to_string()).unwrap_or_default();
    let images = known.map(|(name, Entry { description, url, .. })| KnownImage { name, description, url: shown(&url) });
    Ok(CatalogueReply { images: images.collect() })
}

/// Finds an entry by its name.
pub(crate) async fn find(api: &Api, name: &Name) -> Result<Entry, Failure> {
    let mut known = read(api).await?;
    // A project has its own copy, like `debian-13.shop`.
    let short = name
        .as_str()
        .rsplit_once('.')
        .filter(|(_short, end)| end.starts_with(|first: char| first.is_ascii_lowercase()));
    known.remove(name).or_else(|| known.remove(&short?.0.parse::<Name>().ok()?)).ok_or_else(|| {
        let names = known.keys().map(Name::as_str).collect::<Vec<_>>().join(", ");
        Failure::not_found(format!(
            "the catalogue has no image {name}: also give the file or its URL; the catalogue contains {names}, and \
             {FILE} in the configuration directory can add others"
        ))
    })
}

async fn read(api: &Api) -> Result<Catalogue, Failure> {
    let path = api.context.paths.config.join(FILE);
    let own = match tokio::fs::read_to_string(&path).await {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(Failure::precondition(format!("{} cannot be read: {error}", path.display()))),
    };
    merged(&own, &path)
}

fn merged(own: &str, path: &Path) -> Result<Catalogue, Failure> {
    let mut known: Catalogue = toml::from_str(SHIPPED).expect("a test reads it");
    let own: Catalogue = toml::from_str(own)
        .map_err(|error| Failure::precondition(format!("{} is wrong: {}", path.display(), error.to_string().trim())))?;
    known.extend(own);
    Ok(known)
}

#[cfg(test)]
mod tests {
    use acp_core_storage::Checksum;

    use super::*;

    #[test]
    fn catalogue_images_use_https_and_checksums() {
        for (name, entry) in merged("", Path::new(FILE)).expect("it ships") {
            let proof = entry.checksum.unwrap_or_default();
            assert!(Source::parse(&entry.url).is_ok() && entry.url.starts_with("https://"), "{name}: {}", entry.url);
            assert!(proof.starts_with("https://") || proof.parse::<Checksum>().is_ok(), "{name}: {proof:?}");
            assert!(!entry.description.is_empty(), "{name}");
        }
    }

    #[test]
    fn operators_add_and_replace_images() {
        let own = "[house]\nurl = \"http://files/house.qcow2\"\ntemplate = { cpus = 2 }\n[debian-13]\nurl = \"http://files/d\"\n";
        let known = merged(own, Path::new(FILE)).expect("valid");
        assert!(known.len() > 2, "those that ship stay");
        let url = |name: &str| known[&name.parse::<Name>().expect("a name")].url.clone();
        assert_eq!((url("house").as_str(), url("debian-13").as_str()), ("http://files/house.qcow2", "http://files/d"));
        let wrong = merged("[a]\nurl = \"x\"\ncolour = 1", Path::new("/etc/acp/images.toml")).expect_err("unknown");
        assert!(wrong.message.contains("/etc/acp/images.toml is wrong") && wrong.message.contains("colour"), "{wrong}");
    }
}
