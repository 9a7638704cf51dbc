//! `up` and `down`: start and stop the node of the quick start.
//!
//! **Invariant**: every step changes only what is missing, so a second run changes nothing.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_dev_testkit::{
    Layout,
    guard::{self, Options},
    http,
    namespace::Namespace,
    node,
    objects::{self, RequiredObject},
    wait_for,
};
use anyhow::{Context as _, Result};
use clap::Args;

use crate::{command::workspace, image, needs_root, node_programs::Programs, out, packages, programs::Build};

/// Message of the demo guest when it has booted; its address follows.
const GREETING: &str = "Welcome to ACP: demo is up at ";
/// Time limit for the demo guest to boot. It takes 4 s under emulation on an idle machine, and far longer on a busy
/// one.
const GREETING_LIMIT: Duration = Duration::from_secs(120);

/// Options of `up`.
#[derive(Args, Debug)]
pub(crate) struct Up {
    /// Starts the node with its pool and network, but without the demo image and guest.
    #[arg(long)]
    no_demo: bool,
    /// Uses the host's network instead of a network namespace.
    #[arg(long)]
    host_network: bool,
    #[command(flatten)]
    programs: Programs,
    #[command(flatten)]
    place: NodeLocation,
}

/// Options of `down`.
#[derive(Args, Debug)]
pub(crate) struct Down {
    /// Also removes the node's state: its systems, images and database.
    #[arg(long)]
    purge: bool,
    #[command(flatten)]
    place: NodeLocation,
}

/// Selects the node.
#[derive(Args, Debug)]
struct NodeLocation {
    /// The node's directory [default: target/acp].
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl NodeLocation {
    fn layout(&self, bin: &Path) -> Result<Layout> {
        Layout::new(&self.dir.clone().unwrap_or_else(dir_default), bin)
    }
}

/// Starts the node and, unless disabled, the demo system. Everything that the first guest does not need comes after it.
pub(crate) fn up(options: &Up) -> Result<()> {
    needs_root("starting a node (network, cgroups, users of its own)")?;
    let layout = options.place.layout(&options.programs.dir()?)?;
    let image =
        options.programs.ready(packages::NODE, || if options.no_demo { Ok(None) } else { image::step().map(Some) })?;
    out::step("node", |note| start_node(&layout, options.host_network, note))?;
    let image = image.as_deref().map(|path| path.to_str().context("the image's path is no UTF-8")).transpose()?;
    for RequiredObject { kind, name, create } in image.map_or_else(|| objects::defaults().into(), objects::needed) {
        ensure_object(&layout, kind, name, &create)?;
    }
    // A network exists even if the node has failed to set it up.
    node::wait_ready(&layout)?;
    let shown = image.map(|_image| demo(&layout, options.host_network)).transpose()?;
    if let Some(shown) = &shown {
        out::line(format_args!("\n{}\n\n{}\n", shown.greeting, shown.page.trim_end()));
    }
    out::line(format_args!("The node works; in another terminal: {}", export(&layout)));
    options.programs.complete()?;
    print_next(&layout, options.host_network, shown.as_ref());
    Ok(())
}

fn start_node(layout: &Layout, host_network: bool, note: &mut String) -> Result<()> {
    let options = Options { node: node_name(), host_network };
    let started = guard::ensure(layout, &options)?;
    node::wait_ready(layout).with_context(|| format!("see {}", layout.log().display()))?;
    *note = format!("{} {}", options.node, if started { "started" } else { "runs" });
    Ok(())
}

/// Returns the host's name without the characters that a node's name cannot contain.
fn node_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let first = host.trim().split('.').next().unwrap_or_default();
    let allowed: String =
        first.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')).take(32).collect();
    let name = allowed.trim_start_matches(['-', '_']);
    if name.is_empty() { "n1".to_owned() } else { name.to_owned() }
}

/// Message and web page of the demo guest.
struct DemoGuestOutput {
    greeting: String,
    address: IpAddr,
    page: String,
}

fn demo(layout: &Layout, host_network: bool) -> Result<DemoGuestOutput> {
    let create = ["system", "create", "demo", "--image", "demo", "--network", "default"];
    ensure_object(layout, "system", "demo", &create)?;
    out::step("system demo started", |note| {
        if state(layout, "system", "demo")?.as_deref() == Some("running") {
            note.push_str("runs");
            return Ok(());
        }
        node::run(layout, &["system", "start", "demo"]).map(drop)
    })?;
    let (greeting, address) = out::step("its greeting", |_note| wait_greeting(layout))?;
    // The console's log may contain the greeting of an earlier run. Only the page proves that the guest runs now.
    let page = out::step("its page", |_note| {
        wait_for("the guest's page", GREETING_LIMIT, || {
            fetch(layout, host_network, address).map_err(|error| format!("{error:#}"))
        })
    })?;
    Ok(DemoGuestOutput { greeting, address, page })
}

/// Creates the object if it does not exist, as a separate step.
fn ensure_object(layout: &Layout, kind: &str, name: &str, create: &[&str]) -> Result<()> {
    out::step(&format!("{kind} {name}"), |note| {
        if !objects::ensure(layout, kind, name, create)? {
            note.push_str("there");
        }
        Ok(())
    })
}

fn state(layout: &Layout, kind: &str, name: &str) -> Result<Option<String>> {
    Ok(objects::find(layout, kind, name)?.and_then(|object| object["status"]["state"].as_str().map(str::to_owned)))
}

fn wait_greeting(layout: &Layout) -> Result<(String, IpAddr)> {
    wait_for("the guest's greeting on its console", GREETING_LIMIT, || {
        let console = node::run(layout, &["system", "log", "demo"]).map_err(|error| format!("{error:#}"))?;
        greeting_in(&console).ok_or(console)
    })
}

/// Finds the last greeting on a console, on its own line among escape sequences of the firmware and shell.
fn greeting_in(console: &str) -> Option<(String, IpAddr)> {
    console.lines().rev().find_map(|line| {
        let start = line.find(GREETING)?;
        let greeting = line[start..].trim_end();
        let address = greeting[GREETING.len()..].split_whitespace().next()?.parse().ok()?;
        Some((greeting.to_owned(), address))
    })
}

fn fetch(layout: &Layout, host_network: bool, address: IpAddr) -> Result<String> {
    if host_network { http::get(address) } else { layout.namespace().run(|| http::get(address)) }
}

/// Returns the shell command after which `acpctl` reaches the node.
fn export(layout: &Layout) -> String {
    let bin = here(layout.bin());
    let bin = if bin.is_absolute() { bin.display().to_string() } else { format!("$PWD/{}", bin.display()) };
    format!("export ACP_RUN_DIR={} PATH=\"{bin}:$PATH\"", here(&layout.near_run()).display())
}

fn print_next(layout: &Layout, host_network: bool, shown: Option<&DemoGuestOutput>) {
    out::line(format_args!("\nGo on with:\n\n  {}", export(layout)));
    out::line("  acpctl status");
    out::line("  acpctl service list");
    if let Some(shown) = shown {
        out::line("  acpctl system show demo");
        out::line("  acpctl system console demo     # Enter for the prompt, Ctrl-] leaves");
        let enter = if host_network { String::new() } else { enter_words(&layout.namespace()) };
        out::line(format_args!("  {enter}curl http://{}/", shown.address));
        out::line("  acpctl system stop demo");
    }
    let dir = layout.dir();
    let elsewhere = if dir == dir_default() { String::new() } else { format!(" --dir {}", here(dir).display()) };
    let web = if host_network { "acpctl web".to_owned() } else { format!("cargo xtask web{elsewhere}") };
    out::line(format_args!("  {web:<33} # the web interface: prints a link that signs you in"));
    out::line(format_args!("  cargo xtask down{elsewhere}"));
}

/// Returns the default directory of the node.
pub(crate) fn dir_default() -> PathBuf {
    workspace().join("target/acp")
}

fn enter_words(namespace: &Namespace) -> String {
    format!("nsenter --net={} ", namespace.path().display())
}

/// Returns the path relative to the working directory if it is inside it.
fn here(path: &Path) -> PathBuf {
    let Ok(current) = std::env::current_dir() else { return path.to_owned() };
    path.strip_prefix(&current).map_or_else(|_elsewhere| path.to_owned(), Path::to_owned)
}

/// Stops everything that `up` started, and verifies it.
pub(crate) fn down(options: &Down) -> Result<()> {
    needs_root("stopping a node")?;
    let layout = options.place.layout(&Build::Debug.dir())?;
    out::step("node stopped", |note| {
        let forced = guard::take_down_and_verify(&layout)?;
        *note = if forced.is_empty() { "in order".to_owned() } else { format!("by force: {}", forced.join("; ")) };
        Ok(())
    })?;
    out::line("all its processes, links, mounts, cgroups and nftables tables are gone");
    if options.purge {
        out::step("state removed", |_note| purge(&layout))?;
    } else if layout.state().exists() {
        out::line(format_args!(
            "its state is kept in {}; `cargo xtask down --purge` removes it",
            here(&layout.state()).display()
        ));
    }
    Ok(())
}

fn purge(layout: &Layout) -> Result<()> {
    for dir in [layout.state(), layout.log(), layout.etc()] {
        if dir.exists() {
            std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_is_found_among_escape_sequences() {
        let console = "\u{1b}c\u{1b}[?7l\r\nWelcome to ACP: demo is up at 10.77.0.11\r\n\u{1b}[6ndemo:/root# ";
        let (greeting, address) = greeting_in(console).expect("it is there");
        assert_eq!(greeting, "Welcome to ACP: demo is up at 10.77.0.11");
        assert_eq!(address.to_string(), "10.77.0.11");
        assert_eq!(greeting_in("Welcome to ACP: demo is up at noon"), None);
    }
}
