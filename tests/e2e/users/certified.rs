//! Sign-in at a certified provider, npm's `oidc-provider`: RSA signatures, redirects, and rotated refresh tokens.

use std::{
    collections::BTreeMap,
    fs,
    process::{Command, Stdio},
};

use acp_dev_fixtures::tools;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{laptop, laptop::Laptop};
use crate::fixtures::world::{LIMIT, World};

cases! {
    slow {
        users_sign_in_at_a_certified_provider: run;
    }
}

fn run(world: &World) -> Result<()> {
    let eve = laptop(world, "eve")?;
    std::os::unix::fs::symlink(tools::identity_provider()?, eve.home.join("node_modules"))?;
    fs::write(eve.home.join("provider.mjs"), include_str!("certified.mjs"))?;
    fs::write(eve.home.join("groups"), "ops")?;
    let mut node = Command::new("node");
    node.arg("provider.mjs").current_dir(&eve.home).stdout(Stdio::null());
    let mut provider = world.node.layout().namespace().run(|| Ok(node.spawn()?))?;
    let result = scenario(world, &eve);
    provider.kill()?;
    provider.wait()?;
    result
}

fn scenario(world: &World, eve: &Laptop<'_>) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    let create =
        "provider create real --issuer http://127.0.0.1:7391 --client-id acp --recheck 1s --no-wait --client-secret";
    world.node.run(&create.split(' ').chain(["a+b c"]).collect::<Vec<_>>())?;
    run("user create invited --provider real --login eve@example.org --may read")?;
    run("grant create ops --groups real:ops --may admin")?;
    let begun = wait_for("the provider", LIMIT, || {
        eve.expect(200, "POST", "/session/provider", &json!({ "provider": "real" })).map_err(|error| error.to_string())
    })?;
    let landed = eve.follow(begun["url"].as_str().context("no URL")?)?;
    let query: BTreeMap<_, _> =
        form_urlencoded::parse(landed.split_once('?').context("no query")?.1.as_bytes()).collect();
    ensure!(query.contains_key("code"), "{landed}");
    eve.expect(
        204,
        "POST",
        "/session",
        &json!({ "ticket": begun["ticket"], "authorization": query["code"], "state": query["state"] }),
    )?;
    let has = |status, scope: Value| {
        wait_for(&format!("the scope {scope}"), LIMIT, || match eve.expect(status, "GET", "/session", &Value::Null) {
            Ok(me) if me["scope"] == scope => Ok(()),
            other => Err(format!("{other:?}")),
        })
    };
    has(200, json!("admin"))?;
    fs::write(eve.home.join("groups"), "guests")?;
    has(200, json!("read"))?;
    fs::remove_file(eve.home.join("groups"))?;
    has(401, Value::Null)?;
    ["grant delete ops", "user delete invited", "provider delete real"]
        .iter()
        .try_for_each(|line| run(&format!("--yes {line}")).map(drop))
}
