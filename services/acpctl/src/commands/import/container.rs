//! `acpctl system import` for Proxmox VE's backup of an LXC container. The node makes an image of the file, as for `acpctl run`.

use std::{
    io::Read as _,
    path::Path,
    process::{Command, Stdio},
};

use acp_base::{Code, Failure};
use acp_core_import::{CONTAINER_SETTINGS, DESCRIPTION_BYTES_MAX, ImportedContainer, read_container};
use acp_wire_api::orchestrator::{LaunchSystem, LaunchSystemRequest};
use acp_wire_model::Kind;
use serde_json::json;

use crate::{
    args::{ImportArgs, Wait},
    commands::{image, procedure, run},
    session::Session,
};

/// Returns whether a file has the name of such a backup.
pub(super) fn is_one(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("vzdump-lxc-"))
}

/// Reads the settings, which are the first member of the archive.
fn settings(path: &Path) -> Result<String, Failure> {
    let unreadable = |error| image::file_failure(&path.display().to_string(), &error);
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--to-stdout", "--occurrence", "--force-local", "--file"]).arg(path).arg(CONTAINER_SETTINGS);
    let (mut tar, mut text) = (tar.stdout(Stdio::piped()).spawn().map_err(unreadable)?, String::new());
    tar.stdout
        .take()
        .map_or(Ok(0), |out| out.take(DESCRIPTION_BYTES_MAX).read_to_string(&mut text))
        .map_err(unreadable)?;
    match tar.wait().map_err(unreadable)?.success() && !text.is_empty() {
        true => Ok(text),
        false => Err(Failure::invalid(
            "it lacks the settings of a container; for a root file system, see: acpctl run --help",
        )),
    }
}

pub(super) async fn import(session: &mut Session, args: &ImportArgs) -> Result<u8, Failure> {
    let ImportArgs { only, disks, firmware, clock, virtio, drivers, keep_guest_unchanged, .. } = args;
    if only.is_some()
        || !disks.is_empty()
        || firmware.is_some()
        || clock.is_some()
        || drivers.is_some()
        || *virtio
        || *keep_guest_unchanged
    {
        return Err(Failure::invalid(
            "a container takes only --network, --pool, --cpus, --memory, --new-macs, --accept and --start",
        ));
    }
    let container = read_container(&settings(&args.file)?, &args.options());
    let ImportedContainer { name, mut spec, differences } =
        container.map_err(|error| Failure::invalid(error.to_string()))?;
    let name = name.ok_or_else(|| Failure::invalid("the container has no name: give one"))?;
    let (mut lines, mut problems) = (vec![format!("System container {name}")], Vec::new());
    lines.extend(differences.iter().map(|one| format!("  {}: {}", one.key, one.text)));
    let open: Vec<&str> = differences
        .iter()
        .filter(|one| !args.accept.iter().any(|key| one.is_covered_by(key)))
        .map(|one| one.key.as_str())
        .collect();
    problems
        .extend((!open.is_empty()).then(|| format!("some settings change; to agree, add --accept {}", open.join(","))));
    if session.get(Kind::System, name.as_str()).await.is_ok() {
        return Err(Failure::new(
            Code::AlreadyExists,
            format!("there is already a system {name}: choose another name"),
        ));
    }
    for network in spec["nics"].as_object().into_iter().flatten().filter_map(|(_name, nic)| nic["network"].as_str()) {
        if session.get(Kind::Network, network).await.is_err() {
            problems.push(format!("there is no network {network}; create it, or add --network NETWORK"));
        }
    }
    if args.plan || session.out.is_for_people() {
        session.out.done(
            &lines.join("\n"),
            &json!({ "name": name, "spec": spec, "differences": differences, "problems": problems }),
        )?;
    }
    if !problems.is_empty() {
        return Err(Failure::precondition(problems.join("\n  also: ")));
    } else if args.plan {
        return Ok(crate::DONE);
    }
    let (image, is_new) = run::from_file(session, &args.file.display().to_string()).await?;
    spec["disks"]["root"]["image"] = json!(image);
    let request = LaunchSystemRequest { defaults: false, no_start: !args.start, ..run::request(session, name, spec)? };
    match procedure::run::<LaunchSystem>(session, &session.acp().clone(), request, Wait::default()).await {
        Err(failure) => Err(image::discard(session, is_new.then_some(&image), failure).await),
        done => done,
    }
}
