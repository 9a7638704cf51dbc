//! nftables tables of ACP, one per family.

use std::{collections::BTreeMap, time::Duration};

use acp_base::Failure;
use acp_core_network::{
    TABLE_NAME, TableContent,
    guest_addresses::{self, Senders},
    refused, tracking_probe,
};
use acp_io_command::Command;
use acp_io_failpoint::point;
use serde_json::Value;

use crate::metrics;

/// Time limit for nft. It needs milliseconds, but an overloaded host that starts all its daemons has needed more than 5 s each time.
const NFT_TIME_MAX: Duration = Duration::from_secs(20);

/// Maximum number of attempts to set the table while another program changes it.
const ATTEMPTS_MAX: u32 = 3;

/// The generation of the ruleset at the last check of a table.
#[derive(Debug, Default)]
pub(crate) struct LastCheck(Option<u32>);

impl LastCheck {
    /// Returns whether any program may have changed the ruleset since the last call. If so, the caller checks its table.
    pub(crate) fn is_outdated(&mut self) -> bool {
        let before = std::mem::replace(&mut self.0, acp_io_netlink::ruleset_generation());
        before.is_none() || before != self.0
    }
}

/// Keeps the table of one family in its desired state.
#[derive(Debug)]
pub(crate) struct Filter {
    nft: String,
    family: &'static str,
    /// The document that matched the table at the last check.
    set: Option<Value>,
    /// The content of that document in the form in which this version of nft lists it, if that differs from ours.
    wording: Option<TableContent>,
    /// Packets dropped by the current table, and by the previous ones.
    refused: (BTreeMap<String, u64>, BTreeMap<String, u64>),
    /// Senders in the sets of the table, since they were last taken.
    senders: Senders,
}

impl Filter {
    pub(crate) fn new(nft: String, family: &'static str) -> Self {
        Self {
            nft,
            family,
            set: None,
            wording: None,
            refused: (BTreeMap::new(), BTreeMap::new()),
            senders: Senders::new(),
        }
    }

    /// Returns whether the kernel can track connections within bridges. If not, it rejects rules that need this. `None`
    /// means that nft has not answered and has to be asked again.
    pub(crate) async fn tracks_bridges(&self) -> Option<bool> {
        let probe = self.command().args(["-c", "-j", "-f", "-"]).stdin(tracking_probe().to_string());
        probe.run().await.ok().map(|output| output.status.success())
    }

    /// Returns the number of dropped packets for each link, without those that have dropped none.
    pub(crate) fn refused(&self) -> BTreeMap<String, u64> {
        let (now, mut all) = self.refused.clone();
        let now = now.into_iter().filter(|(_link, packets)| *packets > 0);
        now.for_each(|(link, packets)| *all.entry(link).or_default() += packets);
        all
    }

    /// Returns the addresses that guests have used since the last call.
    pub(crate) fn take_senders(&mut self) -> Senders {
        std::mem::take(&mut self.senders)
    }

    /// Sets the table to the content of `document`, in one transaction, if it differs. With `is_checked`, the table is
    /// checked even if the document has not changed.
    pub(crate) async fn ensure(&mut self, document: Value, is_checked: bool) -> Result<(), Failure> {
        let is_known = self.set.as_ref() == Some(&document);
        if is_known && !is_checked {
            return Ok(());
        }
        if !is_known {
            self.wording = None;
        }
        self.set = None;
        let wanted = TableContent::of_document(&document);
        let mut found = self.content().await?;
        for _attempt in 0..ATTEMPTS_MAX {
            if found == wanted || self.wording.as_ref() == Some(&found) {
                self.set = Some(document);
                return Ok(());
            }
            self.replace(&document).await?;
            found = self.content().await?;
            self.wording = found.has_shape_of(&wanted).then(|| found.clone());
        }
        Err(Failure::unavailable(format!(
            "another program keeps changing the nftables table {} {TABLE_NAME}, which belongs to ACP",
            self.family
        )))
    }

    async fn replace(&mut self, document: &Value) -> Result<(), Failure> {
        self.command().args(["-j", "-f", "-"]).stdin(document.to_string()).run_ok().await?;
        self.refused = (BTreeMap::new(), self.refused());
        point("network.filter.replaced")?;
        tracing::info!(family = self.family, table = TABLE_NAME, "set the nftables table");
        metrics::filter_replaced();
        Ok(())
    }

    /// Returns the content of the table in the kernel, which is empty if the table does not exist.
    async fn content(&mut self) -> Result<TableContent, Failure> {
        let output = self.command().args(["-j", "list", "table", self.family, TABLE_NAME]).run().await?;
        if !output.status.success() && output.stderr.contains("No such file or directory") {
            return Ok(TableContent::default());
        }
        let output = output.success()?;
        let listing = serde_json::from_slice(&output.stdout);
        let listing = listing.map_err(|error| Failure::internal(format!("cannot read the output of nft: {error}")))?;
        self.refused.0 = refused(&listing);
        for (link, addresses) in guest_addresses::senders(&listing) {
            self.senders.entry(link).or_default().extend(addresses);
        }
        Ok(TableContent::of_listing(&listing))
    }

    fn command(&self) -> Command {
        Command::new(&self.nft).time_limit(NFT_TIME_MAX)
    }
}
