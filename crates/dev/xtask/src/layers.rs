//! Checks the direction of dependencies between crates.
//!
//! `base` <- `wire` <- `core`, `wire` <- `io` <- `client`. Services use all five, but never each other. `services/acp`
//! combines all daemons. Only tests use `dev`.

mod hypervisor;

use std::fmt::Write as _;

use anyhow::{Result, bail};

use crate::metadata::{Metadata, Package};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layer {
    Base,
    Wire,
    Core,
    Io,
    /// `io/import`, which feeds files to the parsers of `core` for two programs.
    Import,
    Client,
    Dev,
    Service,
    Program,
    Test,
}

impl Layer {
    fn of(path: &str) -> Option<Self> {
        let mut parts = path.split('/');
        match (parts.next(), parts.next()) {
            (Some("crates"), Some("base")) => Some(Self::Base),
            (Some("crates"), Some("wire")) => Some(Self::Wire),
            (Some("crates"), Some("core")) => Some(Self::Core),
            _ if path == "crates/io/import" => Some(Self::Import),
            (Some("crates"), Some("io")) => Some(Self::Io),
            (Some("crates"), Some("client")) => Some(Self::Client),
            (Some("crates"), Some("dev")) => Some(Self::Dev),
            (Some("services"), Some("acp")) => Some(Self::Program),
            (Some("services"), Some(_)) => Some(Self::Service),
            (Some("tests"), Some(_)) => Some(Self::Test),
            _ => None,
        }
    }

    /// Returns whether a crate of this layer may use one of `other`. Crates of wire, core, io and dev may use each
    /// other.
    const fn may_use(self, other: Self) -> bool {
        match self {
            Self::Base => false,
            Self::Wire => matches!(other, Self::Base | Self::Wire),
            Self::Core => matches!(other, Self::Base | Self::Wire | Self::Core),
            Self::Io => matches!(other, Self::Base | Self::Wire | Self::Io),
            Self::Client => matches!(other, Self::Base | Self::Wire | Self::Io),
            Self::Import => matches!(other, Self::Base | Self::Wire | Self::Core | Self::Io),
            Self::Service => {
                matches!(other, Self::Base | Self::Wire | Self::Core | Self::Io | Self::Import | Self::Client)
            }
            Self::Program => matches!(other, Self::Service | Self::Io | Self::Import),
            Self::Dev | Self::Test => !matches!(other, Self::Service | Self::Program | Self::Test),
        }
    }
}

/// Lists dependencies in the wrong direction, and packages whose name does not match their path.
pub(crate) fn check(metadata: &Metadata) -> Result<()> {
    let mut wrong = hypervisor::findings()?;
    for package in metadata.own() {
        let path = metadata.folder(package);
        let Some(layer) = Layer::of(&path) else {
            writeln!(wrong, "{path} belongs to no layer")?;
            continue;
        };
        if package.name != expected_name(&path) {
            writeln!(wrong, "{path} is called {}, but must be called {}", package.name, expected_name(&path))?;
        }
        for used in dependencies(metadata, package) {
            let target = metadata.folder(used.package);
            let allowed = Layer::of(&target)
                .is_some_and(|other| layer.may_use(other) || (used.for_tests && matches!(other, Layer::Dev)));
            if !allowed {
                writeln!(wrong, "{path} must not use {target}")?;
            }
        }
    }
    if wrong.is_empty() { Ok(()) } else { bail!("wrong dependencies or names:\n{wrong}") }
}

struct DependencyUse<'a> {
    package: &'a Package,
    for_tests: bool,
}

fn dependencies<'a>(metadata: &'a Metadata, package: &'a Package) -> impl Iterator<Item = DependencyUse<'a>> {
    package.dependencies.iter().filter(|dependency| dependency.path.is_some()).filter_map(|dependency| {
        let used = metadata.own().find(|candidate| candidate.name == dependency.name)?;
        Some(DependencyUse { package: used, for_tests: dependency.kind.as_deref() == Some("dev") })
    })
}

/// Returns the package name for a path: `crates/core/cdb` is `acp-core-cdb`, `services/network` is `acp-network`.
/// Commands keep their names.
fn expected_name(path: &str) -> String {
    match path {
        "crates/dev/xtask" => "xtask".to_owned(),
        "services/acp" | "services/acpctl" => path.replace("services/", ""),
        _ => {
            let short =
                ["crates/", "services/", "tests/"].iter().find_map(|prefix| path.strip_prefix(prefix)).unwrap_or(path);
            format!("acp-{}", short.replace('/', "-"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn core_and_io_do_not_use_each_other() {
        assert!(!Layer::Core.may_use(Layer::Io) && !Layer::Io.may_use(Layer::Core));
        assert!(!Layer::Service.may_use(Layer::Service) && !Layer::Service.may_use(Layer::Dev));
        assert!(Layer::Program.may_use(Layer::Service) && !Layer::Service.may_use(Layer::Program));
        assert!(Layer::Service.may_use(Layer::Core) && Layer::Core.may_use(Layer::Wire));
        assert!(Layer::Service.may_use(Layer::Client) && Layer::Client.may_use(Layer::Io));
        assert!(!Layer::Io.may_use(Layer::Client) && !Layer::Client.may_use(Layer::Core));
        assert!(!Layer::Wire.may_use(Layer::Core) && !Layer::Base.may_use(Layer::Wire));
    }

    #[test]
    fn names_follow_from_paths() {
        assert_eq!(expected_name("crates/core/cdb"), "acp-core-cdb");
        assert_eq!(expected_name("crates/client"), "acp-client");
        assert_eq!(expected_name("services/network"), "acp-network");
        assert_eq!(expected_name("services/acpctl"), "acpctl");
        assert_eq!(expected_name("services/acp"), "acp");
        assert_eq!(expected_name("tests/e2e"), "acp-e2e");
    }
}
