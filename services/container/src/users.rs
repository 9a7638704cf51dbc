//! Users and groups of the container, according to its own `/etc/passwd` and `/etc/group`.

use std::{
    fs::File,
    io::{self, Read as _},
};

use acp_io_supervised_process::launch::IDS;
use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};

/// Maximum size of these files in bytes. The container controls their content.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A user with its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Supplementary groups.
    pub(crate) groups: Vec<u32>,
}

impl User {
    /// Looks up `USER` or `USER:GROUP` in the files below `root`. Numbers need no entry.
    pub(crate) fn find(root: &str, text: &str) -> io::Result<Self> {
        Self::parse(text, &read(root, "/etc/passwd")?, &read(root, "/etc/group")?).map_err(io::Error::other)
    }

    /// Looks up a user, and adds its own group and these to its supplementary groups.
    pub(crate) fn with_groups(root: &str, text: &str, groups: &[String]) -> io::Result<Self> {
        let mut user = Self::find(root, text)?;
        user.groups.push(user.gid);
        for group in groups {
            user.groups.push(Self::find(root, &format!("0:{group}"))?.gid);
        }
        user.groups.sort_unstable();
        user.groups.dedup();
        Ok(user)
    }

    fn parse(text: &str, passwd: &str, groups: &str) -> Result<Self, String> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        let id = |text: &str| text.parse::<u32>().ok().filter(|id| *id < IDS);
        let missing = |what, name| format!("it has no {what} {name:?}; use a number below {IDS} instead");
        let entry = entries(passwd).find(|entry| entry[0] == user || entry[2] == user);
        let uid = id(entry.map_or(user, |entry| entry[2])).ok_or_else(|| missing("user", user))?;
        if let Some(group) = group {
            let found = entries(groups).find(|entry| entry[0] == group).map_or(group, |entry| entry[2]);
            return Ok(Self { uid, gid: id(found).ok_or_else(|| missing("group", group))?, groups: Vec::new() });
        }
        let is_member = |group: &[&str; 4]| entry.is_some_and(|entry| group[3].split(',').any(|name| name == entry[0]));
        let groups = entries(groups).filter(is_member).filter_map(|group| id(group[2])).collect();
        Ok(Self { uid, gid: entry.and_then(|entry| id(entry[3])).unwrap_or(0), groups })
    }
}

/// Returns the first four fields of each line.
fn entries(text: &str) -> impl Iterator<Item = [&str; 4]> {
    text.lines().filter_map(|line| line.split(':').take(4).collect::<Vec<_>>().try_into().ok())
}

/// Reads a file of the container. Links cannot lead outside. A pipe is refused, because `runc` would wait for it.
fn read(root: &str, path: &str) -> io::Result<String> {
    let root = open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let mut bytes = Vec::new();
    let Ok(file) = openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT).map(File::from) else {
        return Ok(String::new());
    };
    if !file.metadata()?.is_file() {
        return Err(io::Error::other(format!("{path} is not a file; use another image")));
    }
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_name_or_number() {
        let find = |text| User::parse(text, "root:x:0:0::/:/\napp:x:33:44::/:/\n", "video:x:9:app,b\nmail:x:8:\n");
        let found = |text| find(text).map(|user| (user.uid, user.gid, user.groups));
        assert_eq!(found("app"), Ok((33, 44, vec![9])));
        assert_eq!(found("33"), found("app"));
        assert_eq!(found("app:mail"), Ok((33, 8, vec![])));
        assert_eq!(found("1000:1000"), Ok((1000, 1000, vec![])));
        assert_eq!(found("1000"), Ok((1000, 0, vec![])));
        for unknown in ["", "web", "app:web", "1048576"] {
            find(unknown).expect_err(unknown);
        }
    }
}
