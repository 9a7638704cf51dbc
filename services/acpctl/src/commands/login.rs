//! `acpctl login`, `logout` and `context`.

use std::{io::IsTerminal as _, net::SocketAddr, time::Duration};

use acp_base::{Code, Failure, WallTime};
use acp_client::Connection;
use acp_wire_api::{
    Empty,
    auth::{EndSession, GetCaller, SessionRequest},
    principal::SessionClaims,
    webapi::{GetEndpoint, LoginRequest, LoginStep},
};
use acp_wire_model::{resource::Secret, user::AUTH};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::{
    args::{Command, ContextVerb, Global, LoginArgs},
    columns, confirm,
    contexts::{self, Context, Contexts, LOCAL},
    error,
    output::Output,
    remote::{self, Server, Servers},
    secret,
};

const PATH: &str = "/v1/login";

/// Maximum number of other nodes in a context.
const NODES_MAX: usize = 8;
/// Time limit for each of them to report its certificate.
const NODE_LIMIT: Duration = Duration::from_secs(3);
/// Time limit of the other calls.
const CALL_LIMIT: Duration = Duration::from_secs(15);

/// Runs the commands of this module, which must work even if the current context does not. `None` for all others.
pub(crate) async fn run(global: &Global, command: &Command) -> Option<Result<u8, Failure>> {
    let mut out = Output::new(global.output);
    let done = match command {
        Command::Login(arguments) => login(global, arguments, &mut out).await,
        Command::Logout => logout(global, &mut out).await,
        Command::Context(ContextVerb::List) => list(&mut out),
        Command::Context(ContextVerb::Use { name }) => select(name, &mut out),
        Command::Context(ContextVerb::Credentials) => credentials(global, &mut out).await,
        _ => return None,
    };
    Some(done.map(|()| crate::DONE))
}

async fn login(global: &Global, arguments: &LoginArgs, out: &mut Output) -> Result<(), Failure> {
    let known = Contexts::read()?;
    let again = global.context.clone().or(known.current.clone()).filter(|_name| arguments.url.is_none());
    let server = match (&arguments.url, &again) {
        (Some(url), _) => trusted(Server::new(url, arguments.fingerprint.as_deref())?, &known).await?,
        (None, Some(name)) => first_reachable(known.get(name)?).await?,
        (None, None) => return Err(Failure::invalid("give the address of a node: acpctl login https://NODE:9943")),
    };
    let mut context = Context { servers: vec![server.clone()], ..Context::default() };
    match &global.key_file {
        Some(path) => context.key_file = Some(std::path::absolute(path).unwrap_or_else(|_error| path.clone())),
        None => context.token = Some(sign_in(&server, arguments.password.as_deref()).await?),
    }
    let acp = connection(&context)?;
    let agent = acp.nodes().status().await?;
    context.servers.extend(other_servers(&acp).await.into_iter().filter(|other| other.address != server.address));
    if let Some(hint) = super::tools::other_version(&acp, &server.address).await {
        error::say(&hint);
    }
    let cluster = agent.cluster.map_or(agent.name, |cluster| cluster.name).to_string();
    let who = match session(&context) {
        Some(session) => {
            let caller = acp.call::<GetCaller>(AUTH, Empty {}).await?;
            let name = caller.user.map(|name| name.to_string()).unwrap_or_default();
            format!("as {name}, with scope {}, until {}", caller.scope, WallTime(session.ends_ms))
        }
        None => "with an API key".to_owned(),
    };
    let mut all = Contexts::read()?;
    let name = arguments
        .name
        .as_ref()
        .map(ToString::to_string)
        .or(again)
        .unwrap_or_else(|| free_name(&all, &cluster, &context));
    if name == LOCAL {
        return Err(Failure::invalid("the context local is this node: choose another --name"));
    }
    context.project = global.project.clone().or_else(|| all.contexts.get(&name)?.project.clone());
    all.contexts.insert(name.clone(), context);
    all.current = Some(name.clone());
    all.write()?;
    out.done(
        &format!("signed in to cluster {cluster} {who}; the current context is {name}"),
        &json!({ "context": name }),
    )
}

/// Returns the name of the cluster, with a number if another cluster has it.
fn free_name(all: &Contexts, cluster: &str, new: &Context) -> String {
    let is_shared = |server: &Server| new.servers.iter().any(|other| other.address == server.address);
    let fits =
        |name: &String| name != LOCAL && all.contexts.get(name).is_none_or(|old| old.servers.iter().any(is_shared));
    let numbered = (2..all.contexts.len() + 3).map(|number| format!("{cluster}-{number}"));
    [cluster.to_owned()].into_iter().chain(numbered).find(fits).unwrap_or_default()
}

async fn first_reachable(context: &Context) -> Result<Server, Failure> {
    let mut first = None;
    for server in &context.servers {
        match server.connect(PATH).await {
            Ok(_socket) => return Ok(server.clone()),
            Err(failure) => drop(first.get_or_insert(failure)),
        }
    }
    Err(first.unwrap_or_else(|| Failure::invalid("the context has no server")))
}

/// Returns the server with the fingerprint that the user has confirmed, now or for another context.
async fn trusted(server: Server, known: &Contexts) -> Result<Server, Failure> {
    let Err(seen) = server.try_connect(PATH).await? else { return Ok(server) };
    let said = format!("the certificate of {} has the fingerprint {seen}", server.address);
    if server.fingerprint.is_some() {
        return Err(Failure::new(Code::PermissionDenied, format!("{said}, which is not the expected one")));
    }
    let server = Server { fingerprint: Some(seen), ..server };
    if known.contexts.values().any(|context| context.servers.contains(&server)) {
        return Ok(server);
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::invalid(format!(
            "{said}; compare it with `acpctl web` on that node, and give it as --fingerprint"
        )));
    }
    error::say(&format!("{said}; `acpctl web` on that node prints the right one"));
    confirm::confirm(false, "trust this certificate").map(|()| server)
}

async fn sign_in(server: &Server, user: Option<&str>) -> Result<Secret, Failure> {
    let program = format!("{} on {}", env!("CARGO_PKG_NAME"), acp_io_platform::host_name());
    let password =
        user.map(|user| secret::line("Password: ").map(|password| (user.to_owned(), password.into()))).transpose()?;
    let mut request = LoginRequest { program, password, code: None };
    let mut socket = server.connect(PATH).await?;
    remote::send(&mut socket, &request).await?;
    loop {
        match remote::receive(&mut socket).await? {
            LoginStep::Token(token) => return Ok(token),
            LoginStep::Approve(code) => {
                let code: String = code.chars().filter(char::is_ascii_graphic).collect();
                error::say(&format!("open https://{}/device and enter the code {code}", server.address));
            }
            LoginStep::NeedsCode => {
                let code = secret::line("Code: ")?;
                if code.is_empty() {
                    return Err(Failure::invalid("this user needs a one-time code or a recovery code"));
                }
                request.code = Some(code.into());
                socket = server.connect(PATH).await?;
                remote::send(&mut socket, &request).await?;
            }
        }
    }
}

/// Asks other nodes for their certificates, controllers first. So a node that is down locks nobody out.
async fn other_servers(acp: &Connection) -> Vec<Server> {
    let mut nodes = acp.nodes().members().await.map(|members| members.nodes).unwrap_or_default();
    nodes.sort_by_key(|node| (node.is_witness(), !node.controller));
    let asked = nodes.iter().take(NODES_MAX).map(async |node| {
        let ip = node.address.parse::<SocketAddr>().ok()?.ip();
        let endpoint =
            acp.on(Some(&node.name)).timeout(NODE_LIMIT).call::<GetEndpoint>("webapi", Empty {}).await.ok()?;
        Some(Server {
            address: SocketAddr::new(ip, endpoint.port).to_string(),
            fingerprint: Some(endpoint.fingerprint),
        })
    });
    join_all(asked).await.into_iter().flatten().collect()
}

fn connection(context: &Context) -> Result<Connection, Failure> {
    Ok(Connection::remote(Servers::new(context.servers.clone()), &context.secret()?, CALL_LIMIT))
}

fn session(context: &Context) -> Option<SessionClaims> {
    SessionClaims::split(context.token.as_ref()?.reveal()).map(|(session, ..)| session)
}

async fn logout(global: &Global, out: &mut Output) -> Result<(), Failure> {
    let mut all = Contexts::read()?;
    let name =
        global.context.clone().or(all.current.clone()).ok_or_else(|| Failure::precondition("you are not logged in"))?;
    let context = all.get(&name)?.clone();
    all.contexts.remove(&name);
    all.current.take_if(|current| *current == name);
    all.write()?;
    if let Some(session) = session(&context) {
        let end = async || connection(&context)?.call::<EndSession>(AUTH, SessionRequest { uid: session.id }).await;
        // The end of the session closes the connection, sometimes before the reply. Then the token is refused.
        if end().await.is_err()
            && let Some(failure) = end().await.err().filter(|failure| failure.code != Code::PermissionDenied)
        {
            error::say(&format!("its token is deleted here, but the cluster did not end the session: {failure}"));
        }
    }
    out.done(&format!("logged out of {name}"), &json!({ "context": name }))
}

fn list(out: &mut Output) -> Result<(), Failure> {
    let all = Contexts::read()?;
    let current = all.current.as_deref().unwrap_or(LOCAL);
    let local = json!({ "name": LOCAL, "current": current == LOCAL });
    let rows = all.contexts.iter().map(|(name, context)| {
        let servers: Vec<&str> = context.servers.iter().map(|server| server.address.as_str()).collect();
        let expires_ms = session(context).map(|session| session.ends_ms);
        json!({ "name": name, "current": name == current, "servers": servers, "expires_ms": expires_ms })
    });
    out.list(&rows.chain([local]).collect::<Vec<Value>>(), &columns::of_list("context list"))
}

fn select(name: &str, out: &mut Output) -> Result<(), Failure> {
    let mut all = Contexts::read()?;
    all.current = (name != LOCAL).then(|| all.get(name).map(|_context| name.to_owned())).transpose()?;
    all.write()?;
    out.done(&format!("the current context is {name}"), &json!({ "context": name }))
}

/// Prints what another program needs to use the REST API. The node that has answered comes first, so that the program does
/// not wait for one that is down.
async fn credentials(global: &Global, out: &mut Output) -> Result<(), Failure> {
    let missing = || Failure::precondition("you are not logged in to a cluster: acpctl login https://NODE:9943");
    let context = contexts::selected(global)?.ok_or_else(missing)?;
    let (secret, mut servers) = (context.secret()?, context.servers);
    let first = Servers::new(servers.clone());
    drop(first.connect().await?);
    servers.sort_by_key(|server| Some(&server.address) != first.address().as_ref());
    let all = json!({ "context": contexts::name(global)?, "servers": servers, "secret": secret });
    crate::private_file::restrict_stdout();
    out.writer().text(&format!("{all}\n"))
}
