//! Tests of networks that need Debian's kernel .

use acp_dev_fixtures::packages;

use crate::{
    fixtures::host::{Directory, Release},
    pools::next_to_a_lab,
};

cases! {
    alone {
        a_guest_uses_the_kernel_datapath_of_open_vswitch: switch, needs packages::DISKS;

    }
}

fn switch(release: &Release) -> anyhow::Result<()> {
    next_to_a_lab(&Directory::closed("switch")?, "networks/kernel_switch", &["--vm", "--nodes", "1"], &release.bin)
}
