//! Builds a container image in a temporary container, the builder. The images that a Dockerfile names are images of the cluster, so
//! they are fetched with its registries' logins, and only once.

mod dockerfile;
mod exchange;

use std::{
    fs::File,
    io::{self, Read as _},
    path::{Component, Path},
    sync::Arc,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_client::{Connection, Project};
use acp_core_storage::Reference;
use acp_io_daemon::new_uid;
use acp_io_sparse_transfer::{TransferError, deliver, send};
use acp_wire_api::{
    Empty, jobs,
    orchestrator::BuildImageRequest,
    plan::Plan,
    storage::{ImportImage, ImportImageRequest, UploadImage, UploadImageRequest, WriteVolumeEnd},
};
use acp_wire_model::{Kind, Object, job::Job, program::BuildOrder};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Procedure,
    launch::{Fetch, NewSystem, check_free},
};
use crate::{
    calls::{STORAGE, StepCalls, System, optional, result_of, to_name},
    steps::Step,
    uploads::{Upload, Uploads},
};

/// Maximum size of a Dockerfile with the values of its arguments.
const DOCKERFILE_BYTES_MAX: usize = 128 << 10;

/// Size of the builder's disk, for the context and all stages. It only takes the space that the build writes.
const DISK: ByteSize = ByteSize::mib(32 * 1024);

/// Memory of a builder in a project with a quota. Others use what their node has.
const MEMORY_WITH_QUOTA: ByteSize = ByteSize::mib(1024);

/// Time limit for the storage service to check and to unpack the new image.
const IMPORT_MAX: Duration = Duration::from_secs(3600);

pub(crate) async fn prepare(
    acp: Connection,
    uploads: Uploads,
    request: BuildImageRequest,
) -> Result<Procedure, Failure> {
    let BuildImageRequest { name, upload, file_bytes, dockerfile, dockerfile_inline, args, target, network, pool } =
        request;
    check_free(&acp, Kind::Image, &name).await?;
    let context = Upload::named(&uploads, &upload, file_bytes)?;
    context.ensure_complete()?;
    let text = match (dockerfile_inline, dockerfile) {
        (Some(_), Some(_)) => return Err(Failure::invalid("give either dockerfile or dockerfile_inline")),
        (Some(text), None) => text,
        (None, path) => {
            let file = context.for_reader()?;
            let read = tokio::task::spawn_blocking(move || read_dockerfile(file, path.as_deref())).await;
            read.map_err(|error| Failure::internal(error.to_string()))??
        }
    };
    if text.len() + args.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > DOCKERFILE_BYTES_MAX {
        return Err(Failure::invalid(
            "the Dockerfile and its arguments have more than 128 KiB; move the data to the context",
        ));
    } else if let Some((name, _)) =
        args.iter().find(|(name, value)| name.is_empty() || name.contains(['=', '\0']) || value.contains('\0'))
    {
        return Err(Failure::invalid(format!("args: {name:?} is no valid name, or its value has a zero byte")));
    }
    let parsed = dockerfile::parse(&text, &args, target.as_deref())
        .map_err(|reason| Failure::invalid(format!("Dockerfile: {reason}")))?;
    let project = acp.objects().project_of(name.as_str()).await?;
    let network = match network {
        Some(network) => Some(acp.objects().get(Kind::Network, network.as_str()).await.map(|_found| network)?),
        None => optional(acp.objects().get(Kind::Network, project.qualify("default")?.as_str()).await)?
            .map(|found| to_name(&found.name))
            .transpose()?,
    };
    let images = acp.objects().list_for(Kind::Image, &project).await?;
    let mut plan = Plan::default().without_checking("whether the build succeeds");
    for base in &parsed.bases {
        if find(base, &project, &images)?.is_none() {
            plan.effects.push(format!("{} is fetched", Reference::parse(base)?));
        }
    }
    plan.effects.push(format!("image {name} is built in a temporary container"));
    let (builder, object) = (new_uid(), (Kind::Image, name.to_string()));
    let order = BuildOrder { dockerfile: parsed.text, args, target };
    let (bases, newer_syntax, node) = (parsed.bases, parsed.newer_syntax, uploads.context.node());
    let build = Build { name, upload, file_bytes, order, bases, newer_syntax, builder, node, network, pool };
    let steps = [Step::CreateBuilder, Step::BuildImage, Step::DeleteBuilder].map(|step| step(build.clone())).to_vec();
    Ok(Procedure { verb: "image-build", object, objects: vec![builder], steps, undone: None, plan })
}

/// Reads a Dockerfile from the archive of a context.
fn read_dockerfile(context: File, path: Option<&str>) -> Result<String, Failure> {
    let parts =
        |path: &Path| path.components().filter(|part| *part != Component::CurDir).collect::<std::path::PathBuf>();
    let wanted = path.map_or_else(|| vec!["Dockerfile", "Containerfile"], |path| vec![path]);
    let mut found = vec![None; wanted.len()];
    let search = || -> io::Result<()> {
        for entry in tar::Archive::new(context).entries_with_seek()? {
            let entry = entry?;
            let name = parts(&entry.path()?);
            if let Some(at) =
                wanted.iter().position(|wanted| parts(wanted.as_ref()) == name && entry.header().entry_type().is_file())
            {
                found[at] = Some(io::read_to_string(entry.take(DOCKERFILE_BYTES_MAX as u64 + 1))?);
            }
        }
        Ok(())
    };
    search().map_err(|_error| {
        Failure::invalid("the upload is no uncompressed tar archive, or its Dockerfile is not UTF-8")
    })?;
    let missing =
        || Failure::not_found(format!("the build context has no file {}; give the path of its Dockerfile", wanted[0]));
    found.into_iter().flatten().next().ok_or_else(missing)
}

/// Returns the image of the cluster that a Dockerfile means.
fn find<'a>(base: &str, project: &Project, images: &'a [Object]) -> Result<Option<&'a Object>, Failure> {
    match images.iter().find(|image| {
        acp_wire_model::project::short(&image.name, &project.name) == base && image.spec["format"] == "oci"
    }) {
        None => Ok(Reference::parse(base)?.find(images, None)),
        named => Ok(named),
    }
}

/// Parameters of all steps of a build.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Build {
    name: Name,
    upload: Name,
    file_bytes: ByteSize,
    order: BuildOrder,
    /// The images that the Dockerfile names.
    bases: Vec<String>,
    /// Number of the first line that Podman 4 cannot read.
    newer_syntax: Option<usize>,
    builder: Uid,
    node: Name,
    network: Option<Name>,
    pool: Option<Name>,
}

impl Build {
    /// Returns the name of a base image, which is fetched if the cluster lacks it. It stays after a failure.
    async fn fetch(&self, calls: &StepCalls<'_>, base: &str) -> Result<Name, Failure> {
        let (acp, project) = (&calls.acp, calls.acp.objects().project_of(self.name.as_str()).await?);
        let images = acp.objects().list_for(Kind::Image, &project).await?;
        if let Some(found) = find(base, &project, &images)? {
            return to_name(&found.name);
        }
        let reference = Reference::parse(base)?;
        let name = reference.free_name(&project.name, |name| {
            name == self.name.as_str() || images.iter().any(|image| image.name == name)
        })?;
        // Another build, or an earlier attempt of this one, may be fetching it.
        let is_it = |job: &Job| job.verb == "image-import" && job.object_name == name.as_str() && !job.state.is_final();
        if let Some(other) = acp.call::<jobs::List>(STORAGE, Empty {}).await?.jobs.into_iter().find(is_it) {
            calls.follow(acp, STORAGE, other.id).await?;
            return Box::pin(self.fetch(calls, base)).await;
        }
        let url = Some(reference.url().to_owned());
        let request = ImportImageRequest {
            name: name.clone(),
            pool: self.pool.clone(),
            url,
            volume: None,
            source: None,
            checksum: None,
            allow_local: false,
        };
        if let Some(id) = acp.call::<ImportImage>(STORAGE, request).await?.job {
            result_of(&calls.follow(acp, STORAGE, id).await?)
                .map_err(|failure| failure.context(format!("cannot fetch {reference}")))?;
        }
        Ok(name)
    }

    pub(crate) async fn create_builder(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let pool = self.pool.as_ref().map_or("default", Name::as_str);
        let project = calls.acp.objects().project_of(self.name.as_str()).await?;
        let (burst_memory, burst_cpus) = (project.spec.memory_bytes.is_none(), project.spec.cpus.is_none());
        let mut spec = json!({
            "type": "container", "node": self.node, "container": { "builder": true, "burst_memory": burst_memory, "burst_cpus": burst_cpus },
            "disks": { "own": { "pool": pool, "mount": "/", "size_bytes": DISK } },
        });
        if !burst_memory {
            spec["memory_bytes"] = json!(MEMORY_WITH_QUOTA);
        }
        for (number, base) in self.bases.iter().enumerate() {
            spec["disks"][dockerfile::disk_name(number)] = json!({ "image": self.fetch(calls, base).await? });
        }
        if let Some(network) = &self.network {
            spec["nics"][network.as_str()] = json!({});
        }
        NewSystem::new(self.builder, project.qualify(&format!("build-{}", self.builder.tail(12)))?, spec)
            .create(calls)
            .await
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (name, source) = (&self.name, format!("build {}", calls.run.job.id()));
        calls.summarize(format!("image {name} is built"));
        match optional(calls.acp.objects().get_consistent(Kind::Image, name.as_str()).await)? {
            Some(image) if image.spec["source"] == source.as_str() => return Ok(()),
            Some(_other) => {
                return Err(Failure::new(
                    Code::AlreadyExists,
                    format!("another image has got the name {name} meanwhile"),
                ));
            }
            None => {}
        }
        // A builder builds once. An earlier attempt may have used it.
        if calls.system(self.builder).await?.is_on() {
            calls.stop(self.builder).await?;
        }
        calls.start(self.builder).await?;
        let built = calls.run.wait(exchange::build(calls, self)).await;
        let file = Arc::new(built.map_err(|failure| failure.context(format!("cannot build image {name}")))?);
        calls.run.job.step("importing the image", None);
        let file_bytes = ByteSize(file.metadata().map_err(|error| Failure::internal(error.to_string()))?.len());
        let request =
            UploadImageRequest { name: name.clone(), pool: self.pool.clone(), source, checksum: None, file_bytes };
        let (_empty, stream) = calls.acp.service(STORAGE)?.bulk().upgrade::<UploadImage>(request).await?;
        let sending = |to| async move { send(&file, 0, to, |_sent| Ok(())).await.map_err(TransferError::Taker) };
        let end = deliver(stream, IMPORT_MAX, sending).await;
        WriteVolumeEnd::read(
            &end.map_err(|error| Failure::unavailable(format!("the import of the image failed: {error}")))?,
        )
    }

    pub(crate) async fn delete_builder(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(builder) = System::find(&calls.acp, &self.builder).await? else { return Ok(()) };
        calls.delete_system(&builder, true).await
    }

    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        Fetch::cancel(calls).await?;
        self.delete_builder(calls).await
    }
}
