//! Upper layer of the overlay: the files that a container has written outside its volumes.
//!
//! **Invariant**: a layer is only mounted above the image that it was created for. So no file of an earlier image hides
//! one of the current image. The layer of an earlier image is kept for a week, and comes back with that image.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acp_core_formats::one::container::{UPPER_DIRECTORY, WORK_DIRECTORY};
use acp_wire_model::container::{LAYER_DIRECTORY, VOLUMES_DIRECTORY};
use rustix::fs::{Mode, OFlags, open, syncfs};

use crate::disks::{ensure_directory, is_directory, remove_leftover};

/// File in a layer with the ID of its image, which is the same on every node and under every name.
const IMAGE: &str = "image";

/// Time for which the layer of an earlier image is kept: as long as the snapshot of an update.
const KEEP: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns the directory of the layer for an image in the directory `own`. It has `written` and `work`. `say` tells
/// the user what happens to other layers.
pub(crate) fn select(own: &Path, image: &[u8], now: SystemTime, say: impl Fn(&str)) -> io::Result<PathBuf> {
    let (current, now) = (own.join(LAYER_DIRECTORY), now.duration_since(UNIX_EPOCH).unwrap_or_default());
    let mut earlier = earlier_layers(own)?;
    let is_current = is_directory(&current)? && belongs_to(&current, image);
    let returning = earlier.iter().position(|(_since, layer)| !is_current && belongs_to(layer, image));
    let returning = returning.map(|at| earlier.remove(at).1);
    for (_since, layer) in earlier.iter().filter(|(since, _layer)| now.saturating_sub(*since) > KEEP) {
        say("deleting the files that it had written with an image that was replaced more than 7 days ago");
        fs::remove_dir_all(layer)?;
    }
    if !is_current {
        let next = returning.clone().map_or_else(|| create(own, image), Ok)?;
        if is_directory(&current)? {
            fs::rename(&current, own.join(format!("{LAYER_DIRECTORY}-{}", now.as_millis())))?;
            say(
                "its image has changed; the files that it has written outside its volumes are set aside for 7 days, and \
                 come back with the previous image",
            );
        }
        fs::rename(next, &current)?;
        File::open(own)?.sync_all()?;
        if returning.is_some() {
            say("the files that it had written with this image are back");
        }
    }
    ["written", "work"].into_iter().try_for_each(|part| ensure_directory(&current.join(part)))?;
    Ok(current)
}

/// Makes the files that the container has written in format 1 the layer of its image. They are on `disk`, or in `node` if the container
/// had no disk at `/` then. Each step is a rename, so the next start continues after an interruption.
pub(crate) fn adopt(node: &Path, disk: &Path, image: &[u8], say: impl Fn(&str)) -> io::Result<()> {
    let has = |own: &Path, name: &str| is_directory(&own.join(name));
    let own = if has(disk, UPPER_DIRECTORY)? || has(disk, LAYER_DIRECTORY)? { disk } else { node };
    if !has(own, UPPER_DIRECTORY)? {
        return Ok(());
    }
    let layer = own.join(LAYER_DIRECTORY);
    if !is_directory(&layer)? {
        fs::rename(create(own, image)?, &layer)?;
    } else if has(&layer, "written")? {
        // Format 2 has started it without these files.
        say(&format!(
            "its files of format 1 stay unused in `{UPPER_DIRECTORY}` on its disk, because it has written others since"
        ));
        return Ok(());
    }
    remove_leftover(&own.join(WORK_DIRECTORY))?;
    fs::rename(own.join(UPPER_DIRECTORY), layer.join("written"))?;
    File::open(layer)?.sync_all()
}

/// Moves the layers and the image's volumes from `node`, where a container without a disk at `/` has them, to its new disk. A disk
/// that was in use keeps its own. `run` runs a program.
pub(crate) fn move_to_disk(node: &Path, disk: &Path, run: impl Fn(Command) -> io::Result<()>) -> io::Result<()> {
    if !is_directory(&node.join(LAYER_DIRECTORY))? || is_directory(&disk.join(LAYER_DIRECTORY))? {
        return Ok(());
    }
    let mut sources: Vec<PathBuf> = earlier_layers(node)?.into_iter().map(|(_since, layer)| layer).collect();
    // The current layer comes last, so the next start continues an interrupted move.
    sources.extend([VOLUMES_DIRECTORY, LAYER_DIRECTORY].map(|name| node.join(name)));
    let new = disk.join(format!("{LAYER_DIRECTORY}.new"));
    let mut copied = Vec::new();
    for source in sources {
        let target = disk.join(source.file_name().unwrap_or_default());
        if !is_directory(&source)? || is_directory(&target)? {
            continue;
        }
        remove_leftover(&new)?;
        let mut copy = Command::new("cp");
        copy.arg("--archive").args([&source, &new]);
        run(copy)?;
        syncfs(File::open(disk)?)?;
        fs::rename(&new, target)?;
        copied.push(source);
    }
    File::open(disk)?.sync_all()?;
    copied.iter().rev().try_for_each(fs::remove_dir_all)
}

/// Lists the layers of earlier images, with the times at which they were set aside.
fn earlier_layers(own: &Path) -> io::Result<Vec<(Duration, PathBuf)>> {
    let mut layers = Vec::new();
    for entry in fs::read_dir(own)? {
        let entry = entry?;
        let name = entry.file_name();
        let since = name.to_str().and_then(|name| name.strip_prefix(LAYER_DIRECTORY)?.strip_prefix('-')?.parse().ok());
        if let (Some(since), true) = (since, entry.file_type()?.is_dir()) {
            layers.push((Duration::from_millis(since), entry.path()));
        }
    }
    Ok(layers)
}

fn belongs_to(layer: &Path, image: &[u8]) -> bool {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let (Ok(file), mut found) = (open(layer.join(IMAGE), flags, Mode::empty()), Vec::new()) else { return false };
    File::from(file).take(image.len() as u64 + 1).read_to_end(&mut found).is_ok() && found == image
}

/// Creates an empty layer under a temporary name.
fn create(own: &Path, image: &[u8]) -> io::Result<PathBuf> {
    let new = own.join(format!("{LAYER_DIRECTORY}.new"));
    remove_leftover(&new)?;
    fs::create_dir(&new)?;
    let mut file = File::create_new(new.join(IMAGE))?;
    file.write_all(image)?;
    file.sync_all()?;
    File::open(&new)?.sync_all()?;
    Ok(new)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn each_image_has_its_own_layer_for_a_week() {
        let own = tempfile::tempdir().expect("a directory");
        let file = |image: &str, day: u64| {
            let now = UNIX_EPOCH + Duration::from_secs(day * 24 * 3600);
            select(own.path(), image.as_bytes(), now, |_text| ()).expect("a layer").join("written/file")
        };
        fs::write(file("one", 100), "first").expect("written");
        assert!(file("one", 200).exists(), "a restart keeps the files");
        assert!(!file("two", 201).exists(), "a file of the old image is visible");
        fs::write(file("two", 202), "second").expect("written");
        assert_eq!(fs::read_to_string(file("one", 207)).expect("it is back"), "first");
        assert!(file("one", 215).exists());
        assert!(!file("two", 216).exists(), "the layer is kept for ever");
    }

    #[test]
    fn the_files_of_format_1_become_the_layer_of_the_current_image() {
        crate::children::reap();
        // A disk of format 1, one whose conversion was interrupted, and a new disk.
        for (place, interrupted) in [("disk", false), ("disk", true), ("node", false)] {
            let top = tempfile::tempdir().expect("a directory");
            let [node, disk, old] = ["node", "disk", place].map(|name| top.path().join(name));
            for directory in [&node, &disk, &old.join("written"), &old.join("work/work")] {
                fs::create_dir_all(directory).expect("made");
            }
            fs::write(old.join("written/file"), "kept").expect("written");
            if interrupted {
                fs::rename(create(&disk, b"one").expect("a layer"), disk.join(LAYER_DIRECTORY)).expect("renamed");
            }
            for _start in 0..2 {
                adopt(&node, &disk, b"one", |text| panic!("{text}")).expect("adopted");
                move_to_disk(&node, &disk, crate::children::check).expect("moved");
                let layer = select(&disk, b"one", SystemTime::now(), |text| panic!("{text}")).expect("a layer");
                assert_eq!(fs::read_to_string(layer.join("written/file")).expect(place), "kept");
            }
            assert!(!old.join("written").exists() && !old.join("work").exists());
        }
    }

    #[test]
    fn files_of_format_1_replace_no_layer_and_follow_no_link() {
        let [node, disk, host] = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
        let said = std::cell::Cell::new(0);
        let adopt = || adopt(node.path(), disk.path(), b"one", |_text| said.set(said.get() + 1));
        symlink(host.path(), disk.path().join("written")).expect("a link");
        assert!(adopt().expect_err("it leads to the host").to_string().contains("not a directory"));

        fs::remove_file(disk.path().join("written"))
            .and_then(|()| fs::create_dir(disk.path().join("written")))
            .expect("made");
        let newer = select(disk.path(), b"one", SystemTime::now(), |_text| ()).expect("a layer").join("written/newer");
        fs::write(&newer, "").expect("written");
        adopt().expect("nothing to do");
        assert!(newer.exists() && disk.path().join("written").exists() && said.get() == 1);
    }

    #[test]
    fn links_in_place_of_its_directories_are_refused() {
        for link in ["layer", "layer/written", "layer/work"] {
            let (own, host) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
            let select = || select(own.path(), b"one", SystemTime::now(), |_text| ());
            select().expect("a layer");
            fs::remove_dir_all(own.path().join(link)).expect("removed");
            symlink(host.path(), own.path().join(link)).expect("a link");
            assert!(select().expect_err(link).to_string().contains("not a directory"));
        }
    }

    #[test]
    fn a_new_disk_gets_the_files_from_the_node_and_a_used_one_keeps_its_own() {
        let [node, new, used] = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
        let file =
            |own: &Path| select(own, b"one", SystemTime::now(), |_text| ()).expect("a layer").join("written/file");
        crate::children::reap();
        let run = crate::children::check;
        fs::write(file(node.path()), "from the node").expect("written");
        fs::create_dir(node.path().join(VOLUMES_DIRECTORY)).expect("made");
        fs::write(node.path().join(VOLUMES_DIRECTORY).join("rows"), "rows").expect("written");
        fs::write(file(used.path()), "its own").expect("written");
        move_to_disk(node.path(), used.path(), run).expect("nothing to do");
        assert_eq!(fs::read_to_string(file(used.path())).expect("kept"), "its own");

        move_to_disk(node.path(), new.path(), |_command| Err(io::Error::other("full"))).expect_err("the disk is full");
        move_to_disk(node.path(), new.path(), run).expect("moved");
        assert_eq!(fs::read_to_string(file(new.path())).expect("moved"), "from the node");
        assert!(new.path().join(VOLUMES_DIRECTORY).join("rows").exists());
        assert_eq!(fs::read_dir(node.path()).expect("there").count(), 0);
    }
}
