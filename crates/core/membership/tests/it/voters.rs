//! Selection of voters: all small clusters in all conditions, and random larger ones.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use acp_core_membership::voters::{AWAY_MAX_MS, Candidate, LAG_MAX, Step, View, plan};
use acp_dev_seeded_rng::{Tier, tiers};
use proptest::prelude::*;

use crate::model::uid;

/// Condition of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Online,
    Lost,
    Parked,
    ParkedOnline,
    JustGone,
}

const GRID: [Condition; 3] = [Condition::Online, Condition::Lost, Condition::Parked];
const ALL: [Condition; 5] =
    [Condition::Online, Condition::Lost, Condition::Parked, Condition::ParkedOnline, Condition::JustGone];

/// Upper limit for the number of steps: preparing five members, replicating the log to them, making them voters, and
/// removing others.
const STEPS_MAX: usize = 60;

fn member(condition: Condition) -> Candidate {
    Candidate {
        parked: matches!(condition, Condition::Parked | Condition::ParkedOnline),
        online: matches!(condition, Condition::Online | Condition::ParkedOnline),
        for_ms: if condition == Condition::JustGone { AWAY_MAX_MS - 1 } else { AWAY_MAX_MS },
        prepared: false,
    }
}

/// Creates a cluster of members n1, n2, .. in these conditions, with these voters. The leader is the last voter that is
/// online.
fn view(conditions: &[Condition], voters: &BTreeSet<Uid>, wanted: u32) -> Option<View> {
    let numbered = (1..).map(uid).zip(conditions);
    let mut members: BTreeMap<Uid, Candidate> = numbered.map(|(uid, condition)| (uid, member(*condition))).collect();
    for voter in voters {
        members.entry(*voter).and_modify(|member| member.prepared = true);
    }
    let leader = voters.iter().rfind(|voter| members.get(voter).is_some_and(|member| member.online));
    let leader = *leader?;
    let (voters, lost_logs, learners) = (voters.clone(), BTreeSet::new(), BTreeMap::new());
    let (permanent_learners, witnesses) = Default::default();
    Some(View { wanted, leader, members, voters, lost_logs, learners, permanent_learners, witnesses })
}

fn online(view: &View, voters: &BTreeSet<Uid>) -> usize {
    voters.iter().filter(|voter| view.members.get(voter).is_some_and(|member| member.online)).count()
}

/// Executes a step like the hub does, and checks that it is valid.
fn take(view: &mut View, step: Step) {
    match step {
        Step::Nothing => {}
        Step::Prepare(uid) => {
            let member = view.members.get_mut(&uid).expect("a member");
            assert!(member.online && !member.parked && !member.prepared, "{uid} is prepared");
            member.prepared = true;
        }
        Step::AddLearner(uid) => {
            assert!(view.members[&uid].prepared && !view.voters.contains(&uid), "{uid} becomes a learner");
            assert_eq!(view.learners.insert(uid, LAG_MAX + 1), None, "once");
            assert_eq!(plan(view), Step::Nothing, "it is too far behind to vote");
            view.learners.insert(uid, LAG_MAX);
        }
        Step::SetLearner(uid, true) => {
            assert!(view.members[&uid].prepared && !view.voters.contains(&uid), "{uid} is recorded as a learner");
            assert!(view.permanent_learners.insert(uid), "once");
        }
        Step::SetLearner(uid, false) => assert!(view.permanent_learners.remove(&uid), "once"),
        Step::SetVoters(next) => {
            assert!(online(view, &view.voters) * 2 > view.voters.len(), "{view:?}: nobody can decide it");
            assert!(online(view, &next) * 2 > next.len(), "{view:?}: {next:?} have no majority");
            let coming: Vec<Uid> = next.difference(&view.voters).copied().collect();
            let going = view.voters.difference(&next).count();
            let is_one_change = matches!((coming.len(), going), (1 | 2, 0) | (0, 1 | 2) | (1, 1));
            assert!(is_one_change, "{view:?}: {next:?} is more than one change");
            for uid in &coming {
                let member = view.members[uid];
                assert!(member.online && member.prepared && !member.parked && view.learners[uid] <= LAG_MAX, "{uid}");
            }
            view.learners.retain(|uid, _| !next.contains(uid));
            view.voters = next;
        }
        Step::Dismiss(uid) => {
            assert!(!view.voters.contains(&uid), "{view:?}: {uid} is dismissed and votes");
            view.members.entry(uid).and_modify(|member| member.prepared = false);
            view.permanent_learners.remove(&uid);
            assert!(view.learners.remove(&uid).is_some() || view.members.contains_key(&uid), "{uid} was nothing");
        }
    }
}

/// Executes steps until there is nothing to do.
fn rest(mut view: View) -> View {
    let begun = view.clone();
    let could = online(&view, &view.voters) * 2 > view.voters.len();
    for _step in 0..STEPS_MAX {
        let step = plan(&view);
        assert!(could || step == Step::Nothing, "{begun:?}: without a majority nothing can be done");
        if step == Step::Nothing {
            return view;
        }
        take(&mut view, step);
    }
    panic!("{begun:?} does not come to rest: {view:?}");
}

/// Executes steps until there is nothing to do, also for the case that a lost member does not return. Checks the
/// result.
fn settle(view: View) -> View {
    let begun = view.clone();
    let could = online(&view, &view.voters) * 2 > view.voters.len();
    let mut view = rest(view);
    view.members.values_mut().for_each(|member| member.for_ms = AWAY_MAX_MS);
    let view = rest(view);
    if could {
        settled(&begun, &view);
    }
    view
}

fn settled(begun: &View, view: &View) {
    let expected: Vec<_> = view.members.iter().filter(|(_, member)| !member.parked).map(|(uid, _)| *uid).collect();
    let is_online = |uid: &Uid| view.members[uid].online;
    let able = expected.iter().filter(|uid| is_online(uid) || view.voters.contains(uid)).count();
    let most = usize::try_from(view.wanted).expect("small").min(expected.len()).min(able);
    let most = if most % 2 == 0 { most.saturating_sub(1) } else { most };
    if expected.iter().filter(|uid| is_online(uid)).count() * 2 <= most {
        // Parked members continue to vote while too few of the others are online.
        return;
    }
    assert_eq!(view.voters.len(), most, "{begun:?} ends in {view:?}");
    assert!(view.voters.iter().all(|uid| expected.contains(uid)), "{begun:?} ends in {view:?}");
    let is_spare = |uid: &&Uid| is_online(uid) && !view.voters.contains(uid);
    let spare = expected.iter().any(|uid| is_spare(&uid));
    let lost = view.voters.iter().any(|uid| !is_online(uid) && view.members[uid].for_ms >= AWAY_MAX_MS);
    assert!(!(spare && lost), "{begun:?} ends in {view:?}: a lost voter is not replaced");
    let may_have_learner = view.voters.len() == 1 && (view.wanted > 1 || view.members.len() == 2);
    let learners = usize::from(may_have_learner && spare)..=usize::from(may_have_learner);
    assert!(learners.contains(&view.learners.len()), "{begun:?} ends in {view:?}");
    assert!(view.learners.keys().eq(&view.permanent_learners), "{begun:?} ends in {view:?}");
    let has_log = |uid| view.voters.contains(uid) || view.learners.contains_key(uid);
    assert!(view.members.iter().all(|(uid, member)| member.prepared <= has_log(uid)), "{view:?}");
}

fn subsets(count: u32) -> impl Iterator<Item = BTreeSet<Uid>> {
    (1..1_u32 << count)
        .map(move |bits| (0..count).filter(|bit| bits >> bit & 1 == 1).map(|bit| uid(u128::from(bit) + 1)).collect())
}

#[test]
fn every_small_cluster_converges_to_the_expected_voters() {
    let mut settled = 0;
    for count in 1..=5_u32 {
        for mut number in 0..3_usize.pow(count) {
            let conditions: Vec<Condition> = (0..count)
                .map(|_| {
                    let condition = GRID[number % 3];
                    number /= 3;
                    condition
                })
                .collect();
            for voters in subsets(count) {
                for wanted in [1, 3, 5] {
                    settled += usize::from(view(&conditions, &voters, wanted).map(settle).is_some());
                }
            }
        }
    }
    assert!(settled > 15_000, "{settled} clusters");
}

fn grown(conditions: &[Condition], wanted: u32) -> Vec<u128> {
    let view = settle(view(conditions, &BTreeSet::from([uid(1)]), wanted).expect("n1 is there"));
    (1..=7).filter(|number| view.voters.contains(&uid(*number))).collect()
}

#[test]
fn the_control_plane_grows_with_the_cluster() {
    use Condition::{Lost, Online, Parked};
    for (count, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 5)] {
        assert_eq!(grown(&vec![Online; count], 5).len(), voters, "{count} members");
    }
    assert_eq!(grown(&[Online; 7], 3), [1, 2, 3]);
    assert_eq!(grown(&[Online, Lost, Online, Online, Online], 5), [1, 3, 4], "who is away does not begin to vote");
    assert_eq!(grown(&[Online, Parked, Online], 5), [1], "who is set aside does not count");
}

#[test]
fn the_second_of_two_nodes_is_a_permanent_learner() {
    let mut view = rest(view(&[Condition::Online; 2], &BTreeSet::from([uid(1)]), 5).expect("a leader"));
    assert_eq!(view.permanent_learners, [uid(2)].into());
    assert!(view.learners.contains_key(&uid(2)) && view.voters == [uid(1)].into(), "{view:?}");

    let mut away = view.clone();
    away.members.insert(uid(2), Candidate { prepared: true, ..member(Condition::Lost) });
    assert_eq!(plan(&away), Step::Nothing, "it may have taken over");

    let mut emptied = view.clone();
    emptied.lost_logs.insert(uid(2));
    assert_eq!(plan(&emptied), Step::Dismiss(uid(2)), "it receives the log again afterwards");

    view.members.insert(uid(3), member(Condition::Online));
    let grown = rest(view);
    assert!(grown.voters.len() == 3 && grown.permanent_learners.is_empty(), "{grown:?}");
}

#[test]
fn a_witness_votes_only_if_no_server_can() {
    use Condition::{JustGone, Lost, Online, Parked};
    // n3 is the witness, and leads.
    let with_witness = |conditions: &[Condition], voters: &[u128]| {
        let view = view(conditions, &voters.iter().copied().map(uid).collect(), 5).expect("a leader");
        View { leader: uid(3), witnesses: [uid(3)].into(), ..view }
    };
    for (conditions, expected, leader) in [
        (&[Online, Online, Online][..], &[1, 2, 3][..], Some(1)),
        (&[Lost, Online, Online], &[1, 2, 3], None),
        (&[Online, Online, Online, Online], &[1, 2, 4], Some(1)),
        (&[Online, JustGone, Online, Online], &[1, 2, 4], None),
        (&[Online, Lost, Online, Online], &[1, 3, 4], None),
        (&[Parked, Online, Online], &[2], None),
    ] {
        let view = with_witness(conditions, &[1, 2, 3]);
        assert_eq!(view.better_leader(|_uid| ()), leader.map(uid), "{conditions:?}");
        let expected: BTreeSet<Uid> = expected.iter().copied().map(uid).collect();
        assert_eq!(rest(view).voters, expected, "{conditions:?}");
    }
    let whole = with_witness(&[Online; 3], &[1, 2, 3]);
    assert_eq!(whole.better_leader(|server| server == uid(1)), Some(uid(2)), "the first one has just returned");
    let two = View { witnesses: [uid(2), uid(3)].into(), ..with_witness(&[Online; 4], &[1, 3, 4]) };
    assert_eq!(rest(two).voters, [1, 3, 4].map(uid).into(), "a second witness does not take the vote");
}

#[test]
fn a_voter_that_lost_its_log_is_replaced_or_added_again() {
    let all = |count: u128| (1..=count).map(uid).collect::<BTreeSet<Uid>>();
    for count in [3, 5] {
        let mut conditions = vec![Condition::Online; usize::try_from(count).expect("few")];
        conditions[1] = Condition::Lost;
        let mut view = view(&conditions, &all(count), 5).expect("a leader");
        assert_eq!(plan(&view), Step::Nothing, "its hub may only be away");
        view.lost_logs.insert(uid(2));
        let without: BTreeSet<Uid> = all(count).into_iter().filter(|voter| *voter != uid(2)).collect();
        assert_eq!(plan(&view), Step::SetVoters(without.clone()), "of {count}");
        take(&mut view, Step::SetVoters(without));
        // It is no longer a voter, so its state is observed like that of any other member.
        view.members.insert(uid(2), Candidate { prepared: true, ..member(Condition::Online) });
        view.lost_logs.clear();
        assert_eq!(rest(view).voters, all(count));
    }
    let spare = [Condition::Online, Condition::Lost, Condition::Online, Condition::Online];
    let mut view = view(&spare, &all(3), 3).expect("a leader");
    view.lost_logs.insert(uid(2));
    assert_eq!(rest(view).voters, [1, 3, 4].map(uid).into(), "another one takes its place");
}

#[test]
fn a_long_offline_voter_is_replaced_if_a_candidate_exists() {
    let voters: BTreeSet<Uid> = [1, 2, 3].map(uid).into();
    let condition = |third, fourth| {
        let conditions = [Condition::Online, Condition::Online, third, fourth];
        rest(view(&conditions, &voters, 3).expect("a leader")).voters
    };
    assert_eq!(condition(Condition::JustGone, Condition::Online), voters, "it may come back at once");
    assert_eq!(condition(Condition::Lost, Condition::Online), [1, 2, 4].map(uid).into());
    assert_eq!(condition(Condition::Lost, Condition::Lost), voters, "nobody else is there");
    assert_eq!(condition(Condition::ParkedOnline, Condition::Online), [1, 2, 4].map(uid).into());
    let mut gone = view(&[Condition::Online, Condition::Online], &voters, 3).expect("a leader");
    assert_eq!(
        plan(&gone),
        Step::SetVoters([2].map(uid).into()),
        "a voter that is no member any more, and no third one"
    );
    gone.members.insert(uid(9), member(Condition::Online));
    assert_eq!(plan(&gone), Step::Prepare(uid(9)));
}

fn config(tier: Tier) -> ProptestConfig {
    ProptestConfig { cases: tier.cases(200, 2_000), failure_persistence: None, ..ProptestConfig::default() }
}

fn larger_clusters_converge_despite_concurrent_changes(tier: Tier) {
    proptest!(config(tier), |(
        conditions in prop::collection::vec(prop::sample::select(ALL.to_vec()), 1..8),
        voters in prop::collection::btree_set((1..9_u128).prop_map(uid), 1..7),
        learners in prop::collection::btree_map((1..9_u128).prop_map(uid), 0..2_000_u64, 0..3),
        wanted in prop::sample::select(vec![1_u32, 3, 5]),
        witnesses in prop::collection::btree_set((1..9_u128).prop_map(uid), 0..4),
        changes in prop::collection::vec((0..7_usize, prop::sample::select(ALL.to_vec())), 0..6)
    )| {
        let Some(mut view) = view(&conditions, &voters, wanted) else { return Ok(()) };
        view.learners = learners.into_iter().filter(|(uid, _)| !voters.contains(uid)).collect();
        view.witnesses = witnesses;
        for (which, condition) in changes {
            let step = plan(&view);
            if !matches!(step, Step::AddLearner(_)) {
                take(&mut view, step);
            }
            let uid = uid(u128::try_from(which).expect("small") + 1);
            if uid != view.leader && let Some(known) = view.members.get_mut(&uid) {
                *known = Candidate { prepared: known.prepared, ..member(condition) };
            }
            if !view.voters.contains(&view.leader) {
                return Ok(());
            }
        }
        view.learners.values_mut().for_each(|behind| *behind = 0);
        settle(view);
    });
}

tiers!(larger_clusters_converge_despite_concurrent_changes);
