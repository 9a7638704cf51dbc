//! `acpctl cluster backup` and `restore`: saves and restores the control plane with a single file.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    time::Duration,
};

use acp_base::{ByteSize, Change, Code, Failure, Name, WallTime};
use acp_client::home::CLUSTER;
use acp_io_rpc::until;
use acp_wire_api::{
    Empty,
    agent::{GetStatus, InitCluster, InitClusterRequest},
    cluster,
    hub::{Backup, BackupReply, BackupRequest, RestoreRequest},
};
use serde_json::json;
use tokio::time::Instant;

use super::{AGENT, HUB, is_root_here, root_key_of};
use crate::{
    error,
    output::{ago, now_ms, to_value},
    private_file::{self, IfExists},
    root_key,
    session::Session,
};

/// Timeout for this node's database to apply the restored log.
const FOLLOWED_LIMIT: Duration = Duration::from_secs(15);
/// Interval of the checks whether it has.
const FOLLOWED_LOOK: Duration = Duration::from_millis(100);

/// Maximum size of a backup in bytes. The state of a cluster has a few megabytes.
const BACKUP_BYTES_MAX: u64 = 1 << 30;

pub(super) async fn make(session: &mut Session, file: &Path, force: bool) -> Result<u8, Failure> {
    // Check this before the prompt for the password. The file is also created without overwriting an existing one.
    if !force && file.symlink_metadata().is_ok() {
        return Err(exists(file));
    }
    let backup = session.call::<Backup>(HUB, BackupRequest {}).await?;
    let text = serde_json::to_string(&backup)
        .map_err(|error| Failure::internal(format!("the backup cannot be written: {error}")))?;
    let existing = if force { IfExists::Replace } else { IfExists::Keep };
    private_file::write(file, text.as_bytes(), existing).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => exists(file),
        _ => Failure::precondition(format!("cannot write {}: {error}", file.display())),
    })?;
    let bytes = ByteSize(text.len() as u64);
    let sentence = format!("{} ({bytes}) holds {}", file.display(), describe_contents(&backup));
    let fields = json!({
        "file": file, "bytes": bytes.0, "cluster": backup.cluster, "name": backup.name, "index": backup.index,
        "hash": backup.hash, "time_ms": backup.time_ms,
    });
    session.out.done(&sentence, &fields)?;
    if session.out.is_for_people() {
        error::say("keep this file secret: it contains the keys of the cluster");
    }
    Ok(crate::DONE)
}

fn exists(file: &Path) -> Failure {
    let text = format!("{} already exists: name another file, or use --force to replace it", file.display());
    Failure::new(Code::AlreadyExists, text)
}

fn describe_contents(backup: &BackupReply) -> String {
    let cluster = if backup.name.is_empty() {
        format!("the objects of node log {}", backup.cluster)
    } else {
        format!("cluster {} ({})", backup.name, backup.cluster)
    };
    let authority = if backup.authority.is_empty() { "" } else { ", and its authority's key" };
    format!("{cluster} up to entry {}: its objects, members, roles and keys{authority}", backup.index)
}

pub(super) async fn restore(
    session: &mut Session,
    file: &Path,
    address: Option<String>,
    is_plan: bool,
) -> Result<u8, Failure> {
    let backup = read(file)?;
    let made = WallTime(backup.time_ms);
    let age = ago(now_ms().saturating_sub(backup.time_ms));
    let held = format!("{} holds {}, made at {made}, {age}", file.display(), describe_contents(&backup));
    let name = backup.name.clone();
    let request = RestoreRequest { backup, plan: is_plan, address, root_key_hash: None };
    if is_plan {
        let status = session.acp().quorum().restore(request).await?;
        session.out.done(&format!("{held}\n{}", status.degraded), &to_value(&status)?)?;
        return Ok(crate::DONE);
    }
    error::say(&held);
    session.confirm("begin a new epoch from this backup on this node; changes made after the backup are lost")?;
    let before = session.call::<GetStatus>(AGENT, Empty {}).await?;
    let may_be_unknown = before.cluster.is_none() && !name.is_empty();
    let root_key_hash = if may_be_unknown { root_key_of(session, &before)? } else { None };
    let status = session.acp().quorum().restore(RestoreRequest { root_key_hash, ..request }).await?;
    let is_member = if name.is_empty() { true } else { become_member(session, &name).await? };
    wait_followed(session, &status.epoch).await?;
    let others = if name.is_empty() {
        ""
    } else {
        "; if members do not follow, run on each: acpctl node rejoin ADDRESS --token-file -; for those that are lost: acpctl node remove NODE"
    };
    let sentence = format!("node {} continues in epoch {} as its only voter{others}", status.node, status.epoch);
    session.out.done(&sentence, &to_value(&status)?)?;
    if !is_member {
        error::say(
            "the root user of this node has no access to the others: use a key (--key-file) from: acpctl key create NAME --scope admin",
        );
    }
    Ok(crate::DONE)
}

/// Makes this node a member of the restored cluster, unless it is one already. Returns whether root of this node has
/// rights on the other nodes, as far as that is known.
pub(crate) async fn become_member(session: &Session, name: &str) -> Result<bool, Failure> {
    let before = session.call::<GetStatus>(AGENT, Empty {}).await?;
    if before.cluster.is_some() {
        return Ok(true);
    }
    let name: Name = name.parse().map_err(|error| Failure::invalid(format!("the backup's name: {error}")))?;
    let root_key_hash = root_key_of(session, &before)?;
    let request = InitClusterRequest { name: name.clone(), address: None, root_key_hash };
    let joined = session.call::<InitCluster>(AGENT, request).await.map_err(|failure| {
        let text =
            format!("the log is restored; this node is no member yet, which acpctl cluster init {name} makes it");
        failure.context(text).changed(Change::Partial)
    })?;
    if !joined.root_key && is_root_here(session) {
        root_key::forget(before.root_key_path.as_ref())?;
    }
    Ok(joined.root_key)
}

/// Waits until this node's database has switched to the new epoch, so that the next read returns the restored state.
pub(crate) async fn wait_followed(session: &Session, epoch: &str) -> Result<(), Failure> {
    let look = || async {
        let status = session.daemon(CLUSTER)?.call::<cluster::GetStatus>(Empty {}).await?;
        if status.epoch == epoch {
            return Ok(());
        }
        let text = format!(
            "the log is restored; this node's database is in epoch {} still and not in {epoch}; see: acpctl cluster status",
            status.epoch
        );
        Err(Failure::unavailable(text).changed(Change::Partial))
    };
    until(Instant::now() + FOLLOWED_LIMIT, FOLLOWED_LOOK, "the restored log", look).await
}

fn read(file: &Path) -> Result<BackupReply, Failure> {
    let unreadable = |error: io::Error| {
        let text = format!("cannot read {}: {error}", file.display());
        if error.kind() == io::ErrorKind::NotFound { Failure::not_found(text) } else { Failure::precondition(text) }
    };
    let mut text = Vec::new();
    File::open(file).and_then(|file| file.take(BACKUP_BYTES_MAX).read_to_end(&mut text)).map_err(unreadable)?;
    serde_json::from_slice(&text).map_err(|error| {
        // Do not print the invalid text: it may contain a key.
        Failure::new(
            Code::DataLoss,
            format!("{} is no whole backup: {:?} at line {}", file.display(), error.classify(), error.line()),
        )
    })
}
