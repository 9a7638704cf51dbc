//! The TPM and the UEFI variables follow the boot disk through every operation, and running guests get more processors and
//! memory. Clock, watchdog and huge pages survive a migration. The guest itself reads all results.

mod hot_plug;
mod kvm;

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, UNIX_EPOCH},
};

use acp_dev_testkit::{terminal::Terminal, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use crate::{
    fixtures::{
        Fixture as _,
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        run_in,
        world::{BOOT_LIMIT, World},
    },
    placement::{balance::says, spread::home},
};

cases! {
    gate {
        a_uefi_guest_gets_its_tpm_back_with_a_revert: || run_in(Cluster::with_nodes(1)?, reverted_tpm);
    }
    slow {
        a_tpm_follows_its_disk: tpm_everywhere;
        a_running_tpm_follows_a_disk_move: || run_in(Cluster::with_nodes(1)?, live_disk_move);
        tpm_and_uefi_variables_survive_a_failover: floating;
        processors_and_memory_are_added_to_a_running_guest: grows;
        a_migration_keeps_the_time_zone_and_the_watchdog: clock_and_watchdog;
        a_guest_keeps_its_numa_nodes_and_queues: numa_and_queues;
        a_guest_switches_to_virtio_only_with_a_driver: adapts;
        a_guest_has_the_level_of_its_cpu_model: cpu_levels;
    }
    alone {
        a_guest_uses_huge_pages: with_huge_pages;
    }
}

/// Commands of TPM 2.0 for one byte at the index 0x1500016, authorised by the owner's empty password. `WRITE` lacks the byte
/// and its offset.
const DEFINE: &str = "80020000002d0000012a40000001000000094000000900000000000000000e01500016000b0002000200000001";
const WRITE: &str = "800200000024000001374000000101500016000000094000000900000000000001";
const READ: &str = "8002000000230000014e40000001015000160000000940000009000000000000010000";

/// Response code of a TPM in which the index was never defined.
const NO_SUCH_INDEX: &str = "0000028b";

/// Shell function that sends a command to the TPM, and prints its answer.
const TPM: &str =
    "t() { echo $1 | xxd -r -p >/c; (cat /c >&3; dd bs=99 count=1 <&3 2>/dev/null) 3<>/dev/tpm0 | xxd -p; }";

/// Commands that make a UEFI variable available as the file `$v`.
const VARIABLE: &str = "insmod /lib/modules/efivarfs.ko 2>&-; mount -t efivarfs e /root 2>&-; \
                        v=/root/PlatformLang-8be4df61-93ca-11d2-aa0d-00e098032b8c";

/// Commands that set the watchdog to two seconds and enable it, in its PCI configuration. The guest has no driver for it.
const ARM_WATCHDOG: &str = r"cd /sys/bus/pci/devices/0000:00:06.0; printf '\7\0' | dd of=config bs=2 seek=48; printf '\2' | dd of=config bs=1 seek=104";

/// Number of huge pages of the host, which all nodes of the lab share.
const HUGE_PAGES: &str = "/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages";

fn reverted_tpm(cluster: &Cluster) -> Result<()> {
    run(cluster, "system create pc --on n1 --image demo --firmware uefi --tpm --start")?;
    store(cluster, "pc", 1)?;
    run(cluster, "snapshot create pc one --memory")?;
    store(cluster, "pc", 2)?;
    run(cluster, "snapshot restore pc one")?;
    has(cluster, "pc", 1)
}

fn tpm_everywhere(cluster: &Cluster) -> Result<()> {
    [snapshots, other_places, migrations, backups, replicas].iter().try_for_each(|step| step(cluster))
}

fn snapshots(cluster: &Cluster) -> Result<()> {
    run(cluster, "system create pc --on n1 --image demo --tpm --start")?;
    store(cluster, "pc", 1)?;
    run(cluster, "snapshot create pc one")?;
    store(cluster, "pc", 2)?;
    run(cluster, "snapshot create pc two --memory")?;
    store(cluster, "pc", 3)?;
    run(cluster, "snapshot restore pc two")?;
    has(cluster, "pc", 2)?;
    eventually(cluster, "event list", "snapshot one taken")?;
    eventually(cluster, "event list", "reverted to snapshot two")?;

    // A system does not start with a disk and a TPM of different times.
    run(cluster, "system stop --force pc")?;
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    points.arm("storage-worker.freeze.disk-reverted", Mode::Kill, 1)?;
    ensure!(run(cluster, "snapshot restore pc before-revert").is_err(), "the revert was to be interrupted");
    says(cluster, "system start pc", "was interrupted")?;
    eventually(cluster, "snapshot restore pc before-revert", "")?;
    run(cluster, "system start pc")?;
    has(cluster, "pc", 3)?;

    let uid = cluster.json(NodeId::N1, &["system", "show", "pc"])?["uid"].to_string().replace(['-', '"'], "");
    cluster.unit(NodeId::N1, &format!("tpm@{uid}"))?.signal(Signal::KILL)?;
    eventually(cluster, "system show pc", "its TPM has failed")?;
    run(cluster, "system stop --force pc; system clone pc copy; system start copy")?;
    has(cluster, "copy", 3)?;
    says(cluster, "--yes volume reset-tpm default/copy-root", "in use")?;
    run(cluster, "system stop --force copy; volume reset-tpm default/copy-root; system start copy")?;
    answers(cluster, "copy", &format!("{TPM}; t {READ} | cut -c13-20"), NO_SUCH_INDEX)?;
    run(cluster, "system stop --force copy; system delete --purge copy")
}

fn other_places(cluster: &Cluster) -> Result<()> {
    run(
        cluster,
        "pool create other; system clone pc twin; system rename twin moved; system move-disk moved root other",
    )?;
    run(
        cluster,
        "image publish golden --from moved; system create fresh --on n1 --image golden --tpm --start; system start moved",
    )?;
    has(cluster, "moved", 3)?;
    answers(cluster, "fresh", &format!("{TPM}; t {READ} | cut -c13-20"), NO_SUCH_INDEX)?;
    run(cluster, "system delete --purge --force moved fresh")
}

/// The loader of the host's glibc runs in the guest, and lists the levels that it accepts.
fn cpu_levels(cluster: &Cluster) -> Result<()> {
    run(cluster, "share create tools --nodes n1")?;
    let share = cluster.json(NodeId::N1, &["share", "show", "tools"])?;
    fs::copy("/lib64/ld-linux-x86-64.so.2", format!("{}/ld.so", share["status"]["path"].as_str().context("a path")?))?;
    for level in ["x86-64-v2", "x86-64-v3"] {
        run(
            cluster,
            &format!(
                "system create {level} --on n1 --image demo --share tools --cpu-model {level} --cpu-features avx --start"
            ),
        )?;
        let script = "mount -t virtiofs tools /root; /root/ld.so --help | awk '/-v. .supported/ {print $1; exit}'";
        answers(cluster, level, script, level)?;
    }
    Ok(())
}

fn adapts(cluster: &Cluster) -> Result<()> {
    run(cluster, "system create old --on n2 --image demo --network none --disk data,size=8MiB,bus=sata")?;
    says(cluster, "system adapt old", "is not running")?;
    run(cluster, "system start old")?;
    // A machine that has started without a card needs room on its bridge for one.
    answers(cluster, "old", "ls /sys/class/net", "lo")?;
    run(cluster, "system set old --nic lan,network=default")?;
    let ping = "until ip link set eth0 up; do sleep 1; done 2>&-; udhcpc -qs /etc/udhcpc >/p 2>&1; \
                ping -qc1 $(ip route | awk '/via/ {print $3}') >/p && echo pong";
    answers(cluster, "old", ping, "pong")?;
    answers(cluster, "old", "echo 0 | tee /sys/bus/virtio/drivers_autoprobe", "0")?;
    says(cluster, "system adapt old", "has ignored a virtio disk")?;
    answers(cluster, "old", "echo 1 | tee /sys/bus/virtio/drivers_autoprobe", "1")?;
    // This fails if the disk of the test is still there.
    run(cluster, "system move old n1")?;
    run(cluster, "snapshot create old sata --memory")?;
    eventually(cluster, "system adapt old", "acpctl system set old --disk data,bus=sata")?;
    says(cluster, "--yes snapshot restore old sata", "error: the memory in old/sata is from a different machine")?;
    says(cluster, "--yes snapshot restore old sata --disk typo", "error: snapshot old/sata has no disk typo")?;
    says(cluster, "system adapt old", "has no SATA disks")?;
    run(cluster, "system restart old")?;
    answers(cluster, "old", "cat /sys/block/vdb/serial", "data")
}

fn migrations(cluster: &Cluster) -> Result<()> {
    let names = cluster.names(NodeId::N1, "snapshot")?;
    names
        .iter()
        .filter(|name| *name != "pc/one")
        .try_for_each(|name| run(cluster, &format!("snapshot delete {name}")))?;
    run(cluster, "system start pc")?;
    store(cluster, "pc", 4)?;
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    points.arm("hypervisor.move.carried", Mode::Error, 1)?;
    says(cluster, "system move pc n3", "still runs on n1")?;
    has(cluster, "pc", 4)?;
    run(cluster, "system move pc n2")?;
    has(cluster, "pc", 4)?;
    store(cluster, "pc", 5)?;
    // A TPM that is switched off keeps its keys.
    run(
        cluster,
        "system stop --force pc; system set pc --tpm=no; system move pc n3; system set pc --tpm; system start pc",
    )?;
    has(cluster, "pc", 5)?;
    run(cluster, "snapshot restore pc one")?;
    has(cluster, "pc", 1)
}

/// The TPM of a running guest changes its file with the boot disk, and stays where it is if the move fails.
fn live_disk_move(cluster: &Cluster) -> Result<()> {
    run(cluster, "pool create other; system create pc --on n1 --image demo --firmware uefi --tpm --start")?;
    store(cluster, "pc", 1)?;
    run(cluster, "system move-disk pc root other")?;
    has(cluster, "pc", 1)?;
    store(cluster, "pc", 2)?;
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    points.arm("hypervisor.move-disk.flushed", Mode::Error, 1)?;
    says(cluster, "system move-disk pc root default", "was not moved")?;
    store(cluster, "pc", 3)?;
    run(cluster, "system stop --force pc; system start pc")?;
    has(cluster, "pc", 3)
}

fn backups(cluster: &Cluster) -> Result<()> {
    run(cluster, &format!("repository create nas --location {}", open_directory(cluster, "nas")?))?;
    store(cluster, "pc", 6)?;
    run(cluster, "backup create nas/pc")?;
    store(cluster, "pc", 7)?;
    for restore in ["backup restore nas/pc --as copy --start", "backup restore nas/pc --as copy; system start copy"] {
        run(cluster, restore)?;
        has(cluster, "copy", 6)?;
        run(cluster, "system stop --force copy; system delete --purge copy")?;
    }
    run(cluster, "backup restore nas/pc --restart")?;
    has(cluster, "pc", 6)
}

fn replicas(cluster: &Cluster) -> Result<()> {
    store(cluster, "pc", 8)?;
    run(cluster, "replica sync n2/pc")?;
    store(cluster, "pc", 9)?;
    cluster.kill(NodeId::N3)?;
    eventually(cluster, "replica promote n2/pc", "")?;
    has(cluster, "pc", 8)?;
    run(cluster, "system stop --force pc; --node n2 volume copy default/pc-root default/kept --to n1")?;
    run(cluster, "system create heir --on n1 --disk root,volume=kept --tpm --start")?;
    has(cluster, "heir", 8)
}

fn floating(cluster: &Cluster) -> Result<()> {
    run(cluster, &format!("pool create nas --shared --source {}", open_directory(cluster, "nas")?))?;
    run(cluster, &format!("image import shared {} --pool nas", fs::canonicalize(World::image_path())?.display()))?;
    run(cluster, "system create pc --on n2 --image shared --floating --firmware uefi --tpm --start")?;
    store(cluster, "pc", 1)?;
    run(cluster, "system move pc n3")?;
    has(cluster, "pc", 1)?;
    store(cluster, "pc", 2)?;
    answers(cluster, "pc", &format!(r"{VARIABLE}; printf '\7\0\0\0fr-FR\0' >$v && echo stored"), "stored")?;
    cluster.kill(NodeId::N3)?;
    wait_for("the failover", BOOT_LIMIT, || home(cluster, "pc").ok().filter(|node| node != "n3").ok_or("it is on n3"))?;
    has(cluster, "pc", 2)?;
    answers(cluster, "pc", &format!("{VARIABLE}; strings $v"), "fr-FR")?;

    // Nobody has signed the shell that boots this guest.
    run(cluster, "system stop --force pc; system set pc --secure-boot; system start pc")?;
    eventually(cluster, "system log pc", "Security Violation")?;
    run(cluster, "system stop --force pc")?;
    fs::write(cluster.scratch("nas")?.join("volumes/pc-root.tpm"), [7; 2_000])?;
    says(cluster, "system start pc", "is damaged")?;
    run(cluster, "system stop --force pc; system delete --purge pc")?;
    let left: Vec<_> = fs::read_dir(cluster.scratch("nas")?.join("volumes"))?.collect();
    ensure!(left.is_empty(), "a deleted system has left {left:?}");
    Ok(())
}

fn grows(cluster: &Cluster) -> Result<()> {
    let enable = "for f in /sys/bus/cpu/devices/*/online /sys/bus/memory/devices/*/online; do echo 1 >$f; done 2>&-";
    let size = "grep -c ^processor /proc/cpuinfo; awk '/MemTotal/ {print int($2/131072+1)*128}' /proc/meminfo";
    let has_size = |wanted: &str| answers(cluster, "db", &format!("{enable}; {size}"), wanted);
    run(cluster, "system create db --on n1 --image demo --hotplug --start")?;
    answers(cluster, "db", &format!("insmod /lib/modules/virtio_balloon.ko 2>&-; {size}"), "1 256")?;
    says(cluster, "system set db --memory 2GiB", "at most 1GiB")?;
    says(cluster, "system set db --memory 512MiB", "has not enabled the added memory")?;
    has_size("1 512")?;
    answers(cluster, "db", "echo online | tee /sys/devices/system/memory/auto_online_blocks /mark", "online")?;
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    for (point, pass, mib) in
        [("vmm.apply.stepped", 2, 640), ("vmm.apply.stepped", 3, 768), ("hypervisor.plug.added", 2, 896)]
    {
        points.arm(point, Mode::Kill, pass)?;
        run(cluster, &format!("system set db --memory {mib}MiB"))?;
        has_size(&format!("1 {mib}"))?;
        ensure!(points.has_fired(point), "{point} was not reached");
        points.disarm(point)?;
    }
    points.arm("vmm.apply.stepped", Mode::Kill, 1)?;
    run(cluster, "system set db --cpus 2")?;
    has_size("2 896")?;
    ensure!(points.has_fired("vmm.apply.stepped"), "the monitor was not killed");
    eventually(cluster, "system move db n2", "")?;
    run(cluster, "system set db --memory 1GiB; snapshot create db large --memory; snapshot restore db large")?;
    answers(cluster, "db", &format!("cat /mark; {size}"), "online 2 1024")?;
    says(
        cluster,
        "system set db --cpus 1 --memory 512MiB",
        "with its next start or reboot: cpus (now 2), memory (now 1GiB)",
    )?;
    run(cluster, "system restart db")?;
    has_size("1 512")?;
    answers(cluster, "db", "poweroff -f -d 2 >/dev/null & echo soon", "soon")?;
    eventually(cluster, "event list", "the guest powered off")
}

fn clock_and_watchdog(cluster: &Cluster) -> Result<()> {
    // Reads the hardware clock, and rounds its distance from UTC to quarters of an hour.
    let is_ahead = |minutes| {
        let script = format!(
            "echo $(( ($(cat /sys/class/rtc/rtc0/since_epoch) - {} + 450) / 900 * 15 ))",
            UNIX_EPOCH.elapsed()?.as_secs()
        );
        answers(cluster, "pc", &script, minutes)
    };
    let hangs = |times| {
        answers(cluster, "pc", &format!("touch /mark; (sleep 1; {ARM_WATCHDOG}) >/dev/null 2>&1 & echo soon"), "soon")?;
        wait_for("the event of the watchdog", BOOT_LIMIT, || match output(cluster, "event list") {
            Ok(events) if events.matches("its watchdog reset it").count() == times => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        answers(cluster, "pc", "test -e /mark || echo new", "new")
    };
    says(cluster, "system create pc --image demo --time-zone Asia/Katmando", "list-timezones")?;
    run(cluster, "system create pc --on n1 --image demo --time-zone Asia/Kathmandu --watchdog --start")?;
    is_ahead("345")?;
    run(cluster, "system move pc n2")?;
    hangs(1)?;
    is_ahead("345")?;

    // A new hypervisor does not repeat the event. A reset applies pending changes, like every reboot.
    cluster.unit(NodeId::N2, "hypervisor")?.signal(Signal::KILL)?;
    eventually(cluster, "system set pc --time-zone Asia/Tokyo", "time-zone")?;
    hangs(2)?;
    is_ahead("540")
}

fn numa_and_queues(cluster: &Cluster) -> Result<()> {
    // Prints the processors of each NUMA node and the number of all queues, after a ping from each processor.
    let script = "g=$(ip route | awk '/via/ {print $3}'); taskset 1 ping -qc1 $g >/p && taskset 2 ping -qc1 $g >/p && \
                  cat /sys/bus/node/devices/*/cpulist; ls -d /sys/class/net/eth*/queues/rx* | wc -l";
    run(
        cluster,
        "system create db --on n1 --image demo --network default --cpus 2 --numa-nodes 2 --nic-queues 2 --start",
    )?;
    answers(cluster, "db", script, "0 1 2")?;
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    // The monitor dies when QEMU has both descriptors, but no card.
    points.arm("vmm.apply.stepped", Mode::Kill, 5)?;
    run(cluster, "system set db --nic second,network=default")?;
    ensure!(points.has_fired("vmm.apply.stepped"), "the monitor was not killed");
    points.disarm("vmm.apply.stepped")?;
    says(cluster, "system set db --nic-queues 9", "the maximum is 16")?;
    eventually(cluster, "system move db n2", "")?;
    run(cluster, "snapshot create db warm --memory; snapshot restore db warm")?;
    answers(cluster, "db", &format!("test -e /p && {script}"), "0 1 4")?;
    says(cluster, "system set db --unset numa-nodes,nic-queues,nic.second", "numa-nodes, nic-queues")?;
    run(cluster, "system restart db")?;
    answers(cluster, "db", script, "0-1 1")
}

fn with_huge_pages() -> Result<()> {
    ensure!(fs::read_to_string(HUGE_PAGES)?.trim() == "0", "unmet need: a host without huge pages: {HUGE_PAGES}");
    let result = Cluster::start().and_then(|cluster| run_in(cluster, huge_pages));
    fs::write(HUGE_PAGES, "0")?;
    result
}

fn huge_pages(cluster: &Cluster) -> Result<()> {
    let available = |mib: u64| {
        eventually(cluster, "-o json node show n3", &format!("\"hugepages_available_bytes\": {}", mib << 20))
    };
    says(cluster, "system create db --image demo --hugepages --start", "of huge pages left")?;
    run(cluster, "system create db --on n1 --image demo --hugepages --hotplug")?;
    says(cluster, "system start db", &format!("echo 128 >{HUGE_PAGES}"))?;
    fs::write(HUGE_PAGES, "128")?;
    run(cluster, "system start db; system stop --force db; system start db")?;
    // The guest must not return the pages that it has freed.
    let frees = "insmod /lib/modules/virtio_balloon.ko 2>&-; head -c 50000000 /dev/zero >/tmp/x; rm /tmp/x; sleep 5";
    let mark = "echo online | tee /sys/devices/system/memory/auto_online_blocks /mark";
    answers(cluster, "db", &format!("{frees}; {mark}"), "online")?;
    says(cluster, "system move db n2", "has 0B of 256MiB left")?;
    says(cluster, "system set db --memory 512MiB", "echo 256 >")?;

    fs::write(HUGE_PAGES, "384")?;
    run(cluster, "system set db --memory 384MiB")?;
    available(384)?;
    eventually(cluster, "system move db n2", "")?;
    run(cluster, "snapshot create db warm --memory; snapshot restore db warm")?;
    answers(cluster, "db", "cat /mark", "online")?;
    says(cluster, "system set db --hugepages=no", "with its next start or reboot: hugepages")?;
    run(cluster, "system restart db")?;
    available(768)
}

fn open_directory(cluster: &Cluster, name: &str) -> Result<String> {
    let directory = cluster.scratch(name)?;
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o777))?;
    Ok(directory.display().to_string())
}

/// Runs commands that are separated by semicolons.
fn run(cluster: &Cluster, lines: &str) -> Result<()> {
    lines.split("; ").try_for_each(|line| output(cluster, line).map(drop))
}

fn output(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.run(NodeId::N1, &["--yes"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

/// Repeats a command until it succeeds and prints this text.
fn eventually(cluster: &Cluster, line: &str, wanted: &str) -> Result<()> {
    wait_for(line, BOOT_LIMIT, || match output(cluster, line) {
        Ok(said) if said.contains(wanted) => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

fn store(cluster: &Cluster, name: &str, value: u8) -> Result<()> {
    answers(cluster, name, &format!("{TPM}; t {DEFINE} >/dev/null; t {WRITE}{value:02x}0000 | cut -c13-20"), "00000000")
}

fn has(cluster: &Cluster, name: &str, value: u8) -> Result<()> {
    answers(cluster, name, &format!("{TPM}; t {READ} | cut -c33-34"), &format!("{value:02x}"))
}

/// Runs a script in a guest as soon as that has booted, and compares its output.
fn answers(cluster: &Cluster, name: &str, script: &str, wanted: &str) -> Result<()> {
    let run_dir = cluster.layout(NodeId::N1).run();
    let environment = [("ACP_RUN_DIR", run_dir.to_str().unwrap_or_default()), ("TERM", "xterm")];
    // The screen still shows earlier answers.
    let mark = UNIX_EPOCH.elapsed()?.as_millis();
    let attach = || {
        let mut console =
            Terminal::run(&cluster.bin().join("acpctl"), &["system", "console", name, "--backlog", "0"], &environment)?;
        // Other keys would interrupt the firmware.
        console.write(b"\r")?;
        console.wait_for_text("# ", Duration::from_secs(5))?;
        console.write(format!("echo $(({mark}))ready\r").as_bytes())?;
        console.wait_for_text(&format!("{mark}ready"), Duration::from_secs(10)).map(|()| console)
    };
    let mut console = wait_for("the guest's shell", BOOT_LIMIT, || attach().map_err(|error| format!("{error:#}")))?;
    console.write(format!("echo $((1+1)): $({script}) :$(({mark}))end\r").as_bytes())?;
    console.wait_for_text(&format!(":{mark}end"), BOOT_LIMIT)?;
    ensure!(
        console.screen().contains(&format!("2: {wanted} :{mark}end")),
        "{name} does not answer {wanted}: {}",
        console.screen()
    );
    Ok(())
}
