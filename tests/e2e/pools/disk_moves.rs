//! Disks that move between pools while their guest writes.

use std::fs;

use acp_dev_testkit::{mount::LoopDevice, objects, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    world::{LIMIT, World},
};

cases! {
    gate {
        a_disk_moves_while_its_guest_writes: while_writing;
    }
    slow {
        a_disk_moves_with_its_snapshots_while_its_guest_writes: with_snapshots;
        memory_is_not_restored_with_another_volume_of_the_same_name: with_namesake;
        no_write_is_lost_by_a_fault_at_any_step: with_faults;
    }
}

/// Writes consecutive numbers to consecutive sectors behind the files of the demo guest, until `/tmp/stop` exists.
const WRITER: &str = "(n=0; while [ ! -e /tmp/stop -a $n -lt 9000 ]; do n=$((n+1)); echo $n | dd of=/dev/vda seek=$((120000+n)) \
                      conv=notrunc,fsync 2>&-; usleep 30000; done; echo $n > /tmp/count) & true";

/// Failpoint after a layer was copied.
const COPIED: &str = "storage-worker.import-layers.copied";

/// A guest that writes, and two pools for its disk. The second pool has the name of the system.
struct Writer<'a> {
    world: &'a World,
    name: &'static str,
}

impl<'a> Writer<'a> {
    fn create(world: &'a World, name: &'static str) -> Result<Self> {
        let writer = Self { world, name };
        writer.run("pool create NAME")?;
        world.create(name)?;
        Ok(writer)
    }

    fn start(&self) -> Result<()> {
        self.world.start_system(self.name)?;
        self.world.wait_greeting(self.name, 1)?;
        self.ask(&format!("{WRITER}; echo 0")).map(drop)
    }

    /// Runs commands that are separated by semicolons.
    fn run(&self, commands: &str) -> Result<()> {
        let run = |command: &str| self.world.node.run(&command.split_whitespace().collect::<Vec<_>>()).map(drop);
        commands.replace("NAME", self.name).split(';').try_for_each(run)
    }

    /// Runs a command in the guest, and returns the number that it prints.
    fn ask(&self, command: &str) -> Result<u32> {
        let (mut terminal, mark) = (self.world.terminal(self.name)?, self.world.console(self.name)?.len());
        terminal
            .write(format!("\r{{ {command}; }} > /tmp/out; echo is-$(cat /tmp/out)-$(({mark}))-end\r").as_bytes())?;
        let end = format!("-{mark}-end");
        terminal.wait_for_text(&end, LIMIT)?;
        let console = self.world.console(self.name)?;
        let answer = console.rsplit_once(&end).and_then(|(before, _rest)| before.rsplit("is-").next());
        answer.and_then(|number| number.parse().ok()).with_context(|| format!("no number in {answer:?}"))
    }

    /// Stops writing, and checks that the disk has every number. Returns how many there are.
    fn stop_writing(&self) -> Result<u32> {
        let written = self.ask("touch /tmp/stop; wait; cat /tmp/count")?;
        self.has_numbers(written).map(|()| written)
    }

    fn has_numbers(&self, written: u32) -> Result<()> {
        let found = self.ask("echo 3 > /proc/sys/vm/drop_caches; dd if=/dev/vda skip=120001 count=9000 2>&- | tr -d '\\0' | awk '$0 == NR' | wc -l")?;
        ensure!(found == written && written > 0, "the disk has {found} of {written} numbers");
        Ok(())
    }

    /// Waits until only the pool of the disk has files of it. Returns the other pool.
    fn free_pool(&self) -> Result<&'static str> {
        let check = || -> Result<&'static str> {
            let system = self.world.node.json(&["system", "show", self.name])?;
            let disk = &system["spec"]["disks"]["root"];
            ensure!(
                [&disk["moving_to"], &system["runtime"]["stale_copies"], &system["status"]["job"]]
                    .iter()
                    .all(|field| field.is_null()),
                "{system}"
            );
            let other = if disk["pool"] == "default" { self.name } else { "default" };
            for pool in ["default", self.name] {
                ensure!(
                    self.world.node.json(&["pool", "show", pool])?["status"]["state"] == "ready",
                    "pool {pool} is not ready"
                );
            }
            for file in fs::read_dir(objects::pool_dir(self.world.node.layout(), other)?.join("volumes"))? {
                let name = file?.file_name().display().to_string();
                ensure!(!name.starts_with(self.name), "pool {other} still has {name}");
            }
            Ok(other)
        };
        wait_for("the end of the move", LIMIT, || check().map_err(|error| format!("{error:#}")))
    }

    fn reboot_and_delete(&self, written: u32) -> Result<()> {
        self.run("--yes system stop --force NAME; system start NAME")?;
        self.world.wait_greeting(self.name, 2)?;
        self.has_numbers(written)?;
        self.run("--yes system delete --purge NAME --force; --yes pool delete NAME")
    }
}

fn while_writing(world: &World) -> Result<()> {
    let guest = Writer::create(world, "mover")?;
    guest.start()?;
    guest.run("system move-disk NAME root NAME")?;
    ensure!(guest.free_pool()? == "default", "the disk has not moved");
    guest.stop_writing().map(drop)
}

/// The disk moves back and forth, live and offline. Snapshots with memory and those of another branch stay usable.
fn with_snapshots(world: &World) -> Result<()> {
    let guest = Writer::create(world, "mover")?;
    guest.start()?;
    let pid = world.show("mover")?.status["pid"].clone();
    guest.run("volume create NAME/NAME-root --size 1MiB")?;
    let taken = guest.run("system move-disk NAME root NAME").err().context("an existing volume was replaced")?;
    ensure!(format!("{taken:#}").contains("mover/mover-root already exists"), "{taken:#}");
    guest.run(
        "--yes volume delete --purge NAME/NAME-root; snapshot create NAME early --memory; system move-disk NAME root NAME",
    )?;
    ensure!(guest.free_pool()? == "default");
    let events = world.node.json(&["event", "list"])?.to_string();
    ensure!(events.contains("system mover: moved disk root to pool mover"), "no event: {events}");
    let device = LoopDevice::new(&world.scratch("mover")?.join("device"), 2 << 30)?;
    guest.run(&format!("pool create btrfs --driver btrfs --nodes n1 --source {}", device.path))?;
    guest.run("snapshot create NAME later; system move-disk NAME root btrfs; system move-disk NAME root default")?;
    let (written, status) = (guest.stop_writing()?, world.show("mover")?.status);
    ensure!(status["pid"] == pid && status["reason"] == "" && status["pending"][0].is_null(), "{status}");

    // A stop cancels the move, and does not wait for a target that hangs.
    let points = Failpoints::open(world.node.layout())?;
    points.arm(COPIED, Mode::Stop, 1)?;
    let pool = world.node.json(&["pool", "show", "mover"])?["uid"].to_string().replace(['-', '"'], "");
    let worker = world.node.json(&["service", "show", &format!("storage-worker@{pool}")])?["status"]["pid"].to_string();
    guest.run("system move-disk NAME root NAME --no-wait")?;
    wait_for("the copy", LIMIT, || points.has_fired(COPIED).then_some(()).ok_or("it has not begun"))?;
    guest.run("--yes system stop --force NAME")?;
    kill_process(Pid::from_raw(worker.parse()?).context("the worker has no process")?, Signal::CONT)?;
    ensure!(guest.free_pool()? == "mover");

    guest.run("snapshot create NAME last; --yes snapshot restore NAME early")?;
    guest.stop_writing()?;
    guest.run("--yes system stop --force NAME; system move-disk NAME root NAME; --yes snapshot restore NAME last")?;
    ensure!(guest.free_pool()? == "default");
    guest.run("--yes pool delete btrfs")?;
    guest.reboot_and_delete(written)
}

/// Each step of a move fails once, and each process is killed there. The guest keeps running and loses nothing.
fn with_faults(world: &World) -> Result<()> {
    let guest = Writer::create(world, "shaken")?;
    guest.run("snapshot create NAME first; system move-disk NAME root NAME")?;
    // Once the snapshot is merged with the copy of the image, all moves have the same number of steps.
    let volumes = objects::pool_dir(world.node.layout(), "shaken")?.join("volumes");
    wait_for("the merge", LIMIT, || {
        let files = fs::read_dir(&volumes).into_iter().flatten().flatten();
        let layers = files.filter(|file| file.path().extension().is_some_and(|ending| ending == "qcow2")).count();
        (layers == 2).then_some(()).ok_or(format!("there are {layers} layers"))
    })?;
    guest.start()?;
    let (pid, points) = (world.show("shaken")?.status["pid"].clone(), Failpoints::open(world.node.layout())?);
    points.trace()?;
    guest.run("system move-disk NAME root default")?;
    let mut steps = points.traced()?;
    steps.retain(|(point, _count)| ["move-disk", "import-layers", "vmm.apply"].iter().any(|part| point.contains(part)));
    let faults = steps.iter().flat_map(|(point, count)| (1..=*count).map(move |pass| (point, pass)));
    for ((point, pass), mode) in faults.flat_map(|step| [(step, Mode::Error), (step, Mode::Kill)]) {
        let to = guest.free_pool()?;
        points.arm(point, mode, pass)?;
        let result = guest.run(&format!("system move-disk NAME root {to}"));
        let fault = format!("{mode:?} at pass {pass} of {point}, with {result:?}");
        ensure!(points.has_fired(point), "not reached: {fault}");
        points.disarm(point)?;
        ensure!((guest.free_pool().context(fault.clone())? != to) == result.is_ok(), "wrong result: {fault}");
        world.wait_state("shaken", "running", LIMIT).context(fault.clone())?;
        ensure!(world.show("shaken")?.status["pid"] == pid, "the guest has restarted: {fault}");
        // On a fast host, it would be killed too often within a minute. A restart resets that count.
        guest.run("service restart hypervisor")?;
    }
    guest.run("snapshot create NAME second; snapshot show NAME/first")?;
    guest.reboot_and_delete(guest.stop_writing()?)
}

/// A volume of the same name in another pool is not the moved disk, so a guest must not resume with it.
fn with_namesake(world: &World) -> Result<()> {
    let guest = Writer { world, name: "namesake" };
    guest.run("pool create NAME; system create NAME --image demo --disk spare,size=1MiB --start")?;
    guest.run(
        "snapshot create NAME then --memory; --yes system stop --force NAME; --yes system set NAME --unset disk.spare",
    )?;
    guest.run("system set NAME --disk spare,size=1MiB,pool=NAME")?;
    let refused =
        guest.run("--yes snapshot restore NAME then").err().context("the guest has resumed with another disk")?;
    ensure!(format!("{refused:#}").contains("does not match the current disks"), "{refused:#}");
    guest
        .run("--yes system delete --purge NAME; --yes volume delete --purge default/NAME-spare; --yes pool delete NAME")
}
