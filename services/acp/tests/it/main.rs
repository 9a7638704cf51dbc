//! One program, all daemons.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::{Command, Output},
};

/// Folders without a daemon of this program: the shim outlives daemons and must be small, `acpctl` is for users,
/// `acp` is this program itself, and the backup worker is built separately.
const APART: [&str; 4] = ["shim", "acpctl", "acp", "backup-worker"];
/// Daemons that are not the main program of their service.
const SECOND: [&str; 12] = [
    "acp-block-store",
    "acp-device-bind",
    "acp-compose",
    "acp-import",
    "acp-pipeline",
    "acp-storage-worker",
    "acp-switch-ports",
    "acp-host-network",
    "acp-thin-pool",
    "acp-mirror",
    "acp-tpm",
    "acp-usb-server",
];

/// A directory with the program in it; removed when dropped.
struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_acp"));
        let dir = program.with_file_name(format!("link-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory beside the program");
        fs::hard_link(program, dir.join("acp")).expect("on the same file system");
        Self(dir)
    }

    fn run(&self, name: &str, argument: &str) -> Output {
        Command::new(self.0.join(name)).arg(argument).output().expect("it starts")
    }

    fn names(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(&self.0).expect("it is there");
        let names = entries.map(|entry| entry.expect("listed").file_name().into_string().expect("text"));
        names.filter(|name| name != "acp").collect()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

#[test]
fn every_daemon_is_linked_and_reports_its_name_and_version() {
    let dir = Directory::new("names");
    let linked = dir.run("acp", "link");
    assert!(linked.status.success(), "{linked:?}");

    let services = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).expect("the services");
    let services = services.map(|entry| entry.expect("listed").file_name().into_string().expect("text"));
    let mut expected: BTreeSet<String> =
        services.filter(|service| !APART.contains(&service.as_str())).map(|service| format!("acp-{service}")).collect();
    expected.extend(SECOND.map(str::to_owned));
    assert_eq!(dir.names(), expected);
    for name in expected {
        let said = dir.run(&name, "--version");
        assert_eq!(String::from_utf8_lossy(&said.stdout), format!("{name} {}\n", env!("CARGO_PKG_VERSION")));
    }
}

#[test]
fn link_is_idempotent_and_cleans_up_after_an_interrupted_run() {
    let dir = Directory::new("again");
    fs::write(dir.0.join("acp-hub"), "an older one").expect("written");
    fs::write(dir.0.join("acp-api.new"), "left by a call that was cut off").expect("written");
    let mut linked = BTreeSet::new();
    for _twice in 0..2 {
        assert!(dir.run("acp", "link").status.success());
        let file = |name: &str| fs::metadata(dir.0.join(name)).expect("it is there").ino();
        assert!(dir.names().iter().all(|name| file(name) == file("acp")), "{:?}", dir.names());
        linked.insert(dir.names());
    }
    assert_eq!(linked.len(), 1, "nothing else is left");
    assert!(linked.iter().all(|names| !names.contains("acp-api.new")));
}

#[test]
fn unknown_subcommand_prints_usage() {
    let dir = Directory::new("usage");
    let said = dir.run("acp", "start");
    let text = String::from_utf8_lossy(&said.stderr).into_owned();
    assert_eq!(said.status.code(), Some(64), "{text}");
    assert!(text.starts_with("usage: acp link\n") && text.contains("acp-hub"), "{text}");
    assert!(dir.names().is_empty());
}
