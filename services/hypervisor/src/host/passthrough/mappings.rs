//! The reconciler of mappings. It also reports the PCI and USB devices of this node.
//!
//! A PCI device stays away from the host as long as it is in a mapping, also between two guests. So the host never activates
//! what a guest has written to a disk, and no host driver has to cope with the state in which a guest has left the device.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead as _, BufReader},
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::Duration,
};

use acp_base::{Failure, Name};
use acp_io_daemon::{Context, Pace};
use acp_io_rpc::{Mirror, Reporter};
use acp_wire_model::{
    Kind,
    device::{DeviceClass, DeviceState, DeviceStatus},
    mapping::{MappingSpec, MappingStatus},
    object::{DeclaredObject, Facet},
};
use tokio::time::{MissedTickBehavior, interval};

use super::{
    device_id, scan, summary,
    sysfs::{self, HostDevice},
};
use crate::{
    host::passthrough::pci::PciDevices,
    port::{OwnerHandle, Request},
};

/// Interval between two scans of all devices.
const INTERVAL: Duration = Duration::from_secs(15);

/// Interval at which a node with a USB mapping checks whether a device was plugged in or out.
const USB_INTERVAL: Duration = Duration::from_secs(1);

/// Names of vendors and models, from Debian's package `pci.ids`.
const PCI_IDS: &str = "/usr/share/misc/pci.ids";

type Mapping = DeclaredObject<MappingSpec>;

/// Runs until the service drains.
pub(crate) async fn run(context: Context, reporter: Reporter, owner: OwnerHandle) {
    let mut mirror = Mirror::new(context.client.clone(), vec![Kind::Mapping]).on_node();
    let mut reconciler = context.reconciler("mappings", Pace::every(INTERVAL));
    let mut devices = Devices { context, reporter, models: BTreeMap::new() };
    let (mut usb_poll, mut usb) = (interval(USB_INTERVAL), UsbState::default());
    usb_poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            is_due = reconciler.due_on(&mut mirror) => if !is_due { return },
            _instant = usb_poll.tick(), if !usb.mappings.is_empty() => {
                if usb != UsbState::read(&mirror) {
                    reconciler.trigger();
                }
                continue;
            }
        }
        if std::mem::replace(&mut usb, UsbState::read(&mirror)) != usb {
            // The owner task may have ended.
            drop(owner.send(Request::UsbChanged).await);
        }
        reconciler.done(if mirror.is_whole() { devices.reconcile(&mirror).await } else { Ok(()) });
    }
}

/// The data that decides which USB devices guests should have.
#[derive(Debug, Default, PartialEq)]
struct UsbState {
    mappings: Vec<Mapping>,
    connections: BTreeSet<u64>,
}

impl UsbState {
    fn read(mirror: &Mirror) -> Self {
        let mut mappings: Vec<Mapping> = mirror.all();
        mappings.retain(|mapping| mapping.spec.class() == Some(DeviceClass::Usb));
        let devices = sysfs::entries(&Path::new("/").join(sysfs::USB_DEVICES));
        Self { mappings, connections: devices.filter_map(|path| Some(path.metadata().ok()?.ino())).collect() }
    }
}

#[derive(Debug)]
struct Devices {
    context: Context,
    reporter: Reporter,
    /// Models of PCI devices by their IDs.
    models: BTreeMap<String, String>,
}

impl Devices {
    async fn reconcile(&mut self, mirror: &Mirror) -> Result<(), Failure> {
        let node = mirror.here().cloned().unwrap_or_else(|| self.context.node());
        let (mappings, present): (Vec<Mapping>, _) = (mirror.all(), scan().await?);
        self.report_devices(&node, &mappings, &present);
        self.reporter.retain(Kind::Mapping, |uid| mirror.get(uid).is_some());
        let pci = PciDevices::new(&self.context.client, &self.context.paths.state);
        for mapping in &mappings {
            let (mut ready, mut problems) = (0, Vec::new());
            for name in mapping.spec.on(&node) {
                let prepared = match sysfs::find(&present, name) {
                    Ok(device) if device.class == DeviceClass::Pci => {
                        pci.take(device).await.map_err(|failure| failure.message)
                    }
                    found => found.map(drop),
                };
                ready += u32::from(prepared.is_ok());
                problems.extend(prepared.err().map(|reason| format!("{name}: {reason}")));
            }
            if let Some(path) = mapping.spec.paths.0.get(&node) {
                // The shim checks a path that this service may not read.
                ready = u32::from(Path::new(path).try_exists().unwrap_or(true));
                problems.extend(
                    (ready == 0).then(|| format!("{path} does not exist; plug it in, or load its kernel module")),
                );
            }
            let status = MappingStatus { reason: summary(&problems), observed: mapping.version, ready };
            self.reporter.put(Kind::Mapping, mapping.uid, None, Facet::Status, &status);
        }
        pci.return_others(|device| {
            mappings.iter().flat_map(|mapping| mapping.spec.on(&node)).any(|name| name == device)
        })
        .await
    }

    fn report_devices(&mut self, node: &Name, mappings: &[Mapping], present: &[HostDevice]) {
        let Some(node_uid) = self.context.node_uid() else { return };
        let mut reported = BTreeSet::new();
        for device in present {
            let mapping =
                mappings.iter().find(|mapping| mapping.spec.on(node).iter().any(|name| device.has_name(name)));
            let uid = device_id(node_uid, device.name());
            let status = self.status(device, mapping.map(|mapping| mapping.name.clone()));
            self.reporter.put(Kind::Device, uid, Some(device.name().to_owned()), Facet::Status, &status);
            reported.insert(uid);
        }
        self.reporter.retain(Kind::Device, |uid| reported.contains(&uid));
    }

    fn status(&mut self, device: &HostDevice, mapping: Option<Name>) -> DeviceStatus {
        let state = match (&device.obstacle, &mapping) {
            (Some(_), _) => DeviceState::Unavailable,
            (None, Some(_)) => DeviceState::Mapped,
            (None, None) => DeviceState::Available,
        };
        let no_reset = "the host cannot reset it, and may need a reboot after a guest has used it";
        let note =
            device.obstacle.clone().or_else(|| device.lacks_reset().then(|| no_reset.to_owned())).unwrap_or_default();
        let model = match device.class {
            DeviceClass::Pci => {
                self.models.entry(device.id.clone()).or_insert_with_key(|id| pci_model(id).unwrap_or_default())
            }
            DeviceClass::Usb | DeviceClass::Disk | DeviceClass::Lun | DeviceClass::Path => &device.model,
        };
        let (class, path, model) =
            (device.class, device.addresses().into_iter().next().unwrap_or_default(), model.clone());
        DeviceStatus { class, state, path, model, mapping, note, ..DeviceStatus::default() }
    }
}

/// Returns the name of a model, or of its vendor if the model is not listed.
fn pci_model(id: &str) -> Option<String> {
    let (vendor, product) = id.split_once(':')?;
    let mut lines = BufReader::new(File::open(PCI_IDS).ok()?).lines().map_while(Result::ok);
    let vendor = lines.find_map(|line| Some(line.strip_prefix(vendor)?.trim().to_owned()))?;
    let mut products = lines.take_while(|line| line.starts_with(['\t', '#']));
    products.find_map(|line| Some(line.strip_prefix('\t')?.strip_prefix(product)?.trim().to_owned())).or(Some(vendor))
}
