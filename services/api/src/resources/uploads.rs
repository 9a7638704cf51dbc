//! Uploads of images, volumes and virtual machines in parts, which can continue after an interruption.

use acp_base::{ByteSize, Failure, Name, to_base64};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    cluster::{PACKAGE_PART_BYTES_MAX, PackagePart, UploadPackage, UploadPackageRequest},
    jobs::StartedJob,
    orchestrator::{
        ORCHESTRATOR, UploadImportPart,
        import::{ImportPartEnd, ImportPartRequest, UploadProgress},
    },
    storage::{UploadPart, UploadPartEnd, UploadPartRequest},
};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout_at,
};
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, SchemaFormat, Type};

use crate::{
    call::Call,
    limits::PART_BYTES_MAX,
    operation::{BodySpec, Operation, Verb},
    parameter,
    response::{AcceptedResponse, NoContent, OkResponse},
};

/// Source that is recorded for uploaded images.
const SOURCE: &str = "uploaded";

pub(super) fn image() -> Operation {
    let about = "Uploads a part of an image file: 1 MiB, the last one may be smaller. The response contains the \
        job, which imports the image when all parts have arrived, and fails if no part arrives for a minute. After \
        an interruption, send the last part again, or all parts from the first one: a part that arrived before is \
        accepted again if it is the same; otherwise the response is 409.";
    let operation = Operation::act("/images/{name}/parts", "uploadImagePart", about, take_image);
    parts(operation.calls::<UploadPart>()).takes(&[&parameter::PART_OF, &parameter::POOL, &parameter::CHECKSUM])
}

pub(super) fn volume() -> Operation {
    let about = "Uploads a part of a disk image, which becomes a new volume when all parts have arrived. Parts are \
        sent as for images.";
    let operation = Operation::act("/volumes/{pool}/{volume}/parts", "uploadVolumePart", about, take_volume);
    parts(operation.calls::<UploadPart>()).takes(&[&parameter::PART_OF])
}

pub(super) fn import() -> Operation {
    let about = "Uploads a part of a virtual machine to import: at most 1 MiB. You choose the name of the upload. The response \
        says at which offset to continue. A part that arrived before is accepted again if it is the same; otherwise the response \
        is 409. So to continue after an interruption, send the first part again.";
    parts(
        Operation::new(Verb::Post, "/imports/{upload}/parts", "uploadImportPart", about, take_import)
            .calls::<UploadImportPart>(),
    )
}

pub(super) fn package() -> Operation {
    let about = "Uploads a part of a package of ACP for an upgrade: at most 1 MiB. The path contains the SHA-256 of the \
        whole file. Send the parts in order; a part may be repeated.";
    parts(
        Operation::new(Verb::Post, "/packages/{sha256}/parts", "uploadPackagePart", about, take_package)
            .calls::<UploadPackage>(),
    )
}

async fn take_package(call: Call) -> Result<NoContent, Failure> {
    let (sha256, file_bytes): (String, _) = (call.path("sha256")?, file_bytes(&call)?.0);
    let mut offset: u64 = call.query("offset")?.unwrap_or(0);
    if call.body.is_empty() {
        return Err(Failure::invalid("the body must contain a part of the package"));
    }
    for bytes in call.body.chunks(PACKAGE_PART_BYTES_MAX) {
        let part = PackagePart { data: to_base64(bytes), file_bytes };
        call.service("cluster")
            .call::<UploadPackage>(UploadPackageRequest { sha256: sha256.clone(), offset, part })
            .await?;
        offset = offset.saturating_add(bytes.len() as u64);
    }
    Ok(NoContent)
}

fn parts(mut operation: Operation) -> Operation {
    let bytes = ObjectBuilder::new().schema_type(Type::String);
    let schema = bytes.format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary))).into();
    let media_type = "application/octet-stream";
    operation.body =
        Some(BodySpec { schema, is_required: true, bytes_max: PART_BYTES_MAX, media_type, is_of_any_type: true });
    // The client sends the next part meanwhile.
    operation.query.retain(|parameter| parameter.name != parameter::WAIT.name);
    operation.takes(&[&parameter::OFFSET, &parameter::FILE_BYTES])
}

async fn take_image(call: Call) -> Result<AcceptedResponse, Failure> {
    let (name, pool, checksum) = (call.path("name")?, call.query("pool")?, call.query("checksum")?);
    take(call, name, pool, checksum, false).await
}

async fn take_volume(call: Call) -> Result<AcceptedResponse, Failure> {
    let (pool, volume) = (call.path("pool")?, call.path("volume")?);
    take(call, volume, Some(pool), None, true).await
}

async fn take(
    call: Call,
    name: Name,
    pool: Option<Name>,
    checksum: Option<String>,
    is_volume: bool,
) -> Result<AcceptedResponse, Failure> {
    let request = UploadPartRequest {
        name,
        is_volume,
        pool,
        source: SOURCE.to_owned(),
        checksum,
        job: call.query("job")?,
        offset: call.query("offset")?.unwrap_or(0),
        part_bytes: ByteSize(call.body.len() as u64),
        file_bytes: file_bytes(&call)?,
    };
    let (_empty, stream) = call.service("storage").upgrade::<UploadPart>(request).await?;
    let end: UploadPartEnd = send(&call, stream).await?;
    match end.error {
        Some(error) => Err(error.to_failure()),
        None => Ok(AcceptedResponse::new(&call, &StartedJob::new(end.job), false)),
    }
}

async fn take_import(call: Call) -> Result<OkResponse<UploadProgress>, Failure> {
    let request = ImportPartRequest {
        upload: call.path("upload")?,
        offset: call.query("offset")?.unwrap_or(0),
        part_bytes: ByteSize(call.body.len() as u64),
        file_bytes: file_bytes(&call)?,
    };
    let (_empty, stream) = call.service(ORCHESTRATOR).upgrade::<UploadImportPart>(request).await?;
    send::<ImportPartEnd>(&call, stream).await?.map(OkResponse).map_err(|error| error.to_failure())
}

fn file_bytes(call: &Call) -> Result<ByteSize, Failure> {
    call.query("file_bytes")?
        .map(ByteSize)
        .ok_or_else(|| Failure::invalid("file_bytes: the size of the file is required"))
}

/// Sends the body of the request, and returns the last message.
async fn send<T: DeserializeOwned>(call: &Call, mut stream: UpgradedStream) -> Result<T, Failure> {
    let mut said = Vec::new();
    let answered = async {
        stream.write_all(&call.body).await?;
        stream.flush().await?;
        stream.read_to_end(&mut said).await
    };
    let broken = |reason: String| Failure::unavailable(format!("the part did not arrive: {reason}"));
    let answered = timeout_at(call.until, answered).await;
    answered.map_err(|elapsed| broken(elapsed.to_string()))?.map_err(|error| broken(error.to_string()))?;
    serde_json::from_slice(&said).map_err(|error| broken(error.to_string()))
}
