//! Imports a virtual machine of another platform: from an upload, or from disks that the client converts and sends.
//!
//! **Invariants**: this service never parses a file; the unit `import@` or the client does. The system is declared last, and an
//! undo only deletes volumes that were uploaded for it.

pub(crate) mod archive;
mod conflicts;
pub(crate) mod reader;
mod volumes;

use acp_base::{Failure, Retry, Uid};
use acp_client::{Connection, import::send_disks};
use acp_core_import::{
    plan::{macs_for_guest, remarks, spec},
    reader::{Conversion, GuestOrder, Survey},
};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Empty,
    hypervisor::GetNode,
    orchestrator::{
        StartImport,
        import::{ImportConvertedRequest, ImportMachineRequest, ImportOptions, ImportPlan},
    },
    plan::Plan,
};
use acp_wire_model::{Kind, notes::NOTES};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
pub(crate) use volumes::NewVolumes;

use super::{
    Procedure,
    launch::{FirstStart, NewSystem},
};
use crate::{
    calls::{HYPERVISOR, StepCalls},
    service::Service,
    steps::Step,
    uploads::Upload,
};

/// Maximum length of the description of a system, in bytes.
const DESCRIPTION_BYTES_MAX: usize = 1024;

/// Prepares the import of an upload. A plan only needs its first part.
pub(crate) async fn prepare_upload(
    acp: Connection,
    service: Service,
    request: ImportMachineRequest,
    is_plan: bool,
) -> Result<Procedure, Failure> {
    let upload = Upload::open(&service.uploads, &request)?;
    if !is_plan {
        upload.ensure_complete()?;
    }
    let prepared = async {
        let survey = reader::survey(&service.uploads, &request, &upload).await?;
        let import = Import::new(&acp, &service, new_uid(), &survey, &request.options).await?;
        let mut procedure = import.procedure(&acp, &request.file_name, &Conversion::default()).await?;
        procedure.plan.unchecked.extend((!upload.is_complete()).then(|| "the rest of the file".to_owned()));
        procedure.steps.push(Step::DeleteUpload(request.upload.clone()));
        procedure.steps.extend(request.start.then(|| Step::StartNewSystem(FirstStart::of(import.uid))));
        procedure.steps.insert(0, Step::ConvertDisks(import, request.clone()));
        Ok(procedure)
    };
    prepared.await.map_err(|failure: Failure| failure.context(format!("cannot import {}", request.file_name)))
}

/// Prepares the import of disks that the client sends.
pub(crate) async fn prepare_converted(
    acp: Connection,
    service: Service,
    request: ImportConvertedRequest,
    is_plan: bool,
) -> Result<Procedure, Failure> {
    let ImportConvertedRequest { uid, file_name, survey, options, conversion } = request;
    let conversion: Conversion = match conversion {
        Some(conversion) => parse("conversion", conversion)?,
        None if is_plan => Conversion::default(),
        None => return Err(Failure::invalid("conversion: only a plan works without it")),
    };
    let import = Import::new(&acp, &service, uid, &parse("survey", survey)?, &options).await?;
    let mut procedure = import.procedure(&acp, &file_name, &conversion).await?;
    procedure.steps.insert(0, Step::ReceiveDisks(import.volumes()));
    Ok(procedure)
}

fn parse<T: DeserializeOwned>(field: &str, value: Value) -> Result<T, Failure> {
    serde_json::from_value(value).map_err(|error| Failure::invalid(format!("{field}: {error}")))
}

/// A machine that is imported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Import {
    uid: Uid,
    plan: ImportPlan,
    /// See [`GuestOrder::macs`].
    macs: Vec<Option<String>>,
    /// The plan before the MAC addresses for the guest were chosen.
    #[serde(skip)]
    shown: Option<ImportPlan>,
}

impl Import {
    async fn new(
        acp: &Connection,
        service: &Service,
        uid: Uid,
        survey: &Survey,
        options: &ImportOptions,
    ) -> Result<Self, Failure> {
        let mut plan = acp_core_import::plan::plan(survey, options, service.uploads.context.node())?;
        // The volumes of a running import are no conflict that the user should remove.
        service.jobs.admit(Kind::System, plan.name.as_str())?;
        conflicts::check(acp, &mut plan).await?;
        let shown = Some(plan.clone());
        Ok(Self { uid, macs: macs_for_guest(&mut plan, options, uid), plan, shown })
    }

    /// Checks the new system. Returns a procedure that only creates it.
    async fn procedure(
        &self,
        acp: &Connection,
        file_name: &str,
        conversion: &Conversion,
    ) -> Result<Procedure, Failure> {
        let ImportPlan { name, node, problems, omitted, .. } = &self.plan;
        let mut plan = Plan::effect(format!("system {name} is created on {node}"))
            .with_obstacles(problems.clone())
            .with_details::<StartImport>(self.shown.as_ref().unwrap_or(&self.plan))
            .without_checking("the content of the disks");
        plan.warnings = omitted.iter().map(|part| format!("not imported: {part}")).collect();
        let mut plan = plan.check(|all| Failure::precondition(all.join("\n  also: ")))?;
        let (spec, remarks) = self.spec(acp, file_name, conversion).await?;
        let summary = format!("system {name} is imported");
        let new = NewSystem { summary, ..NewSystem::new(self.uid, name.clone(), spec) };
        plan.changes = new.plan(acp).await?.changes;
        plan.warnings.extend(remarks);
        Ok(Procedure {
            verb: "system-import",
            object: (Kind::System, name.to_string()),
            objects: vec![self.uid],
            steps: vec![Step::CreateSystem(new)],
            undone: None,
            plan,
        })
    }

    /// Returns the spec, and sentences about what was done inside the guest. The description of the system repeats them.
    async fn spec(
        &self,
        acp: &Connection,
        file_name: &str,
        conversion: &Conversion,
    ) -> Result<(Value, Vec<String>), Failure> {
        let (mut spec, mut remarks) = (spec(&self.plan, conversion), remarks(&self.plan, conversion));
        remarks.extend(conflicts::reserve_addresses(acp, &mut spec).await?);
        let notes = &self.plan.settings.notes;
        let old = Some(notes.description.clone()).filter(|text| !text.is_empty());
        let parts = old.into_iter().chain([format!("Imported from {file_name}")]).chain(remarks.iter().cloned());
        let mut description = parts.collect::<Vec<_>>().join("; ").replace(char::is_control, "");
        description.truncate(description.floor_char_boundary(DESCRIPTION_BYTES_MAX));
        let mut spec = json!(spec);
        spec[NOTES] = json!({ "description": description, "tags": notes.tags });
        Ok((spec, remarks))
    }

    pub(crate) fn volumes(&self) -> NewVolumes {
        let names = self.plan.disks.iter().filter(|disk| !disk.is_empty).map(|disk| disk.volume.clone());
        NewVolumes { uid: self.uid, pool: self.plan.pool.clone(), names: names.collect() }
    }

    /// Converts an upload and writes its disks. The output `spec` replaces the planned one.
    pub(crate) async fn convert(&self, calls: &StepCalls<'_>, request: &ImportMachineRequest) -> Result<(), Failure> {
        if calls.run.output("spec").is_object() {
            return Ok(());
        }
        // The converted files of an earlier attempt are gone.
        self.volumes().delete_volumes(calls).await?;
        let (uploads, job) = (calls.uploads, &calls.run.job);
        let upload = Upload::open(uploads, request)?;
        upload.ensure_complete()?;
        let node = uploads.context.client.service(HYPERVISOR).call::<GetNode>(Empty {}).await?;
        let guest = GuestOrder {
            macs: self.macs.clone(),
            installs_drivers: self.plan.installs_drivers,
            has_kvm: node.status.accelerator == "kvm",
        };
        let converted =
            calls.run.wait(reader::convert(uploads, job, request, &upload, guest, self.volumes().names.len())).await;
        // A file that ends the reader would do so again.
        let (mut conversion, files) = converted.map_err(|failure| Failure { retry: Retry::Never, ..failure })?;
        let show = |step: &str, done: u64, all: u64| job.step(step, u32::try_from(done * 100 / all.max(1)).ok());
        calls
            .run
            .wait(send_disks(
                &calls.acp,
                &self.plan,
                self.uid,
                (files, std::mem::take(&mut conversion.firmware_state)),
                show,
            ))
            .await?;
        let (spec, remarks) = self.spec(&calls.acp, &request.file_name, &conversion).await?;
        calls.run.set_output("notes", remarks);
        calls.run.set_output("spec", spec);
        Ok(())
    }
}
