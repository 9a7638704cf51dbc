//! `acpctl apply`: objects from files.

use std::{fs, path::PathBuf};

use anyhow::{Result, ensure};
use serde_json::json;

use crate::fixtures::world::World;

cases! {
    gate {
        files_are_planned_applied_and_pruned: whole_life;
    }
}

/// A system with everything that it needs. The firewall that sorts first refers to the other one.
const SHOP: &str = "
kind: system
name: applied
spec:
  memory_bytes: 64MiB
  disks: {data: {size_bytes: 1MiB}}
  nics: {lan: {network: applied, firewall: applied-a}}
  notes: {tags: {prod: , rack: 12}}
---
- {kind: network, name: applied, spec: {address: 10.97.6.1/24}}
- {kind: firewall, name: applied-a, spec: {rules: {db: {peer: applied-b}}}}
- {kind: firewall, name: applied-b}
";

/// A directory with one file that is applied with a manifest.
struct Files<'a> {
    world: &'a World,
    directory: PathBuf,
}

impl Files<'_> {
    fn write(&self, text: &str) -> Result<()> {
        Ok(fs::write(self.directory.join("shop.yaml"), text)?)
    }

    /// Applies the files, and checks the exit status and that the output contains these texts.
    fn apply(&self, options: &str, status: i32, expected: &[&str]) -> Result<()> {
        let directory = self.directory.display().to_string();
        let arguments: Vec<&str> = ["apply", "-f", &directory].into_iter().chain(options.split(' ')).collect();
        let said = self.world.node.acpctl(&arguments)?;
        let text = format!("{}{}", said.stdout, said.stderr);
        let is_expected = said.status == status && expected.iter().all(|part| text.contains(part));
        ensure!(is_expected, "apply {options} ended with {}, and should say {expected:?}: {text}", said.status);
        Ok(())
    }
}

fn whole_life(world: &World) -> Result<()> {
    const YES: &str = "--manifest shop --yes";
    let (files, before) = (Files { world, directory: world.scratch("apply")?.join("shop") }, world.specs()?);
    fs::create_dir(&files.directory)?;
    files.apply(YES, 64, &["contains no .yaml"])?;
    files.write(SHOP)?;
    files.apply("--manifest shop --plan", 0, &["+ system applied", "+ memory_bytes: 64MiB", "4 to create"])?;
    files.apply("--manifest shop", 64, &["--yes"])?;
    files.write(&SHOP.replace("64MiB", "1MiB"))?;
    files.apply(YES, 64, &["system applied: memory_bytes"])?;
    ensure!(world.specs()? == before, "a plan or a refused run has changed something");
    files.write(SHOP)?;
    files.apply(YES, 0, &["all changes are made"])?;
    files.apply("--yes", 0, &["no changes"])?;
    files.apply("--manifest other --yes", 4, &["belongs to manifest shop"])?;

    let uid = world.show("applied")?.uid;
    world.node.run(&["system", "set", "applied", "--cpus", "2"])?;
    world.node.run(&["system", "rename", "applied", "by-hand"])?;
    files.write(&SHOP.replace("1MiB", "2MiB"))?;
    let diff = ["~ name: \"by-hand\" -> \"applied\"", "~ cpus: 2 -> 1", "size_bytes: 1MiB -> 2MiB", "0 to delete"];
    files.apply("--manifest shop --prune=data --yes", 0, &diff)?;
    ensure!(world.show("applied")?.uid == uid, "the system was replaced");
    files.write(&world.node.run(&["-o", "yaml", "system", "show", "applied"])?)?;
    files.apply(YES, 0, &["no changes", "network applied is not in the files"])?;

    only_named_files_are_read(&files)?;

    // Another object with the name of a deleted one is not pruned.
    world.node.run(&["system", "set", "applied", "--unset", "nic.lan"])?;
    world.node.run(&["--yes", "network", "delete", "applied"])?;
    world.node.run(&["network", "create", "applied", "--address", "10.97.6.1/24"])?;
    files.write("[]")?;
    files.apply("--prune --yes", 4, &["these files have none of them"])?;
    files.apply("--manifest shop --prune --yes", 0, &["2 to delete", "only --prune=data deletes it"])?;
    files.apply("--manifest shop --prune=data --yes", 0, &["- system applied", "recycle bin", "1 to delete"])?;
    world.node.run(&["--yes", "trash", "purge", "applied"])?;
    let manifest = world.node.json(&["manifest", "show", "shop"])?;
    ensure!(manifest["spec"]["objects"] == json!({}), "{manifest}");
    world.node.run(&["--yes", "network", "delete", "applied"])?;
    world.node.run(&["--yes", "manifest", "delete", "shop"]).map(drop)
}

/// A secret that somebody else has set to `@FILE` stays that text when root applies the output of `show`.
fn only_named_files_are_read(Files { world, directory }: &Files<'_>) -> Result<()> {
    let (secret, shown) = (directory.with_file_name("secret"), directory.with_file_name("shown.yaml"));
    fs::write(&secret, "hush\n")?;
    let at = format!("@{}", secret.display());
    let spec = json!({"host": "applied.test", "user": "ci", "password": at});
    world.call("cluster", "acp.cluster.Create", json!({"kind": "registry", "name": "applied", "spec": spec}))?;
    let text = world.node.run(&["--secrets", "-o", "yaml", "registry", "show", "applied"])?;
    let applied = |text: &str| -> Result<_> {
        fs::write(&shown, text)?;
        let said = world.node.acpctl(&["--yes", "apply", "-f", &shown.display().to_string()])?;
        ensure!(said.status == 0, "{}", said.stderr);
        Ok((world.node.json(&["registry", "show", "applied"])?["spec"]["password"].take(), said.stderr))
    };
    ensure!(applied(&text)?.0 == at, "apply has sent a file that a stored spec names");
    let (password, notes) = applied(&text.replace(&json!(at).to_string(), "{file: secret}"))?;
    ensure!(password == "hush" && notes.contains(&format!("password is read from {}", secret.display())), "{notes}");
    world.node.run(&["--yes", "registry", "delete", "applied"]).map(drop)
}
