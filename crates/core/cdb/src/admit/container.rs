//! Validation of containers: systems that start from an OCI image, and whose other disks are file systems.

use std::{collections::BTreeSet, net::IpAddr};

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    Kind,
    container::{CAPABILITIES, GRANTED_CAPABILITIES, HOST_GATEWAY, NO_PROBE, ULIMITS, stop_signal, ulimit, words},
    image::ImageFormat,
    registry::RegistrySpec,
    resource::CONCEALED,
    system::{DiskSpec, Restart, SystemSpec, Workload},
};
use serde_json::json;

use super::{
    Subject, certificates,
    image::image_of,
    system::{complete_disk, old_spec},
    text,
};
use crate::{refusal::Refusal, spec::Spec, state::State};

/// Name of the disk that a system starts from.
const ROOT: &str = "root";

/// Whether a new system is a container because its image is an OCI image.
pub(super) fn is_one(state: &State, spec: &SystemSpec) -> bool {
    let root = spec.disks.0.iter().find(|(name, _disk)| name.as_str() == ROOT);
    let image = root.and_then(|(_name, disk)| disk.image.as_ref()).and_then(|image| image_of(state, image).ok());
    image.is_some_and(|image| image.format == ImageFormat::Oci)
}

/// Smallest disk on which a file system has room for files.
const DISK_MIN: ByteSize = ByteSize::mib(16);

/// Maximum length of a mount path, in bytes.
const PATH_BYTES_MAX: usize = 255;

/// Maximum size of a command, a variable or a file, in bytes. Larger data belongs on a disk.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Maximum length of a host name in the kernel, in bytes.
const HOST_NAME_BYTES_MAX: usize = 64;

/// Maximum number of dependencies: far more than the services of compose files have.
const DEPENDENCIES_MAX: usize = 64;

/// Paths that cannot be mount points: kernel file systems, and `/dev`, which is created anew at each start.
const TAKEN: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Whether a disk is only an image. A builder has one for each image that its Dockerfile names.
fn is_image(is_builder: bool, name: &Name, disk: &DiskSpec) -> bool {
    name.as_str() == ROOT || (is_builder && disk.image.is_some())
}

/// Fills in the pool of the image, and the volumes of the other disks.
pub(super) fn complete(state: &State, subject: Subject<'_>, spec: &mut SystemSpec) -> Result<(), Refusal> {
    let is_builder = spec.container.builder;
    if !is_builder && !spec.disks.0.keys().any(|name| name.as_str() == ROOT) {
        return Err(Refusal::invalid(format!(
            "disks: a container needs a disk named {ROOT} with its image: --image IMAGE"
        )));
    }
    let old = old_spec(subject);
    for (name, disk) in &mut spec.disks.0 {
        let completed = match is_image(is_builder, name, disk) {
            true => complete_root(state, disk),
            false => complete_disk(state, subject, name, old.and_then(|old| old.disks.0.get(name)), disk),
        };
        completed.map_err(|refusal| refusal.at(format!("disks.{name}")))?;
    }
    Ok(())
}

/// Checks that each disk except the image, each share, each file and each tmpfs has a path of its own.
fn admit_mounts(spec: &SystemSpec) -> Result<(), Refusal> {
    let disks = spec.disks.0.iter().filter(|(name, disk)| !is_image(spec.container.builder, name, disk));
    let all = (disks.map(|(name, disk)| ("disks", name, "mount", disk.mount.clone())))
        .chain(spec.shares.0.iter().map(|(name, share)| ("shares", name, "mount", share.mount.clone())))
        .chain(spec.shares.0.iter().flat_map(|(name, share)| {
            share.also.0.values().map(move |one| ("shares", name, "also", Some(one.mount.clone())))
        }))
        .chain(spec.disks.0.keys().take(1).flat_map(|any| {
            spec.container.host_files.keys().map(move |path| ("", any, "host_files", Some(path.clone())))
        }))
        .chain(spec.container.tmpfs.0.iter().map(|(name, tmpfs)| ("tmpfs", name, "mount", Some(tmpfs.mount.clone()))))
        .chain(spec.container.files.0.iter().map(|(name, file)| ("files", name, "path", Some(file.absolute_path()))));
    let mut taken = BTreeSet::new();
    for (parts, name, field, path) in all {
        let place = if parts.is_empty() { "container".to_owned() } else { format!("{parts}.{name}") };
        let refuse = |reason: String| Err(Refusal::invalid(format!("{field}: {reason}")).at(&place));
        let Some(path) = path else {
            return refuse("give the path in the container, like mount=/var/lib/data".to_owned());
        };
        let is_path = (path == "/" && parts == "disks")
            || path.strip_prefix('/').is_some_and(|path| {
                path.split('/').all(|part| !matches!(part, "" | "." | "..") && !part.chars().any(char::is_control))
            });
        let is_taken = TAKEN
            .iter()
            .any(|taken| path.strip_prefix(*taken).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')));
        if !is_path || is_taken || path.len() > PATH_BYTES_MAX {
            return refuse(format!("{path:?} cannot be a mount point: use a path like /var/lib/data"));
        }
        if !taken.insert(path.clone()) {
            return refuse(format!("something else is already mounted at {path}"));
        }
    }
    Ok(())
}

/// Checks the fields that describe the program.
fn admit_program(spec: &SystemSpec) -> Result<(), Refusal> {
    let check = |field: &str, is_valid: bool, reason: &str| match is_valid {
        true => Ok(()),
        false => Err(Refusal::invalid(format!("{field}: {reason}"))),
    };
    for (field, line) in [
        ("command", &spec.container.command),
        ("arguments", &spec.container.arguments),
        ("check", &spec.container.health_check.probe),
    ] {
        let Some(line) = line else { continue };
        long_text(field, line)?;
        let words = words(line).map_err(|error| Refusal::invalid(format!("{field}: {error}")))?;
        check(field, field == "arguments" || !words.is_empty(), "the command is empty; omit it instead")?;
    }
    let is_probe = spec.container.health_check.probe.as_deref().is_none_or(|probe| probe == NO_PROBE)
        || spec.health_check().is_some();
    check("check", is_probe, "write http:8080/health, tcp:5432, or a command")?;
    let can_restart = spec.health_check().is_some() && spec.container.restart != Some(Restart::Never);
    let reason = "this needs a health check, and a restart policy other than never";
    check("restart_unhealthy", !spec.container.restart_unhealthy || can_restart, reason)?;
    let is_signal = spec.container.stop_signal.as_deref().is_none_or(|signal| stop_signal(signal).is_some());
    check("stop_signal", is_signal, "use SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH or SIGKILL")?;
    spec.container.user.iter().try_for_each(|user| text("user", user))?;
    spec.container.workdir.iter().try_for_each(|path| text("workdir", path))?;
    check(
        "workdir",
        spec.container.workdir.as_ref().is_none_or(|path| path.starts_with('/')),
        "the path must begin with /",
    )?;
    for (name, value) in &spec.container.env {
        text("env", name)?;
        check("env", !name.is_empty() && !name.contains('='), "the name of a variable is empty or contains =")?;
        long_text(&format!("env.{name}"), value)?;
    }
    for (name, address) in &spec.container.hosts.0 {
        let is_valid = address.split(',').all(|one| one == HOST_GATEWAY || one.parse::<IpAddr>().is_ok());
        check(&format!("hosts.{name}"), is_valid, "this is not an IP address, or host-gateway")?;
    }
    let is_short = spec.container.hostname.as_ref().is_none_or(|name| name.as_str().len() <= HOST_NAME_BYTES_MAX);
    check("hostname", is_short, "the kernel allows at most 64 characters")?;
    let is_size = spec.container.log_size_bytes.is_none_or(|size| acp_wire_model::output::SIZES.contains(&size));
    check("log_size_bytes", is_size, "give a size from 64KiB to 4GiB")?;
    for (name, value) in &spec.container.sysctls.0 {
        let (field, is_own) = (format!("sysctls.{name}"), name.as_str().starts_with("net."));
        check(&field, is_own, "a container can only set parameters that begin with net.; set others on its node")?;
        text(&field, value)?;
    }
    for (name, file) in &spec.container.files.0 {
        long_text(&format!("files.{name}.content"), &file.content)?;
        file.owner.iter().try_for_each(|owner| text(&format!("files.{name}.owner"), owner))?;
        check(&format!("files.{name}.mode"), file.permissions().is_some(), "write octal digits, like 640")?;
    }
    Ok(())
}

/// Checks the rights, the limits and the name servers of the program.
fn admit_environment(SystemSpec { container, .. }: &SystemSpec) -> Result<(), Refusal> {
    let refuse = |field: &str, reason: String| Err(Refusal::invalid(format!("{field}: {reason}")));
    let known = [&CAPABILITIES[..], &GRANTED_CAPABILITIES].concat();
    if let Some(name) = container.cap_add.iter().find(|name| !known.contains(&name.as_str())) {
        let choices = GRANTED_CAPABILITIES.join(", ");
        return refuse(
            "cap_add",
            format!("a container cannot have {name:?}; choose from {choices}, or use a virtual machine"),
        );
    } else if let Some(name) =
        container.cap_drop.iter().find(|name| *name != "ALL" && !CAPABILITIES.contains(&name.as_str()))
    {
        return refuse(
            "cap_drop",
            format!("a container does not have {name:?}; choose ALL, or from {}", CAPABILITIES.join(", ")),
        );
    } else if let Some(server) = container.dns.iter().find(|server| server.parse::<IpAddr>().is_err()) {
        return refuse("dns", format!("{server:?} is not an IP address"));
    }
    let is_word = |word: &&String| {
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    for (field, words) in [("dns_search", &container.dns_search), ("group_add", &container.group_add)] {
        if let Some(word) = words.iter().find(|word| !is_word(word)) {
            return refuse(field, format!("{word:?} is not a name"));
        }
    }
    for (name, value) in &container.ulimits.0 {
        if !ULIMITS.contains(&name.as_str()) {
            return refuse("ulimits", format!("{name} is unknown; choose from {}", ULIMITS.join(", ")));
        } else if ulimit(value).is_none() {
            return refuse(&format!("ulimits.{name}"), "write a number, -1, or SOFT:HARD like 1024:4096".to_owned());
        }
    }
    let is_mode = |mode: &String| u32::from_str_radix(mode, 8).is_ok_and(|mode| mode <= 0o7777);
    match container.tmpfs.0.iter().find(|(_name, tmpfs)| !tmpfs.mode.iter().all(is_mode)) {
        Some((name, _tmpfs)) => refuse(&format!("tmpfs.{name}.mode"), "write octal digits, like 1777".to_owned()),
        None => Ok(()),
    }
}

/// Refuses dependencies on virtual machines, and cycles. The other containers may be created later.
pub(super) fn admit_dependencies(state: &State, name: &Name, spec: &SystemSpec) -> Result<(), Refusal> {
    let refuse = |reason: String| Err(Refusal::invalid(format!("depends_on: {reason}")));
    if spec.container.depends_on.0.len() > DEPENDENCIES_MAX {
        return refuse(format!("a container can have at most {DEPENDENCIES_MAX} dependencies"));
    }
    let (mut next, mut seen) = (Vec::from_iter(spec.container.depends_on.0.keys()), BTreeSet::new());
    while let Some(other) = next.pop() {
        if other == name {
            return refuse(format!("{name} would wait for itself; remove a dependency of the cycle"));
        }
        match state.require(Kind::System, other).ok().filter(|_| seen.insert(other)).map(|record| &record.spec) {
            Some(Spec::System(found)) if found.is_container() => next.extend(found.container.depends_on.0.keys()),
            Some(_) => return refuse(format!("{other} is a virtual machine; to start it earlier, use --start-order")),
            None => {}
        }
    }
    Ok(())
}

/// Checks a container that shares the network of another one, which may be created later.
pub(super) fn admit_shared_network(state: &State, name: &Name, is_new: bool, spec: &SystemSpec) -> Result<(), Refusal> {
    let Some(other) = &spec.container.network_of else { return Ok(()) };
    let reason = match state.require(Kind::System, other).ok().map(|record| &record.spec) {
        _ if other == name => "a container cannot share its own network; name another one".to_owned(),
        _ if !spec.nics.is_empty() || !spec.container.dns.is_empty() => {
            format!("it uses the interfaces, ports and name servers of {other}; set them there")
        }
        Some(Spec::System(found)) if !found.is_container() => format!("{other} is a virtual machine; name a container"),
        Some(Spec::System(found)) if found.container.network_of.is_some() => {
            format!("{other} shares the network of another container; name that one")
        }
        // They are moved one after the other.
        Some(Spec::System(found)) if is_new && found.node != spec.node => {
            format!("{other} is on {0}; add --node {0}", found.node)
        }
        _ => return Ok(()),
    };
    Err(Refusal::invalid(format!("network_of: {reason}")))
}

/// Checks a text that may have several lines.
fn long_text(field: &str, text: &str) -> Result<(), Refusal> {
    let reason = match text {
        CONCEALED => "*** is shown in place of a secret: give the secret itself".to_owned(),
        _ if text.contains('\0') => "it contains a zero byte; for binary data, see acpctl cp --help".to_owned(),
        _ if text.len() > TEXT_BYTES_MAX => format!("it has {} bytes; the maximum is {TEXT_BYTES_MAX}", text.len()),
        _ => return Ok(()),
    };
    Err(Refusal::invalid(format!("{field}: {reason}")))
}

pub(super) fn admit_registry(spec: &RegistrySpec) -> Result<(), Refusal> {
    text("host", &spec.host)?;
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-:[]".contains(&byte);
    if spec.host.is_empty() || !spec.host.bytes().all(is_plain) {
        return Err(Refusal::invalid("host: give only the host in lower case, like registry.example.org:5000"));
    }
    if spec.user.is_some() != spec.password.is_some() {
        return Err(Refusal::invalid("a login needs both: --user NAME --password @FILE"));
    }
    spec.user.iter().try_for_each(|user| text("user", user))?;
    certificates("ca", spec.ca.as_deref())
}

/// Checks the content and the size of each disk except the image.
fn admit_disks(spec: &SystemSpec) -> Result<(), Refusal> {
    for (name, disk) in spec.disks.0.iter().filter(|(name, disk)| !is_image(spec.container.builder, name, disk)) {
        let refuse = |reason: String| Err(Refusal::invalid(reason).at(format!("disks.{name}")));
        if disk.image.is_some() {
            return refuse("a container's disk is created empty or from a snapshot: omit the image".to_owned());
        }
        // A disk without a size uses an existing volume.
        if let Some(size) = disk.size_bytes.filter(|size| *size < DISK_MIN) {
            return refuse(format!("size_bytes is {size}; a container's disk needs at least {DISK_MIN}"));
        }
    }
    Ok(())
}

fn complete_root(state: &State, disk: &mut DiskSpec) -> Result<(), Refusal> {
    let Some(name) = &disk.image else {
        return Err(Refusal::invalid(
            "image: a container needs an image; to import one: acpctl image import NAME docker://HOST/NAME:TAG",
        ));
    };
    let image = image_of(state, name)?;
    if image.format != ImageFormat::Oci {
        let name = name.as_str();
        return Err(Refusal::invalid(format!(
            "image: {name:?} is a disk image for virtual machines; to create a virtual machine, omit the type"
        )));
    }
    if disk.size_bytes.is_some() || disk.volume.is_some() || disk.mount.is_some() {
        let reason = "this disk is the image, which has no size, volume or mount point; to limit what the container \
             writes: --disk own,size=5GiB,mount=/";
        return Err(Refusal::invalid(reason));
    }
    disk.pool = Some(image.pool.clone());
    Ok(())
}

/// Checks that the spec has no fields that only the other type of system supports.
pub(super) fn admit(old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    if old.is_some_and(|old| old.r#type != spec.r#type) {
        return Err(Refusal::precondition("type: the type of a system cannot change; create another system"));
    }
    if spec.is_container() {
        admit_program(spec)?;
        admit_environment(spec)?;
        admit_mounts(spec)?;
        admit_disks(spec)?;
        super::system_container::admit(old, spec)?;
    } else if let Some((name, _disk)) = spec.disks.0.iter().find(|(_name, disk)| disk.mount.is_some()) {
        return Err(Refusal::invalid(
            "mount: only containers have mount points; a virtual machine mounts its disks itself",
        )
        .at(format!("disks.{name}")));
    }
    let disks = || spec.disks.0.values();
    let (section, settings, parts, reason) = match spec.workload() {
        Workload::Vm(_) => {
            let parts = vec![("mount", spec.shares.0.values().any(|share| share.mount.is_some()))];
            ("container", json!(spec.container), parts, "only containers support this field")
        }
        Workload::Container(_) => {
            let parts = vec![
                ("reserve", disks().any(|disk| disk.reserve)),
                ("bus", disks().any(|disk| disk.bus.is_some())),
                ("iops", disks().any(|disk| disk.iops.is_some())),
                ("rate_bytes", disks().any(|disk| disk.rate_bytes.is_some())),
                ("model", spec.nics.0.values().any(|nic| nic.model.is_some())),
                ("connected", spec.nics.0.values().any(|nic| !nic.is_connected())),
            ];
            ("vm", json!(spec.vm), parts, "containers do not support this field")
        }
    };
    let in_section =
        settings.as_object().and_then(|fields| fields.keys().next()).map(|field| format!("{section}.{field}"));
    let in_part = || parts.iter().find(|(_field, is_given)| *is_given).map(|(field, _)| (*field).to_owned());
    in_section.or_else(in_part).map_or(Ok(()), |field| Err(Refusal::invalid(format!("{field}: {reason}"))))
}
