//! Users on a single node: passwords, second factors, permissions, and `acpctl` from another machine.

mod certified;
mod cluster;
pub(crate) mod laptop;
mod provider;
mod writer;

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

use acp_dev_testkit::{varlink::Conversation, wait_for};
use acp_wire_api::Scope;
use anyhow::{Context as _, Result, ensure};
use ring::hmac;
use serde_json::{Value, json};

use self::laptop::{Laptop, PASSWORD, fingerprint};
use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        every_method_checks_the_scope_of_keys_and_users: every_method;
    }
    slow {
        the_keys_of_a_person_end: keys_end;
        passwords_and_codes_work_once_and_resist_guessing: passwords;
        commands_work_from_another_machine: remote;
    }
}

fn laptop<'a>(world: &'a World, name: &str) -> Result<Laptop<'a>> {
    Ok(Laptop::new(world.node.layout(), world.scratch(&format!("laptop-{name}"))?, "127.0.0.1"))
}

/// Creates a user who is logged in on a laptop.
fn user<'a>(world: &'a World, name: &str, scope: &str) -> Result<Laptop<'a>> {
    let laptop = laptop(world, name)?;
    laptop.set_up(&world.node.run(&["user", "create", name, "--may", scope])?)?;
    laptop.login(&fingerprint(world.node.layout())?, name, "")?;
    Ok(laptop)
}

/// Opens a service with a key or a token. Returns `None` if the agent refuses.
fn open(world: &World, service: &str, secret: &str) -> Result<Option<Conversation>> {
    let mut agent = Conversation::open(&world.node.layout().socket("agent"))?;
    agent.send(
        &json!({ "method": "acp.agent.Open", "parameters": { "service": service, "key": secret }, "upgrade": true }),
    )?;
    let reply = agent.receive()?.context("the agent hung up")?;
    ensure!(reply["error"].is_null() || reply["error"] == "acp.error.PermissionDenied", "{reply}");
    Ok(reply["error"].is_null().then_some(agent))
}

/// Calls each method with invalid parameters, which only a permitted caller is told about. Nodes and daemons are in
/// `nodes::s4_*`.
fn every_method(world: &World) -> Result<()> {
    let scopes = [Scope::Read, Scope::Operate, Scope::Exec, Scope::Write, Scope::Admin];
    let mut principals = Vec::new();
    for scope in [Scope::Send].into_iter().chain(scopes) {
        let name = format!("of-{scope}");
        principals.push((scope, world.node.run(&["key", "create", &name, "--scope", &scope.to_string()])?));
    }
    let laptops = scopes.iter().map(|scope| user(world, &format!("with-{scope}"), &scope.to_string()));
    let laptops: Vec<_> = laptops.collect::<Result<_>>()?;
    for (scope, laptop) in scopes.into_iter().zip(&laptops) {
        principals.push((scope, laptop.token()?));
    }
    // A key follows its owner down.
    let demoted = user(world, "demoted", "admin")?;
    principals.push((Scope::Operate, demoted.run(&["key", "create", "of-demoted", "--scope", "admin"])?));
    world.node.run(&["user", "set", "demoted", "--may", "operate"])?;
    for (scope, secret) in &principals {
        for service in acp_wire_api::daemons::NOUNS {
            try_methods(world, service, *scope, secret.trim())
                .with_context(|| format!("{service}, {scope}, {}", &secret[..4]))?;
        }
    }
    own_account_only(world, &laptops[1], &principals)?;
    let (reader, admin) = (laptops[0].token()?, laptops[4].token()?);
    let forged =
        format!("{}.{}", admin.rsplit_once('.').context("a token")?.0, reader.rsplit_once('.').context("a token")?.1);
    ensure!(open(world, "cluster", &forged)?.is_none(), "a token with another signature was accepted");
    world.node.run(&[
        "--yes",
        "user",
        "delete",
        "with-read",
        "with-operate",
        "with-exec",
        "with-write",
        "with-admin",
        "demoted",
    ])?;
    ensure!(open(world, "cluster", &admin)?.is_none(), "the token of a deleted user was accepted");
    ensure!(!world.node.run(&["key", "list"])?.contains("of-demoted"), "a key has outlived its owner");
    world
        .node
        .run(&["--yes", "key", "revoke", "of-send", "of-read", "of-operate", "of-exec", "of-write", "of-admin"])
        .map(drop)
}

fn try_methods(world: &World, service: &str, scope: Scope, secret: &str) -> Result<()> {
    let mut conversation = open(world, service, secret)?.context("the agent has refused")?;
    let mut tried = 0;
    for interface in acp_wire_api::all() {
        for method in &interface.methods {
            let reply = conversation.call(method.name, json!({ "no_such_key": 1 }))?;
            if reply["error"] == "org.varlink.service.InterfaceNotFound" {
                break;
            }
            let is_denied = reply["error"] == "acp.error.PermissionDenied";
            ensure!(is_denied == (method.access.scope > scope), "{}: {reply}", method.name);
            tried += 1;
        }
    }
    ensure!(tried > 0, "no method was found");
    Ok(())
}

/// Methods with the scope `send` check more themselves: without the scope admin, they need a session, and show its user
/// only their own keys and sessions.
fn own_account_only(world: &World, operator: &Laptop<'_>, principals: &[(Scope, String)]) -> Result<()> {
    let sessions = world.node.json(&["session", "list"])?;
    let others = sessions
        .as_array()
        .into_iter()
        .flatten()
        .find(|session| session["user"] == "with-admin")
        .context("no session")?;
    let calls = [
        ("hub", "CreateKey", json!({ "name": "stolen", "scope": "admin" })),
        ("hub", "ListKeys", json!({})),
        ("hub", "RevokeKey", json!({ "name": "of-admin" })),
        ("hub", "RotateKey", json!({ "name": "of-admin" })),
        ("auth", "ApproveProgram", json!({ "from": "10.0.0.1", "program": "x" })),
        ("auth", "ExplainAccess", json!({ "name": "with-admin" })),
        ("auth", "ListSessions", json!({})),
        ("auth", "SetSshKeys", json!({ "keys": [] })),
        ("auth", "EndSession", json!({ "uid": others["uid"] })),
    ];
    let open_to_all = acp_wire_api::all().into_iter().flat_map(|interface| interface.methods);
    for method in open_to_all.filter(|method| method.access.scope == Scope::Send && method.service() != "telemetry") {
        let (service, _, request) = calls.iter().find(|call| call.1 == method.short_name()).context(method.name)?;
        for (_scope, key) in principals.iter().filter(|(scope, key)| *scope < Scope::Admin && key.starts_with("acpk."))
        {
            let reply = open(world, service, key.trim())?.context("refused")?.call(method.name, request.clone())?;
            ensure!(reply["error"] == "acp.error.PermissionDenied", "{} with a key: {reply}", method.name);
        }
    }
    operator.refused(&["key", "create", "mine", "--scope", "write"], "such a key needs the scope write, and user")?;
    operator.run(&["key", "create", "mine", "--scope", "operate"])?;
    let seen = operator.run(&["key", "list"])? + &operator.run(&["session", "list"])?;
    ensure!(seen.contains("mine") && !seen.contains("admin"), "{seen}");
    operator.refused(&["key", "revoke", "of-admin"], "you have no API key")?;
    operator.refused(&["session", "end", others["uid"].as_str().context("an ID")?], "there is no session")?;
    operator.refused(&["access", "why", "with-admin"], "only admins")?;
    operator.refused(&["key", "create", "long", "--scope", "read", "--lifetime", "400d"], "at most a year")?;
    operator.run(&["key", "revoke", "mine"]).map(drop)
}

/// The keys of a person end by time, with a session that somebody else ends, and with a reset. Signing out keeps them.
fn keys_end(world: &World) -> Result<()> {
    let (anna, has) =
        (user(world, "keys", "admin")?, |name: &str| world.node.run(&["key", "list"]).map(|all| all.contains(name)));
    let kept = anna.run(&["--output", "json", "key", "create", "of-anna", "--scope", "read"])?;
    let kept: Value = serde_json::from_str(&kept)?;
    let days = kept["key"]["expires_ms"]
        .as_u64()
        .zip(kept["key"]["created_ms"].as_u64())
        .map(|(end, start)| (end - start) / 86_400_000);
    ensure!(days == Some(90), "{}", kept["key"]);
    for line in ["user set keys --may read", "user set keys --disabled", "--yes user delete keys"] {
        anna.refused(&line.split(' ').collect::<Vec<_>>(), "no user would have the scope admin")?;
    }
    anna.run(&["logout"])?;
    anna.login(&fingerprint(world.node.layout())?, "keys", "")?;
    let stolen = anna.run(&["key", "create", "of-thief", "--scope", "admin"])?;
    let call = json!({ "name": "of-his-key", "scope": "read" });
    let made = open(world, "hub", stolen.trim())?.context("refused")?.call("acp.hub.CreateKey", call)?;
    ensure!(made["error"].is_null() && has("of-anna")?, "{made}");
    // The thief signs out, and the session is still there to be ended.
    anna.run(&["logout"])?;
    let sessions = world.node.json(&["session", "list"])?;
    let is_stolen = |session: &&Value| session["keys"] == json!(["of-his-key", "of-thief"]);
    let session = sessions.as_array().into_iter().flatten().find(is_stolen).context("no session")?;
    let session = session["uid"].as_str().context("an ID")?;
    for (command, keys) in
        [(["session", "end", session], "of-his-key, of-thief"), (["user", "reset", "keys"], "of-anna")]
    {
        let question = world.node.acpctl(&command)?.stderr;
        ensure!(question.contains(keys) && has("of-thief")?, "{question}");
    }
    world.node.run(&["--yes", "session", "end", session])?;
    ensure!(
        !has("of-thief")? && !has("of-his-key")? && has("of-anna")?,
        "the end of the session has revoked the wrong keys"
    );
    world.node.run(&["--yes", "user", "reset", "keys"])?;
    ensure!(!has("of-anna")?, "a key has outlived the reset");
    world.node.run(&["--yes", "user", "delete", "keys"]).map(drop)
}

/// Computes the one-time code of a time step, counted from the current one.
fn code(secret: &Value, steps: i64) -> Result<String> {
    let key = data_encoding::BASE32_NOPAD.decode(secret.as_str().context("no secret")?.as_bytes())?;
    let step = (acp_io_daemon::wall_now().0 / 30_000).saturating_add_signed(steps);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &key), &step.to_be_bytes());
    let part = &tag.as_ref()[usize::from(tag.as_ref()[19] % 16)..][..4];
    Ok(format!("{:06}", (u32::from_be_bytes(part.try_into()?) & 0x7fff_ffff) % 1_000_000))
}

fn passwords(world: &World) -> Result<()> {
    let (run, tom) = (|arguments: &[&str]| world.node.run(arguments), laptop(world, "tom")?);
    let sign_in = |status, more: Value| {
        let mut body = json!({ "user": "tom", "password": PASSWORD });
        acp_wire_model::merge(&mut body, &more);
        tom.expect(status, "POST", "/session", &body)
    };
    let link = run(&["user", "create", "tom", "--groups", "staff"])?;
    ensure!(!link.contains("localhost"), "{link}");
    tom.set_up(&link)?;
    ensure!(tom.set_up(&link).is_err(), "the link has worked twice");
    ensure!(sign_in(401, json!({}))?.to_string().contains("no grant names"), "a user without a scope has signed in");
    run(&["grant", "create", "all", "--groups", "staff", "--may", "operate"])?;
    let reason = run(&["access", "why", "tom", "pool/default"])?;
    ensure!(
        reason.contains("operate on pool default: grant all, through group staff. Changing it needs the scope admin"),
        "{reason}"
    );

    run(&["provider", "set", "local", "--second-factor", "required"])?;
    let offer = sign_in(202, json!({}))?;
    let late = sign_in(401, json!({ "ticket": offer["ticket"], "code": code(&offer["secret"], -4)? }))?;
    ensure!(late.to_string().contains("check the clock"), "{late}");
    let first = code(&offer["secret"], 0)?;
    let recovery = sign_in(200, json!({ "ticket": offer["ticket"], "code": first }))?["recovery_codes"].clone();
    ensure!(sign_in(202, json!({}))?["needs"] == "code", "the password is enough");
    sign_in(401, json!({ "code": first }))?;
    tom.login_by_browser()?;
    let other = laptop(world, "tom-2")?;
    other.login(&fingerprint(world.node.layout())?, "tom", &code(&offer["secret"], 1)?)?;

    // One session ends alone. A new password ends all others.
    let token = other.token()?;
    other.run(&["logout"])?;
    ensure!(open(world, "cluster", &token)?.is_none(), "the token works after a logout");
    tom.run(&["system", "list"])?;
    let new = json!({ "password": "another password", "code": recovery[0] });
    sign_in(204, json!({ "code": recovery[0], "new_password": new["password"] }))?;
    tom.refused(&["system", "list"], "sign in again")?;
    sign_in(401, new)?;

    // A stranger is slowed down, and tom is not.
    *tom.source.lock() = 66;
    let guess = json!({ "user": "tom", "password": "a wrong guess" });
    let statuses: Vec<u16> = (0..8).map(|_| Ok(tom.http("POST", "/session", &[], &guess)?.0)).collect::<Result<_>>()?;
    ensure!(statuses.starts_with(&[401; 3]) && statuses.contains(&429), "{statuses:?}");
    *tom.source.lock() = 1;
    sign_in(204, json!({ "password": "another password", "code": recovery[1] }))?;

    // Sessions do not return with a user who is enabled again.
    run(&["user", "set", "tom", "--disabled"])?;
    run(&["user", "set", "tom", "--disabled=no"])?;
    wait_for("the session to end", LIMIT, || {
        tom.expect(401, "GET", "/session", &Value::Null).map_err(|error| error.to_string())
    })?;
    run(&["--yes", "provider", "delete", "local"])?;
    run(&["--yes", "user", "reset", "tom", "--second-factor"])?;
    tom.set_up(&run(&["--yes", "user", "reset", "tom"])?)?;
    wait_for("tom to sign in", LIMIT, || sign_in(204, json!({})).map_err(|error| error.to_string()))?;
    let events = run(&["event", "list"])? + &run(&["event", "list", "--by", "tom"])?;
    for expected in ["user tom: a sign-in was refused", "user tom from 127.0.0.1", "changed the password"] {
        ensure!(events.contains(expected), "{expected:?} is not in {events}");
    }
    let secrets =
        ["another password", offer["secret"].as_str().context("a secret")?, &token].map(|secret| format!("-e{secret}"));
    let found = Command::new("grep")
        .args(["-rlF", "-Dskip", "--exclude-dir=storage"])
        .args(secrets)
        .args([world.node.layout().log(), world.node.layout().state()])
        .output()?;
    ensure!(found.stdout.is_empty(), "secrets are in {}", String::from_utf8_lossy(&found.stdout));
    run(&["--yes", "grant", "delete", "all"])?;
    run(&["--yes", "user", "delete", "tom"]).map(drop)
}

fn remote(world: &World) -> Result<()> {
    let (ci, fingerprint) = (laptop(world, "ci")?, fingerprint(world.node.layout())?);
    let key = world.node.run(&["key", "create", "remote", "--scope", "admin"])?;
    fs::write(ci.home.join("key"), &key)?;
    fs::set_permissions(ci.home.join("key"), fs::Permissions::from_mode(0o600))?;
    ci.refused(&["login", &ci.url, "--key-file", "key"], &fingerprint)?;
    ci.refused(&["login", &ci.url, "--key-file", "key", "--fingerprint", &"0".repeat(64)], "not the expected one")?;
    ci.run(&["login", &ci.url, "--key-file", "key", "--fingerprint", &fingerprint, "--name", "lab"])?;
    ensure!(ci.run(&["context", "list"])?.contains("lab"), "the context is missing");

    let bearer = format!("Authorization: Bearer {}", key.trim());
    for (path, headers, status) in [
        ("/v1/systems", &[][..], 401),
        ("/v1/none", &[bearer.as_str()], 404),
        ("/metrics", &[bearer.as_str()], 200),
        ("/v1/openapi.json", &[], 200),
    ] {
        let (got, body) = ci.http("GET", path, headers, &Value::Null)?;
        ensure!(got == status && !body.to_string().contains("<html"), "{path}: {got} {body}");
    }
    let (status, body) = ci.http(
        "POST",
        "/v1/firewalls",
        &[&bearer, "X-Forwarded-For: 10.6.6.6"],
        &json!({ "name": "far", "spec": {} }),
    )?;
    ensure!(status == 201, "{body}");

    let data: Vec<u8> = (0..8_u32 << 20).map(|at| (at % 251).to_le_bytes()[0]).collect();
    fs::write(ci.home.join("disk"), &data)?;
    ci.run(&["volume", "upload", "disk", "default/far", "--format", "raw"])?;
    ci.run(&["volume", "download", "default/far", "back"])?;
    ensure!(fs::read(ci.home.join("back"))? == data, "the volume has changed on its way");
    ci.run(&["image", "import", "far", world.image_text()?])?;
    ci.run(&["system", "create", "far", "--image", "demo", "--network", "default", "--start"])?;
    world.wait_greeting("far", 1)?;
    for command in [
        "health",
        "top",
        "node list",
        "service list",
        "service log hub",
        "system log far",
        "job list",
        "cluster status",
        "hub status",
        "access list",
        "web",
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        ensure!(ci.run(&words).is_ok() || world.node.run(&words).is_err(), "{:?}", ci.run(&words));
    }
    let status = ci.run(&["status"]).unwrap_or_else(|degraded| degraded.to_string());
    ensure!(!status.contains("socket"), "{status}");
    let events = ci.run(&["event", "list", "--by", "remote"])?;
    ensure!(events.contains("key remote from 127.0.0.1") && !events.contains("10.6.6.6"), "{events}");

    let mut console = ci.terminal(&["system", "console", "far"])?;
    crate::fixtures::cluster::console_answers(&mut console, "far", 1)?;
    world.node.run(&["--yes", "key", "revoke", "remote"])?;
    console.wait_exit(LIMIT)?;
    ci.refused(&["system", "list"], "revoked")?;
    world.stop_system("far")?;
    world.delete("far")?;
    [["volume", "default/far"], ["image", "far"], ["firewall", "far"]]
        .iter()
        .try_for_each(|[kind, name]| world.node.run(&["--yes", kind, "delete", name]).map(drop))
}
