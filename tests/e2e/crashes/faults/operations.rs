//! Operations that are tested with failures: each with its preparation, its reversal, and some of its steps.

use std::{fs, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::fixtures::world::World;

/// Empty image. Systems with this image start but find nothing to boot, which needs few resources.
pub(super) const IMAGE: &str = "faulty";
/// Size of the image.
const IMAGE_SIZE: &str = "1M";

/// Operation to test.
pub(super) struct Operation {
    pub(super) name: &'static str,
    /// Commands that create the required objects, on a node without objects of this module.
    pub(super) prepare: &'static [&'static [&'static str]],
    /// Command of the operation. `FILE` is replaced by the image file.
    pub(super) run: &'static [&'static str],
    /// Commands that revert the operation.
    pub(super) undo: &'static [&'static [&'static str]],
    /// Commands that then remove all objects of this module.
    pub(super) clean: &'static [&'static [&'static str]],
    /// Steps that the operation must pass. Otherwise the trace is useless.
    pub(super) landmarks: &'static [&'static str],
}

const CREATE: &[&str] = &["system", "create", "faulty", "--image", IMAGE, "--memory", "64MiB", "--network", "default"];
const START: &[&str] = &["system", "start", "faulty"];
const STOP: &[&str] = &["--yes", "system", "stop", "--force", "faulty"];
const DELETE: &[&str] = &["--yes", "system", "delete", "--purge", "faulty"];
const IMPORT: &[&str] = &["image", "import", "faulty2", "FILE"];
const DELETE_IMAGE: &[&str] = &["--yes", "image", "delete", "faulty2"];
const MAKE_SOURCE: &[&str] = &["volume", "create", "default/source", "--size", "1MiB"];
const DELETE_SOURCE: &[&str] = &["--yes", "volume", "delete", "--purge", "default/source"];
const DELETE_CLONE: &[&str] = &["--yes", "volume", "delete", "--purge", "default/clone"];
const MAKE_RAW: &[&str] = &["volume", "create", "default/raw", "--size", "1MiB", "--format", "raw"];
const DELETE_RAW: &[&str] = &["--yes", "volume", "delete", "--purge", "default/raw"];
const MAKE_NETWORK: &[&str] = &["network", "create", "faulty", "--address", "10.79.0.1/24"];
const DELETE_NETWORK: &[&str] = &["--yes", "network", "delete", "faulty"];

/// Life cycle of a system.
pub(super) const FIRST_LIFE: &[&[&str]] = &[CREATE, START, STOP, DELETE];

/// Every operation.
pub(super) const ALL: [&[Operation]; 6] = [CREATION, STARTS, ENDS, IMAGES, VOLUMES, NETWORKS];

/// The creation of a system.
pub(super) const CREATION: &[Operation] = &[Operation {
    name: "create a system",
    prepare: &[],
    run: CREATE,
    undo: &[DELETE],
    clean: &[],
    landmarks: &[
        "cluster.write.stored",
        "hypervisor.record.renamed",
        "storage-worker.put.renamed",
        "hypervisor.create.volume-made",
    ],
}];

/// The start of a system.
pub(super) const STARTS: &[Operation] = &[Operation {
    name: "start a system",
    // The first start records the machine's identity, which stays until the system is deleted.
    prepare: &[CREATE, START, STOP],
    run: START,
    undo: &[STOP],
    clean: &[DELETE],
    landmarks: &[
        "hypervisor.start.volumes-opened",
        "network.tap.attached",
        "hypervisor.start.taps-opened",
        "framework.start.directories-made",
        "framework.start.sockets-bound",
        "framework.start.group-made",
        "framework.start.shim-started",
        "framework.record.renamed",
        "hypervisor.start.qemu-spawned",
        "hypervisor.start.vmm-spawned",
        "hypervisor.start.resumed",
    ],
}];

/// The stop and the deletion of a system.
pub(super) const ENDS: &[Operation] = &[
    Operation {
        name: "stop a system",
        prepare: &[CREATE, START],
        run: STOP,
        undo: &[START],
        clean: &[STOP, DELETE],
        landmarks: &[
            "hypervisor.stop.quit",
            "framework.stop.group-removed",
            "framework.remove.cleaned",
            "hypervisor.remove.units-removed",
        ],
    },
    Operation {
        name: "delete a system",
        prepare: &[CREATE],
        run: DELETE,
        undo: &[CREATE],
        clean: &[DELETE],
        landmarks: &[
            "storage-worker.remove.unlinked",
            "hypervisor.delete.volume-deleted",
            "hypervisor.delete.undeclared",
            "hypervisor.delete.record-removed",
        ],
    },
];

/// Operations on images.
pub(super) const IMAGES: &[Operation] = &[
    Operation {
        name: "import an image",
        prepare: &[],
        run: IMPORT,
        undo: &[DELETE_IMAGE],
        clean: &[],
        landmarks: &[
            "storage-worker.import.verified",
            "storage-worker.put.renamed",
            "storage.import.fetched",
            "jobs.detail.recorded",
            "storage.import.declared",
        ],
    },
    Operation {
        name: "delete an image",
        prepare: &[IMPORT],
        run: DELETE_IMAGE,
        undo: &[IMPORT],
        clean: &[DELETE_IMAGE],
        landmarks: &["storage.record.renamed", "storage.image-delete.undeclared", "storage-worker.remove.unlinked"],
    },
];

/// Operations on volumes.
pub(super) const VOLUMES: &[Operation] = &[
    Operation {
        name: "clone a volume",
        prepare: &[MAKE_SOURCE],
        run: &["volume", "clone", "default/source", "default/clone"],
        undo: &[DELETE_CLONE],
        clean: &[DELETE_SOURCE],
        landmarks: &["storage-worker.copy.converted", "storage-worker.put.renamed", "storage.clone.copied"],
    },
    Operation {
        name: "clone a volume, linked",
        prepare: &[MAKE_SOURCE],
        run: &["volume", "clone", "default/source", "default/clone", "--linked"],
        undo: &[DELETE_CLONE],
        clean: &[DELETE_SOURCE],
        landmarks: &["storage-worker.create.formatted", "storage-worker.put.renamed"],
    },
    Operation {
        name: "expand a volume",
        prepare: &[MAKE_SOURCE],
        run: &["volume", "expand", "default/source", "--size", "2MiB"],
        undo: &[DELETE_SOURCE, MAKE_SOURCE],
        clean: &[DELETE_SOURCE],
        landmarks: &["storage-worker.expand.resized"],
    },
    Operation {
        name: "expand a raw volume",
        prepare: &[MAKE_RAW],
        run: &["volume", "expand", "default/raw", "--size", "2MiB"],
        undo: &[DELETE_RAW, MAKE_RAW],
        clean: &[DELETE_RAW],
        landmarks: &["storage-worker.expand.lengthened"],
    },
];

/// Operations on networks.
pub(super) const NETWORKS: &[Operation] = &[
    Operation {
        name: "create a network",
        prepare: &[],
        run: MAKE_NETWORK,
        undo: &[DELETE_NETWORK],
        clean: &[],
        landmarks: &["network.step.bridge-created", "network.filter.replaced", "network.dhcp.spawned"],
    },
    Operation {
        name: "delete a network",
        prepare: &[MAKE_NETWORK],
        run: DELETE_NETWORK,
        undo: &[MAKE_NETWORK],
        clean: &[DELETE_NETWORK],
        landmarks: &["network.step.bridge-deleted", "network.dhcp.ended"],
    },
];

/// Creates the file to import.
pub(super) fn file(world: &World) -> Result<String> {
    let path = world.scratch("faults")?.join("blank.qcow2");
    if !path.exists() {
        let made =
            Command::new("qemu-img").args(["create", "-q", "-f", "qcow2"]).arg(&path).arg(IMAGE_SIZE).status()?;
        ensure!(made.success(), "qemu-img ended with {made}");
    }
    path.to_str().map(str::to_owned).context("the image's path is no UTF-8")
}

/// Removes the file.
pub(super) fn remove_file(world: &World) -> Result<()> {
    fs::remove_dir_all(world.scratch("faults")?).context("cannot remove the file of the image")
}

/// Returns the arguments of a command.
pub(super) fn words<'a>(command: &[&'a str], file: &'a str) -> Vec<&'a str> {
    command.iter().map(|word| if *word == "FILE" { file } else { word }).collect()
}
