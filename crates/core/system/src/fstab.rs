//! Decides which disk of a backup a guest would mount at a path, from its `/etc/fstab`.
//!
//! libguestfs takes `/dev/vdb` and `/dev/sdb` for the second of its own disks, whatever the guest calls that one.

use std::path::Path;

use acp_wire_model::system::{DiskBus, DiskSpec};

/// A line of `/etc/fstab`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The device, as the guest names it.
    pub source: String,
    /// The mount point.
    pub path: String,
    options: Vec<String>,
}

/// Reads the entries other than the root file system and swap.
pub fn parse(lines: &[String]) -> Vec<Entry> {
    let entry = |line: &String| {
        let mut fields = line.split_whitespace().map(|field| field.replace("\\040", " "));
        let (source, path) = (fields.next().filter(|first| !first.starts_with('#'))?, fields.next()?);
        let options = fields.nth(1).unwrap_or_default().split(',').map(str::to_owned).collect();
        let parts = path.strip_prefix('/')?.split('/').filter(|part| !part.is_empty());
        let path: String = parts.flat_map(|part| ["/", part]).collect();
        (!path.is_empty()).then_some(Entry { source, path, options })
    };
    lines.iter().filter_map(entry).collect()
}

impl Entry {
    /// Returns whether the guest names the device by its position, like `/dev/vdb1`.
    pub fn is_positional(&self) -> bool {
        self.position().is_some()
    }

    /// Returns the prefix, the letters and the partition of a name like `/dev/vdb1`.
    fn position(&self) -> Option<(&'static str, &str, &str)> {
        let name = self.source.strip_prefix("/dev/")?;
        let (prefix, rest) = ["vd", "sd", "hd", "xvd"].into_iter().find_map(|it| Some((it, name.strip_prefix(it)?)))?;
        let (letters, partition) = rest.split_at(rest.trim_end_matches(|c: char| c.is_ascii_digit()).len());
        (!letters.is_empty() && letters.chars().all(|c| c.is_ascii_lowercase())).then_some((prefix, letters, partition))
    }

    /// Returns the name of a positional device in libguestfs, or `None` if it is not certain. `disks` are those of libguestfs
    /// in their order, which is that of their slots. A disk that the system no longer has is `None`.
    pub fn device(&self, disks: &[Option<&DiskSpec>]) -> Option<String> {
        let (prefix, letters, partition) = self.position()?;
        let wanted = (b'a'..=b'z').position(|letter| letters.as_bytes() == [letter])?;
        let disks: Vec<&DiskSpec> = disks.iter().copied().collect::<Option<_>>()?;
        let is_named_so = |disk: &DiskSpec| match disk.bus.unwrap_or_default() {
            DiskBus::Virtio => prefix == "vd",
            DiskBus::Sata | DiskBus::Scsi => prefix == "sd",
        };
        let family: Vec<(usize, &DiskSpec)> =
            disks.into_iter().enumerate().filter(|(_at, disk)| is_named_so(disk)).collect();
        let (at, disk) = *family.get(wanted)?;
        // The drivers of SATA and SCSI compete for names. After the removal of a disk, the names change at the next boot.
        let has_one_bus = family.iter().all(|(_at, other)| other.is_sata() == disk.is_sata());
        let has_no_gap = family.len() == 1 || usize::try_from(disk.slot?.get()) == Ok(at + 1);
        let letter = ('a'..='z').nth(at).filter(|_letter| has_one_bus && has_no_gap)?;
        let device = format!("/dev/sd{letter}{partition}");
        Some(match self.options.iter().find_map(|option| option.strip_prefix("subvol=")) {
            Some(subvolume) => format!("btrfsvol:{device}/{subvolume}"),
            None => device,
        })
    }

    /// Returns whether the guest mounts it at boot.
    pub fn is_automatic(&self) -> bool {
        let has = |wanted: &str| self.options.iter().any(|option| option == wanted);
        !has("noauto") || has("x-systemd.automount")
    }

    /// Returns whether a path is in its file system, or in one that is mounted below it.
    pub fn contains(&self, path: &str) -> bool {
        Path::new(path).starts_with(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn device(line: &str, disks: &[(u32, &str)]) -> Option<String> {
        let spec = |(slot, bus): &(u32, &str)| serde_json::from_value(json!({ "slot": slot, "bus": bus })).ok();
        let disks: Vec<Option<DiskSpec>> = disks.iter().map(spec).collect();
        parse(&[line.to_owned()])[0].device(&Vec::from_iter(disks.iter().map(Option::as_ref)))
    }

    #[test]
    fn a_positional_name_means_the_disk_that_the_guest_calls_so() {
        let mixed = [(1, "virtio"), (2, "scsi"), (3, "virtio"), (4, "scsi")];
        assert_eq!(device("/dev/vdb1 /srv ext4", &mixed).as_deref(), Some("/dev/sdc1"));
        assert_eq!(device("/dev/sda /srv ext4", &mixed).as_deref(), Some("/dev/sdb"));
        assert_eq!(device("/dev/sdb /srv btrfs ro,subvol=@srv", &mixed).as_deref(), Some("btrfsvol:/dev/sdd/@srv"));
        for (line, disks) in [
            ("/dev/vdc /srv", &mixed[..]),
            ("/dev/xvdb /srv", &mixed),
            ("/dev/sdb /srv", &[(1, "sata"), (2, "scsi")]),
            ("/dev/vdb /srv", &[(1, "virtio"), (3, "virtio")]),
            ("/dev/vdb /srv", &[(1, "virtio"), (2, "virtio"), (0, "detached")]),
        ] {
            assert_eq!(device(line, disks), None, "{line} {disks:?}");
        }
    }

    #[test]
    fn entries_cover_the_paths_below_their_mount_points() {
        let text =
            "# /dev/vdc /old ext4\n/dev/vda1 / ext4\n/dev/vda2 none swap\nUUID=1 /srv//my\\040data/ xfs noauto 0 0";
        let entries = parse(&Vec::from_iter(text.lines().map(str::to_owned)));
        let [entry] = &entries[..] else { panic!("one entry: {entries:?}") };
        assert!(entry.contains("/srv/my data/a") && !entry.contains("/srv/my data2"));
        assert!(!entry.is_positional() && !entry.is_automatic());
    }
}
