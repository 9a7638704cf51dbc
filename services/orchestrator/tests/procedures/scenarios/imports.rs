//! Imports of machines, and builds of images.

use acp_base::Uid;
use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{BuildImage, ImportArchive, ImportConverted, StartImport};
use serde_json::{Value, json};

use super::BOX;
use crate::scenario::{AfterFailure::UndoneBefore, Given, Scenario};

scenarios!(upload, converted_disks, archive, abandoned_import, build);

/// ID of the system that a client imports.
const SYSTEM: Uid = Uid::from_u128(0x01a0_0000_0000_7000_8000_0000_0000_0076);

const IMPORTED: &[&str] =
    &["system box: stopped on n1", "system box disks: box-root", "volume n1/box-root: [from the upload]"];

/// An imported system stays, also if a later step fails.
const CREATE: &str = "create system";

fn survey() -> Value {
    let disk = json!({ "id": "a", "limits": {}, "is_empty": false, "size_bytes": 1 << 20, "files": [] });
    json!({
        "name": "box", "clock": "utc", "disks": [disk], "nics": [], "omitted": [], "is_complete": true,
        "has_guestfish": false, "settings": {}, "machines": [], "differences": [],
    })
}

fn conversion() -> Value {
    json!({ "sizes_bytes": { "a": 1 << 20 }, "interfaces": {} })
}

fn converted() -> Scenario {
    Given::new(Site::new()).run::<ImportConverted>(json!({
        "uid": SYSTEM, "file_name": "box.ova", "survey": survey(), "options": {}, "conversion": conversion(),
    }))
}

fn upload() -> Scenario {
    let options = json!({ "keep_guest_unchanged": true });
    Given::new(Site::new())
        .then(|site| {
            site.set_unit_output("import@plan", &json!({ "Surveyed": survey() }));
            site.set_unit_output("import@convert", &json!({ "Converted": conversion() }));
        })
        .upload("box", b"disk")
        .run::<StartImport>(json!({ "upload": "box", "file_name": "box.ova", "file_bytes": 4, "options": options }))
        .changes(&[
            "system box: stopped on n1",
            "system box disks: box-root",
            "upload box: gone",
            "volume n1/box-root: [from the upload]",
        ])
        .after_failure(UndoneBefore(CREATE))
        .may_leave(&["upload box: exists"])
}

fn converted_disks() -> Scenario {
    converted()
        .meanwhile(|site| site.upload_volume("box-root", SYSTEM))
        .changes(IMPORTED)
        .after_failure(UndoneBefore(CREATE))
}

fn archive() -> Scenario {
    let spec = json!({ "node": "old", "disks": { "root": { "size_bytes": 1 << 20 } } });
    Given::new(Site::new())
        .run::<ImportArchive>(json!({ "name": "box", "uid": SYSTEM, "pool": "default", "spec": spec }))
        .meanwhile(|site| site.upload_volume("box-root", SYSTEM))
        .changes(IMPORTED)
        .after_failure(UndoneBefore(CREATE))
}

/// The client ends before it has sent its disk. Meanwhile, somebody else creates a volume with that name.
fn abandoned_import() -> Scenario {
    converted()
        .meanwhile(|site| site.add_volume("n1", "box-root", "other files"))
        .fails_with("has not sent volume default/box-root")
        .changes(&["data other files: kept", "volume n1/box-root: [other files]"])
}

/// The base image and a finished image stay after a failure.
fn build() -> Scenario {
    let dockerfile = "FROM registry.test/box:1";
    Given::new(Site::new())
        .then(|site| site.push_image(BOX, 1))
        .upload("context", b"tar")
        .run::<BuildImage>(
            json!({ "name": "app", "upload": "context", "file_bytes": 3, "dockerfile_inline": dockerfile }),
        )
        .changes(&["image app: exists", "image box-1: exists"])
        .after_failure(UndoneBefore("build"))
        .may_leave(&["image box-1: exists"])
}
