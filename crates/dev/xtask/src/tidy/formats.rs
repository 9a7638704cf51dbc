//! No program writes a file that the previous version cannot read, because a rollback would fail then.

use super::File;

/// Beginnings of the constants that contain the version of a format, or the number of its migrations.
const VERSIONS: [&str; 6] =
    ["VERSION: u", "VERSION: i", "FORMAT: u", "LAYOUT: u", "BACKUP_VERSION: u", "MIGRATIONS: [&str;"];

/// Folders of the programs that run on a node.
const PRODUCT: [&str; 3] = ["services/", "crates/io/", "crates/core/"];

/// There is only one feature level so far, so each format must have its first version.
pub(super) fn check(files: &[File]) -> Vec<String> {
    let product =
        files.iter().filter(|file| file.is_rust() && PRODUCT.iter().any(|start| file.path.starts_with(start)));
    let newer = product.filter(|file| file.text.lines().filter_map(version).any(|version| version != 1));
    let remedy = "write it only at a new feature level; see docs/adr/0027-rolling-upgrades.md";
    newer.map(|file| format!("{}: a new format would prevent a rollback: {remedy}", file.path)).collect()
}

fn version(line: &str) -> Option<u64> {
    let constant = line.split_once("const ")?.1;
    let rest = VERSIONS.iter().find_map(|start| constant.strip_prefix(start))?;
    rest.split([' ', ';', ']']).skip(1).find_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_version_of_a_format_is_found() {
        let found = |text: &str| check(&[File { path: "services/a/src/persist.rs".into(), text: text.into() }]).len();
        let lines = ["const VERSION: u64 = 1;", "pub(crate) const FORMAT: u8 = 2;", "const MIGRATIONS: [&str; 2] = ["];
        assert_eq!(lines.map(found), [0, 1, 1]);
    }
}
