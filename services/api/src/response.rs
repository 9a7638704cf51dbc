//! Response types of the operations. Both the responses and their description in the OpenAPI document come from these
//! types.

use acp_base::{Failure, Uid};
use acp_wire_api::jobs::StartedJob;
use axum::{
    body::{Body, Bytes},
    http::StatusCode,
};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        Ref, RefOr, Schema,
        schema::{ArrayBuilder, ObjectBuilder, Type},
    },
};

use crate::call::Call;

/// Media type of all responses except problems and events.
pub(crate) const JSON: &str = "application/json";

/// A response before it is sent.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) media_type: &'static str,
    /// URL of the created object, or of the job that reports the progress.
    pub(crate) location: Option<String>,
    /// Version of the returned object, or hash of the returned image, for the ETag.
    pub(crate) version: Option<u64>,
    pub(crate) content: Content,
}

/// Body of a response.
#[derive(Debug)]
pub(crate) enum Content {
    /// Complete body.
    Whole(Bytes),
    /// Stream of events.
    Events(Body),
}

/// Schemas by name, in the form that `ToSchema` collects.
pub(crate) type Schemas = Vec<(String, RefOr<Schema>)>;

/// One of the responses that an operation can give, for the OpenAPI document.
pub(crate) struct ResponseSpec {
    pub(crate) status: StatusCode,
    pub(crate) about: &'static str,
    pub(crate) content: Option<(&'static str, RefOr<Schema>)>,
    pub(crate) has_location: bool,
}

/// Response type of a successful operation.
pub(crate) trait ApiResponse: Send + 'static {
    /// Returns the possible responses.
    fn possible() -> Vec<ResponseSpec>;
    /// Adds the schemas that the responses refer to.
    fn schemas(schemas: &mut Schemas);
    /// Converts this value into a response.
    fn into_reply(self) -> Result<Reply, Failure>;
}

/// Returns a reference to the schema of a type. [`collect`] adds the schema itself.
pub(crate) fn reference<T: ToSchema>() -> RefOr<Schema> {
    TypeSchema::of::<T>().reference()
}

/// Adds the schema of a type and of all types that it refers to.
pub(crate) fn collect<T: ToSchema>(schemas: &mut Schemas) {
    TypeSchema::of::<T>().collect(schemas);
}

/// The schema of a type, for code without type parameters.
#[derive(Clone, Copy)]
pub(crate) struct TypeSchema {
    pub(crate) name: fn() -> std::borrow::Cow<'static, str>,
    pub(crate) schema: fn() -> RefOr<Schema>,
    /// Adds the schemas that the type refers to.
    pub(crate) parts: fn(&mut Schemas),
}

impl TypeSchema {
    pub(crate) const fn of<T: ToSchema>() -> Self {
        Self { name: T::name, schema: T::schema, parts: T::schemas }
    }

    /// Returns a reference to the schema.
    pub(crate) fn reference(self) -> RefOr<Schema> {
        Ref::from_schema_name((self.name)()).into()
    }

    /// Adds the schema, and all that it refers to.
    pub(crate) fn collect(self, schemas: &mut Schemas) {
        schemas.push(((self.name)().into_owned(), (self.schema)()));
        (self.parts)(schemas);
    }
}

pub(crate) fn json<T: Serialize>(status: StatusCode, location: Option<String>, value: &T) -> Result<Reply, Failure> {
    let bytes =
        serde_json::to_vec(value).map_err(|error| Failure::internal(format!("cannot write the answer: {error}")))?;
    Ok(Reply { status, media_type: JSON, location, version: None, content: Content::Whole(bytes.into()) })
}

/// Response 200 with a value.
#[derive(Debug)]
pub(crate) struct OkResponse<T>(pub(crate) T);

impl<T: Serialize + ToSchema + Send + 'static> ApiResponse for OkResponse<T> {
    fn possible() -> Vec<ResponseSpec> {
        let content = Some((JSON, reference::<T>()));
        vec![ResponseSpec { status: StatusCode::OK, about: "The present state.", content, has_location: false }]
    }

    fn schemas(schemas: &mut Schemas) {
        collect::<T>(schemas);
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        json(StatusCode::OK, None, &self.0)
    }
}

/// Response 200 with a value and its version as the ETag.
#[derive(Debug)]
pub(crate) struct VersionedResponse<T>(pub(crate) u64, pub(crate) T);

impl<T: Serialize + ToSchema + Send + 'static> ApiResponse for VersionedResponse<T> {
    fn possible() -> Vec<ResponseSpec> {
        OkResponse::<T>::possible()
    }

    fn schemas(schemas: &mut Schemas) {
        collect::<T>(schemas);
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        Ok(Reply { version: Some(self.0), ..json(StatusCode::OK, None, &self.1)? })
    }
}

/// Response 200 with an image. The beginning of its hash is its ETag.
#[derive(Debug)]
pub(crate) struct Picture(pub(crate) Vec<u8>);

/// Media type of images.
const PNG: &str = "image/png";

impl ApiResponse for Picture {
    fn possible() -> Vec<ResponseSpec> {
        let bytes = ObjectBuilder::new().schema_type(Type::String).content_media_type(PNG);
        let content = Some((PNG, bytes.into()));
        vec![ResponseSpec { status: StatusCode::OK, about: "The image.", content, has_location: false }]
    }

    fn schemas(_schemas: &mut Schemas) {}

    fn into_reply(self) -> Result<Reply, Failure> {
        let version = Sha256::digest(&self.0).first_chunk().map(|start| u64::from_be_bytes(*start));
        let content = Content::Whole(self.0.into());
        Ok(Reply { status: StatusCode::OK, media_type: PNG, location: None, version, content })
    }
}

/// Response 200 with a tar archive that is compressed with gzip.
#[derive(Debug)]
pub(crate) struct Archive(pub(crate) Vec<u8>);

const GZIP: &str = "application/gzip";

impl ApiResponse for Archive {
    fn possible() -> Vec<ResponseSpec> {
        let content = Some((GZIP, ObjectBuilder::new().schema_type(Type::String).content_media_type(GZIP).into()));
        vec![ResponseSpec { status: StatusCode::OK, about: "The tar archive.", content, has_location: false }]
    }

    fn schemas(_schemas: &mut Schemas) {}

    fn into_reply(self) -> Result<Reply, Failure> {
        let content = Content::Whole(self.0.into());
        Ok(Reply { status: StatusCode::OK, media_type: GZIP, location: None, version: None, content })
    }
}

/// Response 201 with the URL of the created object and the object itself.
#[derive(Debug)]
pub(crate) struct CreatedResponse<T>(pub(crate) String, pub(crate) T);

impl<T: Serialize + ToSchema + Send + 'static> ApiResponse for CreatedResponse<T> {
    fn possible() -> Vec<ResponseSpec> {
        let content = Some((JSON, reference::<T>()));
        vec![ResponseSpec {
            status: StatusCode::CREATED,
            about: "The object was created.",
            content,
            has_location: true,
        }]
    }

    fn schemas(schemas: &mut Schemas) {
        collect::<T>(schemas);
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        json(StatusCode::CREATED, Some(self.0), &self.1)
    }
}

/// Response 204 without a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NoContent;

impl ApiResponse for NoContent {
    fn possible() -> Vec<ResponseSpec> {
        vec![ResponseSpec {
            status: StatusCode::NO_CONTENT,
            about: "The operation is complete.",
            content: None,
            has_location: false,
        }]
    }

    fn schemas(_schemas: &mut Schemas) {}

    fn into_reply(self) -> Result<Reply, Failure> {
        let content = Content::Whole(Bytes::new());
        Ok(Reply { status: StatusCode::NO_CONTENT, media_type: JSON, location: None, version: None, content })
    }
}

/// A job that was started.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = Accepted)]
pub(crate) struct AcceptedResponse {
    /// ID of the job; absent: there was nothing to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<Uid>,
    /// URL of the job, as in the header Location.
    #[serde(skip_serializing_if = "Option::is_none")]
    href: Option<String>,
    /// Differences from the request, as sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// Whether the job has ended, or there was nothing to do.
    #[serde(skip)]
    has_ended: bool,
}

impl AcceptedResponse {
    /// Creates the response from the reply of a service that has started a job.
    pub(crate) fn new(call: &Call, started: &StartedJob, has_ended: bool) -> Self {
        let href = started.job.map(|job| call.href(&format!("/jobs/{job}")));
        let notes = started.notes.clone();
        Self { job: started.job, href, notes, has_ended: has_ended || started.job.is_none() }
    }
}

impl ApiResponse for AcceptedResponse {
    fn possible() -> Vec<ResponseSpec> {
        let content = || Some((JSON, reference::<Self>()));
        vec![
            ResponseSpec {
                status: StatusCode::ACCEPTED,
                about: "The job continues. The header Location has its URL.",
                content: content(),
                has_location: true,
            },
            ResponseSpec {
                status: StatusCode::OK,
                about: "The job has succeeded, or there was nothing to do.",
                content: content(),
                has_location: false,
            },
        ]
    }

    fn schemas(schemas: &mut Schemas) {
        collect::<Self>(schemas);
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        let status = if self.has_ended { StatusCode::OK } else { StatusCode::ACCEPTED };
        json(status, self.href.clone(), &self)
    }
}

/// Response to a deletion: 204 if it is done, 202 if a job continues it.
#[derive(Debug)]
pub(crate) enum DeleteResponse {
    Done,
    Going(AcceptedResponse),
}

impl ApiResponse for DeleteResponse {
    fn possible() -> Vec<ResponseSpec> {
        let is_going = |possible: &ResponseSpec| possible.status == StatusCode::ACCEPTED;
        NoContent::possible().into_iter().chain(AcceptedResponse::possible().into_iter().filter(is_going)).collect()
    }

    fn schemas(schemas: &mut Schemas) {
        <AcceptedResponse as ApiResponse>::schemas(schemas);
    }

    fn into_reply(self) -> Result<Reply, Failure> {
        match self {
            Self::Done => NoContent.into_reply(),
            Self::Going(job) => job.into_reply(),
        }
    }
}

/// Response 200 with a page of a list.
#[derive(Debug, Serialize)]
pub(crate) struct List<T> {
    /// Items in the order of their names.
    pub(crate) items: Vec<T>,
    /// Value of `after` for the next page. `None` if this is the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next: Option<String>,
}

impl<T> List<T> {
    /// Returns the requested page of a complete list. `name` returns the sort key.
    pub(crate) fn part(call: &Call, mut all: Vec<T>, name: impl Fn(&T) -> String) -> Result<Self, Failure> {
        let (limit, after) = call.page()?;
        all.sort_by_key(&name);
        let mut items: Vec<_> =
            all.into_iter().filter(|item| after.is_none_or(|after| name(item).as_str() > after)).collect();
        let is_cut = items.len() > limit;
        items.truncate(limit);
        let next = is_cut.then(|| items.last().map(&name)).flatten();
        Ok(Self { items, next })
    }
}

/// Returns the schema of a page of these items.
pub(crate) fn list_schema(item: RefOr<Schema>) -> RefOr<Schema> {
    let items = ArrayBuilder::new().items(item).description(Some("In the order of their names."));
    let next = ObjectBuilder::new().schema_type(Type::String);
    let next = next.description(Some("Value of `after` for the next page; absent on the last page."));
    ObjectBuilder::new().property("items", items).property("next", next).required("items").into()
}

impl<T: ToSchema> PartialSchema for List<T> {
    fn schema() -> RefOr<Schema> {
        list_schema(reference::<T>())
    }
}

impl<T: ToSchema> ToSchema for List<T> {
    fn name() -> std::borrow::Cow<'static, str> {
        format!("{}List", T::name()).into()
    }

    fn schemas(schemas: &mut Schemas) {
        collect::<T>(schemas);
    }
}
