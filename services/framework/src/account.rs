//! Users and groups of units.

use std::{collections::BTreeMap, io};

use acp_io_supervised_process::{
    group,
    launch::{IDS, STORED_IDS},
    user,
};
use acp_wire_api::daemons::DAEMONS;

/// Users that do not belong to a daemon, with their offset from the base id. Those of daemons are in the daemons'
/// table.
const OTHERS: [(&str, u32); 3] = [("shim", 1), ("dnsmasq", 6), ("nginx", 14)];

/// Returns the names of all units with their own user, with their offset from the base id.
pub(crate) fn nouns() -> impl Iterator<Item = (&'static str, u32)> {
    OTHERS.into_iter().chain(DAEMONS.iter().map(|daemon| (daemon.noun, daemon.user)))
}

/// Offset of the group for devices from the base id.
const DEVICES: u32 = 7;

/// Offset of the first system's user from the base id, and the number of such users.
const SYSTEMS: u32 = 1000;
pub(crate) const SYSTEMS_MAX: u32 = 4096;

/// First of the IDs that containers have on the host, each one its own range. `useradd` assigns subordinate IDs far below it.
const CONTAINERS: u32 = 1 << 31;

/// Name of the owner of files that root in such a namespace may write.
pub(crate) const CONTAINER: &str = "container";

/// A user with its primary group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Account {
    pub(crate) const ROOT: Self = Self { uid: 0, gid: 0 };
}

/// All accounts that do not belong to a system.
#[derive(Clone, Debug)]
pub(crate) struct Accounts {
    base: u32,
    /// ID of the group `acp`. Its members may open the daemons' sockets.
    pub(crate) acp_gid: u32,
    nouns: BTreeMap<&'static str, Account>,
}

impl Accounts {
    /// Uses the distribution's users and groups if they exist, otherwise numbers above `base`.
    pub(crate) fn open(base: u32) -> io::Result<Self> {
        let acp_gid = acp_gid(base)?;
        let mut accounts = BTreeMap::new();
        for (noun, number) in nouns() {
            let found = user(&format!("acp-{noun}"))?.map(|user| Account { uid: user.uid, gid: user.gid });
            accounts.insert(noun, found.unwrap_or(Account { uid: base + number, gid: base + number }));
        }
        Ok(Self { base, acp_gid, nouns: accounts })
    }

    /// Returns the account with this name: that of a daemon, `root`, or root in user namespaces.
    pub(crate) fn named(&self, name: &str) -> Option<Account> {
        match name {
            "root" => Some(Account::ROOT),
            CONTAINER => Some(Account { uid: STORED_IDS, gid: STORED_IDS }),
            noun => self.nouns.get(noun).copied(),
        }
    }

    /// Returns the group `acp`, or the group of an account.
    pub(crate) fn group_named(&self, name: &str) -> Option<u32> {
        if name == "acp" { Some(self.acp_gid) } else { self.named(name).map(|account| account.gid) }
    }

    /// Returns the account of shims. Members of the group `acp` can read their files.
    pub(crate) fn shim(&self) -> Account {
        let uid = self.nouns.get("shim").map_or(self.base + 1, |account| account.uid);
        Account { uid, gid: self.acp_gid }
    }

    /// Returns the group for devices without a group of their own.
    pub(crate) fn device_gid(&self) -> io::Result<u32> {
        Ok(group("acp-dev")?.unwrap_or(self.base + DEVICES))
    }

    /// Returns the user of the system with this number, which is below [`SYSTEMS_MAX`].
    pub(crate) fn system(&self, number: u32) -> Account {
        let uid = self.base + SYSTEMS + number;
        Account { uid, gid: uid }
    }

    /// Returns the first ID of the container with this account. There are ranges for the first 2,047 systems of a node.
    pub(crate) fn container_ids(&self, system: Account) -> Option<u32> {
        let first = system.uid.checked_sub(self.base + SYSTEMS)?.checked_mul(IDS)?.checked_add(CONTAINERS)?;
        first.checked_add(IDS).map(|_end| first)
    }

    /// Returns the value of `ACP_IDENTITIES`: the user ids by which daemons recognise each other.
    pub(crate) fn identities(&self) -> String {
        let daemons = DAEMONS.iter().filter_map(|daemon| {
            let noun = daemon.noun;
            Some(format!(",{noun}={}", self.nouns.get(noun)?.uid))
        });
        format!("framework=0{}", daemons.collect::<String>())
    }
}

/// Returns the id of the group `acp`.
pub(crate) fn acp_gid(base: u32) -> io::Result<u32> {
    Ok(group("acp")?.unwrap_or(base))
}

#[cfg(test)]
mod slow {
    use super::*;

    #[test]
    #[ignore = "needs a host without the users acp-*; run `cargo xtask test --all`"]
    fn numbers_are_as_promised_where_there_are_no_users() {
        let accounts = Accounts::open(61_000).expect("the account database can be read");
        let has_users = group("acp").expect("readable").is_some() || user("acp-cluster").expect("readable").is_some();
        assert!(!has_users, "unmet need: a host without the users acp-*");
        assert_eq!(accounts.acp_gid, 61_000);
        assert_eq!(accounts.shim(), Account { uid: 61_001, gid: 61_000 });
        assert_eq!(accounts.named("dnsmasq"), Some(Account { uid: 61_006, gid: 61_006 }));
        assert_eq!(accounts.device_gid().expect("readable"), 61_007);
        assert_eq!(accounts.system(0).uid, 62_000);
        assert_eq!(accounts.system(SYSTEMS_MAX - 1).uid, 66_095);
        assert!(accounts.identities().starts_with("framework=0,hub=61008,cluster=61002,"));
    }
}
