//! Validation of projects, and of the volumes, hosts, subnets and ports that their objects use.

use std::net::{IpAddr, Ipv4Addr};

use acp_base::{Code, Name, listed};
use acp_wire_model::{
    Kind,
    host_name::HostName,
    prefix::Prefix,
    project::{DEFAULT, ProjectSpec, SHARED_KINDS, read_ports, read_use},
    proposal::OPEN_MAX,
    system::SystemSpec,
};

use super::{Subject, USERS_NAMED_MAX};
use crate::{
    Refusal, Spec, State,
    state::{NODE_PORTS, volumes_of},
};

/// Maximum length of a project's name. It is a part of the names of shares, which guests limit.
const NAME_CHARS_MAX: usize = 20;

/// Maximum number of entries in each list of a project.
const ENTRIES_MAX: usize = 256;

/// The range from which a project gets its addresses: its beginning, the number of parts, and their prefix length.
const RANGE: (Ipv4Addr, u32, u8) = (Ipv4Addr::new(10, 80, 0, 0), 256, 20);

fn overlap(one: &Prefix, other: &Prefix) -> bool {
    one.contains(other.address()) || other.contains(one.address())
}

fn subnets(spec: &ProjectSpec) -> impl Iterator<Item = Prefix> {
    spec.subnets.iter().filter_map(|text| text.parse().ok())
}

fn projects(state: &State) -> impl Iterator<Item = (&Name, &ProjectSpec)> {
    state.objects(Kind::Project).filter_map(|record| Some((&record.name, state.project(record.name.as_str())?)))
}

/// Checks a project, and gives it a range of addresses.
pub(super) fn admit(state: &State, subject: Subject<'_>, mut spec: ProjectSpec) -> Result<ProjectSpec, Refusal> {
    let name = subject.name.as_str();
    let is_label = name.starts_with(|first: char| first.is_ascii_lowercase()) && subject.name.host_name() == name;
    if name == DEFAULT {
        return Err(Refusal::invalid("the project default exists always, and has no settings"));
    } else if !is_label || name.len() > NAME_CHARS_MAX {
        return Err(Refusal::invalid(format!(
            "the name of a project has up to {NAME_CHARS_MAX} lower-case letters, digits and dashes, and begins with a letter"
        )));
    }
    check_lists(state, &spec)?;
    let named = state.objects_in(name);
    let lost = |kind: Kind, used: &Name| {
        state.project(name).is_some_and(|old| old.uses.contains(&format!("{kind}/{used}")))
            && !spec.uses.contains(&format!("{kind}/{used}"))
    };
    let named =
        named.filter(|one| subject.old.is_none() || one.spec.references().iter().any(|(kind, used)| lost(*kind, used)));
    let objects: Vec<String> = named.map(|one| state.describe(one.uid)).collect();
    if !objects.is_empty() {
        let objects = listed(&objects, USERS_NAMED_MAX);
        return Err(Refusal::precondition(match subject.old {
            None => format!(
                "cannot create project {name}: the names of {objects} end with it; rename them, or choose another name"
            ),
            Some(_) => format!("uses: a removed entry is needed by {objects}"),
        }));
    }
    let others = || projects(state).filter(|(other, _spec)| *other != subject.name);
    if spec.subnets.is_empty() {
        let networks =
            state.objects(Kind::Network).filter_map(|network| network.value["address"].as_str()?.parse().ok());
        let used: Vec<Prefix> = others().flat_map(|(_name, other)| subnets(other)).chain(networks).collect();
        let part = |number: u32| {
            Prefix::new(IpAddr::V4(Ipv4Addr::from_bits(RANGE.0.to_bits() + (number << (32 - RANGE.2)))), RANGE.2)
        };
        let free = (0..RANGE.1).map(part).find(|one| !used.iter().any(|other| overlap(one, other)));
        spec.subnets.push(free.ok_or_else(|| Refusal::exhausted("subnets: no range is free; give one"))?.to_string());
    }
    for (name, other) in others() {
        let ports = |spec: &ProjectSpec| spec.ports.iter().filter_map(|text| read_ports(text)).collect::<Vec<_>>();
        let has_host = |one: &ProjectSpec, of: &ProjectSpec| of.hosts.iter().any(|host| one.has_host(host));
        let field = match () {
            () if subnets(&spec).any(|one| subnets(other).any(|theirs| overlap(&one, &theirs))) => "subnets",
            () if ports(&spec)
                .iter()
                .any(|one| ports(other).iter().any(|it| one.start() <= it.end() && it.start() <= one.end())) =>
            {
                "ports"
            }
            () if has_host(&spec, other) || has_host(other, &spec) => "hosts",
            () => continue,
        };
        return Err(Refusal::precondition(format!("{field}: they overlap with those of project {name}")));
    }
    Ok(spec)
}

fn check_lists(state: &State, spec: &ProjectSpec) -> Result<(), Refusal> {
    let check = |field: &str, all: &[String], form: &str, is_valid: &dyn Fn(&str) -> bool| match all
        .iter()
        .find(|one| !is_valid(one))
    {
        _ if all.len() > ENTRIES_MAX => Err(Refusal::invalid(format!("{field}: the maximum is {ENTRIES_MAX} entries"))),
        Some(wrong) => Err(Refusal::invalid(format!("{field}: {wrong:?} is not {form}"))),
        None => Ok(()),
    };
    let kinds = SHARED_KINDS.map(Kind::name).join(", ");
    check("uses", &spec.uses, &format!("KIND/NAME of an object outside of projects, with one of {kinds}"), &|text| {
        read_use(text).is_some_and(|(kind, name)| state.may_use(DEFAULT, kind, name.as_str()))
    })?;
    check("hosts", &spec.hosts, "a host name in lower case, like *.shop.example.org", &|text| {
        let host = text.strip_prefix("*.").unwrap_or(text);
        host.parse::<HostName>().is_ok_and(|parsed| parsed.as_str() == host)
    })?;
    check(
        "ports",
        &spec.ports,
        "a port or a range like 8000-8099, from 1024 up and without those of the nodes",
        &|text| {
            read_ports(text)
                .is_some_and(|ports| *ports.start() >= 1_024 && !NODE_PORTS.iter().any(|port| ports.contains(port)))
        },
    )?;
    check("subnets", &spec.subnets, "a subnet like 10.80.0.0/20", &|text| {
        text.parse::<Prefix>().is_ok_and(|one| one == one.subnet())
    })
}

/// Checks an object against its project. Values that it has already stay valid when the project loses them.
pub(super) fn admit_member(state: &State, subject: Subject<'_>, spec: &mut Spec) -> Result<(), Refusal> {
    let (kind, project) = (spec.kind(), state.project_of(subject.name.as_str()));
    if let Spec::Proposal(new) = spec {
        let is_open =
            |one: &Spec| matches!(one, Spec::Proposal(one) if one.key == new.key && one.approved_by.is_none());
        if subject.old.is_none() && state.objects(kind).filter(|one| is_open(&one.spec)).count() >= OPEN_MAX {
            return Err(Refusal::exhausted(format!(
                "key {} has {OPEN_MAX} proposals; a person has to approve or delete some",
                new.key
            )));
        }
    }
    let limits = state.project(project);
    if !kind.is_in_project() {
        return Ok(());
    } else if project != DEFAULT && limits.is_none() {
        return Err(Refusal::precondition(format!(
            "project {project} was deleted, and its name is reserved: choose another name"
        )));
    } else if let Spec::Schedule(schedule) = spec {
        schedule.project = schedule.project.take().or_else(|| limits.and(project.parse().ok()));
        if schedule.project.as_ref().is_some_and(|given| given.as_str() != project) {
            return Err(Refusal::invalid(format!("project: the name of this schedule puts it into project {project}")));
        }
    }
    if state.project_names().next().is_none() {
        return Ok(());
    }
    state.check_references(project, spec)?;
    check_volumes(state, subject, project, spec)?;
    let denied = |what: String, list: &str, has: &[String], more: &str| {
        let all = has.iter().map(String::as_str).chain([more]).collect::<Vec<_>>().join(",");
        let has = if has.is_empty() { "none".to_owned() } else { has.join(", ") };
        let remedy = format!("an admin can add it: acpctl project set {project} --{list} '{all}'");
        Err(Refusal::new(
            Code::PermissionDenied,
            format!("{what} is not among the {list} of project {project} ({has}); {remedy}"),
        ))
    };
    let is_new = |field: &str| state.get(subject.uid).is_none_or(|old| old.value[field] != spec.to_value()[field]);
    match (&*spec, limits) {
        (Spec::Ingress(ingress), Some(limits)) if is_new("host") && !limits.has_host(ingress.host.as_str()) => {
            denied(format!("host: {}", ingress.host), "hosts", &limits.hosts, ingress.host.as_str())
        }
        (Spec::Network(network), Some(limits)) => {
            let given = [("address", &network.address), ("address6", &network.address6)]
                .into_iter()
                .filter(|(field, _)| is_new(field));
            let mut given = given.filter_map(|(field, text)| Some((field, text.as_ref()?.parse::<Prefix>().ok()?)));
            let is_inside = |one: &Prefix| {
                subnets(limits).any(|range| range.contains(one.address()) && range.length() <= one.length())
            };
            given.find(|(_field, one)| !is_inside(one)).map_or(Ok(()), |(field, one)| {
                denied(format!("{field}: {one}"), "subnets", &limits.subnets, &one.subnet().to_string())
            })
        }
        (Spec::System(system), _) => {
            let old = state.get(subject.uid).filter(|old| state.project_of(old.known_name().as_str()) == project);
            let kept: Vec<u16> = old.and_then(|old| as_system(&old.spec)).into_iter().flat_map(ports_of).collect();
            match (ports_of(system).find(|port| !kept.contains(port) && !has_port(state, project, *port)), limits) {
                (None, _) => Ok(()),
                (Some(port), Some(limits)) => {
                    denied(format!("forwards: port {port}"), "ports", &limits.ports, &port.to_string())
                }
                (Some(port), None) => {
                    Err(Refusal::new(Code::PermissionDenied, format!("forwards: port {port} belongs to a project")))
                }
            }
        }
        _ => Ok(()),
    }
}

fn as_system(spec: &Spec) -> Option<&SystemSpec> {
    if let Spec::System(system) = spec { Some(system) } else { None }
}

fn ports_of(system: &SystemSpec) -> impl Iterator<Item = u16> {
    let forwards = system.nics.0.values().flat_map(|nic| nic.forwards.0.values());
    forwards.filter(|forward| forward.port > 0).flat_map(|forward| forward.ports())
}

/// Whether a project can forward this port of the nodes. `default` has all that no other one has.
pub(super) fn has_port(state: &State, project: &str, port: u16) -> bool {
    state
        .project(project)
        .map_or_else(|| projects(state).all(|(_name, other)| !other.has_port(port)), |own| own.has_port(port))
}

/// Checks that a spec gets no volume, snapshot or backups of another project, and leaves no volume to one.
fn check_volumes(state: &State, subject: Subject<'_>, project: &str, spec: &Spec) -> Result<(), Refusal> {
    let (old, new) = (subject.old.map(volumes_of).unwrap_or_default(), volumes_of(spec));
    let frozen = |spec: &'_ Spec| -> Vec<(Name, Name)> {
        let disks = as_system(spec).into_iter().flat_map(|system| system.disks.0.values());
        disks.filter_map(|disk| Some((disk.pool.clone()?, disk.snapshot.as_ref()?.volume.clone()))).collect()
    };
    let (old_sources, sources) = (subject.old.map(frozen).unwrap_or_default(), frozen(spec));
    let sources = sources.iter().filter(|one| !old_sources.contains(one)).map(|(pool, volume)| (pool, volume));
    // A disk that moves to another pool keeps its name.
    let added = new.iter().copied().filter(|(_pool, volume)| old.iter().all(|(_pool, known)| known != volume));
    if let Some((pool, volume)) =
        added.chain(sources).find(|(pool, volume)| state.project_of_volume(pool, volume) != project)
    {
        return Err(Refusal::new(Code::NotFound, format!("project {project} has no volume {pool}/{volume}")));
    }
    let mut left = old.iter().filter(|(_pool, volume)| new.iter().all(|(_pool, kept)| kept != volume));
    if let Some((pool, volume)) = left.find(|(_pool, volume)| state.project_in_volume(volume.as_str()) != project) {
        return Err(Refusal::precondition(format!(
            "cannot detach volume {pool}/{volume}: its name is from another project, which would get its data; use a clone of the system"
        )));
    }
    let identity = as_system(spec).filter(|_| subject.old.is_none()).map(|system| system.identity(subject.uid));
    match identity.filter(|identity| state.project_of_identity(*identity).is_some_and(|owner| owner != project)) {
        Some(identity) => Err(Refusal::new(
            Code::AlreadyExists,
            format!("the identity {identity} belongs to an object of another project"),
        )),
        None => Ok(()),
    }
}
