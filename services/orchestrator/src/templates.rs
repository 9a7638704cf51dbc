//! Fetches template lists, and the compose files that they name.
//!
//! **Invariant**: a list can only lead to public addresses and to its own server, also by redirects. Each name is resolved
//! once, here, and `curl` connects only to that address.

use std::{fs, net::IpAddr, time::Duration};

use acp_base::{Failure, Name, sentence};
use acp_core_compose::templates::{self, Entry, Ports};
use acp_core_storage::{Source, is_outside, is_public};
use acp_io_command::Command;
use acp_io_daemon::Context;
use acp_wire_api::{
    cluster::{Get, GetRequest, ListRequest},
    orchestrator::template::{ApplicationTemplate, GetTemplateRequest, ListTemplatesReply, ListTemplatesRequest},
};
use acp_wire_model::{
    Kind,
    resource::{Claim, Resource as _},
    system::SystemSpec,
};
use tokio::{net::lookup_host, sync::Semaphore, time::timeout};

/// Maximum sizes of a list and of a compose file.
const LIST_BYTES_MAX: usize = 4 << 20;
const FILE_BYTES_MAX: usize = 128 << 10;

/// Time limit of a download with its redirects. It ends before the call that waits for it.
const TIME_LIMIT: Duration = Duration::from_secs(25);
const REDIRECTS_MAX: usize = 5;

/// Age from which a list is fetched again.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// Downloads that can run at the same time.
static DOWNLOADS: Semaphore = Semaphore::const_new(4);

pub(crate) async fn list(context: Context, request: ListTemplatesRequest) -> Result<ListTemplatesReply, Failure> {
    let (_source, entries) = entries(&context, &request.list).await?;
    Ok(ListTemplatesReply { templates: entries.iter().map(Entry::summary).collect() })
}

pub(crate) async fn get(
    context: Context,
    GetTemplateRequest { list, template }: GetTemplateRequest,
) -> Result<ApplicationTemplate, Failure> {
    let (server, entries) = entries(&context, &list).await?;
    let entry = entries.iter().find(|entry| entry.name == template).ok_or_else(|| {
        Failure::not_found(format!("list {list} has no template {template}; see: acpctl template list {list}"))
    })?;
    let request = ListRequest { kind: Some(Kind::System), selectors: Vec::new(), min_index: None, local: Some(false) };
    let mut used = Ports::new();
    for system in context.client.own("cluster").list(request).await? {
        let nics = system.spec["nics"].clone();
        let spec = serde_json::from_value::<SystemSpec>(serde_json::json!({ "node": context.node(), "nics": nics }));
        used.extend(spec.iter().flat_map(|spec| spec.claims(&list)).filter_map(|claim| match claim {
            Claim::Port(protocol, port) => Some((protocol, port)),
            _ => None,
        }));
    }
    let converted = async {
        let mut converted = entry.convert(&used)?;
        if let Some(url) = entry.url() {
            let source = Source::parse(&url).map_err(|error| error.to_string())?;
            converted.compose = String::from_utf8_lossy(&download(source, &server, FILE_BYTES_MAX).await?).into_owned();
            templates::check_compose(&converted.compose)?;
        }
        Ok(converted)
    };
    converted
        .await
        .map_err(|reason: String| Failure::precondition(format!("template {template} cannot be used: {reason}")))
}

/// Returns the address of a list, and its entries: from the server if the copy is old, otherwise from the last good copy.
async fn entries(context: &Context, list: &Name) -> Result<(Source, Vec<Entry>), Failure> {
    let request = GetRequest { local: Some(false), ..GetRequest::named(Kind::TemplateList, list) };
    let object = context.client.own("cluster").call::<Get>(request).await?.object;
    let url = object.spec["url"].as_str().unwrap_or_default();
    let source = Source::parse(url).map_err(|error| Failure::invalid(format!("url: {error}")))?;
    // The first line is the address, because that of a list can change.
    let (path, first) = (context.paths.state.join(format!("templates-{list}")), format!("{url}\n"));
    let copy = fs::read(&path).ok().and_then(|bytes| templates::read(bytes.strip_prefix(first.as_bytes())?).ok());
    let age = fs::metadata(&path).and_then(|file| file.modified()).ok().and_then(|time| time.elapsed().ok());
    if let Some(copy) = copy.as_ref().filter(|_| age.is_some_and(|age| age < AGE_MAX)) {
        return Ok((source, copy.clone()));
    }
    let fetched = download(source.clone(), &source, LIST_BYTES_MAX).await;
    match (fetched.and_then(|bytes| Ok((templates::read(&bytes)?, bytes))), copy) {
        (Ok((entries, bytes)), _) => {
            if let Err(error) = acp_io_state_file::replace(&path, &[first.as_bytes(), &bytes].concat(), 0o600) {
                tracing::warn!(%list, %error, "cannot store a template list");
            }
            Ok((source, entries))
        }
        (Err(reason), Some(copy)) => {
            tracing::info!(%list, reason, "using the last good copy of a template list");
            // The next attempt is in an hour, so that not every call waits for the server.
            drop(fs::File::open(&path).and_then(|file| file.set_modified(std::time::SystemTime::now())));
            Ok((source, copy))
        }
        (Err(reason), None) => Err(Failure::precondition(format!("template list {list} cannot be read: {reason}"))),
    }
}

/// Returns the content at an address. `server` is the address of the list, which an admin has given.
async fn download(mut source: Source, server: &Source, bytes_max: usize) -> Result<Vec<u8>, String> {
    let first = source.to_string();
    let following = async {
        let _turn = DOWNLOADS.acquire().await;
        for _redirect in 0..=REDIRECTS_MAX {
            let address = resolve(&source, server).await?;
            let host = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
            let options = format!(
                "{}proto = \"=http,https\"\nconnect-to = \"::{host}:{}\"\nmax-filesize = {bytes_max}\n\
                 write-out = \"%{{stderr}}%{{redirect_url}}\"\nfail\nsilent\nshow-error\ngloboff\n",
                source.to_curl_config(),
                source.port(),
            );
            let curl = Command::new("curl").args(["--disable", "--config", "-"]).stdin(options);
            let output = curl
                .stdout_bytes_max(bytes_max)
                .time_limit(TIME_LIMIT)
                .run()
                .await
                .map_err(|error| sentence(&error))?;
            match output.stderr.trim() {
                said if !output.status.success() => {
                    return Err(format!("{source}: {}", said.trim_start_matches("curl: ")));
                }
                "" => return Ok(output.stdout),
                next => {
                    source =
                        source.redirected(next).map_err(|_other| format!("{source} redirects to no web address"))?
                }
            }
        }
        Err(format!("it has more than {REDIRECTS_MAX} redirects"))
    };
    timeout(TIME_LIMIT, following)
        .await
        .map_err(|_late| format!("{first} has not answered within {} s", TIME_LIMIT.as_secs()))?
}

async fn resolve(source: &Source, server: &Source) -> Result<IpAddr, String> {
    let host = source.host();
    let found = lookup_host((host, source.port())).await.map_err(|error| format!("cannot resolve {host}: {error}"))?;
    let is_own = |address| host == server.host() && (source.port() == server.port() || is_outside(address, &[]));
    let allowed = found.map(|found| found.ip()).filter(|address| is_public(*address) || is_own(*address));
    allowed
        .min_by_key(IpAddr::is_ipv6)
        .ok_or_else(|| format!("{host} is a private address, and not the server of the list"))
}
