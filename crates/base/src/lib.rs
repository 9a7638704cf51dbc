//! Basic types for all other crates: names, IDs, sizes, timestamps and errors.
//!
//! This crate makes no system calls, does not read clocks, and does not generate random numbers.
//!
//! **Invariant**: values of these types are always valid. Invalid input is rejected when it is parsed.

pub mod lenient;

mod failure;
mod id;
mod mutex;
mod name;
mod recurrence;
mod remedy;
mod size;
mod text;
mod time;

pub use failure::{Change, Code, Failure, Party, Retry};
pub use id::{EpochId, Uid};
pub use mutex::Mutex;
pub use name::{Name, NameError};
pub use recurrence::Recurrence;
pub use remedy::{Remedy, RemedyType, RemedyView, Risk};
pub use size::{ByteSize, ByteSizeError};
pub use text::{
    DecodedText, by_reason, decode_text, fnv1a, from_base64, from_hex, listed, sentence, to_base64, to_hex,
};
pub use time::{BootInstant, WallTime};

/// Types for the interface descriptions of Varlink.
#[cfg(feature = "introspect")]
mod introspect {
    use zlink::{idl, introspect::Type};

    use super::{ByteSize, Name, Uid, WallTime};

    impl Type for Name {
        const TYPE: &'static idl::Type<'static> = &idl::Type::String;
    }

    impl Type for Uid {
        const TYPE: &'static idl::Type<'static> = &idl::Type::String;
    }

    impl Type for ByteSize {
        const TYPE: &'static idl::Type<'static> = &idl::Type::Int;
    }

    impl Type for WallTime {
        const TYPE: &'static idl::Type<'static> = &idl::Type::Int;
    }
}

/// JSON schemas of these types.
#[cfg(feature = "openapi")]
mod openapi;
