//! The version of everything that ACP stores.

use std::fmt;

use acp_base::Failure;

/// A format of stored data. One number covers the state of a node, pools, backups, kits and exports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Written by commit `9ae537e2`, without a mark.
    One = 1,
    /// Written by commit `9c794fae`, without a mark.
    Two = 2,
    /// The first format with a mark.
    Three = 3,
}

impl Format {
    /// The format of this version.
    pub const NEWEST: Self = Self::Three;

    /// Returns the number that marks data of this format.
    pub const fn number(self) -> u32 {
        self as u32
    }

    /// Returns the format that all nodes of a cluster with this feature level can read. From 3 on, the two numbers are equal.
    pub const fn of_level(level: u32) -> Self {
        if level < Self::Three.number() { Self::Two } else { Self::NEWEST }
    }

    /// Reads the mark of some data. `what` names the data, like `the kit`.
    ///
    /// # Errors
    /// `FailedPrecondition` if this version cannot read that format.
    pub fn read(number: u64, what: &dyn fmt::Display) -> Result<Self, Failure> {
        let known = [Self::One, Self::Two, Self::Three].into_iter().find(|known| u64::from(known.number()) == number);
        known.ok_or_else(|| {
            let (oldest, newest) = (Self::One, Self::NEWEST);
            let remedy =
                if number > newest.number().into() { "install a newer version" } else { "no version has written it" };
            Failure::precondition(format!(
                "{what} has format {number}, and this version of ACP reads formats {oldest} to {newest}: {remedy}"
            ))
        })
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_format_is_refused_with_both_versions() {
        let read = |number| Format::read(number, &"the kit").map_err(|failure| failure.message);
        assert_eq!([1, 2, 3].map(read), [Format::One, Format::Two, Format::Three].map(Ok));
        let newer = "the kit has format 4, and this version of ACP reads formats 1 to 3: install a newer version";
        assert_eq!(read(4), Err(newer.to_owned()));
        assert!(read(0).is_err_and(|message| message.starts_with("the kit has format 0")));
    }

    #[test]
    fn a_cluster_keeps_format_2_until_its_level_is_raised() {
        assert_eq!([0, 1, 3].map(Format::of_level), [Format::Two, Format::Two, Format::Three]);
    }
}
