//! The system on which the matrix works, and the steps that bring it into a state.

use std::{fs, path::PathBuf};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result};

use super::facts::{self, Mark, Observer};
use crate::{
    backups::Repository,
    containers::{make_image, tool},
    fixtures::world::{LIMIT, World},
};

/// Each system has several disks, and the snapshot `old`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// A virtual machine. One of its disks has `backup=no`.
    Machine,
    /// The same, with a share that it writes to.
    MachineWithShare,
    /// A container with such a share.
    Container,
    /// A service of a stack. Another service mounts its volume.
    Stack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    Stopped,
    Running,
    Paused,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    pub(super) setup: Setup,
    pub(super) power: Power,
}

/// Guest of a virtual machine, which costs no boot of Linux. It prints `#`, and powers off at the power button.
const BOOT_CODE: [&[u8]; 16] = [
    &[0xba, 0x02, 0x06],  // mov dx, 0x602 (ACPI: enabled events)
    &[0xb8, 0x00, 0x01],  // mov ax, 0x100 (the power button)
    &[0xef],              // out dx, ax
    &[0xba, 0xf8, 0x03],  // mov dx, 0x3f8 (COM1)
    &[0xb0, b'#', 0xee],  // mov al, '#'; out dx, al
    &[0xb0, b'\n', 0xee], // mov al, '\n'; out dx, al
    &[0xfb],              // wait: sti
    &[0xf4],              // hlt
    &[0xba, 0x00, 0x06],  // mov dx, 0x600 (ACPI: events)
    &[0xed],              // in ax, dx
    &[0xf6, 0xc4, 0x01],  // test ah, 1
    &[0x74, 0xf5],        // jz wait
    &[0xba, 0x04, 0x06],  // mov dx, 0x604 (ACPI: control)
    &[0xb8, 0x00, 0x20],  // mov ax, 0x2000 (power off)
    &[0xef],              // out dx, ax
    &[0xf4],              // hlt
];

/// Program of a container. It ends at the first signal.
const PROGRAM: &str = "sh -c 'trap exit TERM; busybox sleep 100000 & wait'";

/// A program that has only just started has no handler for the signal yet, so the stop time is short.
const COMPOSE: &str = "\
name: shop
x-service: &service
  image: box
  command: PROGRAM
  stop_grace_period: 1s
services:
  app: {<<: *service, volumes: ['data:/data']}
  reader: {<<: *service, volumes: ['data:/data:ro']}
volumes:
  data: {x-acp: {size: 64MiB}}
";

pub(super) struct Subject<'a> {
    world: &'a World,
    pub(super) state: State,
    directory: PathBuf,
    last_mark: Mark,
}

impl<'a> Subject<'a> {
    /// Creates the system, and the objects that the commands need.
    pub(super) fn create(world: &'a World, state: State) -> Result<Self> {
        let mut subject = Self { world, state, directory: world.scratch("matrix")?, last_mark: 0 };
        Repository::create(world, "nas", &world.scratch("nas")?)?;
        subject.run("pool create shelf")?;
        subject.run("share create docs")?;
        match state.setup {
            Setup::Machine => subject.create_machine("")?,
            Setup::MachineWithShare => subject.create_machine("--share docs")?,
            Setup::Container => subject.create_container()?,
            Setup::Stack => subject.create_stack()?,
        }
        subject.write_new_mark(&Observer::new(world)?)?;
        subject.run(&format!("snapshot create {} old", subject.name()))?;
        Ok(subject)
    }

    fn create_machine(&self, options: &str) -> Result<()> {
        let mut disk = BOOT_CODE.concat();
        disk.resize(1 << 20, 0);
        disk[510..512].copy_from_slice(&[0x55, 0xaa]);
        let file = self.directory.join("tiny.raw");
        fs::write(&file, disk)?;
        self.run(&format!("image import tiny {}", file.display()))?;
        let disks = "--disk data,size=1MiB --disk scratch,size=1MiB,backup=no";
        self.run(&format!("system create web --image tiny --memory 64MiB {disks} {options}"))
    }

    fn import_container_images(&self) -> Result<()> {
        make_image(&self.directory)?;
        for image in ["box", "newer"] {
            tool(
                &self.directory,
                "umoci",
                &["config", "--image", "image:1", "--config.env", &format!("NAME={image}")],
            )?;
            tool(&self.directory, "tar", &["-C", "image", "-cf", "image.tar", "."])?;
            self.run(&format!("image import {image} {}", self.directory.join("image.tar").display()))?;
        }
        Ok(())
    }

    fn create_container(&self) -> Result<()> {
        self.import_container_images()?;
        let line = "system create web --image box --memory 64MiB --stop-timeout 1s --share docs,mount=/docs \
                    --disk own,size=16MiB,mount=/ --disk data,size=16MiB,mount=/data --command";
        let words: Vec<&str> = line.split_whitespace().chain([PROGRAM]).collect();
        self.world.node.run(&words).map(drop)
    }

    fn create_stack(&self) -> Result<()> {
        self.import_container_images()?;
        let project = self.world.scratch("shop")?;
        fs::write(project.join("compose.yaml"), COMPOSE.replace("PROGRAM", PROGRAM))?;
        self.run(&format!("stack up -f {}", project.display()))
    }

    pub(super) fn name(&self) -> &'static str {
        self.members()[0]
    }

    /// Returns the system, and the other services of its stack.
    fn members(&self) -> &'static [&'static str] {
        if self.state.setup == Setup::Stack { &["shop-app", "shop-reader"] } else { &["web"] }
    }

    /// Replaces the placeholders in a command.
    pub(super) fn complete(&self, line: &str) -> Result<String> {
        let disk = if self.state.setup == Setup::Stack { "shop-data" } else { "data" };
        let version = facts::find_system(self.world, self.name())?.map(|system| system.version).unwrap_or_default();
        let line = line.replace("SYSTEM", self.name()).replace("DISK", disk).replace("VERSION", &version.to_string());
        Ok(line.replace("FILE", &self.directory.join("export.tar").display().to_string()))
    }

    /// Brings the system into the power state, if it exists. The other services of its stack run unless it is stopped.
    pub(super) fn enter_state(&self) -> Result<()> {
        for member in self.members() {
            let is_bystander = *member != self.name() && self.state.power == Power::Paused;
            self.set_power(member, if is_bystander { Power::Running } else { self.state.power })?;
        }
        Ok(())
    }

    fn set_power(&self, name: &str, power: Power) -> Result<()> {
        if facts::find_system(self.world, name)?.is_none() {
            return Ok(());
        }
        let status = self.world.show(name)?.status;
        let (verb, state) = match (status["state"].as_str(), power) {
            (Some("stopped"), Power::Stopped) | (Some("running"), Power::Running) | (Some("paused"), Power::Paused) => {
                return Ok(());
            }
            (_, Power::Stopped) => ("stop --force", "stopped"),
            (Some("paused"), Power::Running) => ("resume", "running"),
            // The command would wait some seconds for the program of a container to settle.
            (_, Power::Running) => ("start --no-wait", "running"),
            (_, Power::Paused) => {
                self.set_power(name, Power::Running)?;
                ("pause", "paused")
            }
        };
        self.run(&format!("system {verb} {name}"))?;
        wait_for(&format!("{name} to be {state}"), LIMIT, || {
            let status = self.world.show(name).map_err(|error| format!("{error:#}"))?.status;
            if status["state"] == state && status["job"].is_null() { Ok(()) } else { Err(status.to_string()) }
        })
    }

    /// Boots a machine that is to run, and waits until its guest has printed its sign once more.
    pub(super) fn wait_for_guest(&self) -> Result<()> {
        if self.state.power != Power::Running || matches!(self.state.setup, Setup::Container | Setup::Stack) {
            return Ok(());
        }
        let boots = || self.world.console(self.name()).map(|console| console.matches('#').count());
        self.set_power(self.name(), Power::Stopped)?;
        let earlier = boots()?;
        self.enter_state()?;
        wait_for("the guest to boot", LIMIT, || match boots() {
            Ok(count) if count > earlier => Ok(()),
            other => Err(format!("{other:?}")),
        })
    }

    pub(super) fn save_memory(&self) -> Result<()> {
        self.set_power(self.name(), Power::Running)?;
        self.run(&format!("snapshot create {} live --memory", self.name()))
    }

    /// Stops the system, and writes a mark to its disks that none of them has had.
    pub(super) fn write_new_mark(&mut self, observer: &Observer<'_>) -> Result<()> {
        self.members().iter().try_for_each(|member| self.set_power(member, Power::Stopped))?;
        self.last_mark += 1;
        let system = facts::find_system(self.world, self.name())?.context("the system is gone")?;
        facts::volumes_of(&system.spec).values().try_for_each(|volume| observer.write_mark(volume, self.last_mark))
    }

    pub(super) fn delete_copies_and_snapshots(&self) -> Result<()> {
        if facts::find_system(self.world, "copy")?.is_some() {
            self.run("system delete --purge --force copy")?;
        }
        let snapshots = facts::list(self.world, "snapshot")?.into_iter().map(|snapshot| snapshot.name);
        let names: Vec<String> =
            snapshots.filter(|name| !name.ends_with("/old") && !name.starts_with("copy/")).collect();
        if names.is_empty() { Ok(()) } else { self.run(&format!("snapshot delete {}", names.join(" "))) }
    }

    fn run(&self, line: &str) -> Result<()> {
        let words: Vec<&str> = ["--yes"].into_iter().chain(line.split_whitespace()).collect();
        self.world.node.run(&words).map(drop)
    }
}
