//! The objects of format 1, with indexes of their names, references and claims.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
    rc::Rc,
};

use acp_base::{Name, Uid};
use serde_json::Value;

use super::{
    json::{self, has, parts, text, texts},
    kinds,
    references::{Nodes, targets},
};

/// A declared object.
#[derive(Clone, Debug)]
pub(super) struct Object {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) uid: Uid,
    /// Index of the entry that last changed the object.
    pub(super) version: u64,
    /// The stored value, with the notes.
    pub(super) value: Value,
    /// The value as its type reads it. The rules look only at this.
    pub(super) spec: Value,
}

impl Object {
    pub(super) fn nodes(&self) -> Nodes {
        Nodes::of(&self.kind, &self.spec)
    }

    /// Returns the object after a change that no rule checks.
    pub(super) fn changed(&self, version: u64, change: impl FnOnce(&mut Value)) -> Self {
        let mut spec = self.spec.clone();
        change(&mut spec);
        let spec = kinds::spec(&self.kind).and_then(|of| of.read(&spec)).unwrap_or(spec);
        let value = json::stored(self.value.clone(), &self.spec, &spec);
        Self { kind: self.kind.clone(), name: self.name.clone(), uid: self.uid, version, value, spec }
    }
}

/// A value that only one object can have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// An address in a network.
    Address(String, IpAddr),
    /// The sort of the value, and the value.
    Other(&'static str, String),
}

/// Lists the claims of an object. A value that it has twice is listed twice.
pub(super) fn claims(kind: &str, name: &str, spec: &Value) -> Vec<Claim> {
    let pair = |sort, one: &Value, other: &Value| {
        (has(one) && has(other)).then(|| Claim::Other(sort, format!("{one}{other}")))
    };
    let single = |sort, value: &Value| has(value).then(|| Claim::Other(sort, value.to_string()));
    let host_name = |name: &str| name.parse().ok().map(|name: Name| Claim::Other("host name", name.host_name()));
    let mut claims = Vec::new();
    match kind {
        "system" => {
            claims.extend(host_name(name));
            for (_name, disk) in parts(&spec["disks"]) {
                let second = if has(&disk["moving_to"]) { "moving_to" } else { "leftover_in" };
                claims.extend(["pool", second].iter().filter_map(|pool| pair("volume", &disk[pool], &disk["volume"])));
            }
            for (_name, nic) in parts(&spec["nics"]) {
                claims.extend(nic_claims(nic));
                claims.extend(parts(&nic["forwards"]).map(|(_name, forward)| node_port(text(forward))));
            }
        }
        "network" => {
            claims.extend(single("overlay", &spec["vni"]));
            claims.extend(pair("vlan", &spec["trunk"], &spec["vlan"]));
        }
        "mapping" => {
            for (node, devices) in parts(&spec["devices"]) {
                claims.extend(texts(devices).map(|device| Claim::Other("device", format!("{node}/{device}"))));
            }
        }
        "zone" => {
            claims.extend(single("domain", &spec["domain"]));
            let records = parts(&spec["records"]).filter(|_| name == "default");
            claims.extend(records.filter_map(|(record, _target)| host_name(record)));
        }
        "registry" => claims.extend(single("registry", &spec["host"])),
        "ingress" => claims.extend(pair("path", &spec["host"], &spec["path"])),
        "manifest" => claims.extend(parts(&spec["objects"]).map(|(uid, _object)| Claim::Other("listed", uid.into()))),
        _ => {}
    }
    claims
}

/// Lists the MAC address and the IP addresses of an interface.
pub(super) fn nic_claims(nic: &Value) -> impl Iterator<Item = Claim> {
    let address = |field| Some(Claim::Address(nic["network"].as_str()?.to_owned(), text(&nic[field]).parse().ok()?));
    [nic["mac"].as_str().map(mac_claim), address("address"), address("address6")].into_iter().flatten()
}

pub(super) fn mac_claim(mac: &str) -> Claim {
    Claim::Other("mac", mac.to_owned())
}

fn node_port(forward: &str) -> Claim {
    let protocol = if forward.ends_with("/udp") { "udp" } else { "tcp" };
    Claim::Other(protocol, forward.split(':').next().unwrap_or_default().to_owned())
}

/// A set of numbers as ranges, from the first number to the one after the last. The lowest free address is found without a
/// look at each used one, which keeps the replay linear.
#[derive(Debug, Default)]
struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    fn around(&self, number: u64) -> Option<(u64, u64)> {
        self.0.range(..=number).next_back().map(|(start, end)| (*start, *end)).filter(|(_start, end)| number < *end)
    }

    fn insert(&mut self, number: u64) {
        if self.around(number).is_none() {
            let start = number.checked_sub(1).and_then(|before| self.around(before)).map_or(number, |range| range.0);
            let end = self.0.remove(&(number + 1)).unwrap_or(number + 1);
            self.0.insert(start, end);
        }
    }

    fn remove(&mut self, number: u64) {
        if let Some((start, end)) = self.around(number) {
            self.0.remove(&start);
            self.0.extend([(start, number), (number + 1, end)].into_iter().filter(|(start, end)| start < end));
        }
    }
}

/// All objects.
#[derive(Debug, Default)]
pub(super) struct Objects {
    by_uid: BTreeMap<Uid, Rc<Object>>,
    by_name: BTreeMap<String, BTreeMap<String, Rc<Object>>>,
    users: BTreeMap<(String, String), BTreeSet<Uid>>,
    holders: BTreeMap<Claim, Uid>,
    /// The claimed IPv4 addresses of each network.
    used: BTreeMap<String, Ranges>,
}

impl Objects {
    pub(super) fn all(&self) -> impl ExactSizeIterator<Item = &Rc<Object>> {
        self.by_uid.values()
    }

    pub(super) fn get(&self, uid: Uid) -> Option<&Rc<Object>> {
        self.by_uid.get(&uid)
    }

    /// Returns the object with this ID, if it has this kind.
    pub(super) fn living(&self, kind: &str, uid: Uid) -> Option<Rc<Object>> {
        self.get(uid).filter(|object| object.kind == kind).cloned()
    }

    pub(super) fn named(&self, kind: &str, name: &str) -> Option<&Rc<Object>> {
        self.by_name.get(kind)?.get(name)
    }

    /// Returns the spec of the object that a field names.
    pub(super) fn spec(&self, kind: &str, name: &Value) -> Option<&Value> {
        self.named(kind, name.as_str()?).map(|object| &object.spec)
    }

    /// Lists the objects of a kind, sorted by name.
    pub(super) fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Rc<Object>> {
        self.by_name.get(kind).into_iter().flat_map(BTreeMap::values)
    }

    /// Lists the other objects that refer to an object.
    pub(super) fn users(&self, kind: &str, name: &str) -> impl Iterator<Item = &Rc<Object>> {
        self.users.get(&(kind.to_owned(), name.to_owned())).into_iter().flatten().filter_map(|uid| self.get(*uid))
    }

    /// Whether no object but this one has the claim.
    pub(super) fn is_free(&self, claim: &Claim, uid: Uid) -> bool {
        self.holders.get(claim).is_none_or(|holder| *holder == uid)
    }

    /// Lists the claimed addresses of a network.
    pub(super) fn addresses(&self, network: &str) -> impl Iterator<Item = IpAddr> {
        let at = |address: IpAddr| Claim::Address(network.to_owned(), address);
        let range = at([0; 4].into())..=at(Ipv6Addr::from_bits(u128::MAX).into());
        self.holders.range(range).filter_map(|(claim, _holder)| match claim {
            Claim::Address(_network, address) => Some(*address),
            Claim::Other(..) => None,
        })
    }

    /// Returns the lowest IPv4 address of a network, from this one on, that no object claims.
    pub(super) fn unclaimed_from(&self, network: &str, address: u64) -> u64 {
        self.used.get(network).and_then(|used| used.around(address)).map_or(address, |(_start, end)| end)
    }

    /// Inserts an object, or replaces the one with its ID.
    pub(super) fn insert(&mut self, object: Object) {
        self.remove(object.uid);
        let (uid, object) = (object.uid, Rc::new(object));
        for claim in claims(&object.kind, &object.name, &object.spec) {
            if let Claim::Address(network, IpAddr::V4(address)) = &claim {
                self.used.entry(network.clone()).or_default().insert(address.to_bits().into());
            }
            self.holders.insert(claim, uid);
        }
        for (kind, name) in targets(&object.kind, &object.name, &object.spec) {
            self.users.entry((kind.to_owned(), name)).or_default().insert(uid);
        }
        self.by_name.entry(object.kind.clone()).or_default().insert(object.name.clone(), Rc::clone(&object));
        self.by_uid.insert(uid, object);
    }

    pub(super) fn remove(&mut self, uid: Uid) {
        let Some(object) = self.by_uid.remove(&uid) else { return };
        for claim in claims(&object.kind, &object.name, &object.spec) {
            if let Claim::Address(network, IpAddr::V4(address)) = &claim {
                self.used.entry(network.clone()).or_default().remove(address.to_bits().into());
            }
            self.holders.remove(&claim);
        }
        for (kind, name) in targets(&object.kind, &object.name, &object.spec) {
            self.users.entry((kind.to_owned(), name)).or_default().remove(&uid);
        }
        self.by_name.entry(object.kind.clone()).or_default().remove(&object.name);
    }
}
