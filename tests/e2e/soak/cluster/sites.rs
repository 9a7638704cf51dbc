//! Distribution of guests and clients over the five nodes.

use std::{collections::BTreeSet, fs};

use acp_dev_testkit::objects;
use anyhow::{Context as _, Result};

use super::specs;
use crate::{
    fixtures::{
        five::{Five, HOST},
        world::World,
    },
    soak::look::ObservedObject,
};

/// Nodes of the guests, and nodes of the clients' objects.
pub(super) struct Sites {
    /// Node of each guest, and whether the guest is floating.
    pub(super) guests: Vec<(usize, bool)>,
    /// Node of each client's objects.
    pub(super) clients: Vec<usize>,
}

impl Sites {
    /// Returns the distribution for a short run.
    pub(super) fn few() -> Self {
        Self { guests: vec![(HOST, false), (HOST, true)], clients: vec![HOST] }
    }

    /// Returns a distribution that uses every node. Two processors can emulate this number of guests.
    pub(super) fn all() -> Self {
        Self { guests: vec![(1, false), (2, true), (3, false), (4, true), (HOST, false)], clients: vec![HOST, 2, 4] }
    }

    fn nodes(&self) -> BTreeSet<usize> {
        self.guests.iter().map(|(home, _)| *home).chain(self.clients.iter().copied()).collect()
    }

    /// Creates what is missing on these nodes. Returns a small disk to import.
    pub(super) fn equip(&self, five: &Five) -> Result<String> {
        let image = fs::canonicalize(World::image_path())?;
        let image = image.to_str().context("the image's path is no UTF-8")?;
        for number in self.nodes() {
            objects::equip(&five.member(number).layout, image).with_context(|| format!("on n{number}"))?;
        }
        let disk = five.scratch("soak")?.join("disk.raw");
        fs::write(&disk, crate::soak::conductor::boot_disk())?;
        Ok(disk.to_str().context("a path without strange characters")?.to_owned())
    }
}

/// Returns the objects that are on a node, without the specs of this soak test, which have no effect on a host.
pub(super) fn at_home(objects: Vec<ObservedObject>, number: usize) -> Vec<ObservedObject> {
    let own = format!("n{number}");
    let is_here = |seen: &ObservedObject| {
        let nodes = seen.spec["nodes"].as_array();
        seen.spec["node"].as_str().is_none_or(|node| node == own)
            && nodes.is_none_or(|nodes| nodes.iter().any(|node| *node == own))
    };
    let is_ours = |seen: &ObservedObject| is_here(seen) && !specs::is_one(&seen.name);
    objects.into_iter().filter(is_ours).collect()
}
