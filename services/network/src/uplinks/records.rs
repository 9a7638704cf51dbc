//! Records about uplinks on disk. After a crash, the next run knows which addresses a link had, and how to continue.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::PathBuf,
};

use acp_base::Uid;
use acp_core_network::Mac;
use acp_io_netlink::Holdings;
use serde::{Deserialize, Serialize};

/// Format version of a record.
const VERSION: u64 = 1;

/// Progress with a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// Addresses are being moved to the bridge or back. After a restart, they are moved back.
    Moving,
    /// The link is a port of the bridge.
    Attached,
    /// The link was released after a failed test, and stays released for this version of the spec.
    RolledBack {
        /// Version of the spec.
        version: u64,
        /// Reason of the failure.
        reason: String,
    },
}

/// Record about a link that was changed for a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UplinkRecord {
    /// ID of the network.
    pub(super) network: Uid,
    /// Name of the link.
    pub(super) link: String,
    /// Progress with the link.
    pub(super) stage: Stage,
    /// Addresses of the link, for people.
    description: String,
    addresses: Vec<String>,
    routes: Vec<String>,
    /// Identifies the boot and the network namespace. After a change, the links are different ones.
    epoch: String,
}

impl UplinkRecord {
    /// Returns the addresses and routes of the link.
    pub(super) fn holdings(&self) -> Holdings {
        Holdings::from_texts(&self.addresses, &self.routes).unwrap_or_else(|error| {
            tracing::error!(link = self.link, %error, "the record of a link is damaged");
            Holdings::default()
        })
    }
}

/// Network cards that were used as uplinks, by their names in specs. Unlike the records, this list is kept after a
/// reboot, which may change the name of a card.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Cards {
    cards: BTreeMap<String, String>,
}

/// All records of this node.
#[derive(Debug)]
pub(super) struct UplinkRecords {
    directory: PathBuf,
    cards_file: PathBuf,
    cards: Cards,
    epoch: String,
    known: BTreeMap<Uid, UplinkRecord>,
}

impl UplinkRecords {
    /// Reads the records. Those of an earlier boot are deleted, because their links no longer exist.
    pub(super) fn open(directory: PathBuf) -> io::Result<Self> {
        let epoch = epoch()?;
        // Other users may traverse the parent directory.
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let known: Vec<UplinkRecord> = acp_io_state_file::read_all(&directory, VERSION)?;
        let (known, old): (Vec<_>, Vec<_>) = known.into_iter().partition(|note| note.epoch == epoch);
        let cards_file = directory.with_extension("cards");
        // An error is ignored, because this list only helps operators to find a card again.
        let cards = acp_io_state_file::read(&cards_file, VERSION).ok().flatten().unwrap_or_default();
        let mut notes = Self {
            directory,
            cards_file,
            cards,
            epoch,
            known: known.into_iter().map(|note| (note.network, note)).collect(),
        };
        old.iter().try_for_each(|note| notes.forget(note.network))?;
        Ok(notes)
    }

    pub(super) fn get(&self, network: Uid) -> Option<&UplinkRecord> {
        self.known.get(&network)
    }

    pub(super) fn all(&self) -> Vec<UplinkRecord> {
        self.known.values().cloned().collect()
    }

    /// Records the hardware address of a link.
    pub(super) fn remember_card(&mut self, link: &str, mac: Mac) -> io::Result<()> {
        let mac = mac.to_string();
        if self.cards.cards.get(link) != Some(&mac) {
            self.cards.cards.insert(link.to_owned(), mac);
            acp_io_state_file::write(&self.cards_file, VERSION, &self.cards)?;
        }
        Ok(())
    }

    /// Returns the last hardware address of a link.
    pub(super) fn card(&self, link: &str) -> Option<Mac> {
        self.cards.cards.get(link)?.parse().ok()
    }

    /// Returns the networks whose bridges may have addresses of the node.
    pub(super) fn held(&self) -> BTreeSet<Uid> {
        let held = self.known.values().filter(|note| !matches!(note.stage, Stage::RolledBack { .. }));
        held.map(|note| note.network).collect()
    }

    /// Writes the record of a link. It is durable when this returns.
    pub(super) fn put(&mut self, network: Uid, link: &str, holdings: &Holdings, stage: Stage) -> io::Result<()> {
        let (addresses, routes) = holdings.to_texts();
        let (link, description, epoch) = (link.to_owned(), holdings.to_string(), self.epoch.clone());
        let note = UplinkRecord { network, link, stage, description, addresses, routes, epoch };
        if self.known.get(&network) != Some(&note) {
            acp_io_state_file::write(&self.path(network), VERSION, &note)?;
            self.known.insert(network, note);
        }
        Ok(())
    }

    pub(super) fn forget(&mut self, network: Uid) -> io::Result<()> {
        match fs::remove_file(self.path(network)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        self.known.remove(&network);
        Ok(())
    }

    fn path(&self, network: Uid) -> PathBuf {
        self.directory.join(format!("{}.json", network.simple()))
    }
}

/// Returns a value that changes after each boot, and is different in each network namespace.
fn epoch() -> io::Result<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    Ok(format!("{}/{}", boot.trim(), fs::metadata("/proc/self/ns/net")?.ino()))
}
