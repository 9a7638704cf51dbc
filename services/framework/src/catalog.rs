//! All templates, validated, and the names of units.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
    sync::Arc,
};

use acp_base::Failure;
use acp_core_supervisor::start_order;
use acp_io_supervised_process::capability::Capability;

use crate::{
    account::{CONTAINER, nouns},
    config::Config,
    placeholders,
    template::{self, Template},
};

/// Name of the framework's own control group. No unit may use it.
pub(crate) const OWN_GROUP: &str = "framework";

/// Maximum length of an instance name.
const INSTANCE_LEN_MAX: usize = 64;

/// Name of a unit: `<template>` or `<template>@<instance>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UnitName {
    pub(crate) template: String,
    pub(crate) instance: Option<String>,
}

impl UnitName {
    /// Returns the name of an instance.
    pub(crate) fn of(template: &str, instance: &str) -> Result<Self, Failure> {
        let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if instance.is_empty()
            || instance.len() > INSTANCE_LEN_MAX
            || instance.starts_with('.')
            || !instance.chars().all(is_good)
        {
            return Err(Failure::invalid(format!(
                "{instance:?} is not a valid instance name: use 1 to {INSTANCE_LEN_MAX} letters, digits, dots, \
                 underscores and dashes, and do not start with a dot"
            )));
        }
        Ok(Self { template: template.to_owned(), instance: Some(instance.to_owned()) })
    }
}

impl FromStr for UnitName {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let (template, instance) = text.split_once('@').map_or((text, None), |(template, rest)| (template, Some(rest)));
        if let Err(error) = template.parse::<acp_base::Name>() {
            return Err(Failure::invalid(format!("{text:?} is not a valid unit name: {error}")));
        }
        match instance {
            Some(instance) => Self::of(template, instance),
            None => Ok(Self { template: template.to_owned(), instance: None }),
        }
    }
}

impl fmt::Display for UnitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.instance {
            Some(instance) => write!(f, "{}@{instance}", self.template),
            None => f.write_str(&self.template),
        }
    }
}

/// Kinds of dependencies between templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edges {
    /// Only required templates.
    Requires,
    /// Also templates that have to start earlier.
    All,
}

/// All active templates.
#[derive(Clone, Debug)]
pub(crate) struct Catalog {
    templates: BTreeMap<String, Arc<Template>>,
    order: Vec<String>,
}

impl Catalog {
    /// Combines the shipped templates with those of the configuration, which replace templates of the same name.
    pub(crate) fn new(config: &Config) -> Result<Self, String> {
        let mut templates = Config::shipped()?.template;
        templates.extend(config.template.clone());
        for (name, template) in &templates {
            check(name, template).map_err(|reason| format!("template.{name}.{reason}"))?;
        }
        let edges = templates.iter().map(|(name, template)| {
            let owners = template.owners.iter().filter(|owner| templates.contains_key(*owner));
            (name.clone(), template.requires.iter().chain(&template.after).chain(owners).cloned().collect())
        });
        let order = start_order(&edges.collect()).map_err(|error| error.to_string())?;
        for (name, template) in &templates {
            let is_boot = |needed: &&String| templates.get(*needed).is_some_and(|needed| needed.boot);
            if let Some(needed) = template.requires.iter().find(|needed| !is_boot(needed)) {
                return Err(format!("template.{name}.requires: {needed} is not started with the framework"));
            }
            // The order only matters if the other template also starts on this node.
            for (field, units) in [("after", &template.after), ("stops_before", &template.stops_before)] {
                if let Some(other) = units.iter().find(|other| !templates.contains_key(*other)) {
                    return Err(format!("template.{name}.{field}: there is no template {other}"));
                }
            }
        }
        let templates = templates.into_iter().map(|(name, template)| (name, Arc::new(template))).collect();
        let catalog = Self { templates, order };
        let names = || catalog.templates.keys();
        let stops = names()
            .map(|name| (name.clone(), names().filter(|other| catalog.stops_before(name, other)).cloned().collect()));
        start_order(&stops.collect()).map_err(|error| format!("stops_before is circular: {error}"))?;
        Ok(catalog)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Arc<Template>> {
        self.templates.get(name)
    }

    /// Returns the position of a template in the start order.
    pub(crate) fn position(&self, template: &str) -> usize {
        self.order.iter().position(|name| name == template).unwrap_or(self.order.len())
    }

    /// Returns the templates of the boot units, in start order.
    pub(crate) fn boot(&self) -> impl Iterator<Item = (&str, &Arc<Template>)> {
        let all =
            self.order.iter().filter_map(|name| self.templates.get(name).map(|template| (name.as_str(), template)));
        all.filter(|(_, template)| template.boot)
    }

    /// Returns the directories that belong to the user of a system, with placeholders.
    pub(crate) fn system_directories(&self) -> BTreeSet<&str> {
        let templates = self.templates.values().filter(|template| template.user == "system");
        let owned = templates.flat_map(|template| &template.directories).filter(|directory| directory.owner == "self");
        owned.map(|directory| directory.path.as_str()).filter(|path| path.contains("{instance}")).collect()
    }

    /// Returns a template with all its dependencies, including indirect ones.
    pub(crate) fn needs<'a>(&'a self, name: &'a str, edges: Edges) -> BTreeSet<&'a str> {
        let (mut all, mut next) = (BTreeSet::new(), vec![name]);
        while let Some(name) = next.pop() {
            if let Some(template) = self.get(name).filter(|_template| all.insert(name)) {
                let after = template.after.iter().filter(|_name| edges == Edges::All);
                next.extend(template.requires.iter().chain(after).map(String::as_str));
            }
        }
        all
    }

    /// Returns whether all units of `first` have to end before units of `second` are stopped, when everything is
    /// stopped. Units stop before the units that they require. Owners stop before their units, because they would
    /// restart them. These units stop before the daemons that their owner requires, because a running guest would lose
    /// its disks. The `stops_before` list of a template has priority.
    pub(crate) fn stops_before(&self, first: &str, second: &str) -> bool {
        let (Some(first_template), Some(second_template)) = (self.get(first), self.get(second)) else { return false };
        let says = |template: &Template, other: &str| template.stops_before.iter().any(|name| name == other);
        if says(first_template, second) || says(second_template, first) {
            return says(first_template, second);
        }
        let requires =
            |template: &Template| template.requires.iter().chain(&template.after).any(|needed| needed == second);
        let owners = first_template.owners.iter().filter_map(|owner| self.get(owner));
        requires(first_template)
            || second_template.owners.iter().any(|owner| owner == first)
            || owners.into_iter().any(|owner| requires(owner))
    }
}

/// Range of CPU weights in the kernel.
const CPU_WEIGHTS: std::ops::RangeInclusive<u32> = 1..=10_000;

fn check(name: &str, template: &Template) -> Result<(), String> {
    if name.parse::<acp_base::Name>().is_err() || name == OWN_GROUP {
        return Err("the name of the template is not a valid unit name".to_owned());
    }
    let account = |field: &str, text: &str, also: &[&str]| {
        let nouns: Vec<&str> = nouns().map(|(noun, _number)| noun).collect();
        let is_known = nouns.contains(&text) || also.contains(&text);
        if is_known {
            Ok(())
        } else {
            Err(format!("{field}: {text:?} is not one of {}, {}", nouns.join(", "), also.join(", ")))
        }
    };
    account("user", &template.user, &["system", "root"])?;
    if template.user == "system" && template.boot {
        return Err("user: \"system\" is only possible for units with instances".to_owned());
    }
    template.groups.iter().try_for_each(|group| account("groups", group, &["acp"]))?;
    for capability in &template.capabilities {
        capability.parse::<Capability>().map_err(|error| format!("capabilities: {error}"))?;
    }
    for socket in &template.sockets {
        account("sockets.owner", &socket.owner, &["root", "self"])?;
        account("sockets.group", &socket.group, &["root", "self", "acp"])?;
        template::mode(&socket.mode).map_err(|reason| format!("sockets.mode: {reason}"))?;
    }
    for directory in &template.directories {
        account("directories.owner", &directory.owner, &["root", "self", CONTAINER])?;
        template::mode(&directory.mode).map_err(|reason| format!("directories.mode: {reason}"))?;
    }
    let names: Vec<&String> =
        template.sockets.iter().map(|socket| &socket.name).chain(template.logs.iter().map(|log| &log.name)).collect();
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err("sockets, logs: two entries have the same name".to_owned());
    }
    if template.watchdog_s == Some(0) || template.start_timeout_s == 0 || template.stop_timeout_s == 0 {
        return Err("watchdog_s, start_timeout_s, stop_timeout_s: must be greater than 0".to_owned());
    }
    if template.limits.cpu_weight.is_some_and(|weight| !CPU_WEIGHTS.contains(&weight)) {
        return Err(format!("limits.cpu_weight: must be within {CPU_WEIGHTS:?}"));
    }
    check_placeholders(template)
}

/// Rejects placeholders that would have no value when a unit of the template starts. Arguments may contain other text in
/// braces, for example JSON; paths may not.
fn check_placeholders(template: &Template) -> Result<(), String> {
    let sockets = template.sockets.iter().map(|socket| ("sockets.path", &socket.path));
    let directories = template.directories.iter().map(|directory| ("directories.path", &directory.path));
    let logs = template.logs.iter().map(|log| ("logs.path", &log.path));
    let paths = [("program", &template.program)].into_iter().chain(sockets).chain(directories).chain(logs);
    let arguments = template.arguments.iter().map(|argument| ("arguments", argument, false));
    for (field, text, is_path) in paths.map(|(field, path)| (field, path, true)).chain(arguments) {
        for name in placeholders::names(text) {
            let reason = match (name, name.strip_prefix("fd:")) {
                ("instance", _) if template.boot => "a unit that starts with the framework has no instance",
                ("instance", _) => continue,
                (_, Some(_)) if is_path => "a path cannot contain a file descriptor",
                (_, Some(fd)) if !passes(template, fd) => "the template has no socket or log with this name",
                (_, None) if is_path && !placeholders::DIRECTORIES.contains(&name) => {
                    "there is no such placeholder; available: {run}, {state}, {log}, {bin}, {instance}"
                }
                _ => continue,
            };
            return Err(format!("{field}: {{{name}}}: {reason}"));
        }
    }
    Ok(())
}

/// Returns whether units of a template can receive a file descriptor with this name.
fn passes(template: &Template, fd: &str) -> bool {
    template.accepts_fds
        || template.sockets.iter().any(|socket| socket.name == fd)
        || template.logs.iter().any(|log| log.name == fd)
}

#[cfg(test)]
mod tests {
    use acp_wire_api::daemons::DAEMONS;

    use super::*;

    fn catalog(text: &str) -> Result<Catalog, String> {
        let config: Config = toml::from_str(text).map_err(|error| error.to_string())?;
        Catalog::new(&config)
    }

    #[test]
    fn unit_names_round_trip() {
        for text in ["network", "vmm@0123abcd", "storage-worker@fast.1"] {
            assert_eq!(text.parse::<UnitName>().expect(text).to_string(), text);
        }
        for text in ["", "@x", "vmm@", "vmm@../x", "vmm@a/b", "a b", "../x", "vmm@.x"] {
            assert!(text.parse::<UnitName>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_system_that_loses_its_user_loses_its_console_log_but_not_its_container() {
        let catalog = catalog("").expect("they are good");
        let lost = catalog.system_directories();
        assert!(
            lost.contains("{state}/vmm/{instance}") && !lost.iter().any(|path| path.contains("containers")),
            "{lost:?}"
        );
    }

    #[test]
    fn shipped_templates_have_a_start_order() {
        let catalog = catalog("").expect("they are good");
        let boot: BTreeSet<&str> = catalog.boot().map(|(name, _)| name).collect();
        assert_eq!(boot, DAEMONS.iter().map(|daemon| daemon.noun).collect());
        assert!(catalog.position("qemu") > catalog.position("hypervisor"));
    }

    #[test]
    fn a_daemon_can_be_switched_off_unless_another_one_requires_it() {
        let off = |noun: &str| catalog(&format!("[template.{noun}]\nprogram = \"{noun}\"\nuser = \"root\"\n"));
        let left = off("hypervisor").expect("backups also work without it");
        assert!(left.boot().all(|(name, _)| name != "hypervisor"));
        let refused = off("storage").expect_err("the hypervisor requires it");
        assert_eq!(refused, "template.hypervisor.requires: storage is not started with the framework");
    }

    #[test]
    fn units_stop_before_their_dependencies() {
        let catalog = catalog("").expect("they are good");
        let pairs = [
            ("hypervisor", "qemu"),
            ("hypervisor", "vmm"),
            ("qemu", "storage"),
            ("qemu", "network"),
            ("vmm", "cluster"),
            ("storage", "storage-worker"),
            ("network", "dnsmasq"),
            ("storage-worker", "cluster"),
            ("storage", "cluster"),
            ("cluster", "hub"),
            ("cluster", "agent"),
            // A leading hub transfers the leadership to another node, and the agent provides the connection.
            ("hub", "agent"),
            ("api", "agent"),
        ];
        for (first, second) in pairs {
            assert!(catalog.stops_before(first, second), "{first} before {second}");
            assert!(!catalog.stops_before(second, first), "not {second} before {first}");
        }
        assert!(!catalog.stops_before("qemu", "vmm"));
    }

    #[test]
    fn bad_templates_are_refused_by_name() {
        let refused = |text: &str| catalog(text).map(drop).expect_err("it is bad");
        let user = refused("[template.x]\nprogram = \"x\"\nuser = \"nobody\"");
        assert!(user.starts_with("template.x.user: \"nobody\" is not one of "), "{user}");
        let cycle = refused(
            "[template.a]\nboot = true\nprogram = \"a\"\nuser = \"root\"\nrequires = [\"b\"]\n[template.b]\nboot = true\nprogram = \"b\"\nuser = \"root\"\nrequires = [\"a\"]",
        );
        assert_eq!(cycle, "units require each other: a -> b -> a");
        let capability = refused("[template.x]\nprogram = \"x\"\nuser = \"root\"\ncapabilities = [\"CAP_FLY\"]");
        assert!(capability.starts_with("template.x.capabilities: "), "{capability}");
        let mode = refused(
            "[template.x]\nprogram = \"x\"\nuser = \"root\"\ndirectories = [{ path = \"/x\", mode = \"rwx\" }]",
        );
        assert!(mode.starts_with("template.x.directories.mode: "), "{mode}");
        let circle = refused(
            "[template.a]\nboot = true\nprogram = \"a\"\nuser = \"root\"\nstops_before = [\"b\"]\n[template.b]\nboot = true\nprogram = \"b\"\nuser = \"root\"\nstops_before = [\"a\"]",
        );
        assert!(circle.starts_with("stops_before is circular: "), "{circle}");
        let nobody = refused("[template.x]\nprogram = \"x\"\nuser = \"root\"\nstops_before = [\"y\"]");
        assert_eq!(nobody, "template.x.stops_before: there is no template y");
        for (template, reason) in [
            ("program = \"{bim}/x\"", "program: {bim}: there is no such placeholder"),
            ("program = \"x\"\narguments = [\"{fd:tap}\"]", "arguments: {fd:tap}: the template has no socket"),
            ("program = \"x\"\nboot = true\narguments = [\"{instance}\"]", "arguments: {instance}: a unit that starts"),
            (
                "program = \"x\"\ndirectories = [{ path = \"{fd:x}\", mode = \"0755\" }]",
                "directories.path: {fd:x}: a path cannot",
            ),
        ] {
            let refused = refused(&format!("[template.x]\nuser = \"root\"\n{template}"));
            assert!(refused.starts_with(&format!("template.x.{reason}")), "{refused}");
        }
        let json = "[template.x]\nuser = \"root\"\nprogram = \"x\"\narguments = ['{\"a\":{\"b\":1}}', '{name}']";
        assert!(catalog(json).is_ok(), "braces that are no placeholders");
        let others = DAEMONS.iter().filter(|daemon| !["hub", "cluster"].contains(&daemon.noun));
        let off = others.map(|daemon| format!("[template.{0}]\nprogram = \"x\"\nuser = \"{0}\"\n", daemon.noun));
        assert!(catalog(&off.collect::<String>()).is_ok(), "a node without an agent");
        let unknown = refused("[template.x]\nprogram = \"x\"\nuser = \"root\"\nfly = true");
        assert!(unknown.contains("unknown field `fly`"), "{unknown}");
    }

    #[test]
    fn fuzzed_config_is_accepted_or_rejected_with_the_key_name() {
        acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "config", |bytes| {
            let Ok(config) = toml::from_str::<Config>(&String::from_utf8_lossy(bytes)) else { return };
            if let Err(reason) = config.check() {
                assert!(reason.contains(": "), "{reason} names no key");
            }
            match Catalog::new(&config) {
                Ok(catalog) => assert!(catalog.boot().all(|(name, _)| catalog.get(name).is_some())),
                Err(reason) => assert!(!reason.is_empty()),
            }
        });
    }
}
