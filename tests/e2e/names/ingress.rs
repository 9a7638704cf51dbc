//! Ingresses, and their certificates from `pebble`, an ACME server for tests.

use std::{fs, process::Command};

use acp_dev_testkit::wait_for;
use anyhow::{Result, ensure};

use crate::{
    containers::{REGISTRY, Registry, Server, tool},
    fixtures::world::{LIMIT, World},
};

cases! {
    gate {
        an_ingress_forwards_requests_to_its_system: forwards;
    }
    slow {
        certificates_are_ordered_and_renewed: are_ordered_and_renewed;
    }
}

/// Its certificates are valid for 15 s, so they are renewed after 10 s.
const PEBBLE: &str = r#"{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
    "certificate": "ca.pem", "privateKey": "ca.key", "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": 15}}"#;

const HOST: &str = "shop.example.org";

/// Starts the container `site`, which serves a page.
fn start_site(world: &World) -> Result<()> {
    let _registry = Registry::start(world)?;
    world.node.run(&["registry", "create", "own", "--host", REGISTRY])?;
    let image = format!("{REGISTRY}/box:1");
    let site =
        ["--command", "httpd -f -h /srv", "--file", "page,path=/srv/index.html,content=hello", "--check", "http:80/"];
    world.node.run(&[&["system", "create", "site", "--image", &image, "--start"][..], &site].concat()).map(drop)
}

fn forwards(world: &World) -> Result<()> {
    start_site(world)?;
    world.node.run(&["network", "create", "six", "--address6", "fd00:66::1/64"])?;
    let page = ["--command", "httpd -f -h /srv", "--file", "page,path=/srv/index.html,content=over-ipv6"];
    world
        .node
        .run(&[&["system", "create", "new", "--image", "box-1", "--nic", "six", "--start"][..], &page].concat())?;
    let dir = world.scratch("ingress")?;
    for (system, host, text) in [("site", HOST, "hello"), ("new", "new.example.org", "over-ipv6")] {
        world.node.run(&["ingress", "create", system, "--host", host, "--systems", system])?;
        let script = format!("curl -sSf --resolve {host}:80:127.0.0.1 http://{host}/ | grep {text}");
        wait_for(&format!("the page of {system}"), LIMIT, || {
            let asked = world.node.layout().namespace().run(|| tool(&dir, "sh", &["-c", &script]));
            asked.map_err(|error| format!("{error:#}"))
        })?;
    }
    Ok(())
}

fn are_ordered_and_renewed(world: &World) -> Result<()> {
    let dir = world.scratch("pebble")?;
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    let inside = |script: &str| world.node.layout().namespace().run(|| tool(&dir, "sh", &["-c", script]));
    let until =
        |what: &str, script: &str| wait_for(what, LIMIT, || inside(script).map_err(|error| format!("{error:#}")));
    fs::write(dir.join("pebble.json"), PEBBLE)?;
    inside(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 -keyout ca.key -out ca.pem",
    )?;
    let mut pebble = Command::new("pebble");
    pebble.args(["-config", "pebble.json", "-dnsserver", "127.0.0.1:8053"]).current_dir(&dir);
    let _pebble = Server::start(world, pebble.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0"))?;
    until("the ACME server", "curl -sSf --cacert ca.pem -o root.pem https://127.0.0.1:15000/roots/0")?;

    start_site(world)?;
    run(&format!("issuer create default --url https://127.0.0.1:14000/dir --ca @{}", dir.join("ca.pem").display()))?;
    run(&format!("ingress create site --host {HOST} --systems site --tls acme"))?;

    // The issuer cannot resolve the host yet. The site is not served without TLS meanwhile.
    wait_for("the failed order to be reported", LIMIT, || {
        let shown = run("ingress show site").map_err(|error| format!("{error:#}"))?;
        if shown.contains("cannot verify the host") { Ok(()) } else { Err(shown) }
    })?;
    let curl = format!("curl -sSf --cacert root.pem --resolve {HOST}:443:127.0.0.1 --resolve {HOST}:80:127.0.0.1");
    inside(&format!("{curl} http://{HOST}/ 2>&1 | grep 'error: 503'"))?;
    let names = ["-dns01", "127.0.0.1:8053", "-defaultIPv6", "", "-http01", "", "-https01", "", "-tlsalpn01", ""];
    let _names = Server::start(world, Command::new("pebble-challtestsrv").args(names))?;
    run("ingress set site --description again")?;
    let serial = format!("{curl} -w '%{{certs}}' https://{HOST}/ > page && grep hello page && grep -m1 Serial page");
    until("the first certificate", &format!("{serial} > first"))?;
    until("the renewed certificate", &format!("{serial} > second && ! cmp first second"))?;
    inside(&format!("{curl} -I http://{HOST}/ | grep 301"))?;
    let listed = run("certificate list")?;
    ensure!(listed.contains(HOST), "{listed}");
    let deleted =
        ["ingress delete site", "system delete --purge --force site", "image delete box-1", "issuer delete default"];
    let all = deleted.into_iter().chain(["certificate delete shop.example.org", "registry delete own"]);
    all.map(|line| run(&format!("--yes {line}"))).collect::<Result<Vec<_>>>().map(drop)
}
