//! Rolling upgrades, in a lab of their own. Each node has its own programs and its own dpkg database. `deploy/host` and
//! dpkg are the real ones; scripts take the place of apt and systemd, which the journey `upgrade` tests. A
//! package contains only a script that puts fresh links to the programs in place.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use acp_dev_lab::Member;
use acp_dev_testkit::{node, signing, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::{
    fixtures::{
        cluster::{Cluster, NodeId, plan},
        run_in, unique_path,
        world::{BOOT_LIMIT, LIMIT},
    },
    placement::balance::time_of_day,
};

cases! {
    gate {
        all_nodes_are_upgraded_and_a_window_installs_updates: || in_own_lab(3, upgrades_once);
    }
    slow {
        an_upgrade_rolls_forward_and_back_while_a_guest_runs: || in_own_lab(3, upgrades);
    }
    alone {
        guests_of_five_nodes_answer_every_ping_during_an_upgrade: || in_own_lab(5, guests_answer);
    }
}

/// Longest time without an answer of a guest. It is far more than the pause of a migration, because five nodes and their
/// emulated guests share the processors of one host.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Replacements for the tools of a host.
const TOOLS: [(&str, &str); 3] = [
    (
        "apt-get",
        "case $* in\n*--simulate*' upgrade '*) cat $DPKG_ROOT/updates || :; exit ;;\n\
         *--simulate* | *--download-only*' upgrade '* | *' update'*) exit ;;\n\
         *' upgrade '*) exec rm $DPKG_ROOT/updates ;;\nesac\nfor file; do :; done\n\
         exec dpkg --force-script-chrootless --log=/dev/null --install $file",
    ),
    ("systemd-run", "while [ $1 != flock ]; do shift; done\nsetsid \"$@\" </dev/null >/dev/null 2>&1 &"),
    ("systemctl", ""),
];

/// The script of each package. Version 3 has a program that does not start on n2.
const POSTINST: &str = r#"cd "$BIN"
    rm acp acp-dns
    ln ../acp acp
    ln -s acp acp-dns
    if [ "$(cat "$DPKG_ROOT/version")-${BIN##*/}" = 3-n2 ]; then
        rm acp-dns
        printf '#!/bin/sh\nexit 78\n' >acp-dns
        chmod +x acp-dns
    fi"#;

fn in_own_lab(nodes: u8, case: fn(&Cluster, &Path) -> Result<()>) -> Result<()> {
    let dir = unique_path("upgrade");
    let plan = plan(&dir, nodes)?;
    for number in 1..=nodes {
        install_host(&dir, &format!("n{number}"))?;
    }
    run_in(Cluster::start_in(dir.clone(), plan)?, |cluster| case(cluster, &dir))
}

/// Pings a guest on each node while all nodes are upgraded.
fn guests_answer(cluster: &Cluster, dir: &Path) -> Result<()> {
    let addresses = cluster.members().iter().map(|member| booted_guest(cluster, member)).collect::<Result<Vec<_>>>()?;
    let output = |member: &Member| dir.join(format!("ping-{}", member.name));
    let mut pings: Vec<Child> = Vec::new();
    for (member, address) in cluster.members().iter().zip(addresses) {
        let mut ping = Command::new("nsenter");
        ping.arg(format!("--net={}", member.layout.namespace().path().display()));
        ping.args(["ping", "-D", "-i", "0.02", "-w", "900", &address]).stdin(Stdio::null());
        pings.push(ping.stdout(fs::File::create(output(member))?).spawn()?);
    }
    let upgraded = package(dir, "2", "key").and_then(|package| {
        let package = package.to_string_lossy();
        cluster.run(NodeId::N1, &["--yes", "upgrade", "start", "--watch", "2s", "--no-wait", "--package", &package])?;
        for order in 1..=cluster.members().len() {
            wait_until(cluster, "the next node", |upgrade| {
                upgrade["nodes"].to_string().matches("\"done\"").count() >= order
            })?;
        }
        wait_until(cluster, "the upgrade to end", |upgrade| upgrade["state"] == "done")
    });
    let has_failed = pings.iter_mut().any(|ping| !matches!(ping.try_wait(), Ok(None)));
    for mut ping in pings {
        if ping.try_wait()?.is_none() {
            kill_process(Pid::from_child(&ping), Signal::INT)?;
            ping.wait()?;
        }
    }
    upgraded?;
    ensure!(!has_failed, "ping has ended with an error");
    for member in cluster.members() {
        let (name, text) = (member.name, fs::read_to_string(output(member))?);
        ensure!(fs::read_to_string(dir.join(format!("root/{name}/version")))? == "2", "{name} was not upgraded");
        let answers: Vec<(f64, usize)> = text.lines().filter_map(ping_answer).collect();
        let sent = answers.iter().map(|(_at, number)| *number).max().context("the guest has never answered")?;
        let longest = Duration::from_secs_f64(answers.windows(2).map(|two| two[1].0 - two[0].0).fold(0.0, f64::max));
        println!("the guest on {name} answered {} of {sent} pings; longest silence {longest:.0?}", answers.len());
        ensure!(answers.len() == sent && longest <= SILENCE_MAX, "the guest on {name} was unreachable");
        let last = text.lines().find_map(|line| line.split_once(" packets transmitted")?.0.parse::<usize>().ok());
        ensure!(last.is_some_and(|last| last - sent < 100), "the guest on {name} has stopped answering");
    }
    Ok(())
}

/// Returns the time in seconds and the sequence number of an answer in the output of ping.
fn ping_answer(line: &str) -> Option<(f64, usize)> {
    let (at, rest) = line.strip_prefix('[')?.split_once("] 64 bytes")?;
    Some((at.parse().ok()?, rest.split_once("icmp_seq=")?.1.split(' ').next()?.parse().ok()?))
}

/// Boots a guest on a node, and returns its address.
fn booted_guest(cluster: &Cluster, member: &Member) -> Result<String> {
    let (node, name) = (member.name.to_string(), format!("web-{}", member.name));
    let create = ["system", "create", &name, "--on", &node, "--image", "demo", "--network", "default", "--start"];
    cluster.run(NodeId::N1, &create)?;
    wait_for("the guest to boot", BOOT_LIMIT, || {
        let console = cluster.run(NodeId::N1, &["system", "log", &name]).map_err(|error| format!("{error:#}"))?;
        let address = console.split_once(" is up at ").and_then(|(_before, rest)| rest.split_once(char::is_whitespace));
        address.map(|(address, _rest)| address.to_owned()).ok_or(console)
    })
}

fn upgrades(cluster: &Cluster, dir: &Path) -> Result<()> {
    let guest = cluster.started_guest()?;
    let start = |package: &Path, more: &[&str]| {
        let package = package.to_string_lossy();
        let words = [&["--yes", "upgrade", "start", "--watch", "2s", "--package", &package], more].concat();
        cluster.acpctl(NodeId::N1, &words).map(|output| output.stdout + &output.stderr)
    };
    let says = |said: String, wanted: &str| {
        ensure!(said.contains(wanted), "the output is {said:?}, without {wanted:?}");
        Ok(())
    };
    let has = |wanted| has_versions(cluster, dir, wanted);
    says(start(&package(dir, "2", "stranger")?, &[])?, "not signed by a key")?;
    says(start(&package(dir, "0", "key")?, &[])?, "older than the installed 1")?;
    says(start(&package(dir, "1", "key")?, &[])?, "all nodes are up to date")?;

    // The leader coordinates, and is killed meanwhile.
    let (second, leader) = (package(dir, "2", "key")?, cluster.leader()?);
    says(start(&second, &["--no-wait"])?, "is running")?;
    says(start(&second, &[])?, "is in progress")?;
    let uid = cluster.json(NodeId::N1, &["object", "list", "upgrade"])?[0]["uid"].take();
    let patch = json!({ "kind": "upgrade", "uid": uid, "patch": { "state": "done" } });
    says(
        format!("{:?}", cluster.call(NodeId::N1, "cluster", "acp.cluster.Update", patch)),
        "cannot be changed directly",
    )?;
    wait_until(cluster, "a node to work", |upgrade| upgrade.to_string().contains("working"))?;
    cluster.unit(leader, "cluster")?.signal(Signal::KILL)?;
    wait_until(cluster, "the upgrade to end", |upgrade| upgrade["state"] == "done")?;
    has(["2"; 3])?;

    // n3 accepts the faulty version. n2 rolls back by itself, and n1 is left alone.
    let said = start(&package(dir, "3", "key")?, &["--first", "n3", "--skip", "n1"])?;
    says(said.clone(), "is paused: n2: the upgrade has failed: version 3 does not start")?;
    says(said, "version 2 runs again")?;
    has(["2", "2", "3"])?;
    wait_for("health to report the pause", LIMIT, || {
        let health = cluster.acpctl(NodeId::N1, &["health"]).map_err(|error| format!("{error:#}"))?.stdout;
        if health.contains("acpctl upgrade resume") { Ok(()) } else { Err(health) }
    })?;
    says(cluster.run(NodeId::N1, &["--yes", "upgrade", "rollback"])?, "the rollback of 3 is done")?;
    has(["2"; 3])?;

    // The quorum needs both other nodes while n3 is offline. It gets the package from them when it is back.
    cluster.kill(NodeId::N3)?;
    let said = wait_for("n3 to count as offline", BOOT_LIMIT, || {
        let said =
            package(dir, "4", "key").and_then(|fourth| start(&fourth, &[])).map_err(|error| format!("{error:#}"))?;
        if said.contains("is waiting") { Ok(said) } else { Err(said) }
    })?;
    says(said, "the quorum needs n1 until n3 is back")?;
    cluster.start_again(NodeId::N3)?;
    wait_until(cluster, "the upgrade to end", |upgrade| upgrade["state"] == "done")?;
    has(["4"; 3])?;

    updates_in_a_window(cluster, dir)?;
    has(["4"; 3])?;
    guest.is_unaffected(cluster)
}

fn upgrades_once(cluster: &Cluster, dir: &Path) -> Result<()> {
    let package = package(dir, "2", "key")?.display().to_string();
    cluster.run(NodeId::N1, &["--yes", "upgrade", "start", "--watch", "2s", "--no-wait", "--package", &package])?;
    wait_until(cluster, "the upgrade to end", |upgrade| upgrade["state"] == "done")?;
    has_versions(cluster, dir, ["2"; 3])?;
    updates_in_a_window(cluster, dir)
}

/// A window installs the update of n2, and leaves out n3.
fn updates_in_a_window(cluster: &Cluster, dir: &Path) -> Result<()> {
    let updates = dir.join("root/n2/updates");
    fs::write(&updates, "Inst extra\n")?;
    fs::write(dir.join("root/n3/updates"), "Inst extra\n")?;
    let at = time_of_day(0)?;
    cluster.run(NodeId::N1, &["window", "create", "night", "--at", &at, "--tasks", "updates", "--nodes", "n1,n2"])?;
    wait_until(cluster, "the window to update n2", |upgrade| {
        upgrade["by"] == "window night"
            && upgrade["nodes"]["n2"]["state"] == "watching"
            && upgrade["nodes"]["n3"]["state"] == "skipped"
    })?;
    ensure!(!updates.exists(), "the update is not installed");
    Ok(())
}

/// Checks the installed version of each node, and that its daemons run that version.
fn has_versions(cluster: &Cluster, dir: &Path, wanted: [&str; 3]) -> Result<()> {
    let versions =
        NodeId::ALL.map(|at| fs::read_to_string(dir.join("root").join(at.name()).join("version")).unwrap_or_default());
    ensure!(versions == wanted, "the versions are {versions:?}, not {wanted:?}");
    for at in NodeId::ALL {
        let outdated = cluster.json(at, &["service", "outdated"])?;
        ensure!(
            outdated.as_array().is_some_and(|all| all.iter().all(|one| one["keeps_program"] == true)),
            "{outdated}"
        );
    }
    Ok(())
}

fn wait_until(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait_for(what, BOOT_LIMIT * 2, || {
        let upgrade = cluster.json(NodeId::N1, &["upgrade", "show"]).map_err(|error| format!("{error:#}"))?;
        if holds(&upgrade) { Ok(()) } else { Err(upgrade.to_string()) }
    })
}

/// Gives a node its own programs, and version 1 of the package.
fn install_host(dir: &Path, name: &str) -> Result<()> {
    let (bin, root, tools) = (dir.join("bin").join(name), dir.join("root").join(name), dir.join("tools"));
    node::install(&dir.join("bin"), &bin)?;
    for (name, text) in TOOLS {
        script(&tools.join(name), text)?;
    }
    fs::create_dir_all(root.join("var/lib/dpkg"))?;
    fs::write(bin.join("package-keys"), signing::public_key(&dir.join("key"))?)?;
    let (own, root, tools) = (bin.display(), root.display(), tools.display());
    let variables =
        format!("export BIN={own} DPKG_ROOT={root} DPKG_ADMINDIR={root}/var/lib/dpkg PATH={tools}:{own}:$PATH");
    let host = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/host");
    script(&bin.join("host"), &format!("{variables}\nexec {host} \"$@\""))?;
    run(&format!("{variables}\napt-get install {}", package(dir, "1", "key")?.display()))
}

/// Builds a package that is signed with this key.
fn package(dir: &Path, version: &str, key: &str) -> Result<PathBuf> {
    let (tree, package, key) = (dir.join("tree"), dir.join(format!("{version}.deb")), dir.join(key));
    script(&tree.join("DEBIAN/postinst"), POSTINST)?;
    let fields = format!(
        "Architecture: all\nMaintainer: a\nInstalled-Size: 1\nAcp-Levels: 1-{}\nDescription: a",
        acp_wire_model::entry::FEATURE_LEVEL
    );
    fs::write(tree.join("DEBIAN/control"), format!("Package: acp\nVersion: {version}\n{fields}\n"))?;
    fs::write(tree.join("version"), version)?;
    // It makes the package longer than one part of an upload.
    run(&format!(
        "head -c 300000 /dev/urandom >{0}/filling; dpkg-deb --build {0} {1}",
        tree.display(),
        package.display()
    ))?;
    signing::public_key(&key)?;
    signing::sign(&package, &key).map(|()| package)
}

fn script(path: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(path.parent().context("a file is in a directory")?)?;
    fs::write(path, format!("#!/bin/sh\n{text}\n"))?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}

fn run(script: &str) -> Result<()> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
