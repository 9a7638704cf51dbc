//! Tests real control groups of this host, in their own directory.

use std::{
    process::{Child, Command},
    time::Duration,
};

use acp_dev_wait::{seen, wait_for};
use acp_io_linux::cgroup::{Cgroups, Group, Limits, Version};

/// Time limit for waits in these tests.
const LIMIT: Duration = Duration::from_secs(10);

struct Folder {
    cgroups: Cgroups,
}

impl Folder {
    /// Creates the directory.
    fn open(test: &str) -> Self {
        let cgroups = Cgroups::open(&format!("acp-test-{test}-{}", std::process::id()), "own");
        let cgroups = cgroups.expect("root may create control groups");
        assert!(cgroups.layout().version() != Version::None, "this host has no control groups");
        Self { cgroups }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        for name in self.cgroups.names() {
            let group = self.cgroups.group(&name);
            group.kill();
            remove(&group);
        }
        self.cgroups.remove().expect("the folder is empty");
    }
}

/// Removes a group as soon as its last process has left it.
fn remove(group: &Group) {
    wait_for("the removal of the group", LIMIT, || group.remove()).expect("it has no members");
}

/// Starts a shell that enters the group and then runs the command.
fn run_in(group: &Group, script: &str) -> Child {
    let enter: Vec<String> =
        group.folders().iter().map(|folder| format!("echo 0 > {}/cgroup.procs", folder.display())).collect();
    Command::new("sh").args(["-c", &format!("{}; {script}", enter.join("; "))]).spawn().expect("sh runs")
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn members_are_counted_measured_and_killed_with_their_children() {
    let folder = Folder::open("kill");
    let group = folder.cgroups.group("unit@1");
    group.create().expect("made");
    group.create().expect("making again is harmless");
    assert_eq!(folder.cgroups.names(), ["unit@1"]);
    let mut child = run_in(&group, "setsid sleep 1000 & setsid sleep 1000 & wait");
    wait_for("three members", LIMIT, || seen(group.processes(), |members| members.len() == 3)).expect("they run");
    wait_for("processor time", LIMIT, || seen(group.usage().cpu, |cpu| *cpu > Duration::ZERO)).expect("it is counted");
    assert!(group.remove().is_err(), "a group with members is not removed");
    group.kill();
    child.wait().expect("a child");
    wait_for("the end of the members", LIMIT, || {
        group.kill();
        seen(group.processes(), Vec::is_empty)
    })
    .expect("they were killed");
    remove(&group);
    group.remove().expect("removing again is harmless");
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn adopt_self_moves_the_caller_into_a_group() {
    let folder = Folder::open("own");
    let before = std::fs::read_to_string("/proc/self/cgroup").expect("readable");
    let own = folder.cgroups.adopt_self("own").expect("entered");
    let is_member = own.processes().contains(&std::process::id());
    // Move this process back before any assertion can fail.
    for line in before.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let mount = if controllers.is_empty() { "unified" } else { controllers };
        for folder in [format!("/sys/fs/cgroup/{mount}{path}"), format!("/sys/fs/cgroup{path}")] {
            if std::fs::write(format!("{folder}/cgroup.procs"), "0").is_ok() {
                break;
            }
        }
    }
    assert!(is_member);
    remove(&own);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "needs root and the memory controller; run `cargo xtask test --all`"]
    fn the_memory_limit_holds_and_its_kills_are_counted() {
        let folder = Folder::open("oom");
        let has_controller = folder.cgroups.layout().controllers().contains(&"memory".to_owned());
        assert!(has_controller, "unmet need: this host has no memory controller");
        let group = folder.cgroups.group("hungry");
        group.create().expect("made");
        group
            .limit(&Limits {
                memory_bytes: Some(16 << 20),
                cpu_percent: Some(100),
                cpu_weight: Some(50),
                tasks: Some(20),
            })
            .expect("set");
        group.limit_cpu(&Limits { cpu_percent: Some(90), ..Limits::default() }).expect("set");
        for limit in group.folders().iter().filter_map(|folder| std::fs::read_to_string(folder.join("pids.max")).ok()) {
            assert_eq!(limit.trim(), "20", "a new processor limit changes no other limit");
        }
        assert_eq!(group.oom_kills(), 0);
        let mut child = run_in(&group, "exec tail /dev/zero");
        wait_for("the kernel's kill", LIMIT, || seen(group.oom_kills(), |kills| *kills > 0)).expect("it is counted");
        let status = child.wait().expect("a child");
        assert!(!status.success(), "it was killed: {status}");
    }
}
