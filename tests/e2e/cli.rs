//! Tests of the parts of `acpctl` that programs rely on.

mod apply;
mod daily;

use std::net::{Ipv4Addr, SocketAddr};

use acp_dev_testkit::{http, wait_for};
use acp_wire_model::{Kind, resource::KindInfo};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        every_kind_has_the_same_verbs_in_acpctl_and_rest: kinds_are_alike;
        destructive_commands_ask_for_confirmation: destructive_commands_ask;
        errors_have_an_exit_code_and_a_message: exit_codes;
    }
    slow {
        tags_are_found_grouped_and_undone: tags;
        lists_have_name_spec_status_and_age: lists;
        a_single_node_has_api_keys_and_rest: keys_and_rest;
    }
}

/// Address of a node's API.
pub(crate) const API: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9933);

fn lists(world: &World) -> Result<()> {
    world.create("listed")?;
    for noun in ["service", "image", "pool", "volume", "network", "system", "job"] {
        let list = world.node.json(&[noun, "list"])?;
        let objects = list.as_array().with_context(|| format!("{noun} list is no array: {list}"))?;
        ensure!(!objects.is_empty(), "{noun} list is empty");
        for object in objects {
            ensure!(object["name"].is_string() && object["spec"].is_object(), "{noun}: {object}");
            ensure!(object["status"].is_object() && object["age_ms"].is_u64(), "{noun}: {object}");
        }
    }
    let objects = world.node.json(&["object", "list", "system"])?;
    ensure!(objects.to_string().contains("\"listed\""), "object list system: {objects}");
    let yaml = world.node.run(&["-o", "yaml", "pool", "list"])?;
    ensure!(yaml.contains("name: default") || yaml.contains("name: \"default\""), "{yaml}");
    let table = world.node.run(&["system", "list"])?;
    ensure!(table.to_lowercase().contains("name") && table.contains("listed"), "{table}");
    let status = world.node.run(&["status"])?;
    ensure!(status.contains("cluster") && status.contains("hypervisor"), "{status}");
    for shell in ["bash", "zsh", "fish"] {
        let script = world.node.run(&["completion", shell])?;
        ensure!(script.contains("acpctl"), "completion {shell}: {script:?}");
    }
    world.delete("listed")
}

fn exit_codes(world: &World) -> Result<()> {
    let said = world.refused(&["system", "show", "nobody"], 2)?;
    ensure!(said.contains("nobody"), "an unknown system: {said:?}");
    let said = world.refused(&["pool", "create", "default"], 3)?;
    ensure!(said.contains("default"), "a pool that exists: {said:?}");
    let said = world.refused(&["network", "create", "bad", "--address", "10.0.0.0.1/24"], 64)?;
    ensure!(said.contains("10.0.0.0.1"), "an invalid address: {said:?}");
    world.refused(&["system", "create", "../up", "--image", "demo"], 64)?;
    world.refused(&["system", "create", "big", "--image", "demo", "--memory", "-5"], 64)?;
    world.refused(&["fly"], 64)?;
    let said = world.refused(&["--run-dir", "/nonexistent", "system", "list"], 75)?;
    ensure!(said.contains("/nonexistent"), "a missing run directory: {said:?}");
    let said = world.refused(&["network", "delete", "--yes", "none"], 2)?;
    ensure!(!said.trim().contains('\n'), "an error is one sentence: {said:?}");
    Ok(())
}

fn destructive_commands_ask(world: &World) -> Result<()> {
    world.node.run(&["volume", "create", "default/asked", "--size", "1MiB"])?;
    let before = world.specs()?;
    let said = world.node.acpctl(&["volume", "delete", "--purge", "default/asked"])?;
    ensure!(said.status == 8 || said.status == 64, "the object was deleted without confirmation: {said:?}");
    let left = world.node.json(&["volume", "list"])?;
    ensure!(left.to_string().contains("asked"), "it was deleted without an answer: {left}");
    ensure!(world.specs()? == before, "something was changed without an answer");
    // A typing error: a space instead of the slash in the name of a snapshot.
    world.node.run(&["schedule", "create", "slip", "--systems", "nobody"])?;
    let said = world.refused(&["--yes", "schedule", "delete", "slip", "before"], 2)?;
    ensure!(said.contains("nothing was changed"), "unexpected output: {said:?}");
    world.node.run(&["--yes", "schedule", "delete", "slip"])?;
    world.node.run(&["--yes", "volume", "delete", "--purge", "default/asked"]).map(drop)
}

/// API keys and REST on a node that is in no cluster.
fn keys_and_rest(world: &World) -> Result<()> {
    let secret = world.node.run(&["key", "create", "alone", "--scope", "read"])?;
    let header = format!("Authorization: Bearer {}\r\n", secret.trim());
    let ask = || world.node.layout().namespace().run(|| http::fetch(API, "/v1/pools", &header));
    let pools = ask()?;
    ensure!(pools.contains("\"default\""), "the pools by REST: {pools}");
    let keys = world.node.json(&["key", "list"])?;
    ensure!(keys[0]["name"] == "alone", "{keys}");
    world.node.run(&["--yes", "key", "revoke", "alone"])?;
    wait_for("a revoked key to be refused", LIMIT, || match ask() {
        Err(error) if error.to_string().contains("status 401") => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

/// Arguments that create an object of a kind and that change it, and the same as REST bodies.
type KindExample = (&'static [&'static str], &'static [&'static str], fn() -> (Value, Value));

/// Returns `None` for images, because they are created from files.
fn declared(kind: Kind) -> Option<KindExample> {
    Some(match kind {
        Kind::Network => (&["--address", "10.97.5.1/24", "--nat=no"], &["--nat=yes"], || {
            (json!({"address": "10.97.5.1/24", "nat": false}), json!({"nat": true}))
        }),
        Kind::Firewall => (&["--rule", "web,protocol=tcp,port=80"], &["--rule", "web,port=81"], || {
            (json!({"rules": {"web": {"protocol": "tcp", "port": "80"}}}), json!({"rules": {"web": {"port": "81"}}}))
        }),
        Kind::Pipeline => {
            (&["--inputs", "alarm", "--to", "https://example.org/a"], &["--filter", "severity=error"], || {
                (json!({"inputs": ["alarm"], "to": "https://example.org/a"}), json!({"filter": "severity=error"}))
            })
        }
        Kind::Rule => (&["--object-kind", "system", "--condition", "state=paused"], &["--for", "5m"], || {
            (json!({"object_kind": "system", "condition": "state=paused"}), json!({"for_s": 300}))
        }),
        Kind::Mute => {
            (&["--filter", "at=n9"], &["--note", "disks"], || (json!({"filter": "at=n9"}), json!({"note": "disks"})))
        }
        Kind::Schedule => (&["--systems", "none-*", "--every", "1h"], &["--keep", "3"], || {
            (json!({"systems": "none-*", "every_s": 3600}), json!({"keep": 3}))
        }),
        // Its directory does not exist.
        Kind::Repository => (
            &["--location", "/var/missing/alike", "--key", "alike-alike-alike", "--no-wait"],
            &["--append-only", "--no-wait"],
            || (json!({"location": "/var/missing/alike", "key": "alike-alike-alike"}), json!({"append_only": true})),
        ),
        // Nothing answers at its address.
        Kind::Provider => (
            &["--issuer", "https://127.0.0.1:1", "--client-id", "a", "--no-wait"],
            &["--recheck", "5m", "--no-wait"],
            || (json!({"issuer": "https://127.0.0.1:1", "client_id": "a"}), json!({"recheck_s": 300})),
        ),
        Kind::TemplateList => (&["--url", "https://example.org/a"], &["--url", "https://example.org/b"], || {
            (json!({"url": "https://example.org/a"}), json!({"url": "https://example.org/b"}))
        }),
        Kind::Registry => {
            (&["--host", "alike"], &["--insecure"], || (json!({"host": "alike"}), json!({"insecure": true})))
        }
        Kind::Element => (&["--type", "ups"], &["--dependent-nodes", "n1"], || {
            (json!({"type": "ups"}), json!({"dependent_nodes": ["n1"]}))
        }),
        Kind::Window => (&["--at", "02:00", "--tasks", "balance", "--paused"], &["--days", "sat,sun"], || {
            (json!({"at": "02:00", "tasks": ["balance"], "paused": true}), json!({"days": ["sat", "sun"]}))
        }),
        Kind::Project => (&["--subnets", "10.97.64.0/20"], &["--cpus", "3"], || {
            (json!({"subnets": ["10.97.64.0/20"]}), json!({"cpus": 3}))
        }),
        Kind::Issuer => (&[], &["--url", "https://alike/"], || (json!({}), json!({"url": "https://alike/"}))),
        Kind::User => (&["--may", "read"], &["--disabled"], || (json!({"may": "read"}), json!({"disabled": true}))),
        Kind::Grant => (&["--groups", "none", "--may", "read"], &["--may", "write"], || {
            (json!({"groups": ["none"], "may": "read"}), json!({"may": "write"}))
        }),
        Kind::Pool => (&[], &["--nodes", "n1"], || (json!({}), json!({"nodes": ["n1"]}))),
        Kind::Share => (&["--size", "16MiB"], &["--size", "17MiB"], || {
            (json!({"size_bytes": 16 << 20}), json!({"size_bytes": 17 << 20}))
        }),
        Kind::System => (&["--memory", "64MiB", "--network", "none"], &["--memory", "96MiB"], || {
            (json!({"memory_bytes": 64 << 20}), json!({"memory_bytes": 96 << 20}))
        }),
        Kind::Zone => (&["--domain", "example.org"], &["--record", "www,to=10.0.0.9"], || {
            (json!({"domain": "example.org"}), json!({"records": {"www": {"to": "10.0.0.9"}}}))
        }),
        // Ingress needs a program that may be missing on the nodes.
        Kind::Ingress => {
            (&["--host", "example.org", "--systems", BEHIND, "--no-wait"], &["--port", "81", "--no-wait"], || {
                (json!({"host": "example.org", "systems": [BEHIND]}), json!({"port": 81}))
            })
        }
        _ => return None,
    })
}

/// Name of the system for objects that refer to one.
const BEHIND: &str = "behind";

/// Tags and a description are set, found, shown in groups and in the history, and undone.
fn tags(world: &World) -> Result<()> {
    world.create("shop")?;
    world.node.run(&["system", "set", "shop", "--tag", "prod", "--tag", "rack=12", "--description", "the shop"])?;
    let found = |filter: &str| world.node.json(&["system", "list", "--where", filter, "--fields", "name"]);
    for (filter, count) in [("tag=prod rack>=10", 1), ("rack>=13", 0), ("tag!=prod shop", 0), ("description=*shop", 1)]
    {
        let list = found(filter)?;
        ensure!(list.as_array().is_some_and(|list| list.len() == count), "{filter}: {list}");
    }
    let groups = world.node.run(&["system", "list", "--by", "rack"])?;
    ensure!(groups.contains("rack: 12\n") && groups.contains("prod,rack=12"), "{groups}");
    let events = world.node.run(&["event", "list"])?;
    ensure!(events.contains("changed system shop: description = the shop, tag.prod, tag.rack = 12"), "{events}");
    let events = world.node.json(&["event", "list"])?;
    let is_its = |event: &&Value| event["action"]["patch"]["notes"]["tags"]["prod"].is_string();
    let index = events.as_array().and_then(|events| events.iter().find(is_its)?["index"].as_u64());
    world.node.run(&["--yes", "event", "undo", &index.context("the event has no index")?.to_string()])?;
    ensure!(world.show("shop")?.spec.get("notes").is_none(), "the notes are still there");
    let many: Vec<String> = (0..33).map(|number| format!("--tag=t{number}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let said = world.refused(&[&["system", "set", "shop"], &many[..]].concat(), 64)?;
    ensure!(said.contains("the maximum for one object is 32"), "unexpected output: {said:?}");
    world.delete("shop")
}

/// Sends a request with a method, a path, additional headers and a body. Returns the status and the body.
type RestClient<'a> = dyn Fn(&str, &str, &str, &Value) -> Result<(u16, Value)> + 'a;

/// Plans and unchanged specs write no log entry, and PUT reverts a change.
fn replaces_and_plans(ask: &RestClient<'_>, path: &str, made: &Value, spec: &Value, patch: &Value) -> Result<()> {
    let ok = |method: &str, query: &str, body: &Value| {
        let (status, answer) = ask(method, &format!("{path}?{query}"), "", body)?;
        ensure!(status == 200, "{method} ?{query} {body}: {status} {answer}");
        Ok(answer)
    };
    ensure!(ok("PATCH", "plan=true", patch)?["changes"][0]["changes"][0].is_object(), "the plan of {patch} is empty");
    ensure!(ok("PUT", "plan=true", spec)?["changes"][0]["changes"] == json!([]), "the plan of {spec} is not empty");
    ensure!(ok("DELETE", "plan=true", &Value::Null)?["changes"][0]["action"] == "delete", "a deletion has no plan");
    for (method, body) in [("PUT", spec), ("PUT", &made["spec"]), ("PATCH", &made["spec"])] {
        ensure!(ok(method, "wait=false", body)?["version"] == made["version"], "{method} {body} has changed it");
    }
    ensure!(ask("PUT", path, "", &Value::Null)?.0 == 400, "PUT needs a body");
    ok("PATCH", "wait=false", &json!({"notes": {"description": "by hand"}}))?;
    ensure!(ok("PUT", "wait=false", spec)?["spec"] == made["spec"], "PUT has not removed the description");
    Ok(())
}

/// Every kind is created, listed, selected, shown, changed and deleted with the same verbs, on the command line and
/// with REST.
fn kinds_are_alike(world: &World) -> Result<()> {
    let secret = world.node.run(&["key", "create", "kinds", "--scope", "admin"])?;
    let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
    let ask = |method: &str, path: &str, more: &str, body: &Value| -> Result<(u16, Value)> {
        let (header, body) = (format!("{header}{more}"), if body.is_null() { String::new() } else { body.to_string() });
        let answer = world.node.layout().namespace().run(|| http::ask(API, method, path, &header, &body));
        let (status, text) = answer.with_context(|| format!("{method} {path}"))?;
        Ok((status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
    };
    world.node.run(&["system", "create", BEHIND])?;
    // A mapping needs hardware: see `passthrough`.
    let is_written = |kind: &Kind| kind.is_created_by_tools() && *kind != Kind::Mapping;
    for kind in Kind::DECLARED.iter().copied().filter(is_written) {
        let noun = kind.name();
        let (create, change, json) = declared(kind).with_context(|| format!("this test has no {noun}"))?;
        let is_applied = !matches!(kind, Kind::Ingress | Kind::Provider | Kind::Repository);
        let created = [&[noun, "create", "alike", "--tag", "same"], create].concat();
        world.node.run(&created)?;
        let list = world.node.json(&[noun, "list", "--where", "name=alike tag=same", "--fields", "name"])?;
        ensure!(list == json!([{"name": "alike"}]), "{noun} list --where --fields: {list}");
        world.node.run(&[&[noun, "set", "alike"], change].concat())?;
        let by_command = world.node.json(&[noun, "show", "alike"])?["spec"].clone();
        if is_applied && kind != Kind::Project {
            world.node.run(&[noun, "rename", "alike", "other"])?;
            ensure!(
                world.node.json(&[noun, "show", "other"])?["spec"] == by_command,
                "another name changes nothing else"
            );
            world.node.run(&[noun, "rename", "other", "alike"])?;
        }
        world.node.run(&["--yes", noun, "delete", "alike"])?;
        world.refused(&[noun, "show", "alike"], 2)?;

        let all = format!("/v1/{}", KindInfo::of(kind).context("it is declared")?.plural);
        let one = format!("{all}/alike");
        let (mut spec, patch) = json();
        spec["notes"] = json!({"tags": {"same": ""}});
        // Corresponds to `--no-wait` on the command line.
        let wait = if is_applied { "" } else { "?wait=false" };
        let new = json!({"name": "alike", "spec": spec});
        let (status, plan) = ask("POST", &format!("{all}?plan=true"), "", &new)?;
        ensure!(
            status == 200 && plan["changes"][0]["after"]["notes"] == spec["notes"],
            "POST {all}?plan: {status} {plan}"
        );
        ensure!(!plan.to_string().contains("alike-alike"), "the plan shows a secret: {plan}");
        let (status, made) = ask("POST", &format!("{all}{wait}"), "", &new)?;
        ensure!(status == 201, "POST {all}: {status} {made}");
        let by_uid = format!("{all}/{}", made["uid"].as_str().unwrap_or_default());
        replaces_and_plans(&ask, &by_uid, &made, &spec, &patch).with_context(|| by_uid.clone())?;
        let (status, changed) = ask("PATCH", &one, "If-Match: \"1\"\r\n", &patch)?;
        ensure!(status == 412, "PATCH {one} of another version: {status} {changed}");
        let (status, changed) = ask("PATCH", &format!("{one}{wait}"), "", &patch)?;
        ensure!(status == 200, "PATCH {one}: {status} {changed}");
        let (_, shown) = ask("GET", &one, "", &Value::Null)?;
        ensure!(shown["spec"] == by_command, "{noun}: {shown} by REST, {by_command} by command");
        let (_, list) = ask("GET", &format!("{all}?where=name=alike&fields=name"), "", &Value::Null)?;
        ensure!(list["items"] == json!([{"name": "alike"}]), "GET {all}?where&fields: {list}");
        let (status, gone) = ask("DELETE", &by_uid, "", &Value::Null)?;
        ensure!((200..300).contains(&status), "DELETE {one}: {status} {gone}");
        wait_for(&format!("the end of {one}"), LIMIT, || match ask("GET", &one, "", &Value::Null) {
            Ok((404, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
    }
    world.delete(BEHIND)?;
    world.node.run(&["--yes", "key", "revoke", "kinds"]).map(drop)
}
