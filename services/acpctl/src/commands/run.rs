//! `acpctl run`: creates and starts a system from an image. The orchestrator does the work.

use std::path::Path;

use acp_base::{ByteSize, Code, Failure, Name};
use acp_wire_api::orchestrator::{LaunchSystem, LaunchSystemRequest};
use acp_wire_model::{Kind, Object, system::SystemSpec};
use serde_json::{Value, json};

use super::{declare, guest, guest_login, image, procedure, summary, system, web};
use crate::{
    args::{RunCommand, Wait},
    error,
    session::Session,
};

/// Length of the output that is printed of a guest that has failed.
const OUTPUT_BYTES: u32 = 2_000;

/// Number of times that the address of a DHCP server is looked for, and the pause between them.
const ADDRESS_LOOKS: u32 = 20;
const ADDRESS_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// Endings of files that are no part of the name of their image.
const ENDINGS: [&str; 10] = [".gz", ".xz", ".zst", ".bz2", ".qcow2", ".raw", ".img", ".iso", ".tar", ".oci"];

/// Maximum length of a name that is derived from another, leaving room for a number and the name of a disk.
const STEM_CHARS_MAX: usize = 40;

/// Returns the request that creates and starts a system with the defaults.
pub(super) fn request(session: &Session, name: Name, mut spec: Value) -> Result<LaunchSystemRequest, Failure> {
    if let Some(node) = session.acp().node().filter(|_| spec["node"].is_null()) {
        spec["node"] = json!(node);
    }
    let (spec, timeout_ms) = (declare::with_secrets(Kind::System, spec)?, session.timeout_ms());
    Ok(LaunchSystemRequest {
        name,
        spec,
        defaults: true,
        no_start: false,
        delete_on_failure: false,
        protect: false,
        count: None,
        timeout_ms,
    })
}

pub(super) async fn run(
    session: &mut Session,
    RunCommand { image, name, mut spec, is_protected, is_waiting }: RunCommand,
) -> Result<u8, Failure> {
    if !spec["disks"]["root"]["image"].is_null() {
        return Err(Failure::invalid("--disk root: the image is the first argument already"));
    }
    let is_file = image.starts_with(['.', '/'])
        || (Path::new(&image).is_file() && stem(&image) != image.rsplit('/').next().unwrap_or_default());
    let name = match name {
        Some(name) if session.get(Kind::System, name.as_str()).await.is_ok() => {
            return Err(Failure::new(
                Code::AlreadyExists,
                format!("there is already a system {name}: choose another name"),
            ));
        }
        Some(name) => name,
        None => {
            free_name(
                session,
                Kind::System,
                without_version(&stem(acp_wire_model::project::short(
                    &image,
                    session.project().await?.map_or("default", |project| &project.name),
                ))),
            )
            .await?
        }
    };
    let (image, is_new) = if is_file { from_file(session, &image).await? } else { (image, false) };
    spec["disks"]["root"]["image"] = json!(image);
    let acp = session.acp().clone();
    let launched = async {
        guest_login::prepare(session, name.as_str(), &mut spec).await?;
        let request = LaunchSystemRequest {
            delete_on_failure: true,
            protect: is_protected,
            ..request(session, name.clone(), spec)?
        };
        procedure::until_halted::<LaunchSystem>(session, &acp, request, Wait { no_wait: !is_waiting }).await
    };
    let job = match launched.await {
        Ok(None) => return Ok(crate::DONE),
        Ok(Some(job)) => job,
        Err(failure) => return Err(image::discard(session, is_new.then_some(&image), failure).await),
    };
    if procedure::output(&job, "image").is_string() && session.out.is_for_people() {
        error::say(&format!("Fetching {image} ... done"));
    }
    let uid = procedure::output(&job, "system").as_str().unwrap_or_default().to_owned();
    let (system, has_log) = (acp.objects().get(Kind::System, &uid).await, procedure::output(&job, "log").is_object());
    match (procedure::succeeded(job), system) {
        (Ok(job), system) => print(session, &system?, procedure::summary(&job)).await,
        (Err(failure), Err(_gone)) => Err(image::discard(session, is_new.then_some(&image), failure).await),
        (Err(failure), Ok(_kept)) => {
            if session.out.is_for_people() && !has_log && session.go_to_system(&name).await.is_ok() {
                // The failure of the start matters more than one of reading its output.
                drop(system::log(session, &name, OUTPUT_BYTES, false).await);
            }
            Err(failure)
        }
    }
}

/// Imports a file as an image, unless that was done since its last change. Returns its name, and whether it is new.
pub(super) async fn from_file(session: &mut Session, path: &str) -> Result<(String, bool), Failure> {
    let changed =
        std::fs::metadata(path).and_then(|file| file.modified()).map_err(|error| image::file_failure(path, &error))?;
    let changed_ms = changed.duration_since(std::time::UNIX_EPOCH).map_or(0, |time| time.as_millis());
    let source = std::path::absolute(path).map_or_else(|_error| path.to_owned(), |path| path.display().to_string());
    // An ID begins with the time of its creation.
    let is_newer = |image: &Object| {
        image.uid.simple().get(..12).and_then(|time| u128::from_str_radix(time, 16).ok()) > Some(changed_ms)
    };
    let project = session.acp().objects().project_of(&session.qualify("any").await?).await?;
    let images = session.acp().objects().list_for(Kind::Image, &project).await?;
    let is_same = |image: &&Object| image.spec["source"] == source.as_str() && is_newer(image);
    let length = std::fs::metadata(path).map(|file| file.len()).ok();
    if let Some(image) = images.iter().filter(is_same).find(|image| image.spec["size_bytes"].as_u64() == length) {
        return Ok((image.name.clone(), false));
    }
    let name = free_name(session, Kind::Image, &stem(path)).await?;
    image::import_file(session, name.clone(), path).await?;
    Ok((name.to_string(), true))
}

/// Returns the last part of a path or a reference, without its endings or its tag.
fn stem(image: &str) -> String {
    let last = image
        .split('@')
        .next()
        .unwrap_or_default()
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .split(':')
        .next()
        .unwrap_or_default();
    ENDINGS.iter().fold(last, |name, ending| name.strip_suffix(ending).unwrap_or(name)).to_owned()
}

/// Removes everything from the first part that begins with a digit: `debian-13-netinst` becomes `debian`.
fn without_version(name: &str) -> &str {
    let is_version = |at: &usize| name[at + 1..].starts_with(|c: char| c.is_ascii_digit());
    name.match_indices(['-', '_']).map(|(at, _dash)| at).find(is_version).map_or(name, |at| &name[..at])
}

/// Returns the first free name of `STEM`, `STEM-2` and so on.
pub(super) async fn free_name(session: &Session, kind: Kind, stem: &str) -> Result<Name, Failure> {
    let plain = stem.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
    let stem: String = plain.trim_matches(['-', '.']).chars().take(STEM_CHARS_MAX).collect();
    let taken: Vec<String> = session.list(kind, Vec::new()).await?.into_iter().map(|object| object.name).collect();
    let names = [stem.clone()].into_iter().chain((2..).map(|number: u32| format!("{stem}-{number}")));
    let project = session.project().await?.map_or("default", |project| &project.name);
    let name = names
        .map(|name| acp_wire_model::project::qualify(&name, project))
        .find(|name| !taken.contains(name))
        .unwrap_or_default();
    name.parse()
        .map_err(|_error| Failure::invalid(format!("cannot derive the name of {} from {stem:?}: give one", kind.one())))
}

/// Returns the address that a container has got from a DHCP server, as soon as its node has reported it.
async fn seen_address(session: &Session, system: &Object) -> Option<String> {
    let mut pause = acp_io_rpc::Backoff::new(ADDRESS_PAUSE, ADDRESS_PAUSE);
    for _look in 0..ADDRESS_LOOKS {
        let system = session.get(Kind::System, &system.name).await.ok()?;
        let links = acp_client::view(&system)["stats"]["links"].take();
        let seen = links.as_array().into_iter().flatten().filter_map(|link| link["addresses"].as_array()).flatten();
        if let Some(address) = seen.filter_map(Value::as_str).find(|address| address.contains('.')) {
            return Some(address.to_owned());
        }
        pause.wait().await;
    }
    None
}

async fn print(session: &mut Session, system: &Object, outcome: &str) -> Result<u8, Failure> {
    let (name, spec): (_, SystemSpec) = (&system.name, guest::spec_of(system)?);
    let state = if outcome.contains("has finished") { "has finished" } else { "is running" };
    let address = spec
        .nics
        .0
        .values()
        .filter(|nic| nic.assigned_address().is_some())
        .min_by_key(|nic| nic.slot)
        .and_then(|nic| nic.address.as_ref());
    let is_waiting = address.is_none()
        && spec.is_container()
        && state == "is running"
        && spec.nics.0.values().any(|nic| nic.address.is_none());
    let leased = if is_waiting { seen_address(session, system).await } else { None };
    let address = address.or(leased.as_ref()).map_or_else(
        || if spec.nics.is_empty() { " without a network" } else { "" }.to_owned(),
        |at| format!(" at {at}"),
    );
    let cpus = format!("{} CPU{}", spec.cpus.get(), if spec.cpus.get() == 1 { "" } else { "s" });
    let disk = ByteSize(spec.disks.0.values().filter_map(|disk| disk.size_bytes).map(|size| size.0).sum());
    let disk = if disk.0 == 0 { String::new() } else { format!(", {} disk", summary::size(disk.0)) };
    let next = match (!spec.vm.cd.is_empty() && spec.image().is_none(), state) {
        (true, _) => match web::origin(session).await {
            Ok(origin) => format!("Its screen: {origin}/systems/{name}?console=screen"),
            Err(_no_web) => format!("Its screen: acpctl system screenshot {name} {name}.png"),
        },
        (false, "is running") => format!("Log in: {}", summary::login(name, &spec)),
        (false, _) => format!("Its output: acpctl logs {name}"),
    };
    let kind = if spec.container.system_container { "system container, " } else { "" };
    let sentence = format!(
        "{name} {state} on {}{address} ({kind}{cpus}, {} memory{disk}). {next}",
        spec.node,
        summary::size(spec.memory_bytes.0)
    );
    let fields = json!({ "name": name, "uid": system.uid, "version": system.version, "spec": system.spec });
    session.out.done(&sentence, &fields).map(|()| crate::DONE)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_system_is_named_after_its_image_without_the_version() {
        for (image, name) in [
            ("debian-13", "debian"),
            ("centos-stream-10", "centos-stream"),
            ("registry.example.org:5000/library/nginx:1.27", "nginx"),
            ("redis@sha256:00", "redis"),
            ("./images/box.qcow2.xz", "box"),
        ] {
            assert_eq!(super::without_version(&super::stem(image)), name);
        }
    }
}
