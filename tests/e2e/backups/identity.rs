//! A system that is restored after its deletion is the same machine, and gets back the objects that it needs.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::Repository;
use crate::fixtures::world::World;

cases! {
    slow {
        a_deleted_system_returns_with_its_identity_history_and_firewalls: returns;
    }
}

/// Two firewalls that refer to each other, and a third one that only the network names.
const SITE: [&str; 6] = [
    "firewall create front --rule http,protocol=tcp,port=80",
    "firewall create back --rule front,protocol=tcp,port=5432,peer=front",
    "firewall set front --rule back,protocol=tcp,port=9100,peer=back",
    "firewall create base --rule ssh,protocol=tcp,port=22",
    "network create office --address 10.20.0.1/24 --firewall base",
    "system create ledger --memory 64MiB --nic office,firewall=back --disk root,size=8MiB",
];

const OBJECTS: [&str; 4] = ["firewall show front", "firewall show back", "firewall show base", "network show office"];

fn returns(world: &World) -> Result<()> {
    let run = |command: &str| world.node.run(&command.split(' ').collect::<Vec<_>>());
    let show = |command: &str| world.node.json(&command.split(' ').collect::<Vec<_>>());
    let specs = || OBJECTS.iter().map(|command| Ok(show(command)?["spec"].take())).collect::<Result<Vec<Value>>>();
    let delete_site = || {
        run("--yes system delete --purge --force ledger")?;
        run("--yes network delete office")?;
        run("firewall set front --unset rule.back")?;
        run("--yes firewall delete back front base")
    };
    let far = Repository::create(world, "far", &world.scratch("far")?)?;
    SITE.iter().try_for_each(|command| run(command).map(drop))?;
    let (identity, before) = (show("system show ledger")?["uid"].take(), specs()?);
    run("backup create far/ledger")?;
    delete_site()?;

    run("network create squatter --address 10.20.0.1/24")?;
    let refused = world.node.acpctl(&["backup", "restore", "far/ledger", "--plan"])?;
    ensure!(
        refused.status != 0 && refused.stderr.contains("squatter"),
        "the plan has not checked the network: {refused:?}"
    );
    run("--yes network delete squatter")?;
    let plan = world.node.acpctl(&["backup", "restore", "far/ledger", "--plan"])?;
    ensure!(plan.stderr.contains("firewall base is created") && plan.stderr.contains("system ledger"), "{plan:?}");
    run("backup restore far/ledger")?;
    ensure!(specs()? == before, "the objects differ: {:?}", specs()?);
    world.start_system("ledger")?;
    let line = fs::read_to_string(format!("/proc/{}/cmdline", show("system show ledger")?["status"]["pid"]))?;
    ensure!(line.contains(&format!("-uuid\0{}", identity.as_str().context("an id")?)), "it is another machine");
    run("backup create far/ledger")?;
    let history = far.list("ledger")?;
    ensure!(history.len() == 2, "the history does not continue: {history:?}");
    run(&format!("--yes backup restore far/ledger --restart --at {}", history[0]["id"].as_str().context("an id")?))?;

    // The original can return from the recycle bin only as a copy.
    let binned = show("system show ledger")?["uid"].take();
    run("--yes system delete --force ledger")?;
    run("backup restore far/ledger")?;
    let undelete = format!("undelete {} --as earlier", binned.as_str().context("an id")?);
    ensure!(
        run(&undelete).is_err_and(|error| format!("{error:#}").contains("the identity")),
        "two systems have one identity"
    );
    run(&format!("{undelete} --reassign"))?;
    let identity_of = |name: &str| Ok::<_, anyhow::Error>(world.show(name)?.spec["identity"].clone());
    ensure!(identity_of("ledger")? == identity && identity_of("earlier")? != identity, "the identities are mixed up");
    run("--yes system delete --purge earlier")?;
    delete_site()?;
    run("--yes repository delete far").map(drop)
}
