//! Validation of shares, and of systems that use them.

use acp_base::{ByteSize, Code, Name};
use acp_wire_model::{
    Kind,
    pool::{PoolDriver, PoolSpec},
    share::{PUBLIC_PATHS, ShareSpec, can_be_granted, is_plain_path},
    system::SystemSpec,
};

use super::Subject;
use crate::{
    limits::{DISK_MAX, PATH_BYTES_MAX, SHARE_MIN, SHARE_STEP, TAG_BYTES_MAX},
    refusal::Refusal,
    spec::Spec,
    state::State,
};

/// Fills in the nodes of a share without nodes: those of its pool.
pub(super) fn complete(state: &State, mut spec: ShareSpec) -> ShareSpec {
    if spec.nodes.is_none() {
        let nodes = state.find(Kind::Pool, spec.pool.as_str()).and_then(|pool| pool.nodes.named());
        spec.nodes = nodes.map(|nodes| nodes.into_iter().collect());
    }
    spec
}

/// Checks the length of the name, which is the mount tag in guests, and that the node can mount files of the pool.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: ShareSpec) -> Result<ShareSpec, Refusal> {
    let found = subject.name.as_str().len();
    if found > TAG_BYTES_MAX {
        return Err(Refusal::invalid(format!(
            "the name has {found} characters; guests support at most {TAG_BYTES_MAX} for a share"
        )));
    }
    if let Some(Spec::Share(old)) = subject.old {
        stays(old, &spec)?;
    }
    if let Some(path) = &spec.path {
        return admit_path(path, &spec).map(|()| spec);
    }
    let (pool, lies_in) = (&spec.pool, pool_of(state, &spec.pool));
    if spec.volume.is_some() {
        let reason = match lies_in.is_some_and(|pool| pool.shared) {
            true => {
                "containers of several nodes cannot mount one volume; omit it, and the share is a directory of this shared pool"
            }
            false if spec.size_bytes.is_some() => "it has the size of its disk; omit size_bytes",
            false => return Ok(spec),
        };
        return Err(Refusal::invalid(format!("volume: {reason}")));
    }
    if lies_in.is_some_and(|pool| pool.driver != PoolDriver::Directory) {
        return Err(Refusal::precondition(format!(
            "pool {pool} cannot contain shares, because only the storage service can access its files: use a pool \
             with the driver directory"
        )));
    }
    if spec.size_bytes.is_some() && lies_in.is_some_and(|pool| pool.shared) {
        return Err(Refusal::precondition(format!(
            "size_bytes: pool {pool} is shared, so only its file system can limit the size of a share: omit the size"
        )));
    }
    spec.size_bytes.map_or(Ok(()), is_size)?;
    Ok(spec)
}

fn admit_path(path: &str, spec: &ShareSpec) -> Result<(), Refusal> {
    super::text("path", path)?;
    let reason = if !can_be_granted(path) {
        "give an absolute path without a final slash, which neither contains the node's own files nor is a part of them"
    } else if spec.size_bytes.is_some() || spec.volume.is_some() || spec.pool.as_str() != "default" {
        "a share with a path has no pool, volume or size"
    } else {
        return Ok(());
    };
    Err(Refusal::invalid(format!("path: {path:?} cannot be granted: {reason}")))
}

fn is_size(size: ByteSize) -> Result<(), Refusal> {
    if size < SHARE_MIN || size > DISK_MAX || !size.bytes().is_multiple_of(SHARE_STEP.bytes()) {
        let bytes = size.bytes();
        return Err(Refusal::invalid(format!(
            "size_bytes is {bytes}; a share needs a multiple of {SHARE_STEP} from {SHARE_MIN} to {DISK_MAX}"
        )));
    }
    Ok(())
}

/// Refuses changes that would leave the files of a share behind, and smaller sizes.
fn stays(old: &ShareSpec, new: &ShareSpec) -> Result<(), Refusal> {
    if (&old.pool, &old.path, &old.volume) != (&new.pool, &new.path, &new.volume)
        || old.size_bytes.is_some() != new.size_bytes.is_some()
    {
        return Err(Refusal::precondition(
            "the pool of a share cannot change, nor its path or volume, and a size limit cannot be added or removed, because the files would \
             be left behind; create another share",
        ));
    }
    match old.size_bytes.zip(new.size_bytes) {
        Some((old, new)) if new < old => {
            Err(Refusal::precondition(format!("size_bytes is {new}, but the share has {old}; a share can only grow")))
        }
        _ => Ok(()),
    }
}

/// Checks that all shares of a system exist. They are not created implicitly, because a misspelt name would create an
/// empty share.
pub(super) fn are_there(state: &State, spec: &SystemSpec) -> Result<(), Refusal> {
    for (name, share) in &spec.shares.0 {
        let refuse = |reason: &str| Err(Refusal::invalid(reason).at(format!("shares.{name}")));
        if !spec.is_container() && (share.subpath.is_some() || share.no_copy || !share.also.is_empty()) {
            return refuse("only containers support subpath, no_copy and also");
        } else if !spec.is_container() && spec_of(state, name).is_some_and(|share| share.volume.is_some()) {
            return refuse("only containers can mount the volume of a container; use a share without a volume");
        } else if !spec.is_container() && !share.read_only && is_writable_path(state, name) {
            return refuse(
                "a virtual machine can only read a path of its node; add read_only=yes, or use a share in a pool",
            );
        } else if !share
            .mounts()
            .iter()
            .flat_map(|mount| &mount.subpath)
            .all(|path| is_plain_path(path) && path.len() <= PATH_BYTES_MAX)
        {
            return refuse("subpath: give a relative path like site/public");
        }
    }
    for (name, disk) in
        spec.disks.0.iter().filter(|(_name, disk)| disk.moving_to.is_some() || spec.container.layered_disks)
    {
        let is_its =
            |share: &ShareSpec| share.volume.as_ref().is_some_and(|volume| disk.place() == Some((&share.pool, volume)));
        if let Some(share) =
            state.objects(Kind::Share).find(|one| matches!(&one.spec, Spec::Share(share) if is_its(share)))
        {
            return Err(Refusal::precondition(format!(
                "disk {name} is the volume of share {}, so it can neither move nor have layers; first delete that share",
                share.name
            )));
        }
    }
    if let Some(path) = spec.container.host_files.values().find(|path| !PUBLIC_PATHS.contains(&path.as_str())) {
        return Err(Refusal::invalid(format!(
            "host_files: {path:?} needs a grant: acpctl share create NAME --path PATH"
        )));
    }
    match spec.shares.0.keys().find(|name| state.find(Kind::Share, name.as_str()).is_none()) {
        None => Ok(()),
        Some(name) => Err(Refusal::new(
            Code::NotFound,
            format!(
                "there is no share {name}: `acpctl share create {name}` creates one, `acpctl share list` lists all \
                 shares"
            ),
        )),
    }
}

/// Returns whether a share is a writable path. Any user of the console of a virtual machine could write files of root there.
fn is_writable_path(state: &State, share: &Name) -> bool {
    spec_of(state, share).is_some_and(|spec| spec.path.is_some() && !spec.read_only)
}

/// Returns the pool of a share.
pub(super) fn place<'a>(state: &'a State, share: &Name) -> Option<&'a Name> {
    spec_of(state, share).map(|spec| &spec.pool)
}

fn spec_of<'a>(state: &'a State, share: &Name) -> Option<&'a ShareSpec> {
    match &state.find(Kind::Share, share.as_str())?.spec {
        Spec::Share(spec) => Some(spec),
        _ => None,
    }
}

fn pool_of<'a>(state: &'a State, name: &Name) -> Option<&'a PoolSpec> {
    match &state.find(Kind::Pool, name.as_str())?.spec {
        Spec::Pool(spec) => Some(spec),
        _ => None,
    }
}
