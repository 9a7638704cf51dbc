mod balance;
mod local_shares;

use acp_wire_api::hypervisor::MachineHost;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{ByteSize, Name};
use acp_core_system::command_line::Accelerator;
use acp_wire_model::{
    Kind,
    entry::NodeVerdict,
    node::NodeStatus,
    resource::BoundedU32,
    system::{Priority, SystemSpec, SystemType},
};

use crate::{
    Change, Host, Node, Prerequisite, RejectReason, System, View, best, failover_obstacle, rank, refusals, what_if,
};

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

fn node(gib: u64) -> Node {
    let cpus = u32::try_from(gib).expect("few");
    let host = Host { cpus, memory: ByteSize::gib(gib), hugepages: ByteSize(0), accelerator: Accelerator::Kvm };
    Node {
        standing: NodeVerdict::Online,
        parked: false,
        drained: false,
        is_going_down: false,
        is_controller: false,
        is_witness: false,
        host: Some(host),
    }
}

fn view(nodes: &[(&str, u64)]) -> View {
    let mut view = View::default();
    nodes.iter().for_each(|(one, gib)| view.set_node(name(one), node(*gib)));
    view
}

fn system(called: &str, on: &str, gib: u64) -> System {
    let spec = SystemSpec { memory_bytes: ByteSize::gib(gib), ..SystemSpec::on(name(on)) };
    System { name: name(called), spec: Arc::new(spec), is_on: true }
}

fn with(system: System, change: impl FnOnce(&mut SystemSpec)) -> System {
    let mut spec = SystemSpec::clone(&system.spec);
    change(&mut spec);
    System { spec: Arc::new(spec), ..system }
}

#[test]
fn systems_are_spread_in_proportion_to_node_capacity() {
    let mut view = view(&[("n1", 64), ("n2", 64), ("n3", 32)]);
    for number in 0..50 {
        let new = system(&format!("web-{number}"), "n1", 1);
        let (node, _share) =
            best(&rank(&view, &new)).map(|(node, share)| (node.clone(), *share)).expect("there is room");
        view.put_on(&new, &node);
    }
    let count = |on: &str| view.systems_on(&name(on)).count();
    assert_eq!((count("n1"), count("n2"), count("n3")), (20, 20, 10));
}

#[test]
fn each_rejected_node_has_a_reason() {
    let mut view =
        view(&[("away", 64), ("bare", 64), ("broken", 64), ("drained", 64), ("full", 4), ("new", 64), ("parked", 64)]);
    view.node_mut(&name("away")).expect("it is there").standing = NodeVerdict::Down;
    view.node_mut(&name("drained")).expect("it is there").drained = true;
    view.node_mut(&name("parked")).expect("it is there").parked = true;
    view.node_mut(&name("new")).expect("it is there").host = None;
    let nodes = ["away", "broken", "drained", "full", "new", "parked"].map(name);
    let broken = BTreeMap::from([(name("broken"), "its directory is gone".to_owned())]);
    view.set_thing(
        Kind::Pool,
        name("fast"),
        Prerequisite { nodes: Some(nodes.into()), broken, ..Prerequisite::default() },
    );
    view.put(system("old", "full", 2));
    let new = with(system("web", "n1", 2), |spec| {
        let disk = acp_wire_model::system::DiskSpec { pool: Some(name("fast")), ..Default::default() };
        spec.disks.0.insert(name("root"), disk);
    });
    let ranked = rank(&view, &new);
    assert_eq!(best(&ranked), None);
    assert_eq!(
        refusals(&ranked),
        [
            "away is down",
            "bare has no pool fast",
            "broken cannot use pool fast: its directory is gone",
            "drained is drained (acpctl node undrain drained)",
            "full has 1.8GiB free for systems, but this system needs 2.1GiB",
            "new has not reported its resources: its hypervisor is starting or not running",
            "parked is parked (acpctl node unpark parked)",
        ]
    );
}

#[test]
fn a_full_pool_blocks_only_new_disks() {
    let mut view = view(&[("n1", 8), ("n2", 8)]);
    let full = ["n1", "n2"].map(|node| (name(node), "it is full".to_owned())).into();
    view.set_thing(Kind::Pool, name("nas"), Prerequisite { full, ..Prerequisite::default() });
    let on_nas = |called: &str, floating| {
        with(system(called, "n1", 1), |spec| {
            let disk = acp_wire_model::system::DiskSpec { pool: Some(name("nas")), ..Default::default() };
            spec.disks.0.insert(name("root"), disk);
            spec.floating = floating;
        })
    };
    let able = |view: &View, system: &System| {
        let able = rank(view, system).into_iter().filter(|(_node, share)| share.is_ok());
        able.map(|(node, _share)| node.to_string()).collect::<BTreeSet<_>>()
    };
    let nodes = |names: &[&str]| names.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
    assert_eq!(able(&view, &on_nas("new", true)), nodes(&[]));
    view.put(on_nas("db", true));
    view.put(on_nas("web", false));
    assert_eq!(able(&view, &on_nas("db", true)), nodes(&["n1", "n2"]), "it starts elsewhere all the same");
    assert_eq!(able(&view, &on_nas("web", false)), nodes(&["n1"]), "its disks would have to go along");
}

#[test]
fn a_node_whose_qemu_lacks_the_machine_type_is_rejected() {
    let machine = |name: &str| name.parse().expect("a machine");
    let mut view = view(&[("new", 8), ("old", 64)]);
    for (node, newest) in [("new", "pc-q35-10.0"), ("old", "pc-q35-7.2")] {
        view.set_status(
            name(node),
            NodeStatus {
                machine_oldest: Some(machine("pc-q35-2.4")),
                machine_newest: Some(machine(newest)),
                ..NodeStatus::default()
            },
        );
    }
    let ranked = rank(&view, &with(system("web", "new", 1), |spec| spec.vm.machine = Some(machine("pc-q35-9.2"))));
    assert_eq!(best(&ranked).expect("one knows it").0, &name("new"));
    assert_eq!(
        refusals(&ranked),
        ["old has a QEMU version that does not support pc-q35-9.2, only pc-q35-2.4 to pc-q35-7.2"]
    );
}

#[test]
fn the_cpu_model_suits_every_possible_node_and_excludes_older_ones() {
    use acp_wire_model::cpu_model::CpuModel::{Host, V2, V3, V4};

    let mut view = view(&[("n1", 8), ("n2", 8), ("old", 64), ("unknown", 8)]);
    let web = system("web", "n1", 1);
    assert_eq!(crate::common_cpu_model(&view, &web), None);
    for (node, model) in [("n1", V4), ("n2", V3), ("old", V2)] {
        view.set_status(name(node), NodeStatus { cpu_model: Some(model), ..NodeStatus::default() });
    }
    let ranked = rank(&view, &with(web.clone(), |spec| spec.vm.cpu_model = Some(V3)));
    assert_eq!(refusals(&ranked), ["old supports CPU models up to x86-64-v2, not x86-64-v3"]);

    let old = view.node_mut(&name("old")).expect("it is known");
    (old.drained, old.host) = (true, None);
    assert_eq!(crate::common_cpu_model(&view, &web), Some(V2), "the old node may come back");
    let nodes = Some([name("n1"), name("n2")].into());
    view.set_thing(Kind::Share, name("files"), Prerequisite { nodes, ..Prerequisite::default() });
    let sharing = with(web.clone(), |spec| drop(spec.shares.0.insert(name("files"), Default::default())));
    assert_eq!(crate::common_cpu_model(&view, &sharing), Some(V3));

    view.set_status(name("n2"), NodeStatus { cpu_model: Some(Host), ..NodeStatus::default() });
    assert_eq!(crate::common_cpu_model(&view, &web), Some(Host), "there is no common level");
}

#[test]
fn a_node_without_kvm_is_the_last_choice_for_virtual_machines() {
    let mut view = view(&[("n1", 8), ("n2", 64)]);
    view.node_mut(&name("n2")).and_then(|node| node.host.as_mut()).expect("it is known").accelerator = Accelerator::Tcg;
    let best_for = |gib| best(&rank(&view, &system("web", "n1", gib))).expect("there is room").0.clone();
    assert_eq!([4, 16].map(best_for), ["n1", "n2"].map(name));
    let container = with(system("box", "n1", 4), |spec| spec.r#type = SystemType::Container);
    assert_eq!(best(&rank(&view, &container)).expect("there is room").0, &name("n2"), "it has none of its own");
}

#[test]
fn anti_affinity_is_violated_only_when_nodes_run_out() {
    let mut view = view(&[("n1", 64), ("n2", 16)]);
    let shop = |number: u32| {
        with(system(&format!("shop-{number}"), "n1", 1), |spec| spec.placement.anti_affinity = Some(name("shop")))
    };
    let mut chosen = Vec::new();
    for number in 0..3 {
        let node = best(&rank(&view, &shop(number))).expect("there is room").0.clone();
        view.put_on(&shop(number), &node);
        chosen.push(node);
    }
    assert_eq!(chosen, ["n1", "n2", "n1"].map(name), "never a reason not to start");
}

#[test]
fn a_stopped_system_uses_no_memory_but_affects_ranking() {
    let mut view = view(&[("n1", 4), ("n2", 4)]);
    view.put(System { is_on: false, ..system("off", "n1", 3) });
    assert_eq!(rank(&view, &system("web", "n1", 3)).iter().filter(|(_node, share)| share.is_ok()).count(), 2);
    assert_eq!(best(&rank(&view, &system("web", "n1", 3))).expect("there is room").0, &name("n2"));
}

#[test]
fn a_system_with_local_disks_on_an_offline_node_cannot_be_placed() {
    let mut view = view(&[("n1", 4), ("n2", 4)]);
    view.put(system("web", "n1", 1));
    view.node_mut(&name("n1")).expect("it is there").standing = NodeVerdict::Down;
    let ranked = rank(&view, &system("web", "n1", 1));
    assert_eq!(refusals(&ranked), ["n1 is down", "n2 does not have its disks, which are on n1, and n1 is offline"]);
    view.put(with(system("web", "n1", 1), |spec| spec.floating = true));
    assert!(best(&rank(&view, &system("web", "n1", 1))).is_some(), "disks of a floating system are everywhere");
}

#[test]
fn a_system_does_not_count_against_its_own_placement() {
    let mut view = view(&[("n1", 4)]);
    view.put(system("web", "n1", 3));
    assert!(best(&rank(&view, &system("web", "n1", 3))).is_some());
    let other = rank(&view, &with(system("db", "n1", 3), |spec| spec.cpus = BoundedU32::new(2).expect("within")));
    assert!(matches!(&other[0].1, Err(RejectReason::Memory { .. })), "{other:?}");
}

#[test]
fn what_if_reports_the_outcome_for_every_system() {
    let mut view = view(&[("n1", 8), ("n2", 8), ("n3", 2)]);
    view.put(with(system("db", "n1", 6), |spec| spec.floating = true));
    view.put(with(system("web", "n1", 1), |spec| spec.floating = true));
    view.put(system("local", "n1", 1));
    view.put(system("old", "n2", 4));
    let outcome = |words: &str| what_if(&view, &words.parse().expect("it reads")).expect("its node is there");
    let lost = outcome("lose n1").remove(0);
    assert_eq!(lost.migrations, [(name("web"), name("n3"))]);
    let stays: Vec<_> = lost.unmovable.iter().map(|stay| (stay.system.as_str(), stay.may_wait)).collect();
    assert_eq!(stays, [("db", false), ("local", true)]);
    assert!(lost.unmovable[0].reason.contains("n2 has 3.8GiB free"), "{}", lost.unmovable[0].reason);
    assert_eq!(outcome("lose any").len(), 3);
    assert_eq!(outcome("drain n1")[0].migrations.len(), 2, "the disks of pinned ones go along");
    let made = outcome("create 5 x 1GiB").remove(0);
    assert_eq!((made.migrations.len(), made.unmovable.len()), (4, 1));
    assert!(what_if(&view, &"lose n9".parse().expect("it reads")).is_err());
}

#[test]
fn what_if_drain_reports_systems_that_cannot_move() {
    let mut view = view(&[("n1", 8), ("n2", 8)]);
    let others = || acp_wire_model::system::DiskSpec { pool: Some(name("fast")), ..Default::default() };
    view.put(with(system("db", "n1", 1), |spec| drop(spec.shares.0.insert(name("media"), Default::default()))));
    view.put(with(system("web", "n1", 1), |spec| drop(spec.disks.0.insert(name("attached"), others()))));
    let drained = what_if(&view, &Change::Drain(name("n1"))).expect("it is there").remove(0);
    assert_eq!(drained.migrations, [(name("web"), name("n2"))]);
    let stays: Vec<_> = drained.unmovable.iter().map(|stay| (stay.system.as_str(), stay.may_wait)).collect();
    assert_eq!(stays, [("db", false)], "it waits for nothing");
}

#[test]
fn no_failover_is_predicted_without_control_plane_quorum() {
    let mut view = view(&[("n1", 8), ("n2", 8), ("n3", 8)]);
    view.put(with(system("db", "n1", 1), |spec| spec.floating = true));
    view.put(with(system("web", "n2", 1), |spec| spec.floating = true));
    view.put(system("local", "n2", 1));
    let homeless = |view: &View, lost: &str| {
        let outcome = what_if(view, &Change::Lose(name(lost))).expect("it is there").remove(0);
        let stays = outcome.unmovable.into_iter().filter(|stay| !stay.may_wait);
        stays.map(|stay| stay.system.to_string()).collect::<Vec<_>>()
    };
    view.node_mut(&name("n1")).expect("it is there").is_controller = true;
    assert_eq!(homeless(&view, "n1"), ["db", "web"], "wherever they are");
    assert_eq!(homeless(&view, "n2"), [""; 0]);
    for node in ["n2", "n3"] {
        view.node_mut(&name(node)).expect("it is there").is_controller = true;
    }
    assert_eq!(homeless(&view, "n1"), [""; 0], "two of three go on");
    view.node_mut(&name("n3")).expect("it is there").standing = NodeVerdict::Down;
    assert_eq!(homeless(&view, "n1"), ["db", "web"]);
}

#[test]
fn identical_rejection_reasons_are_grouped() {
    let view = view(&[("n1", 2), ("n2", 2), ("n3", 4)]);
    let made = what_if(&view, &"create 1 x 64GiB".parse().expect("it reads")).expect("it is thought up");
    let reason = &made[0].unmovable[0].reason;
    assert!(reason.starts_with("each of n1, n2 has ") && reason.contains("; n3 has "), "{reason}");
}

#[test]
fn an_invalid_scenario_is_rejected_with_the_valid_forms() {
    for words in
        ["", "lose", "lose n1 n2", "create 0 x 4GiB", "create 10 4GiB", "create 99999 x 4GiB", "create 2 x much"]
    {
        let error = words.parse::<Change>().expect_err(words);
        assert!(error.contains("lose any"), "{error}");
    }
}

#[test]
fn a_failover_prefers_high_priority_and_preempts_only_low_priority() {
    let mut view = view(&[("n1", 32), ("n2", 10)]);
    let all = [
        ("web", "n1", 6, Priority::Normal),
        ("db", "n1", 5, Priority::High),
        ("test", "n1", 4, Priority::Low),
        ("build", "n2", 4, Priority::Low),
        ("mail", "n2", 3, Priority::Normal),
    ];
    for (called, on, gib, priority) in all {
        view.put(with(system(called, on, gib), |spec| (spec.floating, spec.priority) = (true, Some(priority))));
    }
    let lost = what_if(&view, &Change::Lose(name("n1"))).expect("n1 exists").remove(0);
    assert_eq!(lost.migrations, [(name("db"), name("n2"))]);
    let stays: Vec<_> = lost.unmovable.iter().map(|stay| (stay.system.as_str(), stay.may_wait)).collect();
    assert_eq!(stays, [("build", true), ("web", false), ("test", true)]);
    let drained = what_if(&view, &Change::Drain(name("n1"))).expect("n1 exists").remove(0);
    assert_eq!(drained.migrations, [], "a drain shuts down no other system");
}

#[test]
fn only_systems_that_cannot_be_preempted_are_obstacles_to_a_failover() {
    let mut view = view(&[("n1", 32), ("n2", 10)]).for_failover();
    let db = with(system("db", "n1", 5), |spec| (spec.floating, spec.priority) = (true, Some(Priority::High)));
    view.put(db.clone());
    view.put(with(system("build", "n2", 6), |spec| spec.priority = Some(Priority::Low)));
    assert_eq!(failover_obstacle(&view, &db, &name("n2")), None);
    view.put(system("build", "n2", 6));
    assert!(matches!(failover_obstacle(&view, &db, &name("n2")), Some(RejectReason::Memory { .. })));
}

#[test]
fn reserved_processor_time_is_not_overcommitted() {
    let mut view = view(&[("n1", 4)]);
    let reserving = |called| with(system(called, "n1", 1), |spec| spec.cpu_reserve_percent = BoundedU32::new(200));
    view.put(System { is_on: false, ..reserving("off") });
    view.put(reserving("db"));
    assert!(best(&rank(&view, &reserving("db"))).is_some());
    let refused = refusals(&rank(&view, &reserving("web")));
    assert_eq!(refused, ["n1 has 160% of processor time left to reserve, but this system reserves 200%"]);
}

#[test]
fn huge_pages_and_normal_memory_do_not_replace_each_other() {
    let mut view = view(&[("huge", 2), ("plain", 64)]);
    view.node_mut(&name("huge")).and_then(|node| node.host.as_mut()).expect("a host").hugepages = ByteSize::gib(16);
    let huge = |called, gib| with(system(called, "huge", gib), |spec| spec.vm.hugepages = true);
    view.put(with(huge("first", 10), |spec| spec.priority = Some(Priority::Low)));
    let nodes = |system: System| -> Vec<Name> {
        rank(&view, &system).into_iter().filter(|(_node, share)| share.is_ok()).map(|(node, _share)| node).collect()
    };
    assert_eq!(nodes(huge("db", 6)), [name("huge")]);
    assert!(nodes(huge("db", 7)).is_empty() && view.after_preemption(&huge("db", 7)).is_none());
    assert_eq!(nodes(System { is_on: false, ..huge("db", 7) }), [name("huge")]);
    assert_eq!(nodes(system("web", "huge", 1)).len(), 2);
    assert_eq!(nodes(system("web", "huge", 4)), [name("plain")]);
}

#[test]
fn each_running_system_needs_its_own_device() {
    let mut view = view(&[("n1", 64), ("n2", 8), ("n3", 64)]);
    let devices = [(name("n1"), 1), (name("n2"), 1)].into();
    view.set_thing(Kind::Mapping, name("gpu"), Prerequisite { devices, ..Prerequisite::default() });
    let gpu = acp_wire_model::system::DeviceSpec { mapping: Some(name("gpu")), ..Default::default() };
    let user = |called, on| with(system(called, on, 1), |spec| drop(spec.devices.0.insert(name("a"), gpu.clone())));
    let chosen = |view: &View, system: &System| best(&rank(view, system)).map(|(node, _share)| node.to_string());
    view.put(user("first", "n1"));
    assert_eq!(chosen(&view, &user("first", "n1")).as_deref(), Some("n1"), "it keeps its own");
    assert_eq!(chosen(&view, &user("second", "n3")).as_deref(), Some("n2"));
    view.put(with(user("second", "n2"), |spec| spec.priority = Some(Priority::Low)));
    let third = with(user("third", "n3"), |spec| spec.floating = true);
    assert_eq!(chosen(&view, &third), None);
    assert!(view.after_preemption(&third).is_none());
    assert_eq!(chosen(&view, &System { is_on: false, ..third.clone() }).as_deref(), Some("n1"));
    assert!(what_if::tied(&view, &third).is_some());
    view.set_thing(Kind::Mapping, name("gpu"), Prerequisite { is_remote: true, ..Prerequisite::default() });
    assert_eq!(chosen(&view, &third).as_deref(), Some("n3"), "a remote device needs no certain node");
    assert_eq!(what_if::tied(&view, &third), None);
}

#[test]
fn a_running_guest_needs_a_qemu_that_is_not_older() {
    let mut view = view(&[("n1", 64), ("n2", 8), ("n3", 8)]);
    for (node, major, machine) in [("n1", 7, "pc-q35-7.2"), ("n2", 10, "pc-q35-10.0"), ("n3", 10, "pc-q35-10.0")] {
        view.set_status(
            name(node),
            NodeStatus { qemu: format!("{major}.0.0"), machine_newest: machine.parse().ok(), ..NodeStatus::default() },
        );
    }
    let running = system("db", "n3", 1);
    assert_eq!(crate::common_machine_type(&view, &running), "pc-q35-7.2".parse().ok());
    view.put(running.clone());
    let chosen = |view: &View, system: &System| best(&rank(view, system)).map(|(node, _share)| node.to_string());
    assert_eq!(chosen(&view, &running).as_deref(), Some("n2"));
    assert!(refusals(&rank(&view, &running)).concat().starts_with("n1 has QEMU 7.0, which is older"));
    assert_eq!(chosen(&view.clone().for_failover(), &running).as_deref(), Some("n1"));
    assert_eq!(chosen(&view, &System { is_on: false, ..running }).as_deref(), Some("n1"));

    view.set_status(name("n1"), NodeStatus { is_kvm_broken: true, ..NodeStatus::default() });
    assert_eq!(chosen(&view, &system("new", "n1", 1)).as_deref(), Some("n2"));
}

#[test]
fn a_guest_with_the_model_host_needs_only_the_features_that_it_uses() {
    let mut spec = SystemSpec::clone(&system("db", "n1", 1).spec);
    spec.vm.cpu_model = "host".parse().ok();
    let node = |features: &[&str]| NodeStatus {
        accelerator: Accelerator::Kvm.name().to_owned(),
        cpu_model: spec.vm.cpu_model,
        cpu_features: features.iter().map(|name| (*name).to_owned()).collect(),
        ..NodeStatus::default()
    };
    let source = node(&["aes", "ibpb"]);
    let guest = MachineHost { cpu_features: source.cpu_features.clone(), ..MachineHost::of(&source, &spec) };
    let obstacles = |features: &[&str]| crate::fit(&spec, &node(features), crate::Way::Live(&guest)).len();
    assert_eq!((obstacles(&["aes", "ibpb", "of-a-newer-kernel"]), obstacles(&["aes"])), (0, 1));
}
