//! Lists of checksums, like `SHA256SUMS`, that are published next to images.

use crate::Checksum;

/// Finds a file in a list like `SHA256SUMS`, and returns its name and checksum. The name may contain one star as a wildcard; if several
/// files match, the last one counts. A list that consists of a single checksum without a file name applies to the requested file.
pub fn listed(list: &str, file: &str) -> Option<(String, Checksum)> {
    if let Ok(alone) = list.parse::<Checksum>()
        && name(list.trim()).is_none()
    {
        return (!file.contains('*')).then(|| (file.to_owned(), alone));
    }
    let fits = |name: &&str| match file.split_once('*') {
        None => *name == file,
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)) && !name.contains('/'),
    };
    let found = |line: &str| Some((name(line).filter(fits)?.to_owned(), line.parse().ok()?));
    list.lines().rev().find_map(found)
}

/// Returns the file name in a line, in the format of GNU or BSD tools.
fn name(line: &str) -> Option<&str> {
    let name = match line.rsplit_once(") = ") {
        Some((before, _digits)) => before.split_once(" (")?.1,
        None => line.split_once(char::is_whitespace)?.1.trim().trim_start_matches('*'),
    };
    Some(name.trim_start_matches("./"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_is_found_in_every_list_format() {
        let (a, b) = ("a".repeat(64), "b".repeat(64));
        let gnu = format!("{a}  disk.qcow2\n{b} *disk.qcow2.zsync\n");
        let bsd = format!("-----BEGIN PGP SIGNED MESSAGE-----\n# disk.qcow2: 5 bytes\nSHA256 (disk.qcow2) = {a}\n");
        for list in [gnu.clone(), bsd, format!("{a}\n"), format!("{a}  ./disk.qcow2")] {
            let (name, checksum) = listed(&list, "disk.qcow2").expect(&list);
            assert_eq!((name.as_str(), checksum.digits), ("disk.qcow2", a.clone()), "{list}");
        }
        assert_eq!(listed(&gnu, "other.qcow2"), None);
        assert_eq!(listed("<html>no such file</html>", "disk.qcow2"), None);
    }

    #[test]
    fn a_wildcard_matches_the_version() {
        let line = |digit: &str, name: &str| format!("{}  {name}\n", digit.repeat(64));
        let list = [
            line("a", "debian-13.1.0-amd64-netinst.iso"),
            line("b", "debian-13.2.0-amd64-netinst.iso"),
            line("c", "debian-edu-13.2.0-amd64-netinst.iso"),
            line("d", "debian-13.2.0-amd64-netinst.iso.torrent"),
            line("e", "debian-13.x/../../amd64-netinst.iso"),
        ];
        let (name, checksum) = listed(&list.concat(), "debian-13.*-amd64-netinst.iso").expect("it is there");
        assert_eq!((name.as_str(), checksum.digits), ("debian-13.2.0-amd64-netinst.iso", "b".repeat(64)));
        assert_eq!(listed(&"a".repeat(64), "debian-*.iso"), None, "which one, nobody says");
    }
}
