//! Prepares everything that the process of a unit needs: directories, devices, sockets, files and environment.

use std::{
    collections::BTreeMap,
    fs, io,
    os::{
        fd::OwnedFd,
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
};

use acp_base::Failure;
use acp_io_failpoint::point;
use acp_io_supervised_process::{
    Ownership, bind, ensure_directory,
    launch::{Bind, HostBind, Launch, STORED_IDS},
};
use acp_wire_model::share::{HostPath, PUBLIC_PATHS, can_be_granted, is_plain_path};
use rustix::fs::OFlags;

use crate::{
    account::Account,
    catalog::UnitName,
    devices::{self, Devices},
    error::StartError,
    logs,
    placeholders::PlaceholderValues,
    template::{self, Log, Pass, Readiness, Socket, Template},
    unit::Unit,
    unit_environment::UnitEnvironment,
};

/// Search path for programs.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/libexec:/usr/lib/qemu";

/// Variables that units inherit from the framework's own environment if they are set.
const INHERITED: [&str; 2] = ["ACP_LOG", "ACP_LOG_FORMAT"];

/// A process that is ready to be started.
#[derive(Debug)]
pub(crate) struct PreparedProcess {
    pub(crate) launch: Launch,
    /// File descriptors in the order of their numbers.
    pub(crate) descriptors: Vec<OwnedFd>,
}

/// Prepares the process of a unit.
pub(crate) fn prepare(
    site: &UnitEnvironment,
    devices: &mut Devices,
    unit: &mut Unit,
) -> Result<PreparedProcess, StartError> {
    if unit.given.len() < unit.parameters.fds.len() {
        return Err(StartError::DescriptorsLost);
    }
    let name = unit.name.to_string();
    let records = site.records(&name);
    let shim = site.accounts.shim();
    ensure(&records, Ownership { uid: shim.uid, gid: shim.gid, mode: 0o755 })?;
    make_directories(site, unit)?;
    point("framework.start.directories-made")?;
    let groups = groups(site, devices, unit)?;
    vfio_groups(unit).try_for_each(|path| devices::lend(path, unit.account.uid))?;
    bind_listeners(site, unit)?;
    point("framework.start.sockets-bound")?;
    let (names, descriptors) = descriptors(site, unit)?;
    point("framework.start.descriptors-opened")?;
    let listeners = unit.listeners.len();
    let places = PlaceholderValues { paths: &site.paths, instance: unit.name.instance.as_deref(), descriptors: &names };
    let fill = |text: &String| places.fill(text).map_err(StartError::Template);
    let template = &unit.template;
    let number = |wanted: &Option<String>| names.iter().position(|name| Some(name) == wanted.as_ref());
    let read_only = number(&template.mount_read_only);
    let own_ids = site.accounts.container_ids(unit.account).filter(|_| template.monitors_program);
    let own_ids = unit.parameters.joins.map(|(_pid, first)| first).or(own_ids);
    let bound = |bind: &template::Bind| {
        let path = places.path(&bind.path).map_err(StartError::Template)?;
        Ok::<_, StartError>(Bind { name: bind.name.clone(), path, read_only: bind.read_only })
    };
    let launch = Launch {
        program: fill(&template.program)?,
        arguments: template.arguments.iter().chain(&unit.parameters.arguments).map(fill).collect::<Result<_, _>>()?,
        environment: environment(site, unit, &names[..listeners]).into_iter().collect(),
        unit: name.clone(),
        uid: unit.account.uid,
        gid: unit.account.gid,
        groups,
        capabilities: template.capabilities.iter().filter_map(|capability| capability.parse().ok()).collect(),
        namespaced_ids: template.namespaces.then_some(own_ids.unwrap_or(STORED_IDS)),
        joins: unit.parameters.joins.map(|(pid, _first)| pid),
        binds: template.binds.iter().map(bound).collect::<Result<_, _>>()?,
        program_cgroups: unit.group.program_folders(),
        host_binds: unit
            .parameters
            .host_paths
            .iter()
            .map(|path| host_bind(site, path, template))
            .collect::<Result<_, _>>()?,
        devices: unit.parameters.devices.iter().filter(|_| template.monitors_program).map(PathBuf::from).collect(),
        mount: number(&template.mount).or(read_only),
        mount_read_only: read_only.is_some(),
        disks: numbers_of_disks(template.disks.as_deref(), &names),
        cgroups: unit.group.folders(),
        open_files_max: template.open_files_max,
        oom_score: template.oom_score,
        locked_bytes_max: vfio_groups(unit).next().and(unit.parameters.limits.memory_bytes),
        descriptors: descriptors.len(),
        listeners,
        records,
        log: site.log(&name),
        log_bytes_max: site.log_bytes_max,
        log_files: site.log_files,
        shim_uid: shim.uid,
        shim_gid: shim.gid,
    };
    Ok(PreparedProcess { launch, descriptors })
}

/// Checks a path of the host. The cluster has done that too, but does not know where this node has ACP's own files.
fn host_bind(
    site: &UnitEnvironment,
    HostPath { grant, path, subpath, read_only }: &HostPath,
    template: &Template,
) -> Result<HostBind, StartError> {
    let is_related =
        |own: &PathBuf| own.canonicalize().is_ok_and(|own| own.starts_with(path) || Path::new(path).starts_with(own));
    let is_own = [&site.paths.state_root, &site.paths.config, &site.paths.run, &site.paths.log, &site.paths.bin]
        .into_iter()
        .any(is_related);
    let is_allowed = match grant {
        Some(_share) => can_be_granted(path) && !is_own && (subpath.is_empty() || is_plain_path(subpath)),
        None => PUBLIC_PATHS.contains(&path.as_str()) && *read_only,
    };
    if !is_allowed {
        return Err(StartError::Template(format!(
            "no guest can have {path}, because of the node's own files there; use another directory"
        )));
    }
    let record = grant.map(|share| site.paths.state.join("grants").join(share.to_string()));
    Ok(HostBind {
        path: path.into(),
        subpath: subpath.into(),
        record,
        read_only: *read_only,
        is_file: template.creates_host_files,
        has_private_parents: template.owners == ["backup"],
    })
}

fn vfio_groups(unit: &Unit) -> impl Iterator<Item = &String> {
    unit.parameters.devices.iter().filter(|path| devices::is_vfio_group(path))
}

fn numbers_of_disks(prefix: Option<&str>, names: &[String]) -> Vec<usize> {
    let is_disk = |name: &String| prefix.is_some_and(|prefix| name.starts_with(prefix));
    names.iter().enumerate().filter(|(_, name)| is_disk(name)).map(|(number, _)| number).collect()
}

/// Binds the listening sockets that the unit does not have yet.
pub(crate) fn bind_listeners(site: &UnitEnvironment, unit: &mut Unit) -> Result<(), StartError> {
    make_socket_directories(site, unit)?;
    for socket in unit.template.sockets.iter().filter(|socket| socket.pass == Pass::Listen) {
        if !unit.listeners.contains_key(&socket.name) {
            let (path, ownership) = place_socket(site, unit.account, unit.name.instance.as_deref(), socket)?;
            unit.listeners.insert(socket.name.clone(), bind(&path, ownership)?);
        }
    }
    Ok(())
}

/// Returns the path of a socket, with its owner, group and mode.
pub(crate) fn place_socket(
    site: &UnitEnvironment,
    own: Account,
    instance: Option<&str>,
    socket: &Socket,
) -> Result<(PathBuf, Ownership), StartError> {
    let places = PlaceholderValues { paths: &site.paths, instance, descriptors: &[] };
    let path = places.path(&socket.path).map_err(StartError::Template)?;
    let uid =
        if socket.owner == "self" { Some(own.uid) } else { site.accounts.named(&socket.owner).map(|owner| owner.uid) };
    let gid = if socket.group == "self" { Some(own.gid) } else { site.accounts.group_named(&socket.group) };
    // The catalog has already validated all three.
    let mode = template::mode(&socket.mode).map_err(StartError::Template)?;
    match (uid, gid) {
        (Some(uid), Some(gid)) => Ok((path, Ownership { uid, gid, mode })),
        _ => Err(StartError::Template(format!("socket {}: unknown owner or group", socket.name))),
    }
}

fn ensure(path: &Path, ownership: Ownership) -> Result<(), StartError> {
    ensure_directory(path, ownership).map_err(StartError::path("create the directory", path))
}

fn make_directories(site: &UnitEnvironment, unit: &Unit) -> Result<(), StartError> {
    make_directories_if(site, unit, |_path| true)
}

/// Creates the directories of sockets. Sockets are bound before anything else is prepared for a unit.
fn make_socket_directories(site: &UnitEnvironment, unit: &Unit) -> Result<(), StartError> {
    make_directories_if(site, unit, |path| path.starts_with(&site.paths.run))
}

fn make_directories_if(site: &UnitEnvironment, unit: &Unit, wanted: impl Fn(&Path) -> bool) -> Result<(), StartError> {
    let places = PlaceholderValues { paths: &site.paths, instance: unit.name.instance.as_deref(), descriptors: &[] };
    for directory in &unit.template.directories {
        let path = places.path(&directory.path).map_err(StartError::Template)?;
        let owner = if directory.owner == "self" { Some(unit.account) } else { site.accounts.named(&directory.owner) };
        let owner =
            owner.ok_or_else(|| StartError::Template(format!("directory {}: unknown owner", path.display())))?;
        let mode = template::mode(&directory.mode).map_err(StartError::Template)?;
        if wanted(&path) {
            ensure(&path, Ownership { uid: owner.uid, gid: owner.gid, mode })?;
        }
    }
    Ok(())
}

/// Returns the groups of a unit. A unit created on request gets only the devices that were requested.
fn groups(site: &UnitEnvironment, devices: &mut Devices, unit: &Unit) -> Result<Vec<u32>, StartError> {
    let (template, asked) = (&unit.template, &unit.parameters.devices);
    let mut groups: Vec<u32> = template.groups.iter().filter_map(|name| site.accounts.group_named(name)).collect();
    for device in template.devices.iter().filter(|device| template.boot || asked.contains(&device.path)) {
        let gid = device.group.as_ref().and_then(|noun| site.accounts.group_named(noun));
        groups.extend(devices.give(Path::new(&device.path), device.optional, gid)?);
    }
    groups.sort_unstable();
    groups.dedup();
    Ok(groups)
}

/// Returns all file descriptors of the new process with their names: listening sockets first, then named sockets, log
/// files, and those passed by the caller.
fn descriptors(site: &UnitEnvironment, unit: &Unit) -> Result<(Vec<String>, Vec<OwnedFd>), StartError> {
    let (mut names, mut fds) = (Vec::new(), Vec::new());
    let again =
        |fd: &OwnedFd| fd.try_clone().map_err(StartError::path("duplicate a descriptor of", &unit.template.program));
    for socket in unit.template.sockets.iter().filter(|socket| socket.pass == Pass::Listen) {
        if let Some(listener) = unit.listeners.get(&socket.name) {
            names.push(socket.name.clone());
            fds.push(again(listener)?);
        }
    }
    for socket in unit.template.sockets.iter().filter(|socket| socket.pass == Pass::Named) {
        let (path, ownership) = place_socket(site, unit.account, unit.name.instance.as_deref(), socket)?;
        names.push(socket.name.clone());
        fds.push(bind(&path, ownership)?);
    }
    for log in &unit.template.logs {
        names.push(log.name.clone());
        fds.push(open_log(site, unit, log)?);
    }
    for (name, fd) in unit.parameters.fds.iter().zip(&unit.given) {
        names.push(name.clone());
        fds.push(again(fd)?);
    }
    Ok((names, fds))
}

/// Opens a log file of the unit's user for appending. The user may own the directory, so symbolic links and files with
/// other hard links are rejected.
fn open_log(site: &UnitEnvironment, unit: &Unit, log: &Log) -> Result<OwnedFd, StartError> {
    let places = PlaceholderValues { paths: &site.paths, instance: unit.name.instance.as_deref(), descriptors: &[] };
    let path = places.path(&log.path).map_err(StartError::Template)?;
    let open = || -> io::Result<OwnedFd> {
        let flags = i32::try_from((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits()).map_err(io::Error::other)?;
        let mut options = fs::File::options();
        let file = options.append(true).create(true).mode(0o600).custom_flags(flags).open(&path)?;
        let present = file.metadata()?;
        if !present.is_file() || present.nlink() != 1 {
            return Err(io::Error::other("it is not a regular file without other hard links"));
        }
        std::os::unix::fs::fchown(&file, Some(unit.account.uid), Some(unit.account.gid))?;
        rustix::fs::fcntl_setfl(&file, OFlags::APPEND)?;
        Ok(file.into())
    };
    open().map_err(StartError::path("open", path))
}

/// Returns the path of a log in a unit's template, whether the unit exists or not.
pub(crate) fn log_path(site: &UnitEnvironment, unit: &UnitName, log: &str) -> Result<PathBuf, Failure> {
    let template = site.catalog.get(&unit.template);
    let log = template.and_then(|template| template.logs.iter().find(|known| known.name == log));
    let log = log.ok_or_else(|| Failure::not_found(format!("{unit} has no log with that name")))?;
    let places = PlaceholderValues { paths: &site.paths, instance: unit.instance.as_deref(), descriptors: &[] };
    places.path(&log.path).map_err(Failure::internal)
}

/// Returns the directory that a unit with a private root can write to, whether the unit exists or not.
pub(crate) fn own_directory(site: &UnitEnvironment, unit: &UnitName) -> Result<PathBuf, Failure> {
    let template = site.catalog.get(&unit.template);
    let bind = template.and_then(|template| template.binds.iter().find(|bind| bind.name == "own"));
    let bind = bind.ok_or_else(|| Failure::not_found(format!("{unit} is not the unit of a container")))?;
    let places = PlaceholderValues { paths: &site.paths, instance: unit.instance.as_deref(), descriptors: &[] };
    places.path(&bind.path).map_err(Failure::internal)
}

fn environment(site: &UnitEnvironment, unit: &Unit, listeners: &[String]) -> BTreeMap<String, String> {
    let path = |path: &Path| path.display().to_string();
    let mut all = BTreeMap::from([
        ("PATH".to_owned(), PATH.to_owned()),
        ("ACP_NODE".to_owned(), site.node().to_string()),
        ("ACP_RUN_DIR".to_owned(), path(&site.paths.run)),
        ("ACP_STATE_DIR".to_owned(), path(&site.paths.state_root)),
        ("ACP_LOG_DIR".to_owned(), path(&site.paths.log)),
        ("ACP_CONFIG_DIR".to_owned(), path(&site.paths.config)),
        ("ACP_BIN_DIR".to_owned(), path(&site.paths.bin)),
        ("ACP_IDENTITIES".to_owned(), site.accounts.identities()),
    ]);
    all.extend(INHERITED.into_iter().filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))));
    all.extend(unit.name.instance.iter().map(|instance| ("ACP_INSTANCE".to_owned(), instance.clone())));
    if unit.template.readiness == Readiness::Notify || unit.template.watchdog_s.is_some() {
        all.insert("NOTIFY_SOCKET".to_owned(), path(&site.notify_socket()));
    }
    if let Some(silence) = unit.template.watchdog() {
        all.insert("WATCHDOG_USEC".to_owned(), silence.as_micros().to_string());
    }
    if !listeners.is_empty() {
        all.insert("LISTEN_FDNAMES".to_owned(), listeners.join(":"));
    }
    all.extend(unit.parameters.environment.clone());
    all
}

/// Removes the listening sockets of a unit that should not run, so that callers get an error immediately.
pub(crate) fn close_listeners(site: &UnitEnvironment, unit: &mut Unit) -> Result<(), StartError> {
    let places = PlaceholderValues { paths: &site.paths, instance: unit.name.instance.as_deref(), descriptors: &[] };
    let listening = unit.template.sockets.iter().filter(|socket| socket.pass == Pass::Listen);
    for path in listening.filter_map(|socket| places.path(&socket.path).ok()) {
        gone(fs::remove_file(&path)).map_err(StartError::path("remove", &path))?;
    }
    unit.listeners.clear();
    Ok(())
}

/// Removes everything of an instance in the run directory, the records of its shim, and its control group. Missing
/// files are not an error.
pub(crate) fn clean(site: &UnitEnvironment, unit: &Unit) -> Result<(), StartError> {
    let places = PlaceholderValues { paths: &site.paths, instance: unit.name.instance.as_deref(), descriptors: &[] };
    vfio_groups(unit).try_for_each(|path| devices::take_back(path, unit.account.uid))?;
    let sockets = unit.template.sockets.iter().filter_map(|socket| places.path(&socket.path).ok());
    for path in sockets {
        gone(fs::remove_file(&path)).map_err(StartError::path("remove", &path))?;
    }
    point("framework.remove.sockets-removed")?;
    let of_instance = unit.template.directories.iter().rev().filter(|directory| directory.path.contains("{instance}"));
    let paths = of_instance.filter_map(|directory| Some((places.path(&directory.path).ok()?, &directory.owner)));
    for (path, owner) in paths.filter(|(path, _owner)| path.starts_with(&site.paths.run)) {
        match gone(if owner == "self" { fs::remove_dir_all(&path) } else { fs::remove_dir(&path) }) {
            // Another unit of the same instance may still use the directory.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            removed => removed.map_err(StartError::path("remove", &path))?,
        }
    }
    point("framework.remove.directories-removed")?;
    let records = site.records(&unit.name.to_string());
    gone(fs::remove_dir_all(&records)).map_err(StartError::path("remove", &records))?;
    Ok(unit.group.remove()?)
}

/// Deletes the state and the logs of an instance.
pub(crate) fn erase_left(site: &UnitEnvironment, template: &Template, unit: &UnitName) -> io::Result<()> {
    let places = PlaceholderValues { paths: &site.paths, instance: unit.instance.as_deref(), descriptors: &[] };
    let of_instance = template.directories.iter().filter(|directory| directory.path.contains("{instance}"));
    let paths = of_instance.filter_map(|directory| places.path(&directory.path).ok());
    for path in paths.filter(|path| path.starts_with(&site.paths.state_root)) {
        gone(fs::remove_dir_all(&path))?;
    }
    logs::kept(&site.log(&unit.to_string()), site.log_files).try_for_each(|log| gone(fs::remove_file(log)))
}

fn gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
