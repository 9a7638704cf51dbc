//! The daily commands: their defaults, the recycle bin, archives and completion.

use std::fs;

use acp_dev_testkit::{node::acpctl_command, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::{
    containers::{REGISTRY, Registry, tool},
    fixtures::world::{LIMIT, World},
};

cases! {
    gate {
        a_deleted_system_returns_with_its_disk_and_address: undelete;
    }
    slow {
        a_container_has_a_network_a_disk_and_live_limits: container;
        mistakes_get_harmless_hints_and_change_nothing: mistakes;
        commands_that_destroy_data_ask_first: questions;
        damaged_and_hostile_archives_create_nothing: archives;
        a_writer_cannot_destroy_what_is_protected_or_deleted: writer;
    }
}

/// Runs a command, and checks its exit status and that it prints all these texts. Returns its output.
fn says(world: &World, line: &str, status: i32, texts: &[&str]) -> Result<String> {
    let said = world.node.acpctl(&line.split(' ').collect::<Vec<_>>())?;
    let all = format!("{}{}", said.stdout, said.stderr);
    ensure!(
        said.status == status && texts.iter().all(|text| all.contains(text)),
        "{line}: expected {texts:?}: {said:?}"
    );
    Ok(all)
}

fn run(world: &World, lines: &str) -> Result<()> {
    lines.split("; ").try_for_each(|line| says(world, line, 0, &[]).map(drop))
}

/// Returns the words that Tab offers at the end of a line.
fn offers(world: &World, line: &str) -> Result<Vec<String>> {
    let mut command = acpctl_command(world.node.layout(), &["--", "acpctl"]);
    command.args(line.split(' ')).env("ACP_COMPLETE", "fish");
    let text = String::from_utf8(command.output()?.stdout)?;
    Ok(text.lines().filter_map(|line| line.split('\t').next()).map(str::to_owned).collect())
}

fn undelete(world: &World) -> Result<()> {
    says(world, "run demo binned", 0, &["binned is running on"])?;
    run(world, "snapshot create binned; protect binned")?;
    let before = world.node.json(&["show", "binned"])?;
    says(world, "--yes delete binned --force", 4, &["acpctl unprotect binned"])?;
    ensure!(world.node.json(&["show", "binned"])?["status"]["pid"] == before["status"]["pid"], "the guest was stopped");
    run(world, "unprotect binned")?;
    says(world, "delete binned --force", 0, &["To get it back: acpctl undelete binned"])?;
    for verb in ["show", "start", "--yes delete --purge"] {
        says(world, &format!("{verb} binned"), 2, &["it is in the recycle bin"])?;
    }
    run(world, "system create binned --image demo")?;
    let successor = world.node.json(&["show", "binned"])?;
    ensure!(successor["spec"]["disks"]["root"]["volume"] == "binned-root-2", "{successor}");
    says(world, "undelete binned", 3, &["--as NEW"])?;
    run(world, "delete binned")?;
    says(world, "--yes trash purge binned", 64, &["several entries"])?;
    run(world, &format!("--yes trash purge {}", successor["uid"].as_str().unwrap_or_default()))?;

    let events = says(world, "event list --limit 500", 0, &[])?;
    let deletion = events.lines().find(|line| line.contains("system binned to the recycle bin")).context("no event")?;
    run(world, &format!("--yes event undo {}", deletion.split(' ').next().unwrap_or_default()))?;
    let after = world.node.json(&["show", "binned"])?;
    ensure!(after["uid"] == before["uid"] && after["spec"] == before["spec"], "{before} is now {after}");
    run(world, "snapshot restore binned/snap1; start binned; delete binned --force; --yes trash purge binned")?;
    ensure!(!says(world, "volume list", 0, &[])?.contains("binned"), "a volume remains");
    says(world, "undelete binned", 2, &["is not in the recycle bin"]).map(drop)
}

fn container(world: &World) -> Result<()> {
    let registry = Registry::start(world)?;
    run(world, &format!("image import daily docker://{REGISTRY}/box:1 --allow-local"))?;
    drop(registry);
    says(world, "run daily -- httpd -f", 0, &["daily is running on", "acpctl shell daily"])?;
    world.node.run(&["exec", "daily", "--", "sh", "-c", "echo written > /note"])?;
    let shown = says(world, "show daily", 0, &[" on default"])?;
    ensure!(shown.starts_with("daily: ready") && shown.lines().count() < 12, "{shown}");
    let pid = || world.node.json(&["show", "daily"]).map(|system| system["status"]["pid"].clone());
    let first = pid()?;
    ensure!(!says(world, "set daily --memory 512MiB", 0, &[])?.contains("next start") && pid()? == first);
    says(world, "show daily", 0, &["512 MiB"])?;

    let file = world.scratch("daily")?.join("daily.tar");
    run(world, &format!("snapshot create daily s1; clone daily cloned; export daily {}", file.display()))?;
    says(world, "snapshot list daily", 0, &["daily/s1"])?;
    says(world, &format!("import {} imported", file.display()), 4, &["--trust"])?;
    run(world, &format!("import {} imported --trust; start cloned imported", file.display()))?;
    for copy in ["cloned", "imported"] {
        says(world, &format!("exec {copy} -- busybox cat /note"), 0, &["written"])?;
    }
    run(world, "--yes delete daily cloned imported --force --purge; --yes image delete daily")
}

fn mistakes(world: &World) -> Result<()> {
    run(world, "system create careful --image demo")?;
    let before = world.specs()?;
    says(world, "run debain-13", 2, &["nearest name is debian-13", "debain-13:latest"])?;
    says(world, "run demo careful", 3, &[])?;
    says(world, "run demo --network nowhere", 2, &["nowhere"])?;
    for typo in ["snapshot restor careful", "delet careful", "system remov careful", "strat careful"] {
        let hint = says(world, typo, 64, &[])?;
        ensure!(
            !["'delete'", "'remove'", "'purge'", " delete"].iter().any(|word| hint.contains(word)),
            "{typo}: {hint}"
        );
    }
    // Without --yes, a question would end with another status.
    says(world, "network delete default", 4, &["careful"])?;
    says(world, "--yes network delete default", 4, &["careful"])?;
    ensure!(!says(world, "event list", 0, &[])?.contains("deleted network default"));
    ensure!(world.specs()? == before, "a mistake has changed something");

    says(world, "network create chosen", 0, &["/24"])?;
    run(world, "snapshot create careful early")?;
    for (line, word) in [
        ("system start ", "careful"),
        ("run ", "debian-13"),
        ("run demo --network ", "chosen"),
        ("snapshot delete ", "careful"),
        ("snapshot delete careful ", "early"),
        ("snapshot restore careful/", "careful/early"),
        ("unprotect volume/", "volume/default/careful-root"),
        ("hub rec", "recover"),
        ("node read", "readdress"),
        ("login --fing", "--fingerprint"),
        ("system create --float", "--floating"),
    ] {
        // Completion gives up if the node is slow.
        wait_for("a completion", LIMIT, || match offers(world, line) {
            Ok(words) if words.iter().any(|it| it == word) && !words.iter().any(|it| it == "--called-method") => Ok(()),
            other => Err(format!("{line}: {other:?}")),
        })?;
    }
    run(world, "--yes network delete chosen; --yes delete careful --purge")
}

fn questions(world: &World) -> Result<()> {
    run(world, "run demo asked; snapshot create asked; network create spare; volume create default/spare --size 1M")?;
    run(world, "system create source --image demo; image publish spare --from source")?;
    let (before, pid) =
        (world.specs()?, || world.node.json(&["show", "asked"]).map(|system| system["status"]["pid"].clone()));
    let first = pid()?;
    for line in [
        "delete asked --force --purge",
        "system reset asked",
        "snapshot delete asked snap1",
        "network delete spare",
        "image delete spare",
        "volume delete default/spare --purge",
    ] {
        says(world, line, 64, &["give --yes"])?;
    }
    ensure!(world.specs()? == before && pid()? == first, "something has changed without an answer");
    run(world, "--yes delete asked source --force --purge; --yes network delete spare; --yes image delete spare")?;
    run(world, "--yes volume delete default/spare --purge")
}

fn archives(world: &World) -> Result<()> {
    let dir = world.scratch("archives")?;
    let path = |name: &str| dir.join(name).display().to_string();
    run(world, &format!("run demo packed; export packed {}", path("good.tar")))?;
    says(world, &format!("export packed {}", path("missing/x.tar")), 64, &[])?;
    run(world, "snapshot create packed early; set packed --disk late,size=1MiB")?;
    says(world, &format!("export packed {} --snapshot early", path("early.tar")), 0, &["disk late is left out"])?;
    run(world, &format!("import {} early; --yes delete early --purge", path("early.tar")))?;
    fs::write(dir.join("key"), world.node.run(&["key", "create", "exporter", "--scope", "operate"])?)?;
    tool(&dir, "chmod", &["600", "key"])?;
    says(world, &format!("--key-file {} export packed {}", path("key"), path("refused.tar")), 77, &[])?;
    ensure!(!says(world, "snapshot list packed", 0, &[])?.contains("export-"), "a snapshot remains");
    tool(&dir, "rm", &["key", "early.tar"])?;
    run(world, "--yes key revoke exporter")?;
    let before = world.specs()?;
    let repack =
        "sha256sum FORMAT *.* disks/* > SHA256SUMS; tar -cf ../bad.tar system.yaml FORMAT *.json disks SHA256SUMS";
    for (damage, reason) in [
        ("head -c 1000000 ../good.tar > ../bad.tar".to_owned(), "damaged"),
        (
            "echo >> disks/root.qcow2; tar -cf ../bad.tar system.yaml FORMAT *.json disks SHA256SUMS".to_owned(),
            "checksum",
        ),
        (format!("qemu-img rebase -u -b /etc/shadow -F raw disks/root.qcow2; {repack}"), "backing"),
        (format!("ln -sf /etc/passwd disks/root.qcow2; {repack}"), "not a regular file"),
        (format!("{repack}; tar -rPf ../bad.tar ../good.tar"), "../good.tar"),
    ] {
        tool(&dir, "sh", &["-ec", &format!("rm -rf parts; mkdir parts; cd parts; tar -xf ../good.tar; {damage}")])?;
        says(world, &format!("import {} evil", path("bad.tar")), 64, &[reason, "nothing was imported"])?;
    }
    ensure!(world.specs()? == before && !says(world, "volume list", 0, &[])?.contains("evil"), "something remains");
    run(world, &format!("import {} unpacked; start unpacked", path("good.tar")))?;
    world.wait_greeting("unpacked", 1)?;
    ensure!(fs::read_dir(&dir)?.count() == 3, "a partial file remains");
    run(world, "--yes delete packed unpacked --force --purge")
}

fn writer(world: &World) -> Result<()> {
    let dir = world.scratch("writer")?;
    let (key, secret) = (dir.join("key"), world.node.run(&["key", "create", "careless", "--scope", "write"])?);
    fs::write(&key, secret)?;
    tool(&dir, "chmod", &["600", "key"])?;
    let writer = |line: &str, status, texts: &[&str]| {
        says(world, &format!("--yes --key-file {} {line}", key.display()), status, texts)
    };

    run(world, "system create victim --image demo --network none; protect victim")?;
    writer("volume reset-tpm default/victim-root", 4, &["is protected"])?;
    writer("unprotect victim", 0, &[])?;
    writer("delete victim --purge", 77, &[])?;
    writer("delete victim", 0, &[])?;
    wait_for("the node to know the deletion", LIMIT, || {
        writer("volume expand default/victim-root --size 64M", 3, &["recycle bin"]).map_err(|error| error.to_string())
    })?;
    writer("volume reset-tpm default/victim-root", 3, &["recycle bin"])?;
    writer("trash purge victim", 77, &[])?;
    writer("undelete victim", 0, &[])?;

    // The test of a backup deletes its copy, and no other system that gets the name.
    let _nas = crate::backups::Repository::create(world, "drill", &world.scratch("drill")?)?;
    run(world, "backup create drill/victim")?;
    let started = writer("-o json backup test drill/victim --no-wait --expect never --within 20s", 0, &[])?;
    let job: serde_json::Value = serde_json::from_str(&started)?;
    wait_for("the copy to have another name", LIMIT, || {
        // The rename is saved, but its status says that the copy is still being restored.
        drop(writer("system rename victim-test aside", 0, &[]));
        run(world, "show aside").map_err(|error| error.to_string())
    })?;
    writer("system rename victim victim-test", 0, &[])?;
    world.node.acpctl(&["job", "watch", job["job"].as_str().context("no job")?])?;
    run(world, "show victim-test; --yes delete victim-test --purge")?;
    world.node.acpctl(&["--yes", "delete", "aside", "--force", "--purge"])?;

    // A pool that is nearly full takes deletions too, and keeps them in the bin.
    let free =
        world.node.json(&["pool", "show", "default"])?["stats"]["free_bytes"].as_u64().context("no stats")? >> 20;
    run(world, &format!("pool create narrow --reserve {}M; volume create narrow/precious --size 1M", free * 60 / 100))?;
    writer("volume delete narrow/precious", 0, &[])?;
    run(world, "--yes trash purge narrow/precious; --yes pool delete narrow; --yes key revoke careless")
}
