//! Placement rules and rebalancing.

use std::collections::{BTreeMap, BTreeSet};

use acp_wire_model::system::SystemSpec;

use super::{name, system, view, with};
use crate::{BalanceFacts, Balancer, System, View, best, rank, refusals};

fn floating(called: &str, on: &str, gib: u64, change: impl FnOnce(&mut SystemSpec)) -> System {
    with(with(system(called, on, gib), |spec| spec.floating = true), change)
}

fn tag(view: &mut View, node: &str, tag: &str, value: &str) {
    view.set_tags(name(node), [(name(tag), value.to_owned())].into_iter().collect());
}

fn balancer(view: View, cpu_percent: &[(&str, u64)]) -> Balancer {
    let cpu_percent = cpu_percent.iter().map(|(system, percent)| (name(system), *percent)).collect();
    Balancer { view, facts: BalanceFacts { cpu_percent, ..BalanceFacts::default() } }
}

/// Returns all migrations, then the remaining problems.
fn plan(mut balancer: Balancer) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(one) = balancer.best() {
        lines.push(format!("{} to {}: {}", one.system.name, one.to, one.reason));
        balancer.accept(&one);
        assert!(lines.len() < 100, "it does not end: {lines:?}");
    }
    lines.extend(balancer.remaining());
    lines
}

#[test]
fn only_excludes_nodes_and_together_prefers_one() {
    let mut view = view(&[("n1", 64), ("n2", 8), ("n3", 64)]);
    tag(&mut view, "n2", "ssd", "yes");
    tag(&mut view, "n3", "ssd", "no");
    let db = floating("db", "n2", 4, |spec| {
        (spec.placement.node_selector, spec.placement.affinity) = (Some("ssd=yes".into()), Some(name("shop")))
    });
    assert_eq!(
        refusals(&rank(&view, &db)),
        [
            "n1 does not match --node-selector ssd=yes (it has no tag ssd)",
            "n3 does not match --node-selector ssd=yes (it has ssd=no)"
        ]
    );
    view.put(db);
    let node_for = |gib| {
        let web = floating("web", "n1", gib, |spec| spec.placement.affinity = Some(name("shop")));
        best(&rank(&view, &web)).expect("there is room").0.clone()
    };
    assert_eq!([node_for(1), node_for(6)], ["n2", "n1"].map(name), "a group is no reason not to start");
}

#[test]
fn rules_move_only_the_systems_that_violate_them() {
    let mut view = view(&[("n1", 64), ("n2", 64), ("n3", 64)]);
    tag(&mut view, "n3", "ssd", "");
    for (called, on) in [("dns-1", "n1"), ("dns-2", "n1"), ("dns-3", "n2"), ("dns-4", "n1")] {
        view.put(floating(called, on, 1, |spec| spec.placement.anti_affinity = Some(name("dns"))));
    }
    view.put(floating("shop-db", "n1", 1, |spec| {
        (spec.placement.affinity, spec.placement.balance) = (Some(name("shop")), Some(false))
    }));
    view.put(floating("shop-web", "n2", 1, |spec| spec.placement.affinity = Some(name("shop"))));
    view.put(floating("warehouse", "n1", 1, |spec| spec.placement.node_selector = Some("ssd".into())));
    view.put(floating("other", "n1", 20, |_spec| {}));
    let mut balancer = balancer(view, &[]);
    balancer.facts.recent.insert(name("warehouse"));
    assert_eq!(
        plan(balancer),
        [
            "warehouse to n3: n1 does not match --node-selector ssd (it has no tag ssd)",
            "dns-1 to n3: n1 has several systems of the --anti-affinity group dns",
            "shop-web to n1: the --affinity group shop is split across nodes",
        ]
    );
}

#[test]
fn a_busy_node_is_relieved_if_that_gains_enough() {
    let mut view = view(&[("n1", 20), ("n2", 20), ("n3", 20)]);
    for (called, on) in [("db", "n1"), ("web", "n1"), ("idle", "n1"), ("mail", "n2"), ("wiki", "n3")] {
        view.put(floating(called, on, 1, |_spec| {}));
    }
    let with_load = |db, web| balancer(view.clone(), &[("db", db), ("web", web), ("mail", 1_000), ("wiki", 400)]);
    assert_eq!(plan(with_load(1_000, 400)), [""; 0], "70% is not busy");
    assert_eq!(
        plan(with_load(1_200, 600)),
        ["web to n3: n1 is at 90% CPU and n3 at 20% CPU; expected afterwards: 60% CPU and 50% CPU"]
    );
    assert_eq!(
        plan(with_load(1_700, 100)),
        ["n1 stays at 90% CPU. db, idle, web: no migration lowers the higher load of both nodes by 10 points"]
    );
    let mut refused = with_load(1_200, 600);
    refused.facts.refused.insert((name("web"), name("n3")), "n3 has another processor".into());
    assert!(plan(refused)[0].starts_with("db to n3: "), "the next best migration is found");
}

#[test]
fn each_system_that_stays_on_a_busy_node_has_a_reason() {
    let mut view = view(&[("n1", 16), ("n2", 16)]);
    view.put(system("pinned", "n1", 3));
    view.put(floating("moved", "n1", 3, |_spec| {}));
    for called in ["shop-1", "shop-2"] {
        view.put(floating(called, "n1", 3, |spec| spec.placement.affinity = Some(name("shop"))));
    }
    let mut balancer = balancer(view, &[]);
    balancer.facts.recent.insert(name("moved"));
    let said = plan(balancer.clone()).concat();
    for part in
        ["moved: rebalancing migrates it only once", "pinned: it is pinned", "shop-1, shop-2: other nodes are worse"]
    {
        assert!(said.contains(part), "{said}");
    }
    balancer.facts.with_disks = true;
    assert!(plan(balancer.clone())[0].starts_with("pinned to n2: "));
    balancer.view.node_mut(&name("n2")).expect("it is there").drained = true;
    assert!(plan(balancer).concat().contains("n2 is drained"));
}

/// Simulates 60 systems with daily patterns and bursts on 5 nodes for 3 days. They use about 60% of all processors. Returns the number of migrations, and the
/// hours that nodes have spent above 80%.
fn simulate(seed: u64, is_balanced: bool) -> (usize, usize) {
    let mut state = seed;
    let mut below = |limit: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let mut balancer = balancer(view(&[("n0", 32), ("n1", 32), ("n2", 32), ("n3", 32), ("n4", 32)]), &[]);
    let mut patterns = BTreeMap::new();
    for number in 0..60 {
        let one = floating(&format!("s{number}"), &format!("n{}", number % 5), 1, |_spec| {});
        patterns.insert(one.name.clone(), (10 + below(7).pow(3) * 3 / 2, below(24)));
        balancer.view.put(one);
    }
    let (mut moves, mut overloaded) = (Vec::<(u64, _)>::new(), 0);
    for hour in 0..72 {
        for (system, (base, peak)) in &patterns {
            let is_peak = (hour + peak) % 24 < 8;
            let percent = base * if is_peak { 2 } else { 1 } + if below(20) == 0 { 300 } else { 0 };
            balancer.facts.cpu_percent.insert(system.clone(), percent);
        }
        // The load of this hour meets the placement of the previous one.
        overloaded += balancer.loads().values().filter(|load| load.cpu > 80).count();
        let recent: BTreeSet<_> = moves.iter().filter(|(at, _system)| hour - at < 24).map(|one| one.1).collect();
        balancer.facts.recent = recent.into_iter().cloned().collect();
        while let Some(one) = balancer.best().filter(|_| is_balanced) {
            assert!(!balancer.facts.recent.contains(&one.system.name), "seed {seed}: twice in a day: {one:?}");
            moves.push((hour, patterns.get_key_value(&one.system.name).expect("it has a pattern").0));
            balancer.accept(&one);
        }
    }
    (moves.len(), overloaded)
}

#[test]
fn a_few_migrations_a_day_shorten_the_time_of_overload() {
    let sum = |is_balanced| (0..8).map(|seed| simulate(seed, is_balanced)).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    let ((moves, after), (_none, before)) = (sum(true), sum(false));
    let figures = format!("{moves} migrations in 24 days; {before} hours of overload became {after}");
    assert!(moves <= 24 * 15 && after * 2 <= before, "{figures}");
}
