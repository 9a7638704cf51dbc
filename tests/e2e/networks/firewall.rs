//! Firewall between containers of one network.

use std::path::Path;

use acp_dev_fixtures::packages;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use crate::{
    containers::make_image,
    fixtures::{
        host::{Directory, Release, xtask},
        world::LIMIT,
    },
};

cases! {
    slow {
        a_firewall_filters_traffic_within_a_network: between_neighbours, needs packages::DISKS;
    }
}

/// Address of the registry in the machine.
const REGISTRY: &str = "127.0.0.1:5055";

fn between_neighbours(release: &Release) -> Result<()> {
    let dir = Directory::closed("nets")?;
    let lab = dir.0.join("acp");
    let programs = release.bin.to_str().context("the programs' path is no UTF-8")?;
    xtask(&["lab", "up", "--vm", "--nodes", "1", "--bin-dir", programs], &lab)?;
    rules_hold(&dir.0, &lab)?;
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}

fn rules_hold(dir: &Path, lab: &Path) -> Result<()> {
    let exec = |words: &[&str]| xtask(&[&["lab", "exec", "n1", "--"], words].concat(), lab);
    let acpctl = |words: &str| exec(&[&["acpctl"], &*words.split(' ').collect::<Vec<_>>()].concat());
    import(dir, &exec)?;
    acpctl("firewall create web")?;
    ensure!(acpctl("firewall list")?.contains("all"), "this kernel cannot keep firewalls within a network");
    for (name, firewall) in [("a", ",firewall=web"), ("b", "")] {
        let words = format!(
            "system create {name} --type container --image box --memory 64MiB --nic default{firewall} --start --command"
        );
        let mut words: Vec<&str> = words.split(' ').collect();
        words.push("httpd -f");
        exec(&[&["acpctl"], &*words].concat())?;
    }
    let address = |name: &str| -> Result<String> {
        let shown: serde_json::Value = serde_json::from_str(&acpctl(&format!("system show {name} -o json"))?)?;
        Ok(shown["spec"]["nics"]["default"]["address"].as_str().context("an address")?.to_owned())
    };
    let (a, b) = (address("a")?, address("b")?);
    let reaches = |from: &str, to: &str| {
        let connect = format!("busybox timeout 3 busybox nc {to} 80 </dev/null");
        exec(&["acpctl", "system", "exec", from, "--", "sh", "-c", &connect]).is_ok()
    };
    wait_for("its neighbour to be reached", LIMIT, || if reaches("a", &b) { Ok(()) } else { Err("no answer") })?;
    ensure!(!reaches("b", &a), "without rules it lets a neighbour in");
    exec(&["sh", "-c", &format!("timeout 3 busybox nc {a} 80 </dev/null")]).context("its node does not reach it")?;
    acpctl("firewall set web --rule http,protocol=tcp,port=79-81,8000-8100")?;
    ensure!(reaches("b", &a), "allowed traffic is blocked");

    // Sends its request only after the rule was removed. After a minute without a request, the server sends status 408,
    // which does not count as an answer.
    let late = format!(
        "(busybox sleep 45; echo GET /) | busybox timeout 60 busybox nc {a} 80 | busybox grep HTTP/ | busybox grep -qv 408"
    );
    let asked = std::thread::scope(|scope| {
        let question = scope.spawn(|| exec(&["acpctl", "system", "exec", "b", "--", "sh", "-c", &late]).is_ok());
        // The server listens on an IPv6 socket, which also accepts IPv4.
        let is_open = "busybox cat /proc/net/tcp /proc/net/tcp6 | busybox grep -q ':0050 .* 01 '";
        let look = || {
            exec(&["acpctl", "system", "exec", "a", "--", "sh", "-c", is_open]).map_err(|error| format!("{error:#}"))
        };
        let opened = wait_for("the connection", LIMIT, look);
        let changed = opened.and_then(|_open| acpctl("firewall set web --unset rule.http"));
        changed.map(|_said| question.join().unwrap_or(true))
    })?;
    ensure!(!asked, "an open connection outlives its rule");
    acpctl("firewall create friends --rule all,direction=in")?;
    acpctl("firewall set web --rule friends,peer=friends --rule no,direction=out,action=drop")?;
    ensure!(!reaches("b", &a), "a stranger is let in");
    ensure!(!reaches("a", &b), "blocked traffic is allowed");
    acpctl("system set b --nic default,firewall=friends")?;
    wait_for("a friend to be let in", LIMIT, || if reaches("b", &a) { Ok(()) } else { Err("it is shut out") })
}

/// Starts a registry in the machine, with an image of busybox.
fn import(dir: &Path, exec: &dyn Fn(&[&str]) -> Result<String>) -> Result<()> {
    make_image(dir)?;
    let dir = dir.display();
    let script = format!(
        "printf 'version: 0.1\\nstorage: {{filesystem: {{rootdirectory: /tmp/store}}}}\\nhttp: {{addr: {REGISTRY}}}\\n' >/tmp/registry.yml
         setsid docker-registry serve /tmp/registry.yml </dev/null >/dev/null 2>&1 &
         for i in $(seq 30); do skopeo --insecure-policy copy --quiet --dest-tls-verify=false oci:{dir}/image:1 docker://{REGISTRY}/box:1 && break; sleep 1; done
         acpctl image import box docker://{REGISTRY}/box:1 --allow-local"
    );
    exec(&["sh", "-c", &script]).map(drop)
}
