//! Defaults for Windows, and the rules for firmware.

use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::world::World;

fn hardware(world: &World, name: &str) -> Value {
    let spec = world.spec_of(Kind::System, name);
    let fields = ["/cpus", "/firmware", "/secure_boot", "/tpm", "/clock", "/disks/root/bus", "/disks/more/bus"];
    fields.into_iter().filter_map(|field| spec.pointer(field).cloned()).collect()
}

#[test]
fn only_a_new_system_gets_the_hardware_for_windows() {
    let (mut world, disk) = (World::furnished(), json!({"size_bytes": 4096}));
    let spec = |os| json!({"node": "n1", "os": os, "disks": {"root": disk}});
    world.create(Kind::System, "new", spec("windows")).expect("valid");
    world.create(Kind::System, "old", spec("linux")).expect("valid");
    let [new, old] = ["new", "old"].map(|name| world.uid_of(Kind::System, name));
    assert_eq!(world.state().replacement(Kind::System, new, &spec("windows")).expect("valid"), json!({}));
    for uid in [new, old] {
        world.update(Kind::System, uid, json!({"os": "windows", "disks": {"more": disk}})).expect("valid");
    }
    assert_eq!(hardware(&world, "new"), json!([2, "uefi", true, true, "local", "sata", "sata"]));
    assert_eq!(hardware(&world, "old"), json!([1, "bios", false, false, "utc", "virtio", "virtio"]));
    for (patch, why) in [
        (json!({"firmware": "bios"}), "needs UEFI"),
        (json!({"disks": null}), "with the boot disk"),
        (json!({"clock": "utc", "time_zone": "Europe/Oslo"}), "no time zone"),
        (json!({"hugepages": true, "memory_bytes": 257 << 20}), "--memory 258MiB"),
    ] {
        assert!(world.update(Kind::System, new, patch).expect_err(why).message.contains(why));
    }
}
