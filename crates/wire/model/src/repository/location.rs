//! Location of a repository, and the login that it needs.

use std::{
    path::{Component, Path, PathBuf},
    str::FromStr,
};

/// All forms of a location, for error messages.
const FORMS: &str = "use a directory of its own like /srv/backup, nfs:SERVER:/PATH, sftp:USER@SERVER/PATH, \
                     s3:https://SERVER/BUCKET/PATH or rest:https://SERVER/PATH";

/// Every user can read a location, so it must not contain a password.
const NO_PASSWORD: &str = "everybody can read it, so it must not contain a password; give the password with --login";

/// Port of SSH.
const SSH_PORT: u16 = 22;

/// Where a repository is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory of each node.
    Directory(PathBuf),
    /// An exported directory, as `SERVER:/PATH`.
    Nfs(String),
    /// URL on a server with restic's REST protocol, without a slash at its end.
    Rest(String),
    /// A bucket of an object store.
    S3(S3Location),
    /// A directory on an SSH server.
    Sftp(SftpLocation),
}

/// `s3:https://SERVER/BUCKET/PATH?region=REGION`; path and region are optional.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Location {
    /// URL of the server.
    pub endpoint: String,
    /// The bucket, and the path in it.
    pub path: String,
    /// Region for signatures. For Amazon's servers, it is part of the name.
    pub region: Option<String>,
}

/// `sftp:USER@SERVER:PORT/PATH`; the port is optional.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SftpLocation {
    /// User at the server.
    pub user: String,
    /// Name or address of the server, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Absolute, or relative to the user's home directory if it was given as `/~/PATH`.
    pub path: String,
}

impl FromStr for Location {
    /// The reason. It never repeats the text, which may contain a password.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains(char::is_control) || Path::new(text).components().any(|part| part == Component::ParentDir) {
            return Err("it must not contain .. or control characters".to_owned());
        }
        if text.starts_with('/') && Path::new(text).components().count() > 1 {
            return Ok(Self::Directory(text.into()));
        }
        match text.split_once(':') {
            Some(("nfs", source)) => match source.split_once(":/") {
                Some((host, _path)) if is_host(host) => Ok(Self::Nfs(source.to_owned())),
                _ => Err("write it as nfs:SERVER:/PATH".to_owned()),
            },
            Some(("rest", url)) => {
                let (endpoint, path) = split_url(url, "write it as rest:https://SERVER/PATH")?;
                Ok(Self::Rest(format!("{endpoint}/{path}").trim_end_matches('/').to_owned()))
            }
            Some(("s3", url)) => s3(url).map(Self::S3),
            Some(("sftp", rest)) => sftp(rest).map(Self::Sftp),
            _ => Err(FORMS.to_owned()),
        }
    }
}

impl Location {
    /// Checks that a login has the form that this location needs.
    ///
    /// # Errors
    /// The reason, without the login.
    pub fn check_login(&self, login: Option<&str>) -> Result<(), &'static str> {
        let is_pair = login.and_then(|login| login.trim_end().split_once(':')).is_some_and(|(name, secret)| {
            !name.is_empty()
                && !secret.is_empty()
                && !name.contains(char::is_control)
                && !secret.contains(char::is_control)
        });
        match self {
            Self::Directory(_) | Self::Nfs(_) if login.is_some() => Err("directories and NFS servers have no login"),
            Self::Rest(_) if login.is_some() && !is_pair => Err("write it as USER:PASSWORD"),
            Self::S3(_) if !is_pair => Err("give ACCESS_KEY:SECRET_KEY with --login, or a file with --login @FILE"),
            Self::Sftp(_) if login.is_none_or(|login| login.is_empty() || login.contains('\0')) => {
                Err("give the password or a private key with --login, for example --login @id_ed25519")
            }
            _ => Ok(()),
        }
    }
}

fn s3(url: &str) -> Result<S3Location, String> {
    let form = "write it as s3:https://SERVER/BUCKET/PATH, with ?region=NAME at its end if the server needs one";
    let (url, given) = url.split_once("?region=").map_or((url, None), |(url, region)| (url, Some(region)));
    let (endpoint, path) = split_url(url, form)?;
    if path.is_empty() || given.is_some_and(|region| !is_word(region)) {
        return Err(form.to_owned());
    }
    let of_amazon = endpoint.strip_prefix("https://s3.").and_then(|name| name.strip_suffix(".amazonaws.com"));
    let region = given.or(of_amazon.and_then(|name| name.rsplit('.').next())).map(str::to_owned);
    Ok(S3Location { endpoint, path: path.to_owned(), region })
}

fn sftp(text: &str) -> Result<SftpLocation, String> {
    let form = || "write it as sftp:USER@SERVER/PATH or sftp:USER@SERVER:PORT/PATH".to_owned();
    let (authority, path) = text.trim_start_matches("//").split_once('/').ok_or_else(form)?;
    let (user, server) = authority.rsplit_once('@').ok_or_else(form)?;
    if user.contains(':') {
        return Err(NO_PASSWORD.to_owned());
    }
    // Restic and scp write a colon before the path.
    let (host, port) = split_port(server.trim_end_matches(':')).ok_or_else(form)?;
    let path = path.trim_matches('/');
    if user.is_empty() || path.is_empty() || path == "~" {
        return Err(form());
    }
    let path = path.strip_prefix("~/").map_or_else(|| format!("/{path}"), str::to_owned);
    let host = host.trim_matches(['[', ']']).to_owned();
    Ok(SftpLocation { user: user.to_owned(), host, port: port.unwrap_or(SSH_PORT), path })
}

/// Splits a URL into the server with its scheme, and the path without outer slashes.
fn split_url<'a>(url: &'a str, form: &str) -> Result<(String, &'a str), String> {
    let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme)).ok_or(form)?;
    if rest.contains('@') {
        return Err(NO_PASSWORD.to_owned());
    }
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
    if split_port(server).is_none() || !path.split('/').all(|part| part.is_empty() || is_word(part)) {
        return Err(form.to_owned());
    }
    Ok((format!("{scheme}://{server}"), path.trim_matches('/')))
}

fn split_port(server: &str) -> Option<(&str, Option<u16>)> {
    if is_host(server) {
        return Some((server, None));
    }
    let (host, port) = server.rsplit_once(':').filter(|(host, _port)| is_host(host))?;
    Some((host, Some(port.parse().ok().filter(|port| *port > 0)?)))
}

fn is_host(text: &str) -> bool {
    match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_word(text) && !text.starts_with('-'),
    }
}

/// Returns whether a text needs no escaping in a URL.
fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_parsed() {
        let sftp = |host: &str, port, path: &str| {
            Location::Sftp(SftpLocation { user: "u".into(), host: host.into(), port, path: path.into() })
        };
        let s3 = |endpoint: &str, path: &str, region: Option<&str>| {
            Location::S3(S3Location { endpoint: endpoint.into(), path: path.into(), region: region.map(Into::into) })
        };
        let amazon = "https://s3.eu-west-1.amazonaws.com";
        for (text, wanted) in [
            ("/srv/backup", Location::Directory("/srv/backup".into())),
            ("nfs:[fd00::5]:/backup", Location::Nfs("[fd00::5]:/backup".into())),
            ("rest:https://nas:8000/", Location::Rest("https://nas:8000".into())),
            ("sftp:u@nas/srv/my backups", sftp("nas", 22, "/srv/my backups")),
            ("sftp:u@nas:/srv/backup", sftp("nas", 22, "/srv/backup")),
            ("sftp://u@[fd00::5]:23/~/backup/", sftp("fd00::5", 23, "backup")),
            ("s3:https://s3.eu-west-1.amazonaws.com/b/acp", s3(amazon, "b/acp", Some("eu-west-1"))),
            ("s3:http://nas:3900/b?region=garage", s3("http://nas:3900", "b", Some("garage"))),
        ] {
            assert_eq!(text.parse(), Ok(wanted));
        }
    }

    #[test]
    fn mistakes_are_rejected_without_repeating_a_password() {
        for text in [
            "",
            "/",
            "backup",
            "/srv/../etc",
            "nfs:nas/backup",
            "smb://nas/backup",
            "rest:nas",
            "rest:https://u:hunter2@nas/",
            "rest:https://u:hunter2/x@nas/",
            "s3:https://nas",
            "s3:https://nas/b?x=1",
            "sftp:u:hunter2@nas/backup",
            "sftp:u@-oProxyCommand/backup",
            "sftp:u@nas:0/backup",
            "sftp:nas/backup",
        ] {
            let reason = text.parse::<Location>().expect_err(text);
            assert!(!reason.contains("hunter2"), "{reason}");
        }
        let bucket: Location = "s3:https://nas/b".parse().expect("a bucket");
        assert!(bucket.check_login(Some("key:a/b:c\n")).is_ok());
        assert!(bucket.check_login(Some("key")).is_err() && bucket.check_login(None).is_err());
    }
}
