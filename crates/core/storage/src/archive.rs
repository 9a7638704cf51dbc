//! Recognises archives that contain a container image.

/// Block size of a tar archive. A member is a header block followed by its content, padded to whole blocks.
const BLOCK_BYTES: usize = 512;

/// Positions in a tar header: member name, length in octal digits, magic number.
const NAME: std::ops::Range<usize> = 0..100;
const LENGTH: std::ops::Range<usize> = 124..136;
const MAGIC: std::ops::Range<usize> = 257..262;

/// Number of hexadecimal digits in the checksums that Docker uses as member names.
const DIGITS: usize = 64;

/// Members with which the archive of a root file system can begin. The last one is that of Proxmox's `vzdump`.
const TOP_ENTRIES: &str = ".dockerenv afs bin boot dev etc home lib lib32 lib64 libx32 lost+found media mnt opt proc root \
    run sbin srv sys tmp usr var etc/vzdump/pct.conf";

/// Layout of a container image archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Archive {
    /// Layout of the Open Container Initiative.
    Oci,
    /// Layout of older versions of `docker save`, and of `podman save`.
    Docker,
    /// The files of a root file system, like a template of Proxmox VE or LXC.
    RootFiles,
}

impl Archive {
    /// Recognises a container image archive by its first members.
    pub(crate) fn recognise(head: &[u8]) -> Option<Self> {
        let image = members(head).find_map(|name| {
            let name = name.strip_prefix("./").unwrap_or(name);
            if name == "oci-layout" || name.starts_with("blobs/sha256") {
                return Some(Self::Oci);
            }
            let (digits, rest) = name.split_at_checked(DIGITS)?;
            let is_sum = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            (is_sum && (rest.starts_with('/') || matches!(rest, ".json" | ".tar"))).then_some(Self::Docker)
        });
        let first = members(head)
            .map(|name| name.trim_start_matches("./").trim_matches('/'))
            .find(|name| !["", "."].contains(name) && !name.contains("PaxHeader"));
        image.or_else(|| TOP_ENTRIES.split(' ').any(|entry| Some(entry) == first).then_some(Self::RootFiles))
    }

    /// Name of the transport in `skopeo`.
    pub const fn transport(self) -> &'static str {
        match self {
            Self::Oci => "oci-archive",
            Self::Docker => "docker-archive",
            Self::RootFiles => "tarball",
        }
    }
}

/// Lists the names of the members whose headers are within the given beginning of an archive.
fn members(head: &[u8]) -> impl Iterator<Item = &str> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let header = head.get(at..)?.get(..BLOCK_BYTES).filter(|header| &header[MAGIC] == b"ustar")?;
        let length = usize::from_str_radix(text(&header[LENGTH]).trim(), 8).ok()?;
        at = length.checked_next_multiple_of(BLOCK_BYTES)?.checked_add(at + BLOCK_BYTES)?;
        Some(text(&header[NAME]))
    })
}

fn text(field: &[u8]) -> &str {
    let end = field.iter().position(|byte| *byte == 0).unwrap_or(field.len());
    std::str::from_utf8(&field[..end]).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(members: &[(&str, usize)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (name, length) in members {
            let mut header = vec![0; BLOCK_BYTES];
            header[..name.len()].copy_from_slice(name.as_bytes());
            header[LENGTH][..11].copy_from_slice(format!("{length:011o}").as_bytes());
            header[MAGIC].copy_from_slice(b"ustar");
            bytes.extend(header);
            bytes.extend(vec![0; length.next_multiple_of(BLOCK_BYTES)]);
        }
        bytes
    }

    #[test]
    fn image_archives_are_distinguished_from_other_archives() {
        let found = |members: &[(&str, usize)]| Archive::recognise(&archive(members));
        assert_eq!(found(&[("oci-layout", 31)]), Some(Archive::Oci));
        assert_eq!(found(&[("./", 0), ("./index.json", 700), ("./oci-layout", 31)]), Some(Archive::Oci));
        assert_eq!(found(&[("blobs/", 0), ("blobs/sha256/", 0)]), Some(Archive::Oci));
        let sum = "0a".repeat(32);
        for name in [format!("{sum}/"), format!("{sum}/layer.tar"), format!("{sum}.json"), format!("{sum}.tar")] {
            assert_eq!(found(&[(&name, 0)]), Some(Archive::Docker), "{name}");
        }
        assert_eq!(found(&[("./PaxHeaders/.", 90), ("./", 0), ("./dev/", 0)]), Some(Archive::RootFiles));
        assert_eq!(found(&[("bin", 0)]), Some(Archive::RootFiles));
        assert_eq!(found(&[("photos/", 0), ("etc/", 0)]), None);
        let cut_off = &archive(&[("disk.raw", 1 << 20), ("oci-layout", 31)])[..4096];
        assert_eq!(Archive::recognise(cut_off), None, "it is beyond what is seen");
        assert_eq!(found(&[("etc/passwd", 5), (&sum, 1)]), None);
        assert_eq!(Archive::recognise(b"oci-layout"), None);
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(mut bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..2048)) {
            Archive::recognise(&bytes);
            if bytes.len() >= BLOCK_BYTES {
                bytes[MAGIC].copy_from_slice(b"ustar");
                Archive::recognise(&bytes);
            }
        }
    }
}
