//! Tests of networks that need Debian's kernel or its firewalls: `cargo xtask soak nets`.

mod firewall;
mod overlay;
mod wires;

use crate::{harness::Case, pools::next_to_a_lab, quick_start::Directory, world::World};

/// Cases. Each one starts its own lab.
pub(crate) const CASES: &[Case] = &[
    Case { name: "nets::a_firewall_filters_traffic_within_a_network", run: firewall::between_neighbours },
    Case { name: "nets::an_overlay_is_encrypted", run: overlay::is_encrypted },
    Case { name: "nets::a_vlan_goes_on_when_a_cable_is_pulled", run: wires::a_vlan_over_two_cables },
    Case { name: "nets::a_guest_uses_the_kernel_datapath_of_open_vswitch", run: switch },
    Case { name: "nets::host_firewalls_and_resolvers_work_with_guests", run: host },
];

fn switch(world: &World) -> anyhow::Result<()> {
    next_to_a_lab(&Directory::closed("switch")?, "nets/switch", &["--vm", "--nodes", "1"], &world.bin)
}

fn host(world: &World) -> anyhow::Result<()> {
    let dir = Directory::closed("host")?;
    let mut script = std::process::Command::new("sh");
    script.arg(format!("{}/nets/host.sh", env!("CARGO_MANIFEST_DIR")));
    // This test is in `deps`, below the directory of xtask.
    script.arg(std::env::current_exe()?.with_file_name("../xtask")).arg(dir.0.join("acp")).arg(&world.bin);
    anyhow::ensure!(script.status()?.success(), "the script has failed");
    Ok(())
}
