//! Containers: the unit that runs in place of QEMU, and its network links.

use std::{
    fs::File,
    io::{self, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    time::Duration,
};

use acp_base::{ByteSize, Failure, Uid};
use acp_core_system::command_line::disk_fd;
use acp_io_daemon::Context;
use acp_io_rpc::{Client, Unit, socket_pair};
use acp_wire_api::{
    framework::{Limits, SpawnUnitRequest},
    network::{OpenTap, OpenTapRequest},
    vmm::{Apply, ApplyRequest, Command, Step},
};
use acp_wire_model::{container::Container, image::DiskFormat, system::SystemSpec};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::io::AsyncReadExt as _;

use crate::{
    guest::{opening::OpenDisk, subject::Subject},
    names::{CONTAINER, VMM},
};

/// Names of the descriptors in the unit's template: the answer about the image, and the container's description. The description may
/// contain secrets, so it is not passed as arguments.
const FDS: [&str; 2] = ["image", "container"];

/// Time limit for unpacking an image, including the wait for others.
const PULL_MAX: Duration = Duration::from_secs(3 * 3600);

/// Builds the request that spawns the unit of a container.
pub(crate) async fn request(
    context: &Context,
    Subject { uid, name, spec, is_held, .. }: &Subject,
    disks: Vec<OpenDisk>,
) -> Result<(SpawnUnitRequest, Vec<OwnedFd>), Failure> {
    let (mut files, mut names, mut arguments, mut mounts) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let (mut images, client) = (Vec::new(), &context.client);
    let joins = super::shared_network::owner(client, spec).await?;
    for OpenDisk { disk, fds, .. } in disks {
        // The descriptor is the only layer, or a connection to the server of the layers.
        let file = fds.into_iter().next();
        match spec.disks.0.get(&disk.name).and_then(|disk| disk.mount.clone()) {
            None => images.extend(file.map(|file| (disk.name.clone(), file))),
            Some(mount) => {
                if !spec.container.layered_disks
                    && disk.layers.first().is_none_or(|layer| layer.format != DiskFormat::Raw)
                {
                    let disk = &disk.name;
                    return Err(Failure::precondition(format!(
                        "disk {disk} has layers, which this container does not use: acpctl system set {name} \
                         --layered-disks"
                    )));
                }
                let name = disk_fd(disk.slot, 0);
                arguments.push(format!("{{fd:{name}}}"));
                names.push(name);
                mounts.push(mount);
                files.extend(file);
            }
        }
    }
    let (image, bases) =
        pull_all(context, spec, images).await.map_err(|failure| failure.context("its image cannot be prepared"))?;
    let (mut complete, devices) = with_device_paths(context, spec).await?;
    let shares = super::shares::open_for_container(client, &mut complete).await?;
    for (number, directory) in shares.fds.into_iter().enumerate() {
        files.push(directory);
        // The framework mounts the descriptors whose names begin like this.
        let name = format!("disk-share{number}");
        arguments.push(format!("{{fd:{name}}}"));
        names.push(name);
    }
    for (number, base) in bases.into_iter().enumerate() {
        arguments.push(format!("{{fd:base{number}}}"));
        names.push(format!("base{number}"));
        files.push(base);
    }
    let container = Container {
        name: name.clone(),
        identity: spec.identity(*uid),
        spec: complete,
        mounts,
        shares: shares.of_pools,
        host_mounts: shares.host_mounts,
        is_held: *is_held,
        memory_limit: ByteSize(memory_limit(spec)),
    };
    let said = in_memory(&container).map_err(|error| Failure::internal(format!("a file in memory: {error}")))?;
    let request = SpawnUnitRequest {
        template: CONTAINER.to_owned(),
        instance: uid.simple(),
        host_paths: shares.host_paths,
        joins,
        arguments,
        fds: FDS.map(str::to_owned).into_iter().chain(names).collect(),
        devices,
        limits: Limits {
            memory_bytes: Some(memory_limit(spec)),
            cpu_percent: cpu_limit(spec, spec.cpu_max_percent.map(|most| most.get())),
            tasks: spec.container.pids_limit.map(|limit| limit.get()),
        },
        ..SpawnUnitRequest::default()
    };
    Ok((request, [image, said].into_iter().chain(files).collect()))
}

/// Returns the spec with the path of each device in the container, and their paths on this node.
async fn with_device_paths(context: &Context, spec: &SystemSpec) -> Result<(SystemSpec, Vec<String>), Failure> {
    let (mut complete, mut paths) = (spec.clone(), Vec::new());
    for (name, device) in &mut complete.devices.0 {
        let mapping = crate::host::passthrough::mapping_of(&context.client, name, device).await?;
        let (node, of) = (&spec.node, &mapping.name);
        let missing = || {
            Failure::precondition(format!(
                "mapping {of} has no path on {node}: acpctl mapping set {of} --path {node}=PATH"
            ))
        };
        let path = mapping.spec.paths.0.get(node).ok_or_else(missing)?;
        device.path.get_or_insert_with(|| path.clone());
        paths.push(path.clone());
    }
    Ok((complete, paths))
}

/// Starts to unpack the images of a container's disks. Returns the connection for its own image, and those for the images of a builder.
async fn pull_all(
    context: &Context,
    spec: &SystemSpec,
    mut images: Vec<(acp_base::Name, OwnedFd)>,
) -> Result<(OwnedFd, Vec<OwnedFd>), Failure> {
    images.sort_by(|one, other| one.0.cmp(&other.0));
    let mut answers = Vec::new();
    for (_disk, archive) in images {
        answers.push(pull(context, archive).await?);
    }
    // A builder has no image of its own, and never reads this connection.
    let own = if spec.container.builder { Some(socket_pair()?.1) } else { answers.pop() };
    Ok((own.ok_or_else(|| Failure::internal("the container's image is missing"))?, answers))
}

/// Starts a unit that adds an image to the node's store. Returns the connection on which the container's monitor gets the result.
async fn pull(context: &Context, archive: OwnedFd) -> Result<OwnedFd, Failure> {
    let (answer, far) =
        UnixStream::pair().map_err(|error| Failure::unavailable(format!("cannot create sockets: {error}")))?;
    let ((mut ended, owner), unit) =
        (socket_pair()?, Unit::new(&context.client, "pull", acp_io_daemon::new_uid().simple()));
    let request = SpawnUnitRequest {
        fds: ["archive", "answer", "owner"].map(str::to_owned).into(),
        ..SpawnUnitRequest::default()
    };
    let spawned = unit.spawn_fds(request, vec![archive, far.into(), owner]).await;
    // Unpacking can take longer than a start may, and goes on if the container is stopped.
    context.spawn("end of a pull", async move {
        drop(tokio::time::timeout(PULL_MAX, ended.read_u8()).await);
        if let Err(failure) = unit.erase().await {
            tracing::warn!(unit = unit.name(), %failure, "cannot remove the unit that has unpacked an image");
        }
    });
    spawned.map(|_unit| answer.into())
}

/// Returns the memory that the program of a container may use, in bytes.
pub(crate) fn memory_limit(spec: &SystemSpec) -> u64 {
    let (own, node) = (spec.memory_bytes.0, rustix::system::sysinfo());
    let half_of_node = node.totalram.saturating_mul(node.mem_unit.into()) / 2;
    if spec.container.burst_memory { own.max(half_of_node) } else { own }
}

/// Returns the processor time that a container may use, in percent: that of its processors, but not more than `most`.
pub(crate) fn cpu_limit(spec: &SystemSpec, most: Option<u32>) -> Option<u32> {
    (!spec.container.burst_cpus).then(|| spec.cpus.get() * 100).into_iter().chain(most).min()
}

fn in_memory(container: &Container) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create("container", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(container)?)?;
    Ok(file.into())
}

/// Creates the network links of a container in the network namespace of its unit, before its program runs.
pub(crate) async fn link(client: &Client, system: Uid, spec: &SystemSpec, checks_address: bool) -> Result<(), Failure> {
    let process = Unit::new(client, CONTAINER, system.simple()).status().await?.pid;
    if process.is_none() {
        return Err(Failure::unavailable("the container's process has ended"));
    }
    let (mut steps, mut has_route) = (Vec::new(), false);
    for nic in spec.nics.0.keys() {
        let request =
            OpenTapRequest { system, nic: nic.clone(), process, incoming: None, queues: None, checks_address };
        let (mut reply, _none) = client.service("network").call_fds::<OpenTap>(request, Vec::new()).await?;
        // The first interface with a gateway gets the default route.
        if let Some(link) = &mut reply.inside {
            link.gateway = link.gateway.take().filter(|_| !has_route);
            link.uses_dhcp_gateway &= !has_route;
            has_route |= link.gateway.is_some() || link.uses_dhcp_gateway;
        }
        let arguments = serde_json::to_value(reply.inside);
        let arguments = arguments.map_err(|error| Failure::internal(format!("cannot read a link: {error}")))?;
        let command = Command { execute: "set-link".to_owned(), arguments };
        steps.push(Step {
            command,
            takes_fd: false,
            may_fail: false,
            until_gone: None,
            until_ended: None,
            until_migrated: false,
            undo: None,
        });
    }
    client.instance(VMM, &system.simple()).call::<Apply>(ApplyRequest { steps }).await.map(drop)
}
