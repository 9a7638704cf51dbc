//! Systems with two copies.

use acp_base::{Code, EpochId, Uid};
use acp_core_cdb::{EntryEffects, Refusal};
use acp_core_membership::Command;
use acp_core_storage::mirror::{DiskState, device::DeviceState};
use acp_wire_model::{
    Kind,
    entry::Action,
    mirror::{MirrorHealth, MirrorPhase, SystemMirror},
};
use serde_json::{Value, json};

use crate::world::{World, decided, guest, join, name, uid};

/// A cluster of n1 and n2 with the system `db` on n1.
struct Site {
    world: World,
    db: Uid,
}

impl Site {
    fn new() -> Self {
        let mut world = World::of_two_with(json!({}));
        decided(world.order(Action::FeatureLevel { level: 1 })).expect("above");
        let db = world.create(Kind::System, "db", guest("n1", "db")).expect("free").record.uid;
        Self { world, db }
    }

    fn protected() -> Self {
        let mut site = Self::new();
        site.set(json!({"copies": 2})).expect("two nodes");
        site.report(1, MirrorPhase::Both).expect("its node");
        site.move_disk("mirror-1");
        site
    }

    fn order(&mut self, action: Action) -> Result<EntryEffects, Refusal> {
        let result = decided(self.world.order(action));
        assert_eq!(self.world.state().verify(), Ok(()));
        result
    }

    fn set(&mut self, patch: Value) -> Result<EntryEffects, Refusal> {
        self.order(Action::Update { kind: Kind::System, uid: self.db, patch, runtime: None, if_version: None })
    }

    fn move_disk(&mut self, to: &str) {
        self.set(json!({"disks": {"d00": {"moving_to": to}}})).expect("begins");
        self.set(json!({"disks": {"d00": {"pool": to, "moving_to": null}}})).expect("ends");
        assert!(self.spec()["floating"].is_null(), "the old volume is still on one node only");
        let runtime = Some(json!({"stale_copies": null}));
        self.order(Action::Update { kind: Kind::System, uid: self.db, patch: json!({}), runtime, if_version: None })
            .expect("deleted");
    }

    fn report(&mut self, node: u128, phase: MirrorPhase) -> Result<EntryEffects, Refusal> {
        self.order(Action::SetMirror { system: self.db, node: uid(node), version: self.mirror().version, phase })
    }

    fn fail_over(&mut self, from: u128, to: u128) -> Result<EntryEffects, Refusal> {
        let (system, version) = (self.db, self.world.state().get(self.db).expect("there").version);
        let (from, to, reason) = (uid(from), uid(to), String::new());
        self.order(Action::Move { system, from, to, version, term: None, replica: None, is_migration: false, reason })
    }

    fn spec(&self) -> Value {
        self.world.spec_of(Kind::System, "db")
    }

    fn mirror(&self) -> SystemMirror {
        self.world.state().get(self.db).and_then(|db| db.runtime.mirror.clone()).expect("a mirror")
    }

    fn nodes_of_pool(&self) -> Option<Value> {
        self.world.state().find(Kind::Pool, "mirror-1").map(|pool| pool.value["nodes"].clone())
    }
}

#[test]
fn a_mirror_comes_and_goes_with_the_number_of_copies() {
    let mut site = Site::protected();
    assert_eq!((&site.spec()["floating"], &site.spec()["partner"]), (&json!(true), &json!("n2")));
    assert_eq!(site.nodes_of_pool(), Some(json!(["n1", "n2"])));
    site.set(json!({"copies": 1})).expect("accepted");
    assert!(site.fail_over(1, 2).is_err(), "its disks are leaving the mirror");
    site.move_disk("default");
    assert_eq!((site.nodes_of_pool(), &site.spec()["partner"]), (None, &Value::Null));
    site.set(json!({"copies": 2})).expect("again");
    site.order(Action::Delete { kind: Kind::System, uid: site.db }).expect("deleted");
    assert_eq!(site.nodes_of_pool(), None);
}

#[test]
fn a_failover_and_the_entry_sole_exclude_each_other() {
    let mut site = Site::protected();
    let late =
        Action::SetMirror { system: site.db, node: uid(1), version: site.mirror().version, phase: MirrorPhase::Sole };
    site.fail_over(1, 2).expect("both count");
    assert_eq!(site.order(late).expect_err("too late").code, Code::Conflict);
    assert!(site.report(1, MirrorPhase::Sole).is_err(), "it is not its node any more");
    assert_eq!(site.spec()["partner"], "n1");
    site.report(2, MirrorPhase::Sole).expect("its node");
    for refused in [site.fail_over(2, 1), site.set(json!({"node": "n1"}))] {
        assert!(refused.expect_err("stale").message.contains("only the copy on n2 is current"));
    }
    site.order(Action::PromoteMirror { system: site.db, node: uid(1), version: site.mirror().version })
        .expect("confirmed");
    let mirror = site.mirror();
    assert_eq!(
        (mirror.owner, mirror.phase, mirror.is_forced, &site.spec()["node"]),
        (uid(1), MirrorPhase::Sole, true, &json!("n1"))
    );
}

#[test]
fn no_node_speaks_for_another_one_or_patches_a_mirror() {
    let mut site = Site::protected();
    let set = Action::SetMirror { system: site.db, node: uid(2), version: 1, phase: MirrorPhase::Both };
    assert_eq!(
        site.world.state().may_propose(uid(1), &set).map_err(|refusal| refusal.code),
        Err(Code::PermissionDenied)
    );
    for patch in [json!({"mirror": {"phase": "sole"}}), json!([null, false, null, [], null, null, [], {}, null])] {
        assert!(
            site.world.change_runtime(site.db, patch).expect_err("a patch").message.contains("cannot change a mirror")
        );
    }
}

#[test]
fn a_manifest_still_fits_after_the_disks_have_moved_and_the_system_has_failed_over() {
    let mut site = Site::protected();
    site.fail_over(1, 2).expect("both count");
    let mut manifest = guest("n1", "db");
    acp_wire_model::merge(&mut manifest, &json!({"node": null, "copies": 2, "partner": "n2"}));
    assert_eq!(site.world.state().replacement(Kind::System, site.db, &manifest), Ok(json!({})));
    site.set(json!({"disks": {"more": {"size_bytes": 1 << 30}}})).expect("added");
    assert_eq!(site.spec()["disks"]["more"]["pool"], "mirror-1");
}

#[test]
fn a_new_partner_does_not_count_and_the_node_of_the_system_cannot_be_removed() {
    let mut site = Site::protected();
    site.world.command(join(3)).expect("joins");
    assert!(site.fail_over(1, 3).is_err());
    site.set(json!({"partner": "n3"})).expect("a server");
    assert_eq!((site.mirror().phase, site.nodes_of_pool()), (MirrorPhase::Resync, Some(json!(["n1", "n3"]))));
    let refused = site.world.command(Command::Remove { name: name("n1") }).expect_err("db would go with it");
    assert!(refused.message.contains("mirror promote n3/db"), "{refused}");
    site.report(1, MirrorPhase::Both).expect("its node");
    site.world.command(Command::Remove { name: name("n3") }).expect("only the partner");
    assert_eq!(
        (site.mirror().phase, site.mirror().partner, site.nodes_of_pool()),
        (MirrorPhase::Resync, None, Some(json!(["n1"])))
    );
}

#[test]
fn a_new_epoch_does_not_trust_a_single_copy() {
    let mut site = Site::protected();
    site.report(1, MirrorPhase::Sole).expect("its node");
    site.order(Action::EndEpoch { epoch: EpochId { number: 9, id: uid(9) }, reason: "recover".to_owned() })
        .expect("higher");
    assert_eq!((site.mirror().phase, site.mirror().is_forced), (MirrorPhase::Resync, true));
}

#[test]
fn after_a_new_epoch_only_a_command_starts_the_other_copy() {
    let mut site = Site::protected();
    site.order(Action::EndEpoch { epoch: EpochId { number: 9, id: uid(9) }, reason: "recover".to_owned() })
        .expect("higher");
    assert!(site.fail_over(1, 2).expect_err("n1 may have gone on alone").message.contains("only the copy on n1"));
    let system = site.world.state().get(site.db).and_then(|record| record.mirrored()).expect("it has a mirror");
    // The log may also be older than a failover, after which n1 was only the secondary.
    let secondary = DeviceState { disk: DiskState::UpToDate, ..DeviceState::ABSENT };
    assert_eq!(system.judge(secondary, None).0, MirrorHealth::Blocked);
    assert_eq!(system.judge(DeviceState { is_primary: true, ..secondary }, None).0, MirrorHealth::Degraded);
    site.order(Action::PromoteMirror { system: site.db, node: uid(2), version: site.mirror().version })
        .expect("confirmed");
}

#[test]
fn bad_input_is_refused_with_the_reason() {
    for (patch, reason) in [
        (json!({"copies": 3}), "copies"),
        (json!({"copies": 0}), "copies"),
        (json!({"partner": "n2"}), "add --copies 2"),
        (json!({"copies": 2, "partner": "n1"}), "its own node"),
        (json!({"copies": 2, "disks": {"d00": {"reserve": true}}}), "cannot reserve"),
        (json!({"copies": 2, "disks": {"d00": {"cache": "none"}}}), "could differ"),
        (json!({"copies": 2, "disks": {"d00": null}}), "no disks"),
    ] {
        let refused = Site::new().set(patch).expect_err(reason);
        assert!(refused.message.contains(reason), "{refused}");
    }
    let mut site = Site::protected();
    assert!(
        site.set(json!({"disks": {"d00": {"volume": "new"}}}))
            .expect_err("detached")
            .message
            .contains("would stay in the mirror")
    );
    let mut other = guest("n1", "other");
    other["disks"]["d00"]["pool"] = json!("mirror-1");
    assert!(
        site.world
            .create(Kind::System, "other", other)
            .expect_err("private")
            .message
            .contains("is the mirror of a system")
    );
    assert!(site.world.create(Kind::Pool, "own", json!({"driver": "mirror"})).is_err());
    assert!(site.world.update(Kind::Pool, site.mirror().uid, json!({"nodes": ["n1"]})).is_err());
    assert!(site.world.delete(Kind::Pool, site.mirror().uid).is_err());
}

#[test]
fn a_new_site_remembers_that_a_system_had_two_copies() {
    let mut world = Site::protected().world;
    world.create(Kind::Repository, "far", json!({"location": "/srv/far", "key": "the key of a test"})).expect("free");
    let key = serde_json::from_value(json!("the key of a test")).expect("a secret");
    let (links, pools, uplinks) = Default::default();
    let repository = (name("far"), "/srv/far".to_owned(), None, key);
    let site = acp_core_cdb::NewSite { node: name("n1"), links, pools, uplinks, repository, is_drill: false };
    let mut state = world.state().clone();
    state.adapt_to_site(&site, uid(1)).expect("it fits");
    let spec = &state.find(Kind::System, "db").expect("it stays").value;
    assert_eq!((&spec["copies"], &spec["notes"]["tags"]), (&Value::Null, &json!({"lost-copy": ""})));
}
