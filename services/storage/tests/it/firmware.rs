//! Each snapshot, clone and copy has the UEFI variables and the TPM of its time.

use std::{fs, os::unix::fs::PermissionsExt as _};

use acp_base::ByteSize;
use acp_dev_seeded_rng::Random;
use acp_wire_api::worker as api;

use crate::{
    layers::{forget, freeze},
    rig::{Rig, volume},
};

const ENDINGS: [&str; 3] = ["uefi", "secure-boot", "tpm"];

fn state(rig: &Rig, volume: &str) -> [Option<Vec<u8>>; 3] {
    ENDINGS.map(|ending| fs::read(rig.file(&format!("volumes/{volume}.{ending}"))).ok())
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_state_follows_its_disk_through_random_snapshots_reverts_and_merges() {
    for seed in 0..3 {
        let (rig, mut dice, mut kept) = (Rig::start(), Random::new(seed), Vec::<(u32, _)>::new());
        rig.create("a", Some(ByteSize::mib(1))).await.expect("made");
        for layer in 1..=12 {
            let now = state(&rig, "a");
            let back = (!kept.is_empty() && dice.once_in(2)).then(|| &kept[dice.index(kept.len())]);
            let request = freeze(layer, back.map(|(onto, _state)| *onto), Some(&format!("s{layer}")));
            rig.client().call::<api::Freeze>(request).await.expect("frozen");
            assert!(state(&rig, "a") == *back.map_or(&now, |(_onto, then)| then), "seed {seed}, layer {layer}");
            kept.push((layer, now));
            if dice.once_in(3) {
                forget(&rig, kept.remove(dice.index(kept.len())).0).await;
            }
            let content = [vec![0xff; dice.index(10_000)], dice.number().to_le_bytes().to_vec()].concat();
            fs::write(rig.file(&format!("volumes/a.{}", ENDINGS[dice.index(3)])), content).expect("written");
        }
        rig.copy("a", "b").await.expect("copied");
        assert!(state(&rig, "b") == state(&rig, "a"), "seed {seed}");
        for (layer, then) in kept {
            rig.remove(volume("b")).await.expect("removed");
            let below = Some(volume(&format!("a@{layer:08x}")));
            rig.create_as("b", acp_wire_model::image::DiskFormat::Qcow2, None, below).await.expect("cloned");
            assert!(state(&rig, "b") == then, "seed {seed}, clone of layer {layer}");
        }
        for name in ["b", "a"] {
            rig.remove(volume(name)).await.expect("removed");
        }
        rig.wait_files("all state to go with its layers", Vec::is_empty).await;
    }
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_tpm_is_not_stored_where_other_users_could_read_it() {
    let rig = Rig::start();
    rig.create("a", Some(ByteSize::mib(1))).await.expect("made");
    fs::write(rig.file("volumes/a.tpm"), "keys").expect("written");
    fs::set_permissions(rig.file("volumes"), fs::Permissions::from_mode(0o755)).expect("opened");
    assert!(rig.copy("a", "b").await.is_err_and(|failure| failure.message.contains("mode 0700")));
    assert_eq!(state(&rig, "b"), [None, None, None]);
}
