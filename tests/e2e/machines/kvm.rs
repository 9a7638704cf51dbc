//! A host whose processor supports virtualization, and whose module for KVM is loaded late.

use acp_dev_fixtures::packages;
use anyhow::Result;

use crate::{
    fixtures::host::{Directory, Release},
    pools::next_to_a_lab,
};

cases! {
    slow {
        a_guest_waits_for_kvm_and_gets_its_features: late_module, needs packages::DISKS;
    }
}

fn late_module(release: &Release) -> Result<()> {
    next_to_a_lab(&Directory::closed("kvm")?, "machines/kvm", &["--vm", "--nodes", "1"], &release.bin)
}
