//! The passwords, second factors, keys and contexts of a stored site work.

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::site::Site;
use crate::{
    fixtures::world::LIMIT,
    users::laptop::{Laptop, fingerprint},
};

/// Returns anna's machine, which has the context of her login with the release.
fn laptop(site: &Site) -> Laptop<'_> {
    Laptop::new(site.node.layout(), site.path("files/home"), "127.0.0.1")
}

pub(super) fn check(site: &Site) -> Result<()> {
    let laptop = laptop(site);
    ensure!(site.facts["fingerprint"] == fingerprint(site.node.layout())?, "the web certificate was replaced");
    let who = wait_for("the stored session", LIMIT, || laptop.run(&["whoami"]).map_err(|error| format!("{error:#}")))?;
    ensure!(who.contains("anna") && who.contains("admin"), "the context is not anna's: {who}");

    let password = &site.facts["password"];
    let sign_in = |status, body: Value| laptop.expect(status, "POST", "/session", &body);
    sign_in(401, json!({ "user": "anna", "password": "another password" }))?;
    sign_in(204, json!({ "user": "anna", "password": password }))?;
    let reply = sign_in(202, json!({ "user": "tom", "password": password }))?;
    ensure!(reply["needs"] == "code", "tom has lost his second factor: {reply}");
    sign_in(204, json!({ "user": "tom", "password": password, "code": site.facts["recovery_code"] }))?;
    keys(site)
}

/// Checks that each key has its scope, and that a revoked one stays so.
pub(super) fn keys(site: &Site) -> Result<()> {
    let listed = site.node.json(&["key", "list"])?;
    let mut names: Vec<&Value> = listed.as_array().context("no list")?.iter().map(|key| &key["name"]).collect();
    names.sort_by_key(|name| name.as_str());
    ensure!(json!(names) == site.facts["keys"], "the keys are {names:?}, not {}", site.facts["keys"]);
    let change = json!({ "notes": { "description": "changed with a key" } });
    for (key, to_read, to_write) in [("annas", 200, 200), ("reader", 200, 403), ("revoked", 401, 401)] {
        let secret = std::fs::read_to_string(site.path(&format!("files/{key}.key")))?;
        let header = format!("Authorization: Bearer {}", secret.trim());
        // A directory without the cookies of the sign-ins.
        let client = Laptop::new(site.node.layout(), site.path("films"), "127.0.0.1");
        let read = client.http("GET", "/v1/systems/vault", &[&header], &Value::Null)?;
        let written = client.http("PATCH", "/v1/systems/vault?plan=true", &[&header], &change)?;
        ensure!((read.0, written.0) == (to_read, to_write), "key {key}: {read:?}, {written:?}");
    }
    Ok(())
}
