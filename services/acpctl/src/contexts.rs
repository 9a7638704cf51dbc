//! Contexts: the clusters that this user has logged in to, in `~/.config/acp/contexts.toml`, or below `%APPDATA%` on Windows.

use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

use acp_base::Failure;
use acp_client::{RUN_DIR, key_file};
use acp_io_platform::{DirBuilderExt as _, MetadataExt as _};
use acp_wire_model::{format::Format, resource::Secret};
use serde::{Deserialize, Serialize};

use crate::{
    args::Global,
    private_file::{self, IfExists},
    remote::Server,
};

/// Name of the context that uses the sockets of this node.
pub(crate) const LOCAL: &str = "local";

/// Key of the file's format. Formats 1 and 2 lack it and ignore it, and have no other fields than today's.
const FORMAT: &str = "format";

/// All contexts of this user. An unknown field is refused, because the next login would drop it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    /// Name of the default context; absent: [`LOCAL`].
    pub(crate) current: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// A cluster, and the credentials for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Context {
    /// Its nodes, in the order in which they are tried.
    pub(crate) servers: Vec<Server>,
    /// Token of a session.
    pub(crate) token: Option<Secret>,
    /// File with an API key, if there is no session.
    pub(crate) key_file: Option<PathBuf>,
    /// The project that completes short names.
    pub(crate) project: Option<acp_base::Name>,
}

impl Context {
    /// Returns the API key or the session token.
    pub(crate) fn secret(&self) -> Result<String, Failure> {
        match (&self.key_file, &self.token) {
            (Some(path), _) => key_file::read(path)?
                .ok_or_else(|| Failure::not_found(format!("there is no key file {}", path.display()))),
            (None, Some(token)) => Ok(token.reveal().to_owned()),
            (None, None) => {
                Err(Failure::invalid("ACP_URL needs an API key: set ACP_KEY_FILE, or use acpctl login URL"))
            }
        }
    }
}

impl Contexts {
    /// Reads the file. It may not exist.
    pub(crate) fn read() -> Result<Self, Failure> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let broken =
            |reason: &dyn std::fmt::Display| Failure::precondition(format!("cannot use {}: {reason}", path.display()));
        match fs::metadata(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
                return Ok(Self::default());
            }
            Ok(file) if cfg!(unix) && file.mode() & 0o077 != 0 => {
                return Err(broken(&"other users can read it; it must have the mode 0600"));
            }
            Ok(_) | Err(_) => {}
        }
        Self::parse(&fs::read_to_string(&path).map_err(|error| broken(&error))?).map_err(|reason| broken(&reason))
    }

    fn parse(text: &str) -> Result<Self, String> {
        // Only the message, because the complete error quotes a line that may contain a token.
        let message = |error: toml::de::Error| error.message().to_owned();
        let mut fields: toml::Table = toml::from_str(text).map_err(message)?;
        if let Some(mark) = fields.remove(FORMAT) {
            Format::read(mark.try_into().map_err(message)?, &"it").map_err(|failure| failure.message)?;
        }
        fields.try_into().map_err(message)
    }

    fn text(&self) -> Result<String, toml::ser::Error> {
        Ok(format!("{FORMAT} = {}\n{}", Format::NEWEST, toml::to_string(self)?))
    }

    /// Replaces the file.
    pub(crate) fn write(&self) -> Result<(), Failure> {
        let path = path().ok_or_else(|| Failure::precondition("cannot store the context: HOME is not set"))?;
        let text = self.text().map_err(|error| Failure::internal(error.to_string()))?;
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(Path::new(".")));
        let written = created.and_then(|()| private_file::write(&path, text.as_bytes(), IfExists::Replace));
        written.map_err(|error| Failure::precondition(format!("cannot write {}: {error}", path.display())))
    }

    /// Returns a context.
    pub(crate) fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts
            .get(name)
            .ok_or_else(|| Failure::not_found(format!("there is no context {name}; see: acpctl context list")))
    }
}

/// Returns the directory with the contexts, the SSH key and the known hosts of this user.
pub(crate) fn directory() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let usual = || if cfg!(windows) { variable("APPDATA") } else { Some(variable("HOME")?.join(".config")) };
    Some(variable("XDG_CONFIG_HOME").or_else(usual)?.join("acp"))
}

fn path() -> Option<PathBuf> {
    Some(directory()?.join("contexts.toml"))
}

/// Returns the name of the selected context, unless `ACP_URL` or a run directory selects the cluster.
pub(crate) fn name(global: &Global) -> Result<Option<String>, Failure> {
    Ok(match &global.context {
        None if env::var_os("ACP_URL").is_some_and(|url| !url.is_empty()) => None,
        None if global.run_dir == Path::new(RUN_DIR) => {
            Some(Contexts::read()?.current.unwrap_or_else(|| LOCAL.to_owned()))
        }
        given => given.clone(),
    })
}

/// Returns the options that select the same cluster, also after the current context has changed.
pub(crate) fn options(global: &Global) -> Result<Vec<String>, Failure> {
    let absolute =
        |path: &Path| std::path::absolute(path).unwrap_or_else(|_error| path.to_owned()).display().to_string();
    let is_usual = global.run_dir == Path::new(RUN_DIR);
    let all = [
        ("--context", name(global)?),
        ("--run-dir", (!is_usual).then(|| absolute(&global.run_dir))),
        ("--key-file", global.key_file.as_deref().map(absolute)),
    ];
    Ok(all.into_iter().filter_map(|(option, value)| Some([option.to_owned(), value?])).flatten().collect())
}

/// Returns the cluster that the options select, or `None` for the sockets of this node. In order: `--context`,
/// `ACP_URL`, a run directory that is not the default, the current context.
pub(crate) fn selected(global: &Global) -> Result<Option<Context>, Failure> {
    let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let context = match (global.context.as_deref(), variable("ACP_URL")) {
        (Some(LOCAL), _) => None,
        (Some(name), _) => Some(Contexts::read()?.get(name)?.clone()),
        (None, Some(url)) => {
            let server = Server::new(&url, variable("ACP_FINGERPRINT").as_deref())?;
            Some(Context { servers: vec![server], ..Context::default() })
        }
        (None, None) if global.run_dir != Path::new(RUN_DIR) => None,
        (None, None) => {
            let all = Contexts::read()?;
            all.current.as_deref().map(|name| all.get(name).cloned()).transpose()?
        }
    };
    Ok(context.map(|context| Context { key_file: global.key_file.clone().or(context.key_file), ..context }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file as formats 1 and 2 have written it.
    const UNMARKED: &str = r#"current = "site"

[contexts.site]
token = "secret"
key_file = "/etc/key"

[[contexts.site.servers]]
address = "n1:9943"
fingerprint = "ab"
"#;

    #[test]
    fn a_file_without_a_mark_is_read_whole_and_written_with_one() {
        let written = Contexts::parse(UNMARKED).expect("valid").text().expect("TOML");
        assert_eq!(written, format!("format = 3\n{UNMARKED}"));
        assert_eq!(Contexts::parse(&written).expect("valid").text().expect("TOML"), written);
    }

    #[test]
    fn a_newer_file_and_an_unknown_field_are_refused() {
        let refusal = |head: &str| Contexts::parse(&format!("{head}\n{UNMARKED}")).expect_err("it is refused");
        let newer = "it has format 4, and this version of ACP reads formats 1 to 3: install a newer version";
        assert_eq!(refusal("format = 4\ncolour = 1"), newer);
        assert!(refusal("colour = 1").starts_with("unknown field `colour`"));
    }
}
