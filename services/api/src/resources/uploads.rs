//! Uploads of images and volumes in parts, which can continue after an interruption.

use acp_base::{ByteSize, Failure, Name};
use acp_wire_api::{
    jobs::StartedJob,
    storage::{UploadPart, UploadPartEnd, UploadPartRequest},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout_at,
};
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, SchemaFormat, Type};

use crate::{
    call::Call,
    limits::PART_BYTES_MAX,
    operation::{BodySpec, Operation},
    parameter,
    response::AcceptedResponse,
};

/// Source that is recorded for uploaded images.
const SOURCE: &str = "uploaded";

pub(super) fn image() -> Operation {
    let about = "Uploads a part of an image file: 1 MiB, the last one may be smaller. The response contains the \
        job, which imports the image when all parts have arrived, and fails if no part arrives for a minute. After \
        an interruption, send the last part again, or all parts from the first one: a part that arrived before is \
        accepted again if it is the same; otherwise the response is 409.";
    let operation = Operation::act("/images/{name}/parts", "uploadImagePart", about, take_image);
    parts(operation).takes(&[&parameter::POOL, &parameter::CHECKSUM])
}

pub(super) fn volume() -> Operation {
    let about = "Uploads a part of a disk image, which becomes a new volume when all parts have arrived. Parts are \
        sent as for images.";
    let operation = Operation::act("/volumes/{pool}/{volume}/parts", "uploadVolumePart", about, take_volume);
    parts(operation)
}

fn parts(operation: Operation) -> Operation {
    let mut operation = operation.calls::<UploadPart>();
    let bytes = ObjectBuilder::new().schema_type(Type::String);
    let schema = bytes.format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary))).into();
    let media_type = "application/octet-stream";
    operation.body =
        Some(BodySpec { schema, is_required: true, bytes_max: PART_BYTES_MAX, media_type, is_of_any_type: true });
    // The client sends the next part meanwhile.
    operation.query.retain(|parameter| parameter.name != parameter::WAIT.name);
    operation.takes(&[&parameter::OFFSET, &parameter::FILE_BYTES, &parameter::PART_OF])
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
    let file_bytes =
        call.query("file_bytes")?.ok_or_else(|| Failure::invalid("file_bytes: the size of the file is required"))?;
    let request = UploadPartRequest {
        name,
        is_volume,
        pool,
        source: SOURCE.to_owned(),
        checksum,
        job: call.query("job")?,
        offset: call.query("offset")?.unwrap_or(0),
        part_bytes: ByteSize(call.body.len() as u64),
        file_bytes: ByteSize(file_bytes),
    };
    let (_empty, mut stream) = call.service("storage").upgrade::<UploadPart>(request).await?;
    let mut said = Vec::new();
    let answered = async {
        stream.write_all(&call.body).await?;
        stream.flush().await?;
        stream.read_to_end(&mut said).await
    };
    let broken = |why: String| Failure::unavailable(format!("the part did not arrive: {why}"));
    let answered = timeout_at(call.until, answered).await;
    answered.map_err(|elapsed| broken(elapsed.to_string()))?.map_err(|error| broken(error.to_string()))?;
    let end: UploadPartEnd = serde_json::from_slice(&said).map_err(|error| broken(error.to_string()))?;
    match end.error {
        Some(error) => Err(error.to_failure()),
        None => Ok(AcceptedResponse::new(&call, &StartedJob::new(end.job), false)),
    }
}
