//! Invalid input at the sockets: a precise error, and no change.

use std::collections::BTreeMap;

use acp_dev_testkit::varlink::Conversation;
use acp_wire_api::daemons::{NOUNS, with_jobs};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::fixtures::world::World;

cases! {
    gate {
        every_method_refuses_unknown_keys: unknown_keys;
    }
    slow {
        wrong_types_and_unknown_methods_are_refused: wrong_types;
        oversized_and_truncated_messages_are_refused: oversized_and_cut_off;
        invalid_names_and_sizes_are_refused: names_and_sizes;
    }
}

/// A message that no daemon takes.
const OVERSIZED_BYTES: usize = 2 << 20;

/// Runs `work` and verifies that it changed no spec and ended no daemon.
fn changing_nothing(world: &World, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let state = || -> Result<_> {
        // Units of networks and pools may still stop or be replaced shortly after a change.
        let mut units = world.units()?;
        units.retain(|unit| unit["name"].as_str().is_some_and(|name| NOUNS.contains(&name)));
        let processes: BTreeMap<String, String> =
            units.iter().map(|unit| (unit["name"].to_string(), unit["status"]["pid"].to_string())).collect();
        Ok((world.specs()?, processes))
    };
    let before = state()?;
    work()?;
    let after = state()?;
    ensure!(before == after, "something changed: {before:?} {after:?}");
    Ok(())
}

/// Checks that the reply is this error.
fn expect_error(reply: &Value, name: &str, says: &str) -> Result<()> {
    ensure!(reply["error"] == name, "the answer is {reply} and not {name}");
    ensure!(reply["parameters"].to_string().contains(says), "the answer does not contain {says:?}: {reply}");
    Ok(())
}

fn unknown_keys(world: &World) -> Result<()> {
    let interfaces = acp_wire_api::all();
    changing_nothing(world, || {
        for noun in NOUNS {
            let answered = interfaces.iter().filter(|interface| match interface.name.trim_start_matches("acp.") {
                "daemon" => true,
                "jobs" => with_jobs().any(|owner| owner == noun),
                own => own == noun,
            });
            for method in answered.flat_map(|interface| &interface.methods) {
                let mut conversation = Conversation::open(&world.node.socket(noun))?;
                let reply = conversation.call(method.name, json!({ "no_such_key": 1 }))?;
                expect_error(&reply, "acp.error.InvalidArgument", method.name)
                    .with_context(|| format!("{noun} {}", method.name))?;
            }
        }
        Ok(())
    })
}

fn wrong_types(world: &World) -> Result<()> {
    changing_nothing(world, || {
        for noun in NOUNS {
            let mut conversation = Conversation::open(&world.node.socket(noun))?;
            for parameters in [json!([]), json!("x"), json!(7)] {
                let reply = conversation.call("acp.daemon.GetHealth", parameters)?;
                expect_error(&reply, "acp.error.InvalidArgument", "GetHealth")?;
            }
            let reply = conversation.call("acp.daemon.SetLogLevel", json!({ "level": 5 }))?;
            expect_error(&reply, "acp.error.InvalidArgument", "level")?;
            let reply = conversation.call("acp.daemon.Fly", json!({ "height": 3 }))?;
            expect_error(&reply, "org.varlink.service.MethodNotFound", "acp.daemon.Fly")?;
            let reply = conversation.call("acp.nonsense.Fly", json!({}))?;
            expect_error(&reply, "org.varlink.service.InterfaceNotFound", "acp.nonsense")?;
            let reply = conversation.call("acp.daemon.GetHealth", json!({}))?;
            ensure!(reply["parameters"]["ready"] == true, "after all that, the same connection answers {reply}");
        }
        let mut cluster = Conversation::open(&world.node.socket("cluster"))?;
        let reply =
            cluster.call("acp.cluster.Create", json!({ "kind": "system", "name": "x", "spec": { "cpus": "many" } }))?;
        expect_error(&reply, "acp.error.InvalidArgument", "")?;
        let reply = cluster.call("acp.cluster.Get", json!({ "kind": "unicorn", "name": "x" }))?;
        expect_error(&reply, "acp.error.InvalidArgument", "kind")
    })
}

fn oversized_and_cut_off(world: &World) -> Result<()> {
    changing_nothing(world, || {
        for noun in NOUNS {
            let socket = world.node.socket(noun);
            let mut oversized = Conversation::open(&socket)?;
            let filler = "x".repeat(OVERSIZED_BYTES);
            oversized.send(&json!({ "method": "acp.daemon.SetLogLevel", "parameters": { "level": filler } }))?;
            if let Some(reply) = oversized.receive()? {
                ensure!(reply["error"].is_string(), "{noun} took a message of 2 MB: {reply}");
                ensure!(oversized.receive()?.is_none(), "{noun} reads on in the middle of a message");
            }
            let mut cut_off = Conversation::open(&socket)?;
            cut_off.send_raw(b"{\"method\":\"acp.daemon.SetLogLevel\",\"parameters\":{\"level\":\"off\"")?;
            cut_off.finish_sending()?;
            let answer = cut_off.receive()?;
            ensure!(
                answer.as_ref().is_none_or(|answer| answer["error"].is_string()),
                "{noun} acted on half a message: {answer:?}"
            );
            for nonsense in [b"\0".as_slice(), b"{}\0", b"[1,2]\0", b"\xff\xfe\0", b"{\"method\":7}\0"] {
                let mut conversation = Conversation::open(&socket)?;
                conversation.send_raw(nonsense)?;
                conversation.finish_sending()?;
                let answer = conversation.receive()?;
                ensure!(
                    answer.as_ref().is_none_or(|answer| answer["error"].is_string()),
                    "{noun} {nonsense:?}: {answer:?}"
                );
            }
            let reply = Conversation::open(&socket)?.call("acp.daemon.GetHealth", json!({}))?;
            ensure!(reply["parameters"]["ready"] == true, "{noun} does not answer any more: {reply}");
        }
        Ok(())
    })
}

fn names_and_sizes(world: &World) -> Result<()> {
    let network =
        |name: &str, address: &str| json!({ "kind": "network", "name": name, "spec": { "address": address } });
    let system = |name: &str, spec: Value| json!({ "kind": "system", "name": name, "spec": spec });
    let refused: [(&str, &str, Value); 11] = [
        ("cluster", "acp.cluster.Create", system("../x", json!({}))),
        ("cluster", "acp.cluster.Create", system("x", json!({ "memory_bytes": -1 }))),
        ("cluster", "acp.cluster.Create", system("x", json!({ "cpus": -2 }))),
        ("cluster", "acp.cluster.Create", system("x", json!({ "memory_bytes": 1_000_001 }))),
        ("hypervisor", "acp.hypervisor.StartSystem", json!({ "name": "a/b" })),
        (
            "storage",
            "acp.storage.CreateVolume",
            json!({ "pool": "default", "volume": "../../etc/x", "size_bytes": 512 }),
        ),
        ("storage", "acp.storage.CreateVolume", json!({ "pool": "default", "volume": "x", "size_bytes": -512 })),
        ("storage", "acp.storage.CreateVolume", json!({ "pool": "default", "volume": "x", "size_bytes": 513 })),
        ("storage", "acp.storage.DeleteImage", json!({ "name": ".." })),
        ("cluster", "acp.cluster.Create", network("../x", "10.1.0.1/24")),
        ("cluster", "acp.cluster.Create", network("x", "10.1.0.1/99")),
    ];
    changing_nothing(world, || {
        for (noun, method, parameters) in refused {
            let reply = Conversation::open(&world.node.socket(noun))?.call(method, parameters.clone())?;
            expect_error(&reply, "acp.error.InvalidArgument", "").with_context(|| format!("{method} {parameters}"))?;
        }
        Ok(())
    })
}
