use acp_core_swim::timing::{CONFIRMATION, MUTE};
use acp_wire_api::hub::{MemberLiveness as Word, RingState};

use super::*;

const SECOND: u64 = 1_000;

fn node(number: u128) -> Uid {
    Uid::from_u128(number)
}

fn at(ms: u64) -> BootInstant {
    BootInstant::from_millis(1_000_000 + ms)
}

/// A leader of the nodes 1 to 5, which all watch and send keep-alives.
struct World {
    table: Table,
    members: BTreeMap<Uid, String>,
    sightings: BTreeMap<Uid, PresenceStatus>,
    quorum: bool,
}

impl World {
    fn new() -> Self {
        let members: BTreeMap<Uid, String> = (1..=5).map(|number| (node(number), "default".to_owned())).collect();
        let sighting = PresenceStatus { online: true, heard: Some(at(0)) };
        let sightings = members.keys().map(|node| (*node, sighting)).collect();
        Self { table: Table::new(at(0), 1), members, sightings, quorum: true }
    }

    /// Returns a leader that has heard enough, with all nodes online.
    fn learned() -> Self {
        let mut world = Self::new();
        world.hear(3 * SECOND);
        world.see(3 * SECOND);
        (1..=5).for_each(|by| world.says(3 * SECOND, by, 1, &[]));
        world.table.take();
        world
    }

    fn hear(&mut self, ms: u64) {
        self.sightings.values_mut().for_each(|seen| seen.heard = Some(at(ms)));
    }

    fn see(&mut self, ms: u64) -> Vec<Effect> {
        let Self { table, members, sightings, quorum } = self;
        table.see(at(ms), &LeaderFacts { members, sightings, lapses: None, quorum: *quorum });
        table.take()
    }

    /// Reports for node `by` that the nodes in `down` are down and all others alive.
    fn says(&mut self, ms: u64, by: u128, incarnation: u64, down: &[u128]) {
        let others = self.members.keys().filter(|other| **other != node(by));
        let held = |other: &Uid| {
            let is_down = down.iter().any(|down| node(*down) == *other);
            RingState { node: *other, state: if is_down { RingStateKind::Down } else { RingStateKind::Alive } }
        };
        let states = others.map(held).collect();
        self.table.report(at(ms), node(by), &ReportRingRequest { ring: 1, incarnation, states });
    }

    fn word(&self, ms: u64, number: u128) -> Option<Word> {
        self.table.judgement(at(ms), node(number), |uid| format!("n{}", uid.as_u128())).map(|told| told.state)
    }

    /// Advances the time from deadline to deadline. Returns when the node is considered down.
    fn until_down(&mut self, number: u128, from: u64, heard: impl Fn(&mut Self, u64)) -> u64 {
        let mut now = at(from);
        for _step in 0..50 {
            let due = self.table.deadline(now).expect("something is due").max(now);
            let ms = u64::try_from(due.since(at(0)).as_millis()).expect("small");
            heard(self, ms);
            self.see(ms);
            if self.word(ms, number) == Some(Word::Down) {
                return ms;
            }
            now = due + Duration::from_millis(1);
        }
        panic!("it is never down: {:?}", self.table)
    }
}

#[test]
fn a_new_leader_waits_for_reports_before_it_judges() {
    let mut world = World::new();
    world.sightings.remove(&node(4));
    let asked = world.see(0).iter().filter(|effect| matches!(effect, Effect::Confirm(_))).count();
    assert_eq!(asked, 0, "whoever has no session yet may be about to be heard of");
    assert_eq!((world.word(0, 1), world.table.deadline(at(0))), (None, Some(at(3_000))));
    world.hear(3 * SECOND);
    world.see(3 * SECOND);
    assert_eq!(world.word(3_000, 1), Some(Word::Online));
    assert_eq!(world.word(3_000, 4), Some(Word::Unknown), "it has no session, and nobody has reported");
    assert_eq!(world.word(3_000, 9), None, "it is no member");
}

#[test]
fn a_member_that_changes_its_hub_stays_online() {
    let mut world = World::learned();
    world.sightings.get_mut(&node(2)).expect("seen").online = false;
    assert_eq!(world.see(4_000), []);
    assert_eq!(world.table.deadline(at(4_000)), Some(at(4_000) + DOUBT));
    world.sightings.get_mut(&node(2)).expect("seen").online = true;
    assert_eq!(world.see(5_000), []);
    world.sightings.get_mut(&node(2)).expect("seen").online = false;
    assert_eq!(world.see(5_600), [], "the doubt begins anew");
    world.see(7_100);
    assert_eq!(world.word(7_100, 2), Some(Word::Unmanaged), "the others hold it for alive");
}

#[test]
fn a_ring_excludes_nodes_of_other_domains() {
    let mut world = World::learned();
    for number in [4, 5] {
        world.members.insert(node(number), "west".to_owned());
    }
    world.hear(10_000);
    world.see(10_000);
    world.table.take();
    for by in [4, 5] {
        world.says(10_100, by, 1, &[3]);
    }
    assert_eq!(world.table.take(), [], "they do not hear its datagrams");
    world.says(10_100, 1, 1, &[3]);
    assert_eq!(world.table.take(), [Effect::Confirm(node(3))]);
}

#[test]
fn a_disconnected_node_is_down_within_three_seconds() {
    let mut world = World::learned();
    // The node sends keep-alives until 10 s. The other nodes consider it dead 2.1 s later.
    world.hear(10_000);
    world.see(12_100);
    for by in [1, 2, 4, 5] {
        world.says(12_100, by, 1, &[3]);
    }
    assert_eq!(world.table.take(), [Effect::Confirm(node(3))]);
    let others = |world: &mut World, ms| {
        let living = world.sightings.iter_mut().filter(|(uid, _)| **uid != node(3));
        living.for_each(|(_, seen)| seen.heard = Some(at(ms)));
    };
    let down = world.until_down(3, 12_100, others);
    assert_eq!(down, 12_100 + u64::try_from(CONFIRMATION.as_millis()).expect("short"));
    assert!(at(down).since(at(10_000)) <= Duration::from_secs(3) && at(down).since(at(10_000)) >= MUTE);
    let told = world.table.judgement(at(down + 70), node(3), |uid| format!("n{}", uid.as_u128())).expect("judged");
    let expected =
        "session up but silent for 2 s; reported down by n1, n2, n4 and 1 more for 570 ms; it does not answer";
    assert_eq!((told.evidence.as_str(), told.for_ms), (expected, 70));
}

#[test]
fn a_node_with_a_session_is_not_down_without_keep_alives() {
    let mut world = World::learned();
    let mut old = World::new();
    old.sightings.get_mut(&node(3)).expect("seen").heard = None;
    old.table.see(at(0), &LeaderFacts { members: &old.members, sightings: &old.sightings, lapses: None, quorum: true });
    for (world, expected) in [(&mut world, Word::Down), (&mut old, Word::Online)] {
        world.see(20_000);
        for by in [1, 2, 4, 5] {
            world.says(20_000, by, 1, &[3]);
        }
        world.table.confirmed(at(20_100), node(3), false);
        assert_eq!(world.word(20_100, 3), Some(expected));
    }
}

#[test]
fn outdated_reports_are_ignored() {
    let mut world = World::learned();
    world.says(4_000, 1, 2, &[]);
    world.says(4_001, 1, 1, &[3]);
    assert_eq!(world.table.take(), [], "its service has started anew since");
    let states = vec![RingState { node: node(3), state: RingStateKind::Down }];
    world.table.report(at(4_002), node(2), &ReportRingRequest { ring: 2, incarnation: 9, states });
    assert_eq!(world.table.take(), [], "it is in ring 1");
    world.says(4_003, 2, 1, &[3]);
    assert_eq!(world.table.take(), [Effect::Confirm(node(3))]);
    world.table.confirmed(at(4_004), node(3), true);
    assert_eq!(world.word(4_004, 3), Some(Word::Online), "one of four");
    // At 18 s, all reports except that of the accusing node have expired. Its report expires a second later.
    world.hear(18_500);
    world.see(18_500);
    assert_eq!(world.word(18_500, 3), Some(Word::Isolated), "those who say nothing any more do not speak for it");
    world.see(19_003);
    assert_eq!(world.word(19_003, 3), Some(Word::Online), "nobody says anything");
}

#[test]
fn without_a_quorum_only_the_last_state_is_known() {
    let mut world = World::learned();
    world.hear(5_000);
    world.see(5_000);
    world.quorum = false;
    world.see(7_000);
    let told = world.table.judgement(at(9_000), node(1), |uid| uid.to_string()).expect("judged");
    assert_eq!(told.state, Word::Unknown);
    assert!(told.evidence.starts_with("no quorum; ") && told.evidence.ends_with("; last online, 4 s ago"), "{told:?}");
}

#[test]
fn only_current_members_are_judged() {
    let mut world = World::learned();
    world.members.remove(&node(5));
    world.see(4_000);
    assert_eq!((world.word(4_000, 5), world.word(4_000, 4)), (None, Some(Word::Online)));
    world.says(4_000, 5, 1, &[3]);
    assert_eq!(world.table.take(), [], "who is none says nothing");
}
