//! Store for tests: volumes are files of a directory, and each session has its own loop devices for them. A fence makes
//! those devices read-only.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use acp_io_blockpool::{CATALOG, CATALOG_BYTES, Space, Store};

#[derive(Debug)]
pub(crate) struct LoopStore {
    pub(crate) directory: PathBuf,
    pub(crate) session: u64,
    pub(crate) capacity_bytes: u64,
}

pub(crate) fn run(program: &str, arguments: &[&str], path: &Path) -> io::Result<String> {
    let output = Command::new(program).args(arguments).arg(path).output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(io::Error::other(text)) }
}

impl LoopStore {
    fn file(&self, volume: u64) -> PathBuf {
        self.directory.join(format!("volume-{volume}"))
    }

    /// Returns the directory with a link to each device of this session.
    fn links(&self) -> PathBuf {
        self.directory.join(self.session.to_string())
    }

    fn device(&self, volume: u64) -> io::Result<PathBuf> {
        fs::read_link(self.links().join(volume.to_string()))
    }
}

impl Store for LoopStore {
    fn join(&self, _may_create: bool) -> io::Result<()> {
        fs::create_dir_all(self.links())?;
        File::options().append(true).create(true).open(self.file(CATALOG))?.set_len(CATALOG_BYTES)
    }

    fn key(&self) -> io::Result<String> {
        Ok(self.session.to_string())
    }

    fn fence(&self, key: &str) -> io::Result<()> {
        fs::read_dir(self.directory.join(key))?
            .try_for_each(|link| run("blockdev", &["--setro"], &link?.path()).map(drop))
    }

    fn renew(&self, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        check()
    }

    fn leave(&self) -> io::Result<()> {
        self.attached()?.into_iter().try_for_each(|volume| self.detach(volume))
    }

    fn allocate(&self, volume: u64, bytes: u64, _is_new: bool) -> io::Result<()> {
        // Like a new logical volume, the space contains the data of deleted ones.
        let file = File::options().write(true).create(true).truncate(false).open(self.file(volume))?;
        let garbage = vec![0xee; 1 << 20];
        (file.metadata()?.len()..bytes)
            .step_by(garbage.len())
            .try_for_each(|offset| file.write_all_at(&garbage, offset))
    }

    fn shrink(&self, volume: u64, bytes: u64) -> io::Result<()> {
        File::options().write(true).open(self.file(volume))?.set_len(bytes).and_then(|()| self.refresh(volume))
    }

    fn remove(&self, volume: u64) -> io::Result<()> {
        run("rm", &["-f"], &self.file(volume)).map(drop)
    }

    fn attach(&self, volume: u64) -> io::Result<PathBuf> {
        if self.device(volume).is_err() {
            let device = run("losetup", &["--find", "--show"], &self.file(volume).canonicalize()?)?;
            std::os::unix::fs::symlink(device, self.links().join(volume.to_string()))?;
        }
        self.device(volume)
    }

    fn refresh(&self, volume: u64) -> io::Result<()> {
        run("losetup", &["--set-capacity"], &self.device(volume)?).map(drop)
    }

    fn detach(&self, volume: u64) -> io::Result<()> {
        let Ok(device) = self.device(volume) else { return Ok(()) };
        fs::remove_file(self.links().join(volume.to_string()))?;
        // The flag would stay for the next user of the device.
        run("blockdev", &["--setrw"], &device)?;
        run("losetup", &["--detach"], &device).map(drop)
    }

    fn attached(&self) -> io::Result<Vec<u64>> {
        Ok(fs::read_dir(self.links())?.flatten().filter_map(|link| link.file_name().to_str()?.parse().ok()).collect())
    }

    fn space(&self) -> io::Result<Space> {
        Ok(Space { capacity_bytes: self.capacity_bytes, ..Space::default() })
    }
}
