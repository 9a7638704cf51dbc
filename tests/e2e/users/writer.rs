//! Attempts of a user with the scope `write` to get the rights, the files or the passwords of admins.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use acp_base::{Mutex, to_base64};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::{laptop::Laptop, open, user};
use crate::fixtures::world::World;

cases! {
    gate {
        a_writer_gets_no_host_name_or_directory_of_the_node: hosts;
    }
    slow {
        a_writer_gets_no_password_of_a_registry: registry;
        a_writer_cannot_make_an_admin_prune_a_provider: manifest;
        a_writer_cannot_replace_the_node: node;
    }
}

/// Port of the server that records requests.
const PORT: u16 = 7391;

/// Request that ends this server.
const END: &str = "end";

fn run(world: &World, line: &str) -> Result<String> {
    world.node.run(&format!("--yes {line}").split(' ').collect::<Vec<_>>())
}

fn refused(writer: &Laptop<'_>, line: &str, reason: &str) -> Result<()> {
    writer.refused(&line.split(' ').collect::<Vec<_>>(), reason)
}

/// Answers without TLS like a registry that needs a login, and records the requests.
fn listen(listener: &TcpListener, heard: &Mutex<String>) {
    for mut stream in listener.incoming().flatten() {
        let mut request = [0; 4096];
        let count = stream.read(&mut request).unwrap_or(0);
        if request[..count] == *END.as_bytes() {
            return;
        }
        heard.lock().push_str(&String::from_utf8_lossy(&request[..count]));
        drop(stream.write_all(b"HTTP/1.0 401 No\r\nWWW-Authenticate: Basic realm=\"ear\"\r\n\r\n"));
    }
}

fn registry(world: &World) -> Result<()> {
    let (namespace, heard) = (world.node.layout().namespace(), Arc::<Mutex<String>>::default());
    let (listener, recorded) = (namespace.run(|| Ok(TcpListener::bind(("127.0.0.1", PORT))?))?, Arc::clone(&heard));
    thread::spawn(move || listen(&listener, &recorded));
    let result = imports(world, &heard);
    namespace.run(|| Ok(TcpStream::connect(("127.0.0.1", PORT))?.write_all(END.as_bytes())?))?;
    result
}

fn imports(world: &World, heard: &Mutex<String>) -> Result<()> {
    let (writer, login) = (user(world, "ear", "write")?, to_base64(b"ci:hush"));
    run(world, &format!("registry create work --host localhost:{PORT} --user ci --password hush"))?;
    let (import, url) =
        (format!("image import x docker://localhost:{PORT}/x:1"), format!("http://127.0.0.1:{PORT}/own"));
    let result = refused(&writer, &import, "does not use TLS");
    ensure!(!heard.lock().contains(&login), "the password was sent without TLS");
    result?;
    refused(&writer, &format!("{import} --checksum {url}"), "--allow-local")?;
    refused(&writer, &format!("image import x {url} --allow-local"), "needs the scope admin")?;
    ensure!(!heard.lock().contains("/own"), "a writer has sent a request to the loopback address of the node");
    run(world, "registry set work --insecure")?;
    refused(&writer, &import, "rejects the login")?;
    ensure!(heard.lock().contains(&login), "the server cannot record a password");
    run(world, "registry delete work")?;
    run(world, "user delete ear").map(drop)
}

fn hosts(world: &World) -> Result<()> {
    let writer = user(world, "namer", "write")?;
    writer.run(&["system", "create", "mine"])?;
    let before = world.specs()?;
    for line in [
        "ingress create second --host id.corp.test --systems mine --tls /etc/acp/tls/shop --no-wait",
        "ingress create ear --host registry.corp.test --systems mine --no-wait",
        "zone create corp --domain corp.test --record registry,to=127.0.0.1",
        "zone set default --nodes n1",
        "pool create state --source /var/lib/acp",
    ] {
        refused(&writer, line, "needs the scope admin")?;
    }
    ensure!(world.specs()? == before, "a refused command has changed something");
    world.delete("mine")?;
    run(world, "user delete namer").map(drop)
}

fn manifest(world: &World) -> Result<()> {
    let (writer, file) = (user(world, "lister", "write")?, world.scratch("infra")?.join("infra.yaml"));
    fs::write(&file, "{kind: firewall, name: infra}")?;
    let apply = format!("apply -f {} --manifest infra --prune", file.display());
    run(world, &apply)?;
    run(world, "provider set local --second-factor optional")?;
    let uid = world.node.json(&["provider", "show", "local"])?["uid"].take();
    let patch = json!({"objects": {uid.as_str().context("no uid")?: {"kind": "provider", "name": "local"}}});
    let bearer = format!("Authorization: Bearer {}", writer.token()?);
    let (status, body) = writer.http("PATCH", "/v1/manifests/infra", &[&bearer], &patch)?;
    let plan = run(world, &apply)?;
    ensure!(status == 403 && plan.contains("no changes"), "{status} {body}\n{plan}");
    ["provider delete local", "manifest delete infra", "firewall delete infra", "user delete lister"]
        .iter()
        .try_for_each(|line| run(world, line).map(drop))
}

fn node(world: &World) -> Result<()> {
    for (scope, error) in [("write", "acp.error.PermissionDenied"), ("admin", "acp.error.FailedPrecondition")] {
        let key = run(world, &format!("key create nodes --scope {scope}"))?;
        let mut cluster = open(world, "cluster", key.trim())?.context("the key is refused")?;
        let reply = cluster.call("acp.cluster.Create", json!({"kind": "node", "name": "second", "spec": {}}))?;
        ensure!(reply["error"] == error, "{scope}: {reply}");
        run(world, "key revoke nodes")?;
    }
    Ok(())
}
