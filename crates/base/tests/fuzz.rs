//! Parses random text as names, sizes and IDs. Formatting a valid value and parsing it again must return the same
//! value.

use std::{fmt::Display, str::FromStr};

use acp_base::{ByteSize, Name, Uid};

/// Parses the text. If it is valid, checks that formatting and parsing it again returns the same value.
fn read<T: FromStr<Err: Display> + Display + PartialEq + std::fmt::Debug>(text: &str) -> Option<T> {
    match text.parse::<T>() {
        Ok(value) => {
            assert_eq!(value.to_string().parse::<T>().ok().as_ref(), Some(&value), "{text:?}");
            Some(value)
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            None
        }
    }
}

#[test]
fn names_and_uids_round_trip() {
    acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "text", |bytes| {
        let text = String::from_utf8_lossy(bytes);
        if let Some(name) = read::<Name>(&text) {
            assert_eq!(name.to_string(), text);
            assert!(!text.contains(['/', '\0', ' ']) && !text.starts_with('.'), "{text:?} would be a path");
        }
        read::<Uid>(&text);
    });
}

#[test]
fn parsed_sizes_round_trip_exactly() {
    acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "text", |bytes| {
        let text = String::from_utf8_lossy(bytes);
        if let Ok(size) = text.parse::<ByteSize>() {
            assert_eq!(size.bytes().to_string().parse(), Ok(size));
            assert_eq!(format!("{}B", size.bytes()).parse(), Ok(size));
            assert!(!size.to_string().is_empty());
        }
    });
}
