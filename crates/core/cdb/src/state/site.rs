//! Adapts the state in a backup to the hosts of a new site, before a log begins with it.
//!
//! **Invariants**: no pool formats a device or uses the storage of the old site. Systems stay on their lost nodes, so that no host
//! creates their disks empty. Systems, users and all other objects keep their IDs.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind,
    account::SealedCredentials,
    entry::NodeVerdict,
    network::{NetworkSpec, switch_bridge},
    notes::NOTES,
    pool::{PoolDriver, PoolSpec},
    repository::{KIT_EXPORTED, LOST_AFTER, LOST_SITE},
    resource::{Home, Secret},
};
use serde_json::Value;

use super::{Record, State};
use crate::{refusal::Refusal, spec::Spec};

/// The hosts that replace a site, and the choices of the operator.
#[derive(Clone, Debug)]
pub struct NewSite {
    /// The first host.
    pub node: Name,
    /// Its network cards and bridges.
    pub links: BTreeSet<String>,
    /// Directories for pools.
    pub pools: BTreeMap<Name, String>,
    /// New uplinks, by the old ones.
    pub uplinks: BTreeMap<String, String>,
    /// The repository with the backups, and how it is reached from here.
    pub repository: (Name, String, Option<Secret>, Secret),
    /// Whether the old site is alive.
    pub is_drill: bool,
}

impl State {
    /// Revokes all nodes, and marks them as lost. `after` is the repository and the sequence number of this configuration. With
    /// `authority`, that certificate replaces the old one, and all keys, passwords and sessions end.
    ///
    /// # Errors
    /// If a node cannot get another name.
    pub fn lose_site(&mut self, after: &str, authority: Option<String>) -> Result<(), Refusal> {
        // These name nodes without needing them. A new host with an old name takes its place there.
        let filters =
            [Kind::Rule, Kind::Schedule, Kind::Element, Kind::Window].into_iter().flat_map(|kind| self.records(kind));
        let filters: Vec<Record> = filters.collect();
        for node in self.records(Kind::Node) {
            let former =
                node.value[NOTES]["tags"][LOST_SITE].as_str().map_or_else(|| node.name.to_string(), str::to_owned);
            self.header.verdicts.insert(node.uid, NodeVerdict::Down);
            self.insert(with_tags(node, &[(LOST_SITE, Some(former)), (LOST_AFTER, Some(after.to_owned()))]));
        }
        for command in self.header.members.revoke_site() {
            self.command(command, self.header.time)?;
        }
        filters.into_iter().for_each(|record| drop(self.insert(record)));
        self.records(Kind::Upgrade).iter().chain(&self.records(Kind::Primary)).for_each(|record| self.remove(record));
        self.header.leases.clear();
        if let Some(authority) = authority {
            self.header.members.replace_secrets(authority);
            for account in self.header.accounts.values_mut() {
                account.credentials =
                    SealedCredentials { version: account.credentials.version + 1, ..SealedCredentials::default() };
                (account.generation, account.sessions, account.ended) =
                    (account.generation + 1, Vec::new(), Vec::new());
            }
            self.records(Kind::Repository)
                .into_iter()
                .for_each(|record| drop(self.insert(with_tags(record, &[(KIT_EXPORTED, None)]))));
        }
        Ok(())
    }

    /// Adapts all objects to the new hosts, the first of which is a member by now. Returns the changes as sentences.
    ///
    /// # Errors
    /// If an uplink is missing, or a choice fits nothing. The state must be discarded then.
    pub fn adapt_to_site(&mut self, site: &NewSite, first: Uid) -> Result<Vec<String>, Refusal> {
        self.check_choices(site)?;
        self.header.members.inherit_roles(first);
        let lost: Vec<Name> =
            self.objects(Kind::Node).filter(|node| node.uid != first).map(|node| node.name.clone()).collect();
        let is_shared = |pool: &&std::sync::Arc<Record>| matches!(&pool.spec, Spec::Pool(spec) if spec.shared || spec.driver.is_remote());
        let shared: BTreeSet<Name> = self.objects(Kind::Pool).filter(is_shared).map(|pool| pool.name.clone()).collect();
        let mut changes = self.remove_mirrors();
        for record in Kind::DECLARED.iter().flat_map(|kind| self.records(*kind)).collect::<Vec<_>>() {
            let (mut spec, name) = (record.spec.clone(), &record.name);
            if let (Home::Nodes(nodes), false) = (spec.home(), record.kind == Kind::Image) {
                *nodes = None;
            }
            let mut say = |text: String| changes.push(format!("{} {} {text}", record.kind, record.known_name()));
            match &mut spec {
                Spec::Image(image) => image.nodes = image.nodes.take().or_else(|| Some(lost.clone())),
                Spec::Pool(pool) => adapt_pool(pool, site.pools.get(name)).into_iter().for_each(say),
                Spec::Network(network) => adapt_network(name, network, site)?.into_iter().for_each(say),
                // Its systems must see the same files.
                Spec::Share(share) if shared.contains(&share.pool) => {
                    share.nodes = Some(vec![site.node.clone()]);
                    say(format!("is only on {}, because its pool is no longer shared", site.node));
                }
                Spec::System(system) if system.floating => {
                    system.floating = false;
                    say("is no longer floating, because its pool is no longer shared".to_owned());
                }
                Spec::Repository(repository) => {
                    if *name == site.repository.0 {
                        let (_name, location, login, key) = site.repository.clone();
                        (repository.location, repository.login, repository.key) = (location, login, Some(key));
                    }
                    repository.read_only |= site.is_drill;
                }
                Spec::Pipeline(pipeline) => pipeline.on &= !site.is_drill,
                Spec::Window(window) => window.paused |= site.is_drill,
                Spec::Issuer(issuer) if site.is_drill => "https://drill.invalid/directory".clone_into(&mut issuer.url),
                Spec::Schedule(_) if site.is_drill => {
                    self.remove(&record);
                    continue;
                }
                _other => {}
            }
            if spec != record.spec {
                self.insert(record.changed(self.header.index, |old| *old = spec));
            }
        }
        self.verify().map_err(|reason| {
            Refusal::precondition(format!("the configuration does not fit the new site: {reason}"))
        })?;
        Ok(changes)
    }

    fn records(&self, kind: Kind) -> Vec<Record> {
        self.all_objects(kind).map(|record| Record::clone(record)).collect()
    }

    fn check_choices(&self, site: &NewSite) -> Result<(), Refusal> {
        let is_used = |old: &String| {
            self.objects(Kind::Network)
                .any(|record| matches!(&record.spec, Spec::Network(spec) if spec.uplink.as_ref() == Some(old)))
        };
        let repository = &site.repository.0;
        let problem = if let Some(old) = site.uplinks.keys().find(|old| !is_used(old)) {
            format!("--uplink: no network had the uplink {old}")
        } else if site.is_drill && !site.uplinks.is_empty() {
            "--uplink: a drill has no uplinks".to_owned()
        } else if let Some(pool) = site.pools.keys().find(|pool| self.find(Kind::Pool, pool.as_str()).is_none()) {
            format!("--pool: there was no pool {pool}")
        } else if let Some((pool, _path)) =
            site.pools.iter().find(|(_pool, path)| !path.starts_with('/') || path.contains(".."))
        {
            format!("--pool: give a directory, like {pool}=/srv/{pool}")
        } else if self.find(Kind::Repository, repository.as_str()).is_none() {
            format!(
                "the configuration has no repository {repository}; if it was renamed, write its new name into the kit"
            )
        } else {
            return Ok(());
        };
        Err(Refusal::invalid(problem))
    }
}

/// Makes a pool a directory of each host. Returns what changes.
fn adapt_pool(pool: &mut PoolSpec, directory: Option<&String>) -> Option<String> {
    let is_same =
        pool.driver == PoolDriver::Directory && pool.source.as_ref() == directory && pool.at.is_empty() && !pool.shared;
    (pool.driver, pool.source, pool.shared) = (PoolDriver::Directory, directory.cloned(), false);
    pool.at.0.clear();
    let place = directory
        .map_or("a directory of the storage service; for another one, add --pool POOL=DIRECTORY", String::as_str);
    (!is_same).then(|| format!("is in {place}"))
}

/// Gives a network a card of the new hosts. Returns what changes.
fn adapt_network(name: &Name, network: &mut NetworkSpec, site: &NewSite) -> Result<Option<String>, Refusal> {
    network.at.0.clear();
    if site.is_drill {
        let had_way_out = network.is_physical() || (network.nat && network.is_routed());
        (network.uplink, network.bond, network.trunk, network.vlan, network.shared_address) = Default::default();
        (network.nat, network.reachable) = (false, false);
        return Ok(had_way_out.then(|| "has no way out during the drill".to_owned()));
    }
    let Some(old) = network.uplink.clone() else { return Ok(None) };
    let new = site.uplinks.get(&old).unwrap_or(&old);
    if let Some(card) = new.split([',', '+']).find(|card| switch_bridge(new).is_none() && !site.links.contains(*card)) {
        let links: Vec<&str> =
            site.links.iter().map(String::as_str).filter(|link| *link != "lo" && !link.starts_with("acp")).collect();
        let text = format!(
            "network {name} needs the card {card}, which this host lacks; add --uplink {old}=CARD; it has {}",
            links.join(", ")
        );
        return Err(Refusal::precondition(text));
    }
    network.bond.take_if(|_bond| !new.contains([',', '+']));
    network.uplink = Some(new.clone());
    Ok((*new != old).then(|| format!("has the uplink {new} instead of {old}")))
}

/// Sets or removes tags.
pub(super) fn with_tags(record: Record, tags: &[(&str, Option<String>)]) -> Record {
    let mut value = Value::clone(&record.value);
    for (tag, text) in tags {
        match text {
            Some(text) => value[NOTES]["tags"][tag] = text.as_str().into(),
            None => drop(
                value.pointer_mut(&format!("/{NOTES}/tags")).and_then(Value::as_object_mut).map(|all| all.remove(*tag)),
            ),
        }
    }
    Record {
        runtime: record.runtime,
        ..Record::new(record.kind, record.name, record.uid, record.version, value, record.spec)
    }
}
