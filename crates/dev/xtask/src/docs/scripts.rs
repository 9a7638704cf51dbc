//! Moves the inline scripts of mdBook's pages into files.
//!
//! A node serves the manual from the origin of its web interface, where browsers must not run inline scripts.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::Path,
};

use anyhow::Result;

use super::{files, read, write};

/// Contents of scripts, by the names of their files.
type Scripts = BTreeMap<String, String>;

/// Changes all pages of the book in this directory.
pub(super) fn move_to_files(book: &Path) -> Result<()> {
    let mut scripts = Scripts::new();
    for page in files(book)?.into_iter().filter(|file| file.ends_with(".html")) {
        let to_root = "../".repeat(page.matches('/').count());
        let path = book.join(&page);
        write(&path, extract(&read(&path)?, &to_root, &mut scripts))?;
    }
    scripts.iter().try_for_each(|(name, script)| write(&book.join(name), script))
}

/// Returns the page with a reference in place of each inline script. Equal scripts get the same file.
fn extract(page: &str, to_root: &str, scripts: &mut Scripts) -> String {
    let (mut changed, mut rest) = (String::new(), page);
    while let Some((before, after)) = rest.split_once("<script>")
        && let Some((script, after)) = after.split_once("</script>")
    {
        let mut hasher = DefaultHasher::new();
        script.hash(&mut hasher);
        let name = format!("inline-{:016x}.js", hasher.finish());
        changed.push_str(&format!("{before}<script src=\"{to_root}{name}\"></script>"));
        scripts.insert(name, script.to_owned());
        rest = after;
    }
    changed + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_inline_scripts_become_one_file() {
        let mut scripts = Scripts::new();
        let page =
            extract("<script>a()</script><script src=\"b.js\"></script><script>a()</script>!", "../", &mut scripts);
        let (name, script) = scripts.first_key_value().expect("a script");
        let reference = format!("<script src=\"../{name}\"></script>");
        assert_eq!(page, format!("{reference}<script src=\"b.js\"></script>{reference}!"));
        assert_eq!((scripts.len(), script.as_str()), (1, "a()"));
    }
}
