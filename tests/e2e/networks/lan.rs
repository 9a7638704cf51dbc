//! Guests on a bridged network, whose DHCP server and router belong to the site.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use acp_dev_testkit::{namespace::Namespace, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::{
    fixtures::{
        recipe_file, unique_name,
        world::{BOOT_LIMIT, World},
    },
    systems::install::DEBIAN_LIMIT,
};

cases! {
    slow {
        cloud_init_is_told_to_use_dhcp_or_a_static_address: seed;
        debian_answers_ssh_on_a_bridged_network: debian;
    }
}

/// Router of the LAN, which is also its DHCP server.
const ROUTER: &str = "198.18.8.1";

/// Options that describe the second network of the site, which has no DHCP, and the address of a guest in it.
const SERVERS: &str = "--subnet 198.18.9.0/24 --gateway 198.18.9.1 --dns 198.18.9.53";
const STATIC: &str = "198.18.9.60";

/// A site with two cables to the node. They are the uplinks of the networks `wire` and `servers`.
struct Site<'a> {
    world: &'a World,
    router: Namespace,
    dhcp: Option<Child>,
    folder: PathBuf,
}

impl<'a> Site<'a> {
    fn build(world: &'a World, name: &str) -> Result<Self> {
        let router = Namespace::named(&unique_name(name));
        let mut site = Self { world, router, dhcp: None, folder: world.scratch(name)? };
        site.router.ensure()?;
        for (number, network) in [(8, "wire"), (9, "servers")] {
            let (link, path) = (format!("{name}{number}"), site.router.path().display());
            let cable =
                format!("ip link add {link} type veth peer name port{number} netns {path}; ip link set {link} up");
            shell(&world.node.layout().namespace(), &cable)?;
            let port = format!("ip address add 198.18.{number}.1/24 dev port{number}; ip link set port{number} up");
            shell(&site.router, &port)?;
            site.acpctl(&format!("network create {network} --uplink {link}"))?;
        }
        let mut dhcp = Command::new("dnsmasq");
        dhcp.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--interface=port8"]);
        dhcp.args(["--dhcp-range=198.18.8.100,198.18.8.199,1h", "--address=/intranet.example/198.18.8.80"]);
        dhcp.arg(format!("--dhcp-leasefile={}", site.folder.join("leases").display())).stderr(Stdio::null());
        site.dhcp = Some(site.router.run(|| Ok(dhcp.spawn()?))?);
        Ok(site)
    }

    fn acpctl(&self, line: &str) -> Result<String> {
        self.world.node.run(&line.split(' ').collect::<Vec<_>>())
    }

    /// Waits until the DHCP server has given an address to the client with this ID, and returns it.
    fn lease(&self, client: &str) -> Result<String> {
        wait_for("the guest to get a lease", DEBIAN_LIMIT, || {
            let leases = fs::read_to_string(self.folder.join("leases")).unwrap_or_default();
            let address = leases.lines().find(|line| line.ends_with(client)).and_then(|line| line.split(' ').nth(2));
            address.map(str::to_owned).ok_or_else(|| format!("the leases are {leases:?}"))
        })
    }

    /// Runs a script in a guest as soon as it answers SSH from the site. Only the first host key is accepted.
    fn ssh(&self, key: &Path, address: &str, script: &str) -> Result<String> {
        let options = "-F /dev/null -o BatchMode=yes -o ConnectTimeout=20 -o StrictHostKeyChecking=accept-new";
        let known = format!("-o HostKeyAlias=guest -o UserKnownHostsFile={}", self.folder.join("known").display());
        let line = format!("ssh {options} {known} -i {} debian@{address} '{script}'", key.display());
        let login = || shell(&self.router, &line).map_err(|error| format!("{error:#}"));
        wait_for(&format!("SSH at {address}"), DEBIAN_LIMIT, login)
    }

    fn remove(self, system: &str) -> Result<()> {
        self.acpctl(&format!("--yes system delete --purge --force {system}"))?;
        self.acpctl("--yes network delete wire servers").map(drop)
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.dhcp.as_mut().map(|dhcp| dhcp.kill().and_then(|()| dhcp.wait())) {
            eprintln!("the DHCP server stays: {error}");
        }
        if let Err(error) = self.router.remove() {
            eprintln!("the router stays: {error:#}");
        }
    }
}

fn shell(namespace: &Namespace, script: &str) -> Result<String> {
    let output = namespace.run(|| Ok(Command::new("sh").args(["-e", "-c", script]).output()?))?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The disk for cloud-init asks for DHCP on a bridged network, and has the static address of a described one.
fn seed(world: &World) -> Result<()> {
    let site = Site::build(world, "seed")?;
    let script = site.folder.join("script");
    fs::write(&script, "#!/bin/sh\ncat /seed/network-config; echo; echo shown-$((1+1))\n")?;
    let create = format!(
        "system create asks --image demo --nic wire --nic servers,address={STATIC} --start --user-data {}",
        script.display()
    );
    let said = world.refused(&create.split(' ').collect::<Vec<_>>(), 4)?;
    ensure!(said.contains("acpctl network set servers --subnet"), "unexpected refusal: {said:?}");
    site.acpctl(&format!("network set servers {SERVERS}"))?;
    site.acpctl(&create)?;
    let console = wait_for("the guest to show its configuration", BOOT_LIMIT, || {
        let console = world.console("asks").map_err(|error| format!("{error:#}"))?;
        if console.contains("shown-2") { Ok(console) } else { Err(console) }
    })?;
    for words in [r#""wire":{"dhcp-identifier":"mac","dhcp4":true"#, r#"["198.18.9.60/24"]"#, r#"["198.18.9.53"]"#] {
        ensure!(console.contains(words), "cloud-init does not get {words}: {console}");
    }
    site.remove("asks")
}

/// Debian with cloud-init gets address, route and DNS from the site, and answers SSH from there. After a
/// restart, it also uses a new interface with a static address.
fn debian(world: &World) -> Result<()> {
    let site = Site::build(world, "lan")?;
    let key = site.folder.join("key");
    shell(&site.router, &format!("ssh-keygen -q -t ed25519 -N '' -f {}", key.display()))?;
    world.node.run(&["image", "import", "cloud", &recipe_file("cloud-disk", "disk.qcow2")?])?;
    site.acpctl(&format!(
        "system create web --image cloud --memory 768MiB --nic wire --start --key {}.pub",
        key.display()
    ))?;
    let mac = world.show("web")?.spec["nics"]["wire"]["mac"].as_str().context("a MAC address")?.to_owned();
    let address = site.lease(&format!("01:{mac}"))?;
    let said = site.ssh(&key, &address, "hostname; ip route show default; getent hosts intranet.example")?;
    ensure!(said.starts_with("web\n") && said.contains(ROUTER) && said.contains("198.18.8.80"), "by DHCP: {said}");

    site.acpctl(&format!("network set servers {SERVERS}"))?;
    site.acpctl(&format!("system set web --nic servers,address={STATIC} --stop-timeout 20m"))?;
    site.acpctl("system restart web")?;
    let said = site.ssh(&key, STATIC, "ip route show default; resolvectl dns")?;
    let is_right = said.contains("198.18.9.53") && said.contains(ROUTER) && !said.contains("via 198.18.9.1");
    ensure!(is_right, "with a second interface: {said}");
    site.remove("web")?;
    world.node.run(&["--yes", "image", "delete", "cloud"]).map(drop)
}
