//! Brings the shares of a lost node to the new node of their systems.
//!
//! **Invariants**: no file that the new node had is replaced. A path without a backup is never created.

use std::{path::Path, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_client::Connection;
use acp_core_compose::recovery::share_patch;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{
    Kind, Object,
    notes::{NOTES, Notes},
    pool::PoolSpec,
    repository::{NO_BACKUP, RESTORED},
    share::ShareSpec,
    stack::STACK_TAG,
};
use serde_json::json;

use crate::{
    calls::{StepCalls, optional, spec_of, to_name},
    procedures::copies::Source,
};

/// Time for a node to apply the spec of a share.
const APPLY_LIMIT: Duration = Duration::from_secs(60);

/// Number of digits of a backup's ID in the tag of a restored share.
const ID_DIGITS: usize = 16;

/// A share with its spec.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    pub(crate) object: Object,
    pub(crate) spec: ShareSpec,
}

/// Returns the value of a tag.
pub(crate) fn tag(object: &Object, wanted: &str) -> Option<String> {
    Notes::of(&object.spec)
        .tags
        .0
        .into_iter()
        .find(|(name, _value)| name.as_str() == wanted)
        .map(|(_name, value)| value)
}

/// Returns whether a recovery has filled a share from this backup. It is the newest one until the new node has made its own.
pub(crate) fn was_restored_from(share: &Object, backup: &str) -> bool {
    tag(share, RESTORED).is_some_and(|tag| tag.split_once('/').is_some_and(|(_node, id)| backup.starts_with(id)))
}

/// Returns whether a recovery has brought the path of a stack to another node.
pub(crate) fn was_moved_with_stack(share: &Object) -> bool {
    tag(share, RESTORED).is_some() && tag(share, STACK_TAG).is_some()
}

impl Share {
    fn of(object: Object) -> Result<Self, Failure> {
        let unreadable =
            |error| Failure::internal(format!("the spec of share {} cannot be read: {error}", object.name));
        Ok(Self { spec: object.spec_as().map_err(unreadable)?, object })
    }

    pub(crate) async fn all(acp: &Connection) -> Result<Vec<Self>, Failure> {
        acp.objects().list(Kind::Share, Vec::new()).await?.into_iter().map(Self::of).collect()
    }

    pub(crate) async fn read(acp: &Connection, name: &Name) -> Result<Self, Failure> {
        Self::of(acp.objects().get_consistent(Kind::Share, name.as_str()).await?)
    }

    /// Returns whether its files are lost with a node, and are in no backup of a container.
    pub(crate) async fn has_own_files(&self, acp: &Connection) -> Result<bool, Failure> {
        if self.spec.path.is_some() || self.spec.volume.is_some() {
            return Ok(self.spec.path.is_some());
        }
        let pool = acp.objects().get(Kind::Pool, self.spec.pool.as_str()).await?;
        Ok(!pool.spec_as::<PoolSpec>().is_ok_and(|pool| pool.shared))
    }

    pub(crate) fn is_on(&self, node: &Name) -> bool {
        self.spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }

    /// Returns whether its path is below that of another share of its stack, whose backup then has its files too.
    pub(crate) fn is_inside(&self, other: &Self) -> bool {
        let is_below = |(own, other): (&String, &String)| own != other && Path::new(own).starts_with(other);
        let stack = tag(&self.object, STACK_TAG);
        self.spec.path.as_ref().zip(other.spec.path.as_ref()).is_some_and(is_below)
            && stack.is_some()
            && stack == tag(&other.object, STACK_TAG)
    }

    /// Adds the new node.
    pub(crate) async fn bring(
        &self,
        calls: &StepCalls<'_>,
        lost: &Name,
        target: &Name,
        has_files: bool,
    ) -> Result<(), Failure> {
        if let Some(patch) = share_patch(&self.spec, lost, target, has_files) {
            let version =
                calls.acp.objects().change(Kind::Share, self.object.uid, patch, Some(self.object.version)).await?.index;
            calls.run.wait(wait_for_node(calls, target, &self.object.name, version)).await?;
        }
        Ok(())
    }

    /// Removes the lost node when none of its systems needs the share any more. If it returns, its old files count for nothing.
    pub(crate) async fn leave(&self, calls: &StepCalls<'_>, lost: &Name) -> Result<(), Failure> {
        let Some(nodes) = self.spec.nodes.as_ref().filter(|nodes| nodes.len() > 1 && nodes.contains(lost)) else {
            return Ok(());
        };
        let name = to_name(&self.object.name)?;
        for system in calls.acp.systems().list().await? {
            let spec = spec_of(&system)?;
            if spec.node == *lost && spec.shares.0.contains_key(&name) {
                return Ok(());
            }
        }
        let patch = json!({ "nodes": Vec::from_iter(nodes.iter().filter(|node| *node != lost)) });
        calls.acp.objects().change(Kind::Share, self.object.uid, patch, Some(self.object.version)).await.map(drop)
    }

    /// Restores its files on the new node. Fails with `AlreadyExists` if that node has others.
    pub(crate) async fn restore(
        &self,
        calls: &StepCalls<'_>,
        source: &Source,
        lost: &Name,
        target: &Name,
    ) -> Result<(), Failure> {
        let Some(path) = &self.spec.path else {
            self.bring(calls, lost, target, true).await?;
            return source.fetch(calls, target, None, true).await;
        };
        let node = calls.acp.objects().get(Kind::Node, target.as_str()).await?.uid;
        let restored = format!("{node}/{:.ID_DIGITS$}", source.id);
        if tag(&self.object, RESTORED).as_ref() == Some(&restored) {
            // An earlier attempt may have ended before it has revoked its grant.
            return revoke(calls).await;
        }
        let record = async || {
            calls.mark(&format!("filled {}", self.object.uid))?;
            let patch = json!({ NOTES: { "tags": { RESTORED: restored } } });
            calls.acp.objects().change(Kind::Share, self.object.uid, patch, None).await.map(drop)
        };
        let is_filled =
            |outer: &Self| self.is_inside(outer) && calls.is_marked(&format!("filled {}", outer.object.uid));
        if Self::all(&calls.acp).await?.iter().any(is_filled) {
            // Its files have come with the directory around it, but its own backup may be newer.
            if !self.spec.read_only {
                self.bring(calls, lost, target, true).await?;
                source.fetch(calls, target, None, false).await?;
            }
            return record().await;
        }
        let grant = grant(calls, path, target).await?;
        let mut result = source.fetch(calls, target, Some(grant), true).await;
        if result.is_ok() {
            result = record().await;
        }
        revoke(calls).await.and(result)
    }
}

/// Waits until a node has a version of a share.
async fn wait_for_node(calls: &StepCalls<'_>, node: &Name, share: &str, version: u64) -> Result<(), Failure> {
    let request = GetRequest { min_index: Some(version), ..GetRequest::named(Kind::Share, share) };
    calls.acp.on(Some(node)).service("cluster")?.deadline(APPLY_LIMIT).call::<Get>(request).await.map(drop)
}

/// Returns the name of the share with which this job writes to a path.
fn grant_name(calls: &StepCalls<'_>) -> Result<Name, Failure> {
    // The end of an ID is random.
    to_name(&format!("recovery-{:012x}", calls.run.job.id().as_u128() & 0xffff_ffff_ffff))
}

/// Grants a path of a node for writing, until [`revoke`]. No service can write to it otherwise, nor grant it. Returns the share.
pub(crate) async fn grant(calls: &StepCalls<'_>, path: &str, node: &Name) -> Result<Name, Failure> {
    let name = grant_name(calls)?;
    let old = optional(Share::read(&calls.acp, &name).await)?;
    let version = match old.filter(|old| old.spec.path.as_deref() == Some(path) && old.is_on(node)) {
        // The backup service remembers what an earlier attempt has restored to this share.
        Some(old) => old.object.version,
        None => {
            revoke(calls).await?;
            let notes = json!({ "description": "A recovery writes to this path.", "tags": { NO_BACKUP: "" } });
            let spec = json!({ "path": path, "nodes": [node], NOTES: notes });
            calls.acp.objects().create(Kind::Share, name.clone(), spec).await?.index
        }
    };
    wait_for_node(calls, node, name.as_str(), version).await.map(|()| name)
}

/// Deletes the share of [`grant`].
pub(crate) async fn revoke(calls: &StepCalls<'_>) -> Result<(), Failure> {
    match Share::read(&calls.acp, &grant_name(calls)?).await {
        Ok(share) => calls.acp.objects().delete(Kind::Share, share.object.uid).await.map(drop),
        Err(failure) if failure.code == Code::NotFound => Ok(()),
        Err(failure) => Err(failure),
    }
}
