//! Contract tests: compare every method, its access rights and the list of daemons with the committed files.
//!
//! For an intended change, `ACP_BLESS=1 cargo test -p acp-contract` (or `cargo xtask fix`) writes the files again, so
//! the difference is part of the change under review.

use std::{collections::BTreeSet, fmt::Write as _, fs, path::PathBuf};

use acp_wire_api::{
    MethodDescription, Scope, Target,
    daemons::{DAEMONS, Daemon},
    delegation::{DELEGABLE_KINDS, DELEGABLE_METHODS},
};

/// Files that list the daemons by hand: the released program, which needs their types, and a lab's machine, whose
/// sockets are accessible from outside.
const BY_HAND: [(&str, &str); 2] = [
    ("services/acp/src/daemons.rs", include_str!("../../services/acp/src/daemons.rs")),
    ("crates/dev/lab/src/node_vm.rs", include_str!("../../crates/dev/lab/src/node_vm.rs")),
];

/// Compares `text` with a committed file, or writes the file on request.
fn compare(path: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    if std::env::var_os("ACP_BLESS").is_some() {
        fs::write(&path, text).expect("the file can be written");
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    let differs = committed.lines().zip(text.lines()).position(|(old, new)| old != new);
    let line = differs.unwrap_or_else(|| committed.lines().count().min(text.lines().count()));
    assert!(
        committed == text,
        "{} differs from the code at line {}: {:?} is committed, {:?} is what the code says.\nIf that is meant, run `cargo xtask fix`.",
        path.display(),
        line + 1,
        committed.lines().nth(line).unwrap_or_default(),
        text.lines().nth(line).unwrap_or_default(),
    );
}

fn entry(method: &MethodDescription) -> String {
    let callers: Vec<String> = method.access.callers.iter().map(|noun| format!("\"{noun}\"")).collect();
    let target = match method.target {
        Target::Internal => String::new(),
        Target::Cluster => ", acts_on = \"cluster\"".to_owned(),
        Target::Rows => ", acts_on = \"rows\"".to_owned(),
        Target::Object { kind, fields: [] } => format!(", acts_on = \"{kind}\""),
        Target::Object { kind, fields } => format!(", acts_on = \"{kind} {}\"", fields.join("/")),
    };
    let delegable = if DELEGABLE_METHODS.contains(&method.name) { ", delegable = true" } else { "" };
    format!(
        "\"{}\" = {{ scope = \"{}\", callers = [{}]{target}{delegable} }}\n",
        method.short_name(),
        method.access.scope,
        callers.join(", ")
    )
}

#[test]
fn every_method_has_its_access_entry() {
    let mut text = String::from(
        "# Who may call which method: whoever has the scope, and the callers named. `acts_on`: the kind of the object and the fields of the\n\
         # request that name it, or only the kind for the daemon's own node or system; `cluster`: all of it; `rows`: each caller gets the\n\
         # objects that they may read. `delegable`: a job may call it with the rights of its caller. Compared with the code by a test.\n",
    );
    writeln!(text, "\ndelegable_kinds = {:?}", DELEGABLE_KINDS.iter().map(|kind| kind.name()).collect::<Vec<_>>())
        .expect("writing to a string");
    text.push_str("\n# The fields that the scope write may set. All other fields and kinds need the scope admin.\n[open_fields]\n");
    for kind in acp_wire_model::Kind::ALL.iter().filter(|kind| !kind.open_fields().is_empty()) {
        writeln!(text, "{kind} = {:?}", kind.open_fields().split_whitespace().collect::<Vec<_>>())
            .expect("writing to a string");
    }
    for interface in acp_wire_api::all().iter().filter(|interface| !interface.methods.is_empty()) {
        write!(text, "\n[\"{}\"]\n", interface.name).expect("writing to a string");
        interface.methods.iter().for_each(|method| text.push_str(&entry(method)));
    }
    compare("tests/contract/access.toml", &text);
}

/// Permissions on single objects depend on the target, so a method without one could not be offered to everybody.
#[test]
fn every_method_that_a_key_may_call_declares_its_target() {
    for method in acp_wire_api::all().into_iter().flat_map(|interface| interface.methods) {
        let is_declared = method.target != Target::Internal;
        assert!(is_declared || method.access.scope == Scope::Internal, "{}: cluster, rows, or a kind", method.name);
    }
}

/// Methods that a key may call for a change, and that have no plan, by the reason.
const WITHOUT_PLAN: [(&str, &str); 9] = [
    (
        "they carry a stream",
        "agent.Measure agent.RequestJoin backup.ReadFiles orchestrator.UploadImportPart cluster.UploadPackage \
        storage.ReadVolume storage.UploadImage storage.UploadPart storage.WriteVolume vmm.AttachConsole vmm.AttachDisplay \
        vmm.AttachProgram vmm.Execute vmm.TransferFile network.OpenTunnel storage.ExportImage storage.ExportVolume telemetry.Send",
    ),
    (
        "they change nothing",
        "backup.ListFiles framework.ReadHostReport hub.Backup hub.ExportKit orchestrator.CheckStack telemetry.TestPipeline",
    ),
    (
        "they act on a job or a process",
        "daemon.SetLogLevel framework.RestartFramework framework.RestartUnit framework.StartUnit \
        framework.StopUnit hub.EndDelegation jobs.Cancel orchestrator.AbandonJob orchestrator.ResumeJob telemetry.Replay",
    ),
    (
        "their result is a secret or a session",
        "auth.ApproveProgram auth.LinkUser auth.SetSshKeys hub.CreateKey hub.RotateKey hub.CreateToken",
    ),
    ("they work without a quorum, and have `plan` in the request", "hub.Recover hub.Restore"),
    ("they follow a plan", "cluster.ApplyBatch cluster.ProposeChanges"),
    ("only the effect makes their checks", "hub.Transfer hypervisor.AdaptSystem"),
    (
        "the worker of the pool has no separate checks yet",
        "storage.CreateVolume storage.ExpandVolume storage.ResetTpm storage.TrustVolume",
    ),
    (
        "their checks are not separate from their effect yet",
        "agent.InitCluster agent.LeaveCluster agent.Rejoin orchestrator.DiscardUpload cluster.Arm cluster.Disarm \
        cluster.ConfirmNodeOff cluster.PromoteMirror cluster.PromoteReplica cluster.TakeOverSystem cluster.Vouch \
        storage.VerifyMirror",
    ),
];

#[test]
fn every_public_change_has_a_plan_or_a_reason() {
    let listed: BTreeSet<&str> =
        WITHOUT_PLAN.iter().flat_map(|(_reason, methods)| methods.split_whitespace()).collect();
    let methods = acp_wire_api::all().into_iter().flat_map(|interface| interface.methods);
    let without =
        methods.filter(|method| method.access.scope != Scope::Internal && method.is_change() && !method.has_plan);
    let found: BTreeSet<&str> = without.map(|method| method.name.trim_start_matches("acp.")).collect();
    assert!(found == listed, "these differ: {:?}", found.symmetric_difference(&listed));
}

#[test]
fn every_daemon_is_shipped_and_has_its_user_and_its_line() {
    for (path, text) in BY_HAND {
        let is_named =
            |noun: &str| [format!("\"{noun}\""), format!("\"acp-{noun}\"")].iter().any(|name| text.contains(name));
        DAEMONS.iter().for_each(|daemon| assert!(is_named(daemon.noun), "{path} does not name {}", daemon.noun));
    }
    let mut users = String::from(
        "# The users of ACP's daemons. Where they are missing, the framework uses numbers from its configuration instead.\n\
         g acp            -\nu acp-shim       -:acp  \"ACP shim\"\nu acp-dnsmasq    -      \"ACP DHCP and name servers\"\n\
         u acp-nginx      -      \"ACP nginx\"\n",
    );
    for Daemon { noun, .. } in DAEMONS {
        writeln!(users, "u {:<14} -      \"ACP {noun}\"", format!("acp-{noun}")).expect("writing to a string");
    }
    compare("deploy/sysusers.d/acp.conf", &(users + "g acp-dev        -\n"));
    let mut page = String::from(
        "# Daemons\n\nThe daemons of a node, in start order. The [framework](../services/framework/README.md) starts them.\n\n\
         The name determines everything else: the program `acp-<name>`, the user `acp-<name>`, the socket `<run>/<name>.sock`, the \
         directory `<state>/<name>`\nand the interface `acp.<name>`. The user id is the framework's `uid_base` plus the number in the \
         table.\n\nThis page is generated from `crates/wire/api/src/daemons.rs` by `cargo xtask fix`, and a test compares them.\n\n\
         | daemon | purpose | starts after | user id | capabilities and devices |\n|---|---|---|---|---|\n",
    );
    DAEMONS.iter().for_each(|daemon| page.push_str(&row(daemon)));
    compare("docs/daemons.md", &page);
}

/// Returns a daemon's row in the table of daemons.
fn row(daemon: &Daemon) -> String {
    let code = |words: &[&[&str]]| words.concat().iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ");
    let before = code(&[daemon.requires, daemon.after]);
    let may = code(&[daemon.capabilities, daemon.devices, daemon.optional_devices]);
    let row = format!("| `{}` | {} | {before} | +{} | {may} |\n", daemon.noun, daemon.purpose, daemon.user);
    row.replace("|  |", "| |")
}
