//! Looks up users and groups in the system's account database.

use std::io;

use nix::unistd;

/// A user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    /// User ID.
    pub uid: u32,
    /// ID of the primary group.
    pub gid: u32,
}

/// Returns the user with this name, if it exists.
///
/// # Errors
/// The account database cannot be read.
pub fn user(name: &str) -> io::Result<Option<User>> {
    let user = unistd::User::from_name(name)?;
    Ok(user.map(|user| User { uid: user.uid.as_raw(), gid: user.gid.as_raw() }))
}

/// Returns the ID of the group with this name, if it exists.
///
/// # Errors
/// The account database cannot be read.
pub fn group(name: &str) -> io::Result<Option<u32>> {
    let group = unistd::Group::from_name(name)?;
    Ok(group.map(|group| group.gid.as_raw()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_root_and_returns_none_for_unknown_accounts() {
        assert_eq!(user("root").expect("readable"), Some(User { uid: 0, gid: 0 }));
        assert_eq!(group("root").expect("readable"), Some(0));
        assert_eq!(user("acp-no-such-user").expect("readable"), None);
        assert_eq!(group("acp-no-such-group").expect("readable"), None);
    }
}
