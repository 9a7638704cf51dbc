//! Disaster recovery: a new node takes over a cluster whose members are all lost.
//!
//! The new node may have the name and the address of a lost one, because replacement machines often do. No data of the
//! cluster is deleted for that: the lost member is renamed and keeps the objects declared on it.

use std::net::{Ipv6Addr, SocketAddr};

use acp_base::{Name, Uid};

use crate::{Command, NewNode, Rejection, State, limits::MEMBERS_MAX};

/// Lifetime of the join request, which is approved immediately.
const REQUEST_WAIT_MS: u64 = 60_000;

impl State {
    /// Returns the commands that admit the node. They must be applied together and in this order. `request` is a new
    /// ID.
    ///
    /// # Errors
    /// If there is no free name for the lost member. Other conflicts are reported when the commands are applied.
    pub fn admit_for_restore(&self, node: NewNode, request: Uid) -> Result<Vec<Command>, Rejection> {
        let mut commands = Vec::new();
        for (uid, member) in self.members() {
            if member.name == node.name {
                let to =
                    self.name_of_lost(&node.name).ok_or_else(|| Rejection::NameTaken { name: node.name.clone() })?;
                commands.push(Command::Rename { node: *uid, to });
            }
            if member.address == node.address {
                commands.push(Command::Readdress { node: *uid, address: nowhere(*uid) });
            }
        }
        commands.push(Command::Ask { request, node, wait_ms: REQUEST_WAIT_MS });
        commands.push(Command::Approve { request });
        Ok(commands)
    }

    /// Returns the command that makes the only node of a log without members the first member of a cluster. It is never contacted.
    pub fn init_for_restore(cluster: Uid, authority: String, uid: Uid, name: Name) -> Command {
        let node = NewNode {
            uid,
            name: name.clone(),
            address: nowhere(uid),
            key: revoked(uid),
            root_key: None,
            systems: Vec::new(),
            witness: None,
        };
        Command::Init { cluster, name, authority, node }
    }

    /// Revokes all members of a lost site, and ends what they had begun. Returns the commands that free their names. Only the state
    /// of a backup may be changed in this way, before a log begins with it.
    pub fn revoke_site(&mut self) -> Vec<Command> {
        for (uid, member) in &mut self.members {
            (member.address, member.key, member.parked) = (nowhere(*uid), revoked(*uid), false);
            self.keys.remove(&crate::root_key_name(&member.name));
        }
        (self.tokens, self.requests, self.delegations) = Default::default();
        self.revision += 1;
        let renamed = self.members.iter().filter_map(|(uid, member)| Some((*uid, self.name_of_lost(&member.name)?)));
        renamed.map(|(node, to)| Command::Rename { node, to }).collect()
    }

    /// Gives the first host of a recovered site all roles that its lost servers had.
    pub fn inherit_roles(&mut self, node: Uid) {
        let servers = self.members.values().filter(|member| !member.is_witness());
        let roles: Vec<Name> = servers.flat_map(|member| member.roles.clone()).collect();
        self.members.entry(node).and_modify(|member| member.roles.extend(roles));
    }

    /// Replaces the certificate of the authority, and revokes all API keys. Like [`Self::revoke_site`], only for a backup.
    pub fn replace_secrets(&mut self, authority: String) {
        self.founded = self.founded.take().map(|founded| crate::state::ClusterIdentity { authority, ..founded });
        self.keys.clear();
    }

    /// Returns a free name for a lost member: `NAME-lost`, `NAME-lost-2` and so on.
    fn name_of_lost(&self, name: &Name) -> Option<Name> {
        let free = |name: &Name| !self.members().values().any(|member| member.name == *name);
        (1..=MEMBERS_MAX + 1).find_map(|number| {
            let suffix = if number == 1 { "-lost".to_owned() } else { format!("-lost-{number}") };
            let kept = name.as_str().len().min(Name::LEN_MAX - suffix.len());
            format!("{}{suffix}", &name.as_str()[..kept]).parse().ok().filter(free)
        })
    }
}

/// Returns an unreachable address, different for each node. It is from the discard-only block (RFC 6666).
fn nowhere(node: Uid) -> SocketAddr {
    const DISCARDED: u128 = 0x0100 << 112;
    let ip = Ipv6Addr::from_bits(DISCARDED | node.as_u128() & u128::from(u64::MAX));
    SocketAddr::new(ip.into(), 1)
}

/// Returns the fingerprint of a key that nobody has, different for each node.
fn revoked(node: Uid) -> crate::Digest {
    crate::Digest::of(format!("the revoked key of {node}").as_bytes())
}
