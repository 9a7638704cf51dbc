//! Copies `docs` for mdBook, with the pages from other directories.
//!
//! A page that consists of one `{{#include PATH}}` stands for that file. Links are written for the checkout, and mdBook
//! does not adapt those from or to an included file. So the copy resolves these includes, and corrects the links.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context as _, Result};

use super::{files, read, write};
use crate::{command::workspace, tidy::resolve};

/// Places of files in the book, by their paths in the workspace.
type Places = BTreeMap<String, String>;

/// Writes the sources of the book to a directory.
pub(super) fn copy(to: &Path) -> Result<()> {
    let root = workspace();
    let (mut places, mut pages) = (Places::new(), Vec::new());
    for place in files(&root.join("docs"))? {
        let path = format!("docs/{place}");
        places.insert(path.clone(), place.clone());
        if place.ends_with(".md") {
            let text = read(&root.join(&path))?;
            let origin = included(&text).map_or_else(|| path.clone(), |target| resolve(&path, target));
            places.insert(origin.clone(), place.clone());
            pages.push((origin, place));
        } else {
            write(&to.join(&place), fs::read(root.join(&path)).with_context(|| format!("cannot read {path}"))?)?;
        }
    }
    for (origin, place) in &pages {
        write(&to.join(place), correct_links(&read(&root.join(origin))?, origin, place, &places))?;
    }
    Ok(())
}

/// Returns the path of the file that a page stands for.
fn included(text: &str) -> Option<&str> {
    text.trim().strip_prefix("{{#include ")?.strip_suffix("}}").filter(|path| !path.contains('\n'))
}

/// Corrects the links of the file `origin` for its place in the book. Other links stay, and lychee reports them.
fn correct_links(text: &str, origin: &str, place: &str, places: &Places) -> String {
    let to_root = "../".repeat(place.matches('/').count());
    let (mut corrected, mut is_code) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        let mut parts = line.split("](");
        corrected.push_str(parts.next().unwrap_or_default());
        for part in parts {
            let (target, rest) = part.split_at(part.find([')', '#']).unwrap_or(0));
            match places.get(&resolve(origin, target)).filter(|_place| !is_code) {
                Some(found) => corrected.push_str(&format!("]({to_root}{found}{rest}")),
                None => corrected.push_str(&format!("]({part}")),
            }
        }
    }
    corrected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_an_included_file_lead_to_pages_of_the_book() {
        let places = [("docs/sync.md", "sync.md"), ("services/api/README.md", "reference/rest.md")];
        let places: Places = places.into_iter().map(|(path, place)| (path.to_owned(), place.to_owned())).collect();
        let correct = |text: &str| correct_links(text, "services/hub/README.md", "internals/hub.md", &places);
        assert_eq!(correct("[a](../../docs/sync.md#top)\n"), "[a](../sync.md#top)\n");
        assert_eq!(correct("[a](../api/README.md), [b](#c)"), "[a](../reference/rest.md), [b](#c)");
        for text in ["[a](https://example.org)", "[a](src/lib.rs)", "```text\n[a](../api/README.md)\n```\n"] {
            assert_eq!(correct(text), text);
        }
    }

    #[test]
    fn every_included_file_exists() {
        let docs = workspace().join("docs");
        for place in files(&docs).expect("readable").into_iter().filter(|place| place.ends_with(".md")) {
            let text = read(&docs.join(&place)).expect("text");
            if let Some(target) = included(&text) {
                assert!(workspace().join(resolve(&format!("docs/{place}"), target)).is_file(), "{place}: {target}");
            }
        }
    }
}
