//! Sign-in at an identity provider: a small one in this process, which can misbehave.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use acp_base::{Mutex, to_base64};
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use data_encoding::BASE64URL_NOPAD;
use ring::{
    digest::{SHA256, digest},
    signature::{Ed25519KeyPair, KeyPair as _},
};
use serde_json::{Value, json};

use super::{laptop, laptop::Laptop, open};
use crate::fixtures::world::{LIMIT, World};

cases! {
    slow {
        a_closed_account_loses_its_sessions_and_keys: closed_account;
    }
}

const ISSUER: &str = "http://127.0.0.1:7390/realm/";
/// Another issuer on the same server.
const OTHER_ISSUER: &str = "http://127.0.0.1:7390/other/";
const CLIENT_SECRET: &str = "a+b c";

/// State of the provider, which has one account.
#[derive(Default)]
struct State {
    /// Parameters of the last authorization request.
    request: BTreeMap<String, String>,
    /// Like GitLab, it has groups only in userinfo.
    groups: Vec<&'static str>,
    /// Claims that replace the right ones.
    claims: Value,
    /// Number of its signing key, and of the key that it publishes.
    keys: (u8, u8),
    /// Number of the only valid refresh token.
    refresh: u64,
    is_closed: bool,
    is_silent: bool,
    /// Whether its next token is lost on the way.
    loses_answer: bool,
    is_over: bool,
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("any 32 bytes are a seed")
}

fn parameters(query: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

impl State {
    fn answer(&mut self, path: &str, head: &str, form: &BTreeMap<String, String>) -> (u16, Value) {
        let field = |name: &str| form.get(name).map_or("", String::as_str);
        let challenge = BASE64URL_NOPAD.encode(digest(&SHA256, field("code_verifier").as_bytes()).as_ref());
        let is_granted = self.request.get("code_challenge") == Some(&challenge)
            || field("refresh_token") == self.refresh.to_string();
        let issuer = if path.starts_with("/other/") { OTHER_ISSUER } else { ISSUER };
        match path.rsplit_once("/realm/").or(path.rsplit_once("/other/")).map_or(path, |(_start, rest)| rest) {
            _ if self.is_silent => (502, Value::Null),
            ".well-known/openid-configuration" => (
                200,
                json!({
                    "issuer": issuer, "authorization_endpoint": format!("{issuer}auth"), "token_endpoint": format!("{issuer}token"),
                    "jwks_uri": format!("{issuer}keys"), "userinfo_endpoint": format!("{issuer}me"), "scopes_supported": ["openid", "email"],
                }),
            ),
            "keys" => {
                let x = BASE64URL_NOPAD.encode(key(self.keys.1).public_key().as_ref());
                (
                    200,
                    json!({ "keys": [{ "kty": "unknown" }, { "kty": "OKP", "crv": "Ed25519", "kid": self.keys.1.to_string(), "x": x }] }),
                )
            }
            "me" => (200, json!({ "sub": self.claims["sub"].as_str().unwrap_or("4711"), "groups": self.groups })),
            "token" if !head.contains(&to_base64(b"acp:a%2Bb+c")) => (401, json!({ "error": "invalid_client" })),
            "token" if is_granted && !self.is_closed => {
                self.refresh += 1;
                if std::mem::take(&mut self.loses_answer) {
                    return (502, Value::Null);
                }
                (
                    200,
                    json!({ "id_token": self.id_token(issuer), "access_token": "a", "refresh_token": self.refresh.to_string() }),
                )
            }
            _ => (400, json!({ "error": "invalid_grant" })),
        }
    }

    fn id_token(&self, issuer: &str) -> String {
        let exp = acp_io_daemon::wall_now().0 / 1_000 + 60;
        let mut claims = json!({ "iss": issuer, "aud": "acp", "sub": "4711", "exp": exp, "nonce": self.request["nonce"], "email": "anna@example.org" });
        if self.claims.is_object() {
            acp_wire_model::merge(&mut claims, &self.claims);
        }
        let parts = [json!({ "alg": "EdDSA", "kid": self.keys.1.to_string() }), claims];
        let signed = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
        format!("{signed}.{}", BASE64URL_NOPAD.encode(key(self.keys.0).sign(signed.as_bytes()).as_ref()))
    }
}

fn serve(state: &Mutex<State>, mut stream: &TcpStream) -> Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
    let (status, reply) = state.lock().answer(head.split(' ').nth(1).context("no path")?, &head, &parameters(&body));
    Ok(write!(stream, "HTTP/1.0 {status} X\r\n\r\n{reply}")?)
}

fn closed_account(world: &World) -> Result<()> {
    let (namespace, state) = (world.node.layout().namespace(), Arc::<Mutex<State>>::default());
    let (listener, served) = (namespace.run(|| Ok(TcpListener::bind("127.0.0.1:7390")?))?, Arc::clone(&state));
    thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .take_while(|_stream| !served.lock().is_over)
            .for_each(|stream| drop(serve(&served, &stream)));
    });
    let result = scenario(world, &state);
    state.lock().is_over = true;
    namespace.run(|| Ok(TcpStream::connect("127.0.0.1:7390").is_ok()))?;
    result
}

/// Signs the browser in. Returns the body of the last reply, which must have this status.
fn sign_in(browser: &Laptop<'_>, state: &Mutex<State>, status: u16) -> Result<String> {
    let begun = browser.expect(200, "POST", "/session/provider", &json!({ "provider": "corp" }))?;
    let request = parameters(begun["url"].as_str().and_then(|url| url.split_once('?')).context("no URL")?.1);
    ensure!(
        request["scope"] == "openid email" && request["redirect_uri"] == format!("{}/signin", browser.url),
        "{request:?}"
    );
    let body = json!({ "ticket": begun["ticket"], "authorization": "code", "state": request["state"] });
    state.lock().request = request;
    Ok(browser.expect(status, "POST", "/session", &body)?.to_string())
}

fn scenario(world: &World, state: &Mutex<State>) -> Result<()> {
    let (run, anna) = (|arguments: &[&str]| world.node.run(arguments), laptop(world, "anna")?);
    let shows = |words: &[&str], text: &str| {
        wait_for(text, LIMIT, || {
            run(words).ok().filter(|said| said.contains(text)).ok_or_else(|| format!("{:?}", run(words)))
        })
    };
    let issuer = ISSUER.trim_end_matches('/');
    run(&[
        "provider",
        "create",
        "corp",
        "--issuer",
        issuer,
        "--client-id",
        "acp",
        "--client-secret",
        CLIENT_SECRET,
        "--recheck",
        "1s",
    ])?;
    run(&["grant", "create", "devs", "--groups", "corp:/devs", "--may", "write"])?;
    run(&["grant", "create", "staff", "--groups", "corp:staff", "--may", "operate"])?;
    // A local user with the same name is somebody else.
    run(&["user", "create", "anna", "--may", "admin"])?;
    ensure!(sign_in(&anna, state, 401)?.contains("you are in no group"), "the reason is missing");
    state.lock().groups = vec!["guests"];
    ensure!(sign_in(&anna, state, 401)?.contains("no grant names your groups (guests)"), "the groups are not named");
    state.lock().groups = vec!["/devs", "staff"];
    for wrong in [json!({"nonce": "x"}), json!({"aud": "other"}), json!({"iss": "https://other"}), json!({"exp": 1})] {
        state.lock().claims = wrong;
        ensure!(sign_in(&anna, state, 401)?.contains("ID token is invalid"), "{}", state.lock().claims);
    }
    state.lock().claims = Value::Null;
    state.lock().keys = (1, 0);
    sign_in(&anna, state, 401)?;
    state.lock().keys = (0, 0);
    sign_in(&anna, state, 204)?;
    let me = anna.expect(200, "GET", "/session", &Value::Null)?;
    ensure!(me["name"] == "anna-2" && me["scope"] == "write", "{me}");
    anna.login_by_browser()?;
    let key = anna.run(&["key", "create", "annas", "--scope", "write"])?;

    // Groups change, with a new signing key. Neither an outage nor a wrong client secret closes the account.
    state.lock().keys = (1, 1);
    state.lock().groups = vec!["staff"];
    shows(&["access", "why", "anna-2"], "scope operate")?;
    run(&["provider", "set", "corp", "--client-secret", "wrong", "--no-wait"])?;
    shows(&["provider", "list"], "invalid_client")?;
    run(&["provider", "set", "corp", "--client-secret", CLIENT_SECRET])?;
    state.lock().is_silent = true;
    shows(&["provider", "list"], "status 502")?;
    anna.run(&["system", "list"])?;
    run(&["provider", "set", "corp", "--grace", "5s", "--no-wait"])?;
    shows(&["access", "why", "anna-2"], "has not confirmed")?;
    anna.refused(&["system", "list"], "has not confirmed")?;
    state.lock().is_silent = false;
    run(&["provider", "set", "corp", "--unset", "grace"])?;

    state.lock().loses_answer = true;
    shows(&["user", "list"], "unconfirmed")?;
    ensure!(anna.run(&["whoami"])?.contains("to keep it: acpctl login"), "the user is not asked to sign in");
    anna.run(&["system", "list"])?;
    sign_in(&anna, state, 204)?;

    let mut watch = anna.terminal(&["event", "follow"])?;
    let mut held = open(world, "cluster", key.trim())?.context("the key is refused")?;
    state.lock().is_closed = true;
    ensure!(held.receive().is_ok_and(|reply| reply.is_none()), "the connection of the key is still open");
    watch.wait_exit(LIMIT)?;
    ensure!(open(world, "cluster", key.trim())?.is_none(), "the key of a closed account works");
    // A new sign-in restores the key, but not the old sessions.
    state.lock().is_closed = false;
    sign_in(&anna, state, 204)?;
    ensure!(open(world, "cluster", key.trim())?.is_some(), "the key has not returned");
    anna.refused(&["system", "list"], "sign in again")?;
    other_issuer(world, state, &anna, key.trim())?;
    ensure!(!run(&["event", "list"])?.contains(CLIENT_SECRET), "the events show the client secret");
    run(&["--yes", "grant", "delete", "devs", "staff"])?;
    run(&["--yes", "user", "delete", "anna", "anna-2"])?;
    run(&["--yes", "provider", "delete", "corp"]).map(drop)
}

/// At another issuer, the subject of the user `anna-2` belongs to a stranger.
fn other_issuer(world: &World, state: &Mutex<State>, browser: &Laptop<'_>, key: &str) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    let is_anna = || -> Result<()> {
        sign_in(browser, state, 204)?;
        let me = browser.expect(200, "GET", "/session", &Value::Null)?;
        ensure!(me["name"] == "anna-2" && open(world, "cluster", key)?.is_some(), "{me}");
        Ok(())
    };
    let asked = world.node.acpctl(&["provider", "set", "corp", "--issuer", OTHER_ISSUER])?;
    run(&format!("--yes provider set corp --issuer {OTHER_ISSUER}"))?;
    ensure!(sign_in(browser, state, 401)?.contains("acpctl user link"), "the reason is missing");
    ensure!(asked.status == 64 && asked.stderr.contains("its users anna-2"), "no question: {}", asked.stderr);
    ensure!(open(world, "cluster", key)?.is_none(), "the key of an unlinked user works");
    wait_for("the state of the user", LIMIT, || {
        run("user list").ok().filter(|list| list.contains("unlinked")).ok_or_else(|| format!("{:?}", run("user list")))
    })?;
    run("user link anna-2 --login anna@example.org")?;
    // The stranger has neither that address nor a grant.
    state.lock().groups = Vec::new();
    ensure!(sign_in(browser, state, 401)?.contains("you are in no group"), "the old subject still counts");
    state.lock().groups = vec!["staff"];
    state.lock().claims = json!({"sub": "2", "email_verified": true});
    is_anna()?;
    let idle = world.node.acpctl(&["user", "set", "anna-2", "--login", "other@example.org"])?;
    ensure!(idle.status != 0 && idle.stderr.contains("acpctl user link anna-2"), "{idle:?}");

    // The server has only moved.
    run(&format!("--yes provider set corp --issuer {ISSUER}"))?;
    state.lock().claims = json!({"sub": "2"});
    sign_in(browser, state, 401)?;
    run("user link anna-2 --same-subjects")?;
    is_anna()
}
