//! The console as a user sees it, up to the end: a guest that powers itself off stays off. `crashes::units` tests other
//! ends of QEMU.

use anyhow::{Context as _, Result, ensure};

use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        several_terminals_share_a_console: terminal;
    }
}

/// Key that leaves a console: Ctrl-].
const LEAVE: &[u8] = b"\x1d";

fn terminal(world: &World) -> Result<()> {
    world.create("tty")?;
    world.start_system("tty")?;
    world.wait_greeting("tty", 1)?;
    let mut first = world.terminal("tty")?;
    first.wait_for_text("Welcome to ACP: tty", LIMIT)?;
    ensure!(first.is_raw()?, "the terminal is not raw");
    first.resize(132, 50)?;
    // The guest's answer differs from the typed text, so the echo is not mistaken for it.
    first.write(b"\recho sum-$((40+2))\r")?;
    first.wait_for_text("sum-42", LIMIT)?;
    // The short name is sufficient, because DHCP has told the guest the DNS server and the domain.
    first.write(b"echo page-$(wget -qO- http://tty/ | grep -c '<h1>tty')\r")?;
    first.wait_for_text("page-1", LIMIT)?;

    let mut second = world.terminal("tty")?;
    second.wait_for_text("sum-42", LIMIT)?;
    second.write(b"echo both-$((1+1))\r")?;
    second.wait_for_text("both-2", LIMIT)?;
    first.wait_for_text("both-2", LIMIT)?;

    first.write(LEAVE)?;
    ensure!(first.wait_exit(LIMIT)? == 0, "leaving is no failure: {}", first.screen());
    ensure!(!first.is_raw()?, "the terminal stays raw");
    second.write(b"echo still-$((2+1))\r")?;
    second.wait_for_text("still-3", LIMIT)?;
    ensure!(world.console("tty")?.contains("still-3"), "the log does not contain the console output");
    second.write(b"poweroff -f\r")?;
    let status = world.wait_state("tty", "stopped", LIMIT).context("a guest that powers off stays off")?;
    ensure!(status["exit"] == "guest_poweroff", "it ended by {}", status["exit"]);
    drop(second);
    ensure!(world.console("tty")?.contains("still-3"), "the output of the guest was deleted");
    world.delete("tty")
}
