//! Complete comparison of the confirmed operations, the state that the node reports, and the state of the host.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use acp_dev_testkit::{Layout, process::Identity, varlink};
use acp_wire_api::daemons::NOUNS;
use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{
    faults::DAEMONS,
    look::{self, ObservedObject},
    model::{Existence, Item, Kind, Model, PREFIX, Power},
    tight,
};
use crate::fixtures::world::units;

/// Stable states of a system.
const SETTLED: [&str; 3] = ["stopped", "running", "failed"];

/// Data of one comparison.
struct Node<'a> {
    layout: &'a Layout,
    objects: Vec<ObservedObject>,
    units: Vec<Value>,
    links: Vec<String>,
}

/// Returns the differences on a node, each as a sentence; empty if everything is consistent. `objects` are the objects
/// on this node, as it reports them. `hurt` are the systems whose guests were ended by a failure, so they may be off.
/// `others` are the models of clients of other nodes, whose networks exist on this node, too.
pub(super) fn differences<'a>(
    layout: &Layout,
    objects: Vec<ObservedObject>,
    models: impl Iterator<Item = &'a Model> + Clone,
    others: &[&'a Model],
    hurt: &BTreeSet<String>,
) -> Result<Vec<String>> {
    let node = Node { layout, objects, units: units(layout)?, links: layout.namespace().links()? };
    let mut found = Vec::new();
    found.extend(models.clone().flat_map(|model| &model.items).flat_map(|item| node.item(item, hurt)));
    found.extend(node.strangers(models, others));
    found.extend(node.systems());
    found.extend(node.claims());
    found.extend(node.units_and_groups());
    found.extend(node.networks());
    found.extend(node.pools());
    found.extend(node.records());
    found.extend(look::unfinished(layout, "hypervisor")?);
    found.extend(look::unfinished(layout, "storage")?);
    Ok(found)
}

/// Updates the uncertain entries of the models, and adds the UIDs of the other objects.
pub(super) fn learn<'a>(objects: &[ObservedObject], models: impl Iterator<Item = &'a mut Model>) {
    for model in models {
        let rest = model.rest;
        let settled = |item: &&mut Item| item.doubted.is_none_or(|since| since.elapsed() >= rest);
        for item in model.items.iter_mut().filter(settled) {
            match objects.iter().find(|seen| seen.kind == item.kind.noun() && seen.name == item.name) {
                None => item.forget(),
                Some(seen) => learn_item(item, seen),
            }
        }
    }
}

fn learn_item(item: &mut Item, seen: &ObservedObject) {
    item.belief = Existence::Present;
    let ObservedObject { uid, version, spec, .. } = seen.clone();
    item.seen = Some(super::model::FirstDeclaration { uid, version, spec });
    match item.kind {
        Kind::System => {
            item.power = match (seen.status["intent"] == "on", seen.state() == "running") {
                (true, true) => Power::On,
                (false, _) => Power::Off,
                // A failure has ended its guest permanently.
                (true, false) => Power::Unclear,
            };
            item.network = nics(seen).next().and_then(|nic| nic["network"].as_str()).map(str::to_owned);
            item.qemu = (seen.state() == "running").then(|| process(seen)).flatten();
        }
        Kind::Volume => {
            item.sizes = seen.status["size_bytes"].as_u64().map(|bytes| bytes >> 20).into_iter().collect();
            let pool = item.name.split('/').next().unwrap_or_default();
            item.source = seen.status["backing"]["name"].as_str().map(|name| format!("{pool}/{name}"));
        }
        Kind::Image | Kind::Network => {}
    }
}

fn process(seen: &ObservedObject) -> Option<Identity> {
    Identity::of(i32::try_from(seen.status["pid"].as_i64()?).ok()?)
}

/// Checks that the log is valid and not shorter than before. Returns its last index.
pub(super) fn log(layout: &Layout, before: u64) -> Result<u64, String> {
    let verified = varlink::call(&layout.socket("cluster"), "acp.cluster.VerifyLog", json!({}))
        .map_err(|error| format!("{error:#}"))?;
    let last = verified["last"].as_u64().ok_or_else(|| format!("no last index: {verified}"))?;
    match (verified["broken_at"].is_null(), last >= before) {
        (true, true) => Ok(last),
        (false, _) => Err(format!("the log does not verify: {verified}")),
        (true, false) => Err(format!("the log has lost entries: it ended at {before} and now ends at {last}")),
    }
}

impl Node<'_> {
    fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a ObservedObject> {
        self.objects.iter().filter(move |seen| seen.kind == kind)
    }

    fn item(&self, item: &Item, hurt: &BTreeSet<String>) -> Vec<String> {
        let found = self.of_kind(item.kind.noun()).find(|seen| seen.name == item.name);
        let called = format!("{} {}", item.kind.noun(), item.name);
        match (item.belief, found) {
            (Existence::Present, None) => vec![format!("{called} was acknowledged and is lost")],
            (Existence::Absent, Some(seen)) => vec![format!("{called} exists, but must not exist: {}", seen.status)],
            (Existence::Absent | Existence::Unclear, _) => Vec::new(),
            (Existence::Present, Some(seen)) => {
                let mut wrong = declared(item, seen);
                wrong.extend(match item.kind {
                    Kind::System => power(item, seen, hurt.contains(&item.name)),
                    Kind::Volume => size(item, seen),
                    Kind::Image => present(seen),
                    Kind::Network => None,
                });
                wrong.into_iter().map(|what| format!("{called} {what}")).collect()
            }
        }
    }

    /// Returns objects of soak tests that are in no model.
    fn strangers<'a>(&self, models: impl Iterator<Item = &'a Model>, others: &[&'a Model]) -> Vec<String> {
        let networks = others.iter().flat_map(|model| &model.items).filter(|item| item.kind == Kind::Network);
        let known: BTreeSet<(&str, &str)> = models
            .flat_map(|model| &model.items)
            .chain(networks)
            .map(|item| (item.kind.noun(), item.name.as_str()))
            .collect();
        let disks: BTreeSet<String> = self.disks().collect();
        let kinds = ["system", "volume", "image", "network"];
        let ours = self.objects.iter().filter(|seen| kinds.contains(&seen.kind.as_str()));
        let ours = ours.filter(|seen| seen.name.split('/').next_back().is_some_and(|name| name.starts_with(PREFIX)));
        let strange = ours.filter(|seen| {
            let is_disk = seen.kind == "volume" && disks.contains(&seen.name);
            !known.contains(&(seen.kind.as_str(), seen.name.as_str())) && !is_disk && seen.name != super::witness::NAME
        });
        strange.map(|seen| format!("{} {} has no owner", seen.kind, seen.name)).collect()
    }

    /// Returns the volumes that systems use.
    fn disks(&self) -> impl Iterator<Item = String> {
        let disks = self.of_kind("system").flat_map(|system| parts(system, "disks"));
        disks.map(|disk| {
            let text = |key: &str| disk[key].as_str().unwrap_or_default().to_owned();
            format!("{}/{}", text("pool"), text("volume"))
        })
    }

    fn systems(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for system in self.of_kind("system") {
            let (state, status) = (system.state(), &system.status);
            if !SETTLED.contains(&state) {
                wrong.push(format!("system {} stays {status}", system.name));
            }
            if status["job"].is_string() {
                wrong.push(format!("system {} has an unfinished job: {status}", system.name));
            }
            if (state == "running") != process(system).is_some() {
                wrong.push(format!("system {} is {state}, but its process is not: {status}", system.name));
            }
        }
        let volumes: BTreeSet<&str> = self.of_kind("volume").map(|volume| volume.name.as_str()).collect();
        let missing = self.disks().filter(|disk| !volumes.contains(disk.as_str()));
        wrong.extend(missing.map(|disk| format!("the disk {disk} of a system is missing")));
        wrong
    }

    /// Checks that each MAC address and IP address is used only once.
    fn claims(&self) -> Vec<String> {
        let nics = self.of_kind("system").flat_map(nics);
        let claims = nics.flat_map(|nic| {
            [format!("{}", nic["mac"]), format!("{} in {}", nic["address"], nic["network"])].into_iter()
        });
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        claims.for_each(|claim| *counts.entry(claim).or_default() += 1);
        counts.into_iter().filter(|(_, count)| *count > 1).map(|(claim, _)| format!("{claim} is used twice")).collect()
    }

    fn units_and_groups(&self) -> Vec<String> {
        let mut expected: BTreeSet<String> = DAEMONS.iter().map(|noun| (*noun).to_owned()).collect();
        expected.extend(self.of_kind("pool").map(|pool| format!("storage-worker@{}", pool.simple())));
        let networks = self.of_kind("network").filter(|network| network.spec["dhcp"] == true);
        expected.extend(networks.map(|network| format!("dnsmasq@{}", network.simple())));
        expected.extend(["resolver@node", "resolver@guests"].map(str::to_owned));
        let running = self.of_kind("system").filter(|system| system.state() == "running");
        expected.extend(running.flat_map(|system| ["qemu", "vmm"].map(|unit| format!("{unit}@{}", system.simple()))));
        let name = |unit: &Value| unit["name"].as_str().unwrap_or_default().to_owned();
        let mut wrong = compare("units", &expected, &self.units.iter().map(name).collect());
        let groups = look::groups(self.layout);
        wrong.extend(groups.iter().flat_map(|groups| compare("control groups", &expected, groups)));
        let unready = self.units.iter().filter(|unit| unit["status"]["state"] != "ready");
        wrong.extend(unready.map(|unit| format!("unit {} is {}", unit["name"], unit["status"])));
        wrong
    }

    fn networks(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        let down = self.of_kind("network").filter(|network| network.state() != "up");
        wrong.extend(down.map(|network| format!("network {} is {}", network.name, network.status)));
        let running = self.of_kind("system").filter(|system| system.state() == "running");
        let taps: usize = running.map(|system| nics(system).count()).sum();
        let count = |prefix: &str| self.links.iter().filter(|link| link.starts_with(prefix)).count();
        let bridges = self.of_kind("network").count();
        if (count("acpt"), count("acpb")) != (taps, bridges) {
            wrong.push(format!("expected {taps} taps and {bridges} bridges: {:?}", self.links));
        }
        let root = self.layout.state().join("network/dhcp");
        let expected = self.of_kind("network").filter(|network| network.spec["dhcp"] == true);
        wrong.extend(compare("DHCP directories", &expected.map(ObservedObject::simple).collect(), &look::names(&root)));
        for network in self.of_kind("network") {
            let hosts = self.of_kind("system").flat_map(nics).filter(|nic| nic["network"] == network.name.as_str());
            let hosts = hosts.filter_map(|nic| Some(nic["mac"].as_str()?.replace(':', "-"))).collect();
            let files = look::names(&root.join(network.simple()));
            wrong.extend(compare(&format!("guests in the DHCP directory of {}", network.name), &hosts, &files));
        }
        wrong
    }

    fn pools(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for pool in self.of_kind("pool") {
            if pool.state() != "ready" {
                wrong.push(format!("pool {} is {}", pool.name, pool.status));
            }
            // The path in the object's status may have been reported by another node.
            let own = || self.layout.state().join("storage/pools").join(&pool.uid);
            let path = pool.spec["source"].as_str().map_or_else(own, PathBuf::from);
            let volumes =
                self.of_kind("volume").filter_map(|volume| volume.name.strip_prefix(&pool.name)?.strip_prefix('/'));
            let files = look::names(&path.join("volumes"));
            wrong.extend(compare(&format!("volumes of {}", pool.name), &volumes.map(str::to_owned).collect(), &files));
            let images = self.of_kind("image").filter(|image| image.spec["pool"] == pool.name.as_str());
            let files = look::names(&path.join("images"));
            wrong.extend(compare(
                &format!("images of {}", pool.name),
                &images.map(ObservedObject::simple).collect(),
                &files,
            ));
            wrong.extend(compare(
                &format!("staged files of {}", pool.name),
                &BTreeSet::new(),
                &look::names(&path.join("staging")),
            ));
        }
        wrong
    }

    /// Checks the files that daemons store in addition to objects.
    fn records(&self) -> Vec<String> {
        let state = self.layout.state();
        let systems: BTreeSet<String> = self.of_kind("system").map(|system| system.uid.clone()).collect();
        let mut wrong = compare("records of the hypervisor", &systems, &look::names(&state.join("hypervisor/systems")));
        let images: BTreeSet<String> = self.of_kind("image").map(|image| image.uid.clone()).collect();
        // An interrupted deletion may leave its plan after the object was deleted. This plan has no effect.
        let removals = look::names(&state.join("storage/removals")).difference(&images).cloned().collect();
        wrong.extend(compare("planned removals", &BTreeSet::new(), &removals));
        wrong
    }
}

fn nics(system: &ObservedObject) -> impl Iterator<Item = &Value> {
    parts(system, "nics")
}

fn parts<'a>(system: &'a ObservedObject, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    system.spec[field].as_object().into_iter().flat_map(|parts| parts.values())
}

/// Checks that the declaration is the confirmed one.
fn declared(item: &Item, seen: &ObservedObject) -> Vec<String> {
    let Some(before) = &item.seen else { return Vec::new() };
    let mut wrong = Vec::new();
    if before.uid != seen.uid {
        wrong.push(format!("is another one: {} was {}", seen.uid, before.uid));
    }
    if before.version > seen.version {
        wrong.push(format!("went back from version {} to {}", before.version, seen.version));
    }
    if before.version == seen.version && before.spec != seen.spec {
        wrong.push(format!("was declared as {} and is now {}", before.spec, seen.spec));
    }
    wrong
}

fn power(item: &Item, seen: &ObservedObject, is_hurt: bool) -> Option<String> {
    let status = &seen.status;
    let (is_on, is_running) = (status["intent"] == "on", seen.state() == "running");
    let contradicts = match item.power {
        Power::Unclear => false,
        Power::On => !is_on || (!is_running && !is_hurt),
        Power::Off => is_on || is_running,
    };
    if contradicts {
        return Some(format!("last request: {:?}, status: {status}", item.power));
    }
    let before = item.qemu.filter(|_process| !is_hurt && item.power == Power::On)?;
    (process(seen) != Some(before))
        .then(|| format!("was not touched and has another process than {before:?}: {status}"))
}

fn size(item: &Item, seen: &ObservedObject) -> Option<String> {
    let bytes = seen.status["size_bytes"].as_u64().unwrap_or_default();
    let fits = item.sizes.iter().any(|mib| mib << 20 == bytes) && seen.status["reason"] == "";
    (!fits).then(|| format!("must have {:?} MiB, but has {}", item.sizes, seen.status))
}

fn present(seen: &ObservedObject) -> Option<String> {
    (seen.status["present"] != true).then(|| format!("has no file: {}", seen.status))
}

fn compare(what: &str, expected: &BTreeSet<String>, found: &BTreeSet<String>) -> Vec<String> {
    let missing: Vec<&String> = expected.difference(found).collect();
    let left: Vec<&String> = found.difference(expected).collect();
    let say = |word: &str, names: &[&String]| format!("{what} {word}: {names:?}");
    let missing = (!missing.is_empty()).then(|| say("missing", &missing));
    missing.into_iter().chain((!left.is_empty()).then(|| say("left over", &left))).collect()
}

/// Returns the daemons' processes by name, with their descriptors and their memory in bytes.
pub(super) fn footprint(layout: &Layout) -> Result<BTreeMap<String, (usize, u64)>> {
    let mut found = BTreeMap::new();
    for noun in NOUNS {
        let health = varlink::call(&layout.socket(noun), "acp.daemon.GetHealth", json!({}))?;
        let pid = i32::try_from(health["pid"].as_i64().context("a pid")?)?;
        let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))?.count();
        found.insert(noun.to_owned(), (descriptors, acp_dev_testkit::process::pss_bytes(pid)?));
    }
    Ok(found)
}

/// Returns remaining objects of a soak test.
pub(super) fn leftovers(layout: &Layout) -> Result<Vec<String>> {
    let ours = look::objects(layout)?.into_iter().filter(|seen| {
        let kinds = ["system", "volume", "image", "network", "pool"];
        let name = seen.name.split('/').next_back().unwrap_or_default();
        kinds.contains(&seen.kind.as_str()) && (name.starts_with(PREFIX) || seen.name == tight::POOL)
    });
    Ok(ours.map(|seen| format!("{} {}", seen.kind, seen.name)).collect())
}
