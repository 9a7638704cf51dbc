//! Defaults for objects that people create with a command or a form. Files and Terraform do not get them.
//!
//! They are added before the log entry is proposed, so they can change between versions.

use std::net::Ipv4Addr;

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    Kind,
    cidr::Cidr,
    image::{ImageFormat, ImageSpec},
    notes::Notes,
    repository::NO_BACKUP,
};
use serde_json::{Value, json};

use crate::{Preview, Refusal, Spec, State};

/// Size from which a disk image is taken to contain a general operating system. Smaller ones are appliances.
const CLOUD_IMAGE_MIN: ByteSize = ByteSize::mib(128);

/// Processors, memory and disk for a cloud image, and for an installation from an ISO image.
const CLOUD: (u32, ByteSize, ByteSize) = (2, ByteSize::mib(1024), ByteSize::mib(20 * 1024));
const INSTALLER: (u32, ByteSize, ByteSize) = (2, ByteSize::mib(2048), ByteSize::mib(32 * 1024));

/// Name and size of the disk with the files that a container writes.
const CONTAINER_DISK: (&str, ByteSize) = ("own", ByteSize::mib(10 * 1024));

/// Time for a system container to shut down, in seconds. systemd gives each service 90 s.
const SHUTDOWN_S: u32 = 120;

/// The private ranges, each as its first address and its number of subnets with 256 addresses.
const RANGES: [(Ipv4Addr, u32); 3] =
    [(Ipv4Addr::new(10, 0, 0, 0), 65_536), (Ipv4Addr::new(172, 16, 0, 0), 4_096), (Ipv4Addr::new(192, 168, 0, 0), 256)];

/// Number of subnets that are tried in each range, and the distance between them. An odd distance reaches all of them.
const TRIES: u32 = 256;
const STRIDE: u32 = 257;

pub(super) fn default_name() -> Name {
    "default".parse().expect("it is a name")
}

impl State {
    /// Adds the defaults to the spec of a new system. An invalid spec stays as it is, and admission names its error.
    pub fn add_system_defaults(&self, name: &Name, spec: &mut Value) {
        let is_object = |value: &Value| value.is_null() || value.is_object();
        let parts = [&spec["disks"], &spec["disks"]["root"], &spec["disks"][CONTAINER_DISK.0], &spec["vm"]];
        if !spec.is_object() || !parts.into_iter().all(is_object) {
            return;
        }
        let node = spec["node"].as_str().and_then(|node| node.parse().ok());
        let project = self.project_of(name.as_str());
        let find = |kind, name: &str| {
            let full = self.resolve(project, kind, &name.parse().ok()?);
            self.find(kind, full.as_str()).filter(|found| self.may_use(project, kind, found.name.as_str()))
        };
        let network = find(Kind::Network, "default");
        if spec["nics"].is_null()
            && spec["container"]["network_of"].is_null()
            && network.is_some_and(|network| node.is_none_or(|node| network.nodes.is_on(&node)))
        {
            spec["nics"] = json!({ "default": {} });
        }
        let image = |name: &Value| match &find(Kind::Image, name.as_str()?)?.spec {
            Spec::Image(image) => Some(image),
            _ => None,
        };
        let has_image =
            spec["disks"].as_object().is_some_and(|disks| disks.values().any(|disk| disk["image"].is_string()));
        match (image(&spec["disks"]["root"]["image"]), image(&spec["vm"]["cd"][0])) {
            (Some(image), _) if image.format == ImageFormat::Oci => {
                add_system_container(spec, image);
                add_container_disk(spec, image);
            }
            (Some(image), None) if image.format == ImageFormat::Iso => {
                let installer = spec["disks"]["root"].as_object_mut().and_then(|root| root.remove("image"));
                let others = spec["vm"]["cd"].as_array().cloned().unwrap_or_default();
                spec["vm"]["cd"] = installer.into_iter().chain(others).collect();
                add_machine(spec, image, INSTALLER);
            }
            (Some(image), _) if image.virtual_size_bytes >= CLOUD_IMAGE_MIN => add_machine(spec, image, CLOUD),
            (Some(image), _) => add_machine(spec, image, (0, ByteSize(0), ByteSize(0))),
            (None, Some(image)) if !has_image && image.format == ImageFormat::Iso => {
                add_machine(spec, image, INSTALLER)
            }
            (None, _) => {}
        }
    }

    /// Gives a new network without an address or an uplink a subnet that overlaps neither another network nor `routes`.
    /// The search begins at a place that depends on the cluster, so that nodes rarely overlap when they join each other.
    ///
    /// # Errors
    /// `ResourceExhausted` if no subnet was found.
    pub fn add_network_defaults(&self, name: &Name, spec: &mut Value, routes: &[Cidr]) -> Result<(), Refusal> {
        if !spec.is_object() || ["address", "address6", "uplink", "trunk"].iter().any(|field| !spec[field].is_null()) {
            return Ok(());
        }
        let networks =
            self.objects(Kind::Network).filter_map(|network| network.value["address"].as_str()?.parse().ok());
        let mut used: Vec<Cidr> = networks.chain(routes.iter().copied()).collect();
        let ranges = |project: &str| {
            let all = self
                .project(project)
                .into_iter()
                .flat_map(|spec| &spec.subnets)
                .filter_map(|text| text.split_once('/'));
            all.filter_map(|(address, length)| Some(Cidr::observed(address.parse().ok()?, length.parse().ok()?)))
                .collect::<Vec<_>>()
        };
        let project = self.project_of(name.as_str());
        used.extend(self.project_names().filter(|other| *other != project).flat_map(ranges));
        let all: Vec<(Ipv4Addr, u32)> = match self.project(project) {
            Some(_own) => ranges(project)
                .iter()
                .map(|range| (range.network(), 1 << 24_u8.saturating_sub(range.prefix())))
                .collect(),
            None => RANGES.to_vec(),
        };
        let start = u32::from_str_radix(&self.cluster().tail(8), 16).unwrap_or_default();
        let mut subnets = all.into_iter().flat_map(|(first, count)| {
            let numbers = (0..TRIES).map(move |step| start.wrapping_add(step * STRIDE) % count);
            numbers
                .filter_map(move |number| Cidr::new(Ipv4Addr::from_bits(first.to_bits() + (number << 8) + 1), 24).ok())
        });
        let full = || {
            Refusal::exhausted("address: networks or routes use every private subnet that was tried; give an address")
        };
        spec["address"] = json!(
            subnets.find(|subnet| !used.iter().any(|other| other.overlaps(subnet))).ok_or_else(full)?.to_string()
        );
        Ok(())
    }
}

impl Preview {
    /// Checks that a new container has the disk that the defaults would give it, unless a tag says that its files do not matter.
    ///
    /// # Errors
    /// `InvalidArgument` if no backup, snapshot or clone would contain the files that it writes.
    pub fn check_container_files(&self) -> Result<(), Refusal> {
        let Some(new) = self.after.as_ref().filter(|_new| self.before.is_none()) else { return Ok(()) };
        let Spec::System(system) = &new.spec else { return Ok(()) };
        let is_disposable = Notes::of(&new.value).tags.0.keys().any(|tag| tag.as_str() == NO_BACKUP);
        if !system.is_container() || system.container.read_only || system.has_own_disk() || is_disposable {
            return Ok(());
        }
        Err(Refusal::invalid(format!(
            "disks: there is no disk at /, and a container needs one for its own files, or no backup, snapshot or clone contains \
             them; add `own: {{size_bytes: 10GiB, mount: /}}`, or give it the tag {NO_BACKUP}"
        )))
    }
}

/// Sets the processors, the memory and the boot disk, unless the spec or the template has them. Zero means no default.
fn add_machine(spec: &mut Value, image: &ImageSpec, (cpus, memory, disk): (u32, ByteSize, ByteSize)) {
    let template = image.template.clone().unwrap_or_default();
    // Windows has a template of its own.
    let is_usual = cpus > 0 && spec["vm"]["os"] != "windows";
    let cpus = template.cpus.map(|cpus| cpus.get()).or(is_usual.then_some(cpus));
    let memory = template.memory_bytes.or(is_usual.then_some(memory));
    for (field, value) in [("cpus", json!(cpus)), ("memory_bytes", json!(memory))] {
        if spec[field].is_null() && !value.is_null() {
            spec[field] = value;
        }
    }
    let (size, root) = (template.size_bytes.unwrap_or(disk), &spec["disks"]["root"]);
    let has_others = root.is_null() && spec["disks"].as_object().is_some_and(|disks| !disks.is_empty());
    let is_attached = root["image"].is_null() && !root["volume"].is_null();
    let is_given = !root["size_bytes"].is_null() || !root["snapshot"].is_null();
    if size > image.virtual_size_bytes && !has_others && !is_attached && !is_given {
        spec["disks"]["root"]["size_bytes"] = json!(size);
    }
}

/// Makes a system container of an image with an init system, unless the spec has a command, and gives it room for its services.
fn add_system_container(spec: &mut Value, image: &ImageSpec) {
    let own = &spec["container"];
    let is_open = ["system_container", "command", "arguments"].iter().all(|field| own[field].is_null());
    if is_open
        && (own.is_null() || own.is_object())
        && image.template.as_ref().is_some_and(|template| template.system_container)
    {
        spec["container"]["system_container"] = json!(true);
    }
    for (field, value) in [("memory_bytes", json!(CLOUD.1)), ("stop_timeout_s", json!(SHUTDOWN_S))] {
        if spec["container"]["system_container"] == true && spec[field].is_null() {
            spec[field] = value;
        }
    }
}

/// Gives a container a disk at `/`, so that snapshots, clones and backups contain what it writes. A size for `root` is meant for it.
fn add_container_disk(spec: &mut Value, image: &ImageSpec) {
    let (name, size) = CONTAINER_DISK;
    let has_one = spec["disks"].as_object().is_some_and(|disks| disks.values().any(|disk| disk["mount"] == "/"));
    // A floating container needs a shared pool, which only the user can choose.
    if has_one || !spec["disks"][name].is_null() || spec["floating"] == true || spec["container"]["read_only"] == true {
        return;
    }
    let given = spec["disks"]["root"].as_object_mut().and_then(|root| root.remove("size_bytes"));
    spec["disks"][name] =
        json!({ "pool": image.pool, "mount": "/", "size_bytes": given.unwrap_or_else(|| json!(size)) });
}
