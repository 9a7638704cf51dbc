//! Tests nodes with the demo guest, which is installed beside the programs. The outputs `nodes` and `checks` are the report.
//!
//! **Invariant**: everything that the job creates has a name with its own prefix, and is deleted by a step or by an undo.

mod checks;

use std::{
    fs::File,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{ByteSize, Failure, Name, listed};
use acp_client::Connection;
use acp_io_daemon::new_uid;
use acp_io_sparse_transfer::{TransferError, deliver, send};
use acp_wire_api::{
    backup::{BackupsRequest, DeleteBackup, DeleteBackupRequest, ListBackups},
    orchestrator::SelftestRequest,
    plan::Plan,
    storage::{DeleteImage, ImageRequest, UploadImage, UploadImageRequest, WriteVolumeEnd},
};
use acp_wire_model::{Kind, Object, object::Facet};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Procedure;
use crate::{
    calls::{STORAGE, StepCalls, System, optional, to_name},
    steps::Step,
};

/// Last parts of the names of the images, and their files.
const IMAGES: [(&str, &str); 2] = [("vm", "demo.qcow2"), ("container", "demo.tar")];

/// Last parts of the names of the systems.
const SYSTEMS: [&str; 4] = ["container", "restored", "disk", "vm"];

/// Time limit for the import of an image.
const IMPORT_MAX: Duration = Duration::from_secs(300);

/// Time for which a deleted system may still use its image. It passes through the recycle bin.
const PURGE_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn prepare(
    acp: Connection,
    programs: PathBuf,
    request: SelftestRequest,
) -> Result<Procedure, Failure> {
    if let Some(file) = IMAGES.iter().map(|(_name, file)| programs.join(file)).find(|file| !file.exists()) {
        return Err(Failure::precondition(format!(
            "{} does not exist: install the package again, or in a checkout, run: cargo xtask up",
            file.display()
        )));
    }
    let mut servers = acp.objects().list(Kind::Node, Vec::new()).await?;
    servers.retain(|node| acp_client::view(node)["runtime"]["is_witness"] != true);
    let names: Vec<Name> = servers.iter().map(|node| to_name(&node.name)).collect::<Result<_, _>>()?;
    if let Some(unknown) = request.nodes.iter().find(|name| !names.contains(name)) {
        return Err(Failure::not_found(format!("nodes: there is no server {unknown}; see: acpctl node list")));
    }
    let prefix = format!("selftest-{}", new_uid().tail(6));
    let mut steps = vec![SelftestStep::Import(prefix.clone(), programs)];
    for (index, node) in names.iter().enumerate() {
        if request.nodes.is_empty() || request.nodes.contains(node) {
            let next = Some(names[(index + 1) % names.len()].clone()).filter(|next| next != node);
            steps.push(SelftestStep::Check(NodeTest { prefix: prefix.clone(), node: node.clone(), next }));
        }
    }
    let plan = Plan::effect(format!("small systems named {prefix}-* are created on each node, tested, and deleted"));
    steps.extend([SelftestStep::DeleteImages(prefix.clone()), SelftestStep::Judge]);
    let steps = steps.into_iter().map(Step::Selftest).collect();
    let object = (Kind::Image, "selftest".to_owned());
    Ok(Procedure { verb: "selftest", object, objects: Vec::new(), steps, undone: None, plan })
}

/// A step of the test. A text is the prefix of the names.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SelftestStep {
    /// With the directory of the files.
    Import(String, PathBuf),
    Check(NodeTest),
    DeleteImages(String),
    Judge,
}

/// The checks of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeTest {
    prefix: String,
    node: Name,
    /// Target of the migration.
    next: Option<Name>,
}

impl SelftestStep {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Import(..) => "import images".to_owned(),
            Self::Check(test) => format!("check {}", test.node),
            Self::DeleteImages(_) => "delete images".to_owned(),
            Self::Judge => "finish".to_owned(),
        }
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        match self {
            Self::Import(prefix, programs) => {
                delete_images(calls, prefix).await?;
                for (name, file) in IMAGES {
                    import(calls, to_name(&format!("{prefix}-{name}"))?, programs.join(file)).await?;
                }
                Ok(())
            }
            Self::Check(test) => {
                test.clean_up(calls).await?;
                checks::run(calls, test).await?;
                test.clean_up(calls).await
            }
            Self::DeleteImages(prefix) => delete_images(calls, prefix).await,
            Self::Judge => judge(&calls.run.output("checks")).map(|summary| calls.summarize(summary)),
        }
    }

    /// Returns `false` if there is nothing to undo.
    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        match self {
            Self::Import(prefix, _) => delete_images(calls, prefix).await.map(|()| false),
            Self::Check(test) => test.clean_up(calls).await.map(|()| false),
            Self::DeleteImages(_) | Self::Judge => Ok(false),
        }
    }
}

impl NodeTest {
    fn name(&self, part: &str) -> Result<Name, Failure> {
        to_name(&format!("{}-{part}", self.prefix))
    }

    async fn delete(&self, calls: &StepCalls<'_>, part: &str) -> Result<(), Failure> {
        let Some(system) = System::find(&calls.acp, &self.name(part)?).await? else { return Ok(()) };
        calls.delete_system(&system, true).await
    }

    /// Key of the output that names the repository while it may have a backup of this test.
    fn repository_key(&self) -> String {
        format!("repository of {}", self.node)
    }

    async fn clean_up(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        for part in SYSTEMS {
            self.delete(calls, part).await?;
        }
        let Some(repository) = calls.run.output(&self.repository_key()).as_str().map(to_name).transpose()? else {
            return Ok(());
        };
        let (acp, system) = (calls.acp.on(Some(&self.node)), self.name("vm")?);
        let request = BackupsRequest { repository: repository.clone(), system: system.clone(), from: None, kind: None };
        for backup in
            optional(acp.call::<ListBackups>("backup", request).await)?.into_iter().flat_map(|all| all.backups)
        {
            let (repository, system) = (repository.clone(), system.clone());
            let request = DeleteBackupRequest { repository, system, at: backup.id, from: None, kind: None };
            optional(acp.call::<DeleteBackup>("backup", request).await)?;
        }
        calls.run.set_output(&self.repository_key(), Value::Null);
        Ok(())
    }

    /// Returns the status that this node reports for an object, or null.
    fn status<'a>(&self, object: &'a Object) -> &'a Value {
        let is_own = |reporter: &str| reporter.split_once('@').is_some_and(|(_unit, node)| node == self.node.as_str());
        let slot = object.slots.iter().find(|slot| slot.facet == Facet::Status && is_own(&slot.reporter));
        slot.map_or(&Value::Null, |slot| &slot.data)
    }
}

async fn import(calls: &StepCalls<'_>, name: Name, path: PathBuf) -> Result<(), Failure> {
    let unreadable = |error| Failure::precondition(format!("cannot read {}: {error}", path.display()));
    let file = Arc::new(File::open(&path).map_err(unreadable)?);
    let file_bytes = ByteSize(file.metadata().map_err(unreadable)?.len());
    let request = UploadImageRequest { name, pool: None, source: "selftest".to_owned(), checksum: None, file_bytes };
    let (_empty, stream) = calls.acp.service(STORAGE)?.bulk().upgrade::<UploadImage>(request).await?;
    let sending = |to| async move { send(&file, 0, to, |_sent| Ok(())).await.map_err(TransferError::Taker) };
    let end = deliver(stream, IMPORT_MAX, sending).await;
    WriteVolumeEnd::read(&end.map_err(|error| Failure::precondition(format!("cannot import the demo guest: {error}")))?)
}

async fn delete_images(calls: &StepCalls<'_>, prefix: &str) -> Result<(), Failure> {
    for (name, _file) in IMAGES {
        let name = to_name(&format!("{prefix}-{name}"))?;
        let (until, mut pauses) = (Instant::now() + PURGE_MAX, crate::containers::pause());
        while let Err(failure) =
            optional(calls.acp.call::<DeleteImage>(STORAGE, ImageRequest { name: name.clone() }).await)
        {
            if Instant::now() > until {
                return Err(failure);
            }
            pauses.wait().await;
        }
    }
    Ok(())
}

/// Returns the summary of the checks, or an error if one has failed.
fn judge(checks: &Value) -> Result<String, Failure> {
    let with = |result: &'static str| {
        checks.as_array().into_iter().flatten().filter(move |one| one["result"] == json!(result))
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let failed: Vec<String> =
        with("fail").map(|one| format!("{} on {}", text(&one["name"]), text(&one["node"]))).collect();
    if !failed.is_empty() {
        return Err(Failure::precondition(format!("checks have failed: {}", listed(&failed, 8))));
    }
    let [passed, warned, skipped] = ["pass", "warn", "skip"].map(|result| with(result).count());
    Ok(format!("checks: {passed} passed, {warned} with a warning, {skipped} skipped"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_check_is_not_counted_as_passed_and_one_failure_fails_the_job() {
        let check = |result| json!({ "name": "boot", "node": "n1", "result": result });
        let summary = judge(&json!([check("pass"), check("skip"), check("skip"), check("warn")]));
        assert_eq!(summary.expect("no failure"), "checks: 1 passed, 1 with a warning, 2 skipped");
        let failure = judge(&json!([check("pass"), check("fail")])).expect_err("one has failed");
        assert_eq!(failure.message, "checks have failed: boot on n1");
    }
}
