//! Keeps the files out of an archive that a mount hides from the guest.

use std::path::Path;

/// Returns the mount points below a directory, each also relative to it.
pub(super) fn below<'a>(directory: &str, mounts: impl Iterator<Item = &'a str>) -> Vec<(&'a str, String)> {
    let relative = |mount: &'a str| Some((mount, Path::new(mount).strip_prefix(directory).ok()?.to_str()?.to_owned()));
    mounts.filter_map(relative).filter(|(_mount, relative)| !relative.is_empty()).collect()
}

/// Returns the wildcard of GNU tar for exactly this relative path. It has nothing at which guestfish splits a list.
pub(super) fn pattern(relative: &str) -> String {
    let escaped = |character: char| match character {
        ' ' => "[[:space:]]".to_owned(),
        '\'' | '"' | '\\' => "[[:punct:]]".to_owned(),
        '*' | '?' | '[' => format!("[{character}]"),
        plain => plain.to_string(),
    };
    format!("./{}", relative.chars().map(escaped).collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::{fs, process::Command};

    use super::*;

    #[test]
    fn an_archive_lacks_only_the_files_below_the_mounts() {
        let directory = tempfile::tempdir().expect("a directory");
        for file in ["data/.old", "data2/a", "my_files*/a", "my files*/old", "www/data/a"] {
            let path = directory.path().join(file);
            fs::create_dir_all(path.parent().expect("a parent")).and_then(|()| fs::write(path, "")).expect("written");
        }
        let mounts = below("/srv", ["/srv", "/srv/data", "/srv/my files*", "/srv2/www"].into_iter());
        let excludes = mounts.iter().map(|(_mount, relative)| format!("--exclude={}/*", pattern(relative)));
        let script = r#"tar "$@" -cf - . | tar -tf - | grep -v '/$' | LC_ALL=C sort"#;
        let listed = Command::new("sh").args(["-c", script, "sh"]).args(excludes).current_dir(&directory).output();
        let listed = String::from_utf8(listed.expect("it runs").stdout).expect("UTF-8");
        assert_eq!(listed, "./data2/a\n./my_files*/a\n./www/data/a\n");
    }
}
