//! List of all cases in the order in which they run. Those that stop daemons or the node come last.

use crate::{
    apply, backups, bad_input, browser, cli, console, containers, copies, disk_moves, domain,
    harness::{Case, Cases, Schedule},
    health, images, import, install, life_cycle, limits, nets, nodes, people, pipelines, plugging, pools, python,
    quick_start, quorum, snapshots, soak, survive, tools, uplinks, volumes,
};

/// Cases of the gate, by the beginning of their names: from each area, those that protect users most. Together they may
/// take six minutes on two processors, so a new one must replace another. `cargo xtask soak cases` runs every case, and
/// so does a command that names them.
const GATE: [&str; 58] = [
    // A system and its parts: creation, console, changes, deletion.
    "life_cycle::",
    "console::",
    "containers::from_",
    "containers::snapshots_",
    "containers::a_compose_",
    "images::",
    "volumes::",
    "backups::a_restored_",
    "import::an_upload_",
    "pools::an_empty_device_",
    "limits::",
    "uplinks::a_connection_",
    // Interfaces for programs and people.
    "cli::",
    "bad_input::",
    "people::every_method_",
    "people::a_closed_account_",
    "python::",
    "browser::first_run_",
    "pipelines::",
    "health::",
    // One node: no data is lost, no disk has two writers, permissions are enforced, an upgrade does not affect guests.
    "survive::s1_",
    "survive::s4_every_acknowledgement_",
    "survive::s4_all_processes_",
    "survive::s6_",
    "survive::s7_",
    "survive::s12_",
    "survive::s13_",
    "quick_start::up_",
    // Three nodes: permissions of callers, data that moves between nodes, and failover.
    "nodes::ways_a_trace_",
    "nodes::ways_lists_",
    "nodes::s1_killed_",
    "nodes::s2_",
    "nodes::s3_floods_",
    "nodes::s4_",
    "nodes::s7_a_guest_",
    "nodes::s7_whoever_dies_one_node_",
    "nodes::s8_",
    "nodes::replicas_",
    "nodes::people_",
    "nodes::an_image_",
    "nodes::a_container_",
    "nodes::a_volume_",
    "nodes::overlay_",
    "nodes::switch_",
    "nodes::systems_spread_",
    "nodes::members_call_",
    "nodes::members_that_left_",
    "nodes::members_are_one_cluster_",
    "pools::a_shared_directory_",
    // Five nodes: distributed state, a lost leader, changes of members, restoring a backup.
    "domain::what_a_node_says_",
    "domain::a_cluster_service_",
    "domain::s6_what_no_member_",
    "domain::s6_recorded_",
    "quorum::s1_",
    "quorum::s5_after_a_suspend_",
    "quorum::roles_",
    "quorum::s3_two_nodes_",
    "quorum::s6_a_cluster_goes_back_",
];

/// Returns whether a case belongs to the gate.
pub(crate) fn is_in_gate(name: &str) -> bool {
    GATE.iter().any(|start| name.starts_with(start))
}

/// All cases.
pub(crate) fn all() -> Cases {
    let case = |name, run| Case { name, run };
    let mut cases = vec![
        case("life_cycle::create_start_reset_shut_down_delete", life_cycle::whole_life),
        case("life_cycle::stop_ends_the_guest_immediately", life_cycle::stop),
        case("life_cycle::a_running_system_gets_new_parts_at_once_and_memory_with_a_reboot", life_cycle::changes),
        case("plugging::hot_plugged_devices_survive_any_crash", plugging::whoever_dies),
        case("install::a_disc_boots_with_an_empty_disk_and_cloud_init_works", install::disc_and_cloud),
        case("copies::a_clone_is_independent_and_screenshots_work", copies::clone),
        case("disk_moves::a_disk_moves_with_its_snapshots_while_its_guest_writes", disk_moves::with_snapshots),
        case("disk_moves::memory_is_not_restored_with_another_volume_of_the_same_name", disk_moves::with_namesake),
        case("disk_moves::no_write_is_lost_by_a_fault_at_any_step", disk_moves::with_faults),
        case("snapshots::a_guest_that_runs_can_have_daily_snapshots_forever", snapshots::one_a_day),
        case("snapshots::a_live_merge_survives_a_crash_at_any_step", snapshots::killed_merges),
        case("backups::a_restored_disk_equals_the_one_that_was_backed_up", backups::whole_life),
        case("backups::a_guest_boots_from_its_backup_while_processes_die", backups::instant::survives),
        case("cli::every_kind_has_the_same_verbs_in_acpctl_and_rest", cli::kinds_are_alike),
        case("cli::files_are_planned_applied_and_pruned", apply::whole_life),
        case("cli::tags_are_found_grouped_and_undone", cli::tags),
        case("cli::lists_are_arrays_of_name_spec_status_age", cli::lists),
        case("cli::exit_codes_and_sentences", cli::exit_codes),
        case("cli::destructive_commands_ask_for_confirmation", cli::destructive_commands_ask),
        case("cli::a_node_alone_has_keys_and_rest", cli::keys_and_rest),
        case("console::a_terminal_with_several_readers", console::terminal),
        case("containers::from_a_registry_to_its_end", containers::whole_life),
        case("containers::snapshots_and_backups_are_consistent", containers::protected),
        case("containers::a_compose_stack_runs_unchanged", containers::stack::whole_life),
        case("containers::long_an_update_can_be_undone", containers::stack::updates),
        case("containers::long_a_health_check_only_reports", containers::parity::checks),
        case("containers::long_dependencies_are_awaited", containers::parity::dependencies),
        case("containers::long_a_new_image_runs_no_old_code", containers::parity::new_images),
        case("containers::long_foreign_disks_are_refused", containers::isolation::foreign_disks),
        case("containers::long_read_only_mounts_stay_so", containers::isolation::read_only_mounts),
        case("containers::long_a_stack_starts_in_order_with_its_node", containers::stack::reboots),
        case(
            "containers::long_certificates_are_ordered_and_renewed",
            containers::certificates::are_ordered_and_renewed,
        ),
        case("images::invalid_images_are_rejected", images::garbage),
        case("images::a_backing_file_outside_is_refused", images::backing_outside),
        case("images::an_upload_in_parts_over_http", images::in_parts),
        case("import::long_an_ova_and_a_proxmox_backup_boot_and_keep_their_addresses", import::machines),
        case("import::an_upload_continues_and_becomes_a_system", import::uploaded),
        case("volumes::create_clone_expand_delete", volumes::whole_life),
        case("pools::a_full_pool_pauses_its_guests_until_space_is_free", pools::full),
        case("pools::an_empty_device_becomes_a_private_pool", pools::device),
        case("bad_input::every_method_refuses_unknown_keys", bad_input::unknown_keys),
        case("bad_input::wrong_types_and_unknown_methods", bad_input::wrong_types),
        case("bad_input::oversized_and_cut_off_messages", bad_input::oversized_and_cut_off),
        case("bad_input::names_and_sizes", bad_input::names_and_sizes),
        case("layers::a_guest_survives_the_caches_of_twelve_snapshots", limits::many_layers),
        case("limits::a_start_that_lacks_memory", limits::lack_of_memory),
        case("lan::cloud_init_is_told_to_use_dhcp_or_a_static_address", crate::lan::seed),
        case("uplinks::a_connection_lives_through_a_link_taken_over", uplinks::taken_over),
        case("uplinks::a_link_is_restored_if_a_neighbour_stops_responding", uplinks::put_back),
        case("uplinks::long_a_crash_at_any_step_keeps_the_address_of_the_node", uplinks::killed),
        case("python::the_reference_client_introspects_and_calls", python::reference_client),
        case("browser::first_run_console_a_change_and_its_undo", browser::first_run),
        case("browser::long_ended_sessions_are_reported_and_input_is_kept", browser::ends),
        case("browser::long_slow_and_interrupted_connections_lose_nothing", browser::slow),
        case("browser::long_twenty_thousand_systems", browser::many),
        case("replicas::the_second_of_two_nodes_takes_over", nodes::takeover),
        case("pipelines::messages_reach_their_receivers", pipelines::messages_arrive),
        case("health::the_suggested_command_solves_the_problem", health::remedy),
    ];
    cases.extend_from_slice(people::CASES);
    cases.extend(survive::all());
    cases.extend_from_slice(soak::CASES);
    cases.push(case("quick_start::up_twice_and_down", quick_start::up_and_down));
    cases.push(case("quick_start::a_lab_up_twice_and_down", quick_start::lab_up_and_down));
    // Emulated machines exceed the time of the gate: `cargo xtask soak machines`.
    if std::env::var_os("ACP_MACHINES").is_some() {
        cases.push(case("quick_start::a_lab_of_machines_up_and_down", quick_start::machines_up_and_down));
        cases.push(case("pools::machines_an_unresponsive_server_fails_only_its_pool", pools::silent_server));
        cases.push(case("pools::lvm_loses_no_write_in_a_full_thin_pool", pools::lvm));
        cases.push(case("pools::ceph_shuts_out_a_node_that_was_cut_off", pools::ceph));
        cases.push(case("pools::block_storage_has_all_features_of_disks", pools::block));
        cases.push(case("pools::san_fences_a_frozen_node", pools::san));
        cases.push(case("pools::rbd_fences_a_frozen_node", pools::rbd));
        cases.push(case("passthrough::guests_use_devices_one_at_a_time", crate::passthrough::in_a_machine));
        cases.push(case("passthrough::usb_follows_its_guest_to_other_nodes", crate::passthrough::remote_usb));
        cases.push(case("containers::machines_layered_disks_survive_their_server", containers::layered));
    }
    // The image is built from Debian's packages: `cargo xtask soak postgres`.
    if std::env::var_os("ACP_POSTGRES").is_some() {
        cases.push(case("containers::postgres_finishes_a_slow_first_import", containers::postgres::slow_import));
    }
    if std::env::var_os("ACP_WINDOWS").is_some() {
        cases.push(case("install::windows_boots_from_its_disk", install::windows));
    }
    if std::env::var_os("ACP_ZFS").is_some() {
        cases.push(case("pools::zfs_keeps_disks_and_explains_its_failures", pools::zfs));
    }
    // Cases that need kernel features that this host may lack: `cargo xtask soak nets`.
    if std::env::var_os("ACP_NETS").is_some() {
        cases.extend_from_slice(nets::CASES);
    }
    // libguestfs needs a kernel and many packages: `cargo xtask soak files`.
    if std::env::var_os("ACP_GUESTFS").is_some() {
        cases.push(case("files::lvm_btrfs_xfs_and_luks_are_read", backups::files::all_file_systems));
    }
    // The same for the step inside an imported guest: `cargo xtask soak import`.
    if std::env::var_os("ACP_FOREIGN").is_some() {
        cases.push(case("import::debian_keeps_its_static_address", import::debian));
    }
    // Booting Debian under emulation takes minutes: `cargo xtask soak systems`.
    if std::env::var_os("ACP_DEBIAN").is_some() {
        cases.push(case("install::debian_is_reached_by_ssh_and_keeps_its_host_keys", install::debian));
        cases.push(case("lan::debian_answers_ssh_on_a_bridged_network", crate::lan::debian));
    }
    if std::env::var_os("ACP_INSTALLER").is_some() {
        cases.push(case("install::debians_installer_asks_its_first_question", install::installer));
    }
    // Terraform and Ansible must be installed: `cargo xtask soak tools`.
    let has_tools = std::env::var_os(tools::PYTHON).is_some();
    cases.extend(tools::CASES.iter().filter(|_case| has_tools));
    if std::env::var_os(people::certified::MODULES).is_some() {
        cases.push(case("tools::users_sign_in_at_a_certified_provider", people::certified::run));
    }
    let mut all = Cases {
        node: cases,
        cluster: nodes::all().chain(browser::OF_A_CLUSTER).chain(pools::CASES.iter().copied()).collect(),
        domains: domain::ROUTED.to_vec(),
        quorum: domain::CASES.iter().chain(soak::OF_A_CLUSTER).copied().chain(quorum::all()).collect(),
    };
    all.cluster.extend(has_tools.then_some(tools::OF_A_CLUSTER));
    // This one leaves n1 on a small disk.
    all.cluster.extend(nodes::FULL_DISK);
    let names = all.names();
    for start in GATE {
        assert!(names.iter().any(|name| name.starts_with(start)), "the gate has a case {start} that there is not");
    }
    all
}

/// Cases whose time limits hold only if nothing else runs.
const ALONE: [&str; 3] = ["survive::s2_", "survive::s4_machines_", "survive::s8_"];

/// Cases for the second node: they wait for watchdogs and reconcilers, or take long and tolerate a loaded machine.
const BESIDE: [&str; 4] = ["pools::a_full_", "survive::s3_", "survive::s9_", "survive::s5_"];

/// Returns where a case runs.
pub(crate) fn place(name: &str) -> Schedule {
    let is_one_of = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    if name.starts_with("quick_start::") {
        Schedule::Last
    } else if is_one_of(&ALONE) {
        Schedule::Alone
    } else if is_one_of(&BESIDE) {
        Schedule::Beside
    } else {
        Schedule::First
    }
}
