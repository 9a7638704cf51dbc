//! JSON schemas of the basic types, for the OpenAPI document of the HTTP API.

use std::borrow::Cow;

use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        RefOr, Schema,
        schema::{ObjectBuilder, SchemaFormat, SchemaType, Type},
    },
};

use crate::{ByteSize, Change, Code, Name, Party, Retry, Uid};

/// Pattern of a [`Name`]. It matches the same texts as the parser.
const NAME_PATTERN: &str = "^[A-Za-z0-9][A-Za-z0-9._-]*$";

/// Pattern of a [`ByteSize`] as text. It matches the same texts as the parser, except for numbers that may be too large.
const SIZE_PATTERN: &str = "^ *([0-9]{1,19} *[Bb]?|[0-9]{1,16} *[Kk]([Ii][Bb])?|[0-9]{1,13} *[Mm]([Ii][Bb])?\
    |[0-9]{1,10} *[Gg]([Ii][Bb])?|[0-9]{1,7} *[Tt]([Ii][Bb])?) *$";

impl PartialSchema for Name {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().schema_type(Type::String).pattern(Some(NAME_PATTERN));
        let about = "Letters, digits, dots, underscores and dashes, beginning with a letter or digit.";
        text.min_length(Some(1)).max_length(Some(Self::LEN_MAX)).description(Some(about)).into()
    }
}

impl PartialSchema for Uid {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().schema_type(Type::String);
        text.format(Some(SchemaFormat::Custom("uuid".to_owned()))).into()
    }
}

impl PartialSchema for ByteSize {
    fn schema() -> RefOr<Schema> {
        let size = ObjectBuilder::new().schema_type([Type::Integer, Type::String].into_iter().collect::<SchemaType>());
        let about =
            "A number of bytes. Requests may also give it as a text with a unit, like `64MiB`; answers never do.";
        size.minimum(Some(0)).pattern(Some(SIZE_PATTERN)).description(Some(about)).into()
    }
}

impl PartialSchema for Code {
    fn schema() -> RefOr<Schema> {
        one_of(Self::ALL.map(Self::name))
    }
}

impl PartialSchema for Party {
    fn schema() -> RefOr<Schema> {
        one_of(["caller", "operator", "transient", "acp"])
    }
}

impl PartialSchema for Change {
    fn schema() -> RefOr<Schema> {
        one_of(["none", "partial", "unknown"])
    }
}

impl PartialSchema for Retry {
    fn schema() -> RefOr<Schema> {
        one_of(["never", "later"])
    }
}

fn one_of<const N: usize>(names: [&'static str; N]) -> RefOr<Schema> {
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(names)).into()
}

macro_rules! named {
    ($($type:ident)*) => {
        $(impl ToSchema for $type {
            fn name() -> Cow<'static, str> {
                Cow::Borrowed(stringify!($type))
            }
        })*
    };
}

named! { Name Uid ByteSize Code Party Change Retry }
