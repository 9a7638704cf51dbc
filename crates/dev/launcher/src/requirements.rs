//! Checks whether this host can run a command, and says what to do if not.

use std::{env, fs, os::unix::fs::MetadataExt as _, path::Path, process::Command};

/// Disk space in GiB for the build and the packages of `up`, and of the tests.
const UP_GIB: u64 = 5;
const TEST_GIB: u64 = 10;
/// Disk space in GiB that `test --all` may add at any time, for other builds, fixtures and virtual machines.
const ALL_GIB: u64 = 20;
/// Disk space in GiB for nodes and guests, if everything is built.
const RUN_GIB: u64 = 1;

/// Facts about the host.
pub struct Host {
    /// Major and minor version of the compiler, and the oldest one that the workspace supports.
    rust: Option<(u32, u32)>,
    rust_min: (u32, u32),
    /// Whether rustfmt and clippy are installed.
    pub has_linters: bool,
    is_root: bool,
    /// Content of /etc/os-release.
    os_release: String,
    /// Free space for the checkout in GiB, if it is known.
    free_gib: Option<u64>,
    /// Whether the programs, and the tests, have been built before.
    has_programs: bool,
    has_tests: bool,
}

impl Host {
    /// Reads the facts for the checkout in `root`.
    pub fn read(root: &Path) -> Self {
        let manifest = fs::read_to_string(root.join("Cargo.toml")).unwrap_or_default();
        let rustc = output(Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into())).arg("--version"));
        let df = output(Command::new("df").arg("-Pk").arg(root.join("target")));
        let free_kib = df.lines().nth(1).and_then(|line| line.split_whitespace().nth(3)?.parse::<u64>().ok());
        Self {
            rust: rustc.split(' ').nth(1).and_then(version),
            rust_min: value(&manifest, "rust-version = ").and_then(version).unwrap_or_default(),
            // rustup has their names in the search path also when they are not installed.
            has_linters: ["rustfmt", "clippy-driver"]
                .iter()
                .all(|tool| !output(Command::new(tool).arg("-V")).is_empty()),
            is_root: fs::metadata("/proc/self").map_or(false, |process| process.uid() == 0),
            os_release: fs::read_to_string("/etc/os-release").unwrap_or_default(),
            free_gib: free_kib.map(|kib| kib >> 20),
            has_programs: root.join("target/debug/acp-backup-worker").exists(),
            has_tests: root.join("target/debug/build/acp-e2e").exists(),
        }
    }

    /// Whether the compiler has the version in `rust-version`, for which the sources have no warnings.
    pub fn has_oldest_rust(&self) -> bool {
        self.rust == Some(self.rust_min)
    }

    /// Returns everything that prevents the command with these arguments, each with its remedy.
    pub fn problems(&self, arguments: &[String]) -> Vec<String> {
        let mut problems = Vec::new();
        if let Some((major, minor)) = self.rust.filter(|rust| *rust < self.rust_min) {
            let (major_min, minor_min) = self.rust_min;
            problems.push(format!(
                "ACP needs Rust {major_min}.{minor_min} or newer, and this is {major}.{minor}; run `rustup update \
                 stable`, or install rustup (https://rustup.rs) in place of the distribution's Rust"
            ));
        }
        let has = |words: &[&str]| arguments.iter().any(|argument| words.contains(&argument.as_str()));
        let (command, needed_gib) = match arguments.first().map_or("", String::as_str) {
            _ if has(&["--help", "-h", "--list"]) => return problems,
            "up" => ("up", if self.has_programs { RUN_GIB } else { UP_GIB }),
            "lab" if has(&["up"]) && !has(&["exec"]) => ("lab up", if self.has_programs { RUN_GIB } else { UP_GIB }),
            "test" if has(&["--all"]) => ("test --all", ALL_GIB),
            "test" => ("test", if self.has_tests { RUN_GIB } else { TEST_GIB }),
            "journey" if arguments.len() > 1 => ("journey", UP_GIB),
            _ => return problems,
        };
        if command.starts_with("test") && !self.has_linters {
            problems
                .push("`cargo xtask test` needs rustfmt and clippy; run `rustup component add rustfmt clippy`".into());
        }
        if !self.is_root {
            problems.push(format!(
                "`cargo xtask {command}` needs root to install packages and to create networks, cgroups and users; \
                 run `sudo -E env PATH=\"$PATH\" cargo xtask {command}`, or `cargo test` for the tests without root"
            ));
        }
        let release = value(&self.os_release, "VERSION_ID=").and_then(|number| number.parse::<u32>().ok());
        if value(&self.os_release, "ID=") != Some("debian") || release.map_or(false, |number| number < 12) {
            let name = value(&self.os_release, "PRETTY_NAME=").unwrap_or("another system");
            problems.push(format!(
                "`cargo xtask {command}` needs Debian 12 or newer for its packages and its kernel, and this is {name}; \
                 run it in a virtual machine or a privileged container with Debian (`cargo test` works here)"
            ));
        }
        if let Some(free_gib) = self.free_gib.filter(|free_gib| *free_gib < needed_gib) {
            problems.push(format!(
                "`cargo xtask {command}` needs {needed_gib} GiB of disk space in the directory target, and less than \
                 {} GiB are free; free some space, or move the checkout to a larger disk",
                free_gib + 1
            ));
        }
        problems
    }
}

fn output(command: &mut Command) -> String {
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// Returns the rest of the line with this beginning, without quotes.
fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(key)).map(|value| value.trim_matches('"'))
}

fn version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(command: &str, change: fn(&mut Host)) -> String {
        let mut host = Host {
            rust: Some((1, 100)),
            rust_min: (1, 100),
            has_linters: true,
            is_root: true,
            os_release: "VERSION_ID=\"12\"\nID=debian\n".to_owned(),
            free_gib: Some(20),
            has_programs: false,
            has_tests: false,
        };
        change(&mut host);
        host.problems(&command.split(' ').map(str::to_owned).collect::<Vec<_>>()).join("\n")
    }

    #[test]
    fn each_missing_requirement_is_named_with_its_remedy() {
        for command in ["up", "test", "test --all", "lab up"] {
            assert_eq!(problems(command, |_host| {}), "");
            assert!(problems(command, |host| host.rust = Some((1, 63))).contains("this is 1.63; run `rustup update"));
            assert!(problems(command, |host| host.is_root = false).contains("sudo"));
            assert!(problems(command, |host| host.free_gib = Some(2)).contains("less than 3 GiB are free"));
            let ubuntu = |host: &mut Host| host.os_release = "PRETTY_NAME=\"Ubuntu\"\nID=ubuntu\n".to_owned();
            assert!(problems(command, ubuntu).contains("this is Ubuntu; run it in a virtual machine"));
        }
    }

    #[test]
    fn other_commands_and_help_need_only_rust() {
        for command in ["check", "up --help", "test --all --list", "lab exec n1 -- ip link set lo up"] {
            assert_eq!(problems(command, |host| host.is_root = false), "");
        }
    }
}
