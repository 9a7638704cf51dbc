//! A builder: a container without a program, in whose unit Podman builds an image. The steps get the network, the limits, the
//! capabilities and the filter for system calls that a program would have.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::{
        fd::OwnedFd,
        unix::{fs::symlink, net::UnixStream},
    },
    path::Path,
    process::Stdio,
    sync::{Mutex, PoisonError},
};

use acp_wire_model::{
    container::Container,
    program::{BUILD_DISK, BuildOrder, Frame},
};
use rustix::{mount::mount_bind, process::Pid};

use crate::{
    children, copy,
    disks::remove_leftover,
    engine,
    exec::forward_output,
    options::SECCOMP,
    paths::{HOSTS, RESOLV_CONF},
    podman, runtime, store,
};

/// Name in a context of a Dockerfile that is no part of that context.
const OUTER_DOCKERFILE: &str = ".acp.Dockerfile";

/// Debian's certificate authorities, for `ADD https://`. The unit does not see the host's `/etc`.
const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// Maximum length of the file with the ID of the new image.
const ID_BYTES_MAX: u64 = 128;

/// Everything that a build needs besides its order.
#[derive(Debug)]
struct Builder {
    container: Container,
    /// Directory on its disk.
    directory: String,
    /// Connections to the units that unpack the images of its disks, in the order of the spec.
    images: Vec<OwnedFd>,
}

/// The builder, until its only build takes it.
static BUILDER: Mutex<Option<Builder>> = Mutex::new(None);

/// Makes this unit accept a build. The descriptors of the images are the last ones.
pub(crate) fn prepare(container: &Container, own: &str, mut fds: Vec<OwnedFd>) {
    let images = fds.split_off(fds.len().saturating_sub(disks_with_images(container).count()));
    let builder = Builder { container: container.clone(), directory: format!("{own}/build"), images };
    *BUILDER.lock().unwrap_or_else(PoisonError::into_inner) = Some(builder);
}

fn disks_with_images(container: &Container) -> impl Iterator<Item = &str> {
    container.spec.disks.0.iter().filter(|(_name, disk)| disk.image.is_some()).map(|(name, _disk)| name.as_str())
}

/// Builds an image for the client at the other end of `way`. Returns the exit status of Podman.
pub(crate) fn run(order: &BuildOrder, way: &UnixStream) -> io::Result<u8> {
    let builder = BUILDER.lock().unwrap_or_else(PoisonError::into_inner).take();
    let Builder { container, directory, images } = builder.ok_or_else(|| {
        io::Error::other("this container is no builder, or has built its image: use acpctl image build NAME DIRECTORY")
    })?;
    let path = |name: &str| format!("{directory}/{name}");
    remove_leftover(Path::new(&directory))?;
    ["context", "engine", "tmp"].into_iter().try_for_each(|name| fs::create_dir_all(path(name)))?;
    let mut context = tar::Archive::new(copy::Input::new(way));
    context.set_preserve_permissions(true);
    context
        .unpack(path("context"))
        .map_err(|error| io::Error::other(format!("cannot unpack the build context: {error}")))?;
    drop(fs::remove_file(path(&format!("context/{OUTER_DOCKERFILE}"))));

    let (mut dockerfile, mut in_use) = (order.dockerfile.clone(), Vec::new());
    for (disk, answer) in disks_with_images(&container).zip(images) {
        if let Some((image, lock)) = store::receive_record(answer, || true)? {
            dockerfile = dockerfile.replace(&format!("{BUILD_DISK}{disk}"), &image.id);
            in_use.push(lock);
        }
    }
    if !in_use.is_empty() {
        store::use_private_locks()?;
    }
    engine::write_settings(&container, |text| eprintln!("{text}"))?;
    podman::configure(&path("engine"), &container.spec.capabilities())?;
    fs::write(runtime::SETTINGS, r#"{ "is_build": true }"#)?;
    fs::write(path("Dockerfile"), dockerfile)?;
    mount_bind(path("tmp"), "/var/tmp")?;
    symlink(RESOLV_CONF, "/etc/resolv.conf").and_then(|()| symlink(HOSTS, "/etc/hosts"))?;

    let (log, writer) = io::pipe()?;
    let mut build = podman::command();
    build.args(arguments(order, &directory)).env("SSL_CERT_DIR", AUTHORITIES);
    let pid = Pid::from_child(&children::spawn(build.stdout(writer.try_clone()?).stderr(writer))?);
    drop(build);
    forward_output(log, way, Frame::Errors);
    match children::wait(pid) {
        0 => save(&path("id"), way),
        status => Ok(status),
    }
}

/// Sends the archive of the image whose ID is in a file.
fn save(id_file: &str, way: &UnixStream) -> io::Result<u8> {
    let mut id = String::new();
    File::open(id_file)?.take(ID_BYTES_MAX).read_to_string(&mut id)?;
    let mut save = podman::command();
    save.args(["save", "--quiet", "--format=docker-archive", id.trim().trim_start_matches("sha256:")]);
    let mut child = children::spawn(save.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    crate::exec::pass_on(&mut child, way)?;
    Ok(children::wait(Pid::from_child(&child)))
}

/// Returns the arguments of Podman. Docker's format keeps `HEALTHCHECK` and `SHELL`. The context has been filtered already.
fn arguments(BuildOrder { dockerfile: _, args, target }: &BuildOrder, directory: &str) -> Vec<String> {
    let fixed = "build --format=docker --pull=never --network=host --isolation=oci --http-proxy=false --identity-label=false \
        --ignorefile=/dev/null --layers";
    let mut all: Vec<String> = fixed.split_whitespace().map(str::to_owned).collect();
    all.extend([
        format!("--security-opt=seccomp={SECCOMP}"),
        format!("--file={directory}/Dockerfile"),
        format!("--iidfile={directory}/id"),
    ]);
    all.extend(args.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    all.extend(target.iter().map(|target| format!("--target={target}")));
    all.push(format!("{directory}/context"));
    all
}
