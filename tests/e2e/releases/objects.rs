//! Every object of a stored site has all its fields, also after the restore of a file of `cluster backup`.

use std::collections::BTreeSet;

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{
    PACKAGES, access, events,
    renames::{Fields, from_format_1},
    site::{Site, SiteOfFormat},
};
use crate::fixtures::world::LIMIT;

cases! {
    gate {
        format_1_keeps_its_objects_users_and_keys: whole::<1>, needs PACKAGES;
        format_2_keeps_its_objects_users_and_keys: whole::<2>, needs PACKAGES;
    }
}

fn whole<const FORMAT: u8>(SiteOfFormat(site): &SiteOfFormat<FORMAT>) -> Result<()> {
    declared(site)?;
    reported(site)?;
    access::check(site)?;
    if FORMAT == 1 {
        events::check(site)?;
    }
    site.run("firewall delete renamed")?;
    site.run(&format!("cluster restore {}", site.path("files/cluster.backup").display()))?;
    wait_for("the restored objects", LIMIT, || declared(site).map_err(|error| format!("{error:#}")))?;
    wait_for("the restored keys", LIMIT, || access::keys(site).map_err(|error| format!("{error:#}")))
}

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object[key].as_str().unwrap_or_default()
}

/// Returns the fields of the spec and of the runtime state.
fn fields(object: &Value) -> Fields {
    fn add(value: &Value, path: String, fields: &mut Fields) {
        match value {
            Value::Object(parts) => parts.iter().for_each(|(key, part)| add(part, format!("{path}/{key}"), fields)),
            Value::Array(all) => all.iter().enumerate().for_each(|(at, one)| add(one, format!("{path}/{at}"), fields)),
            Value::Null => {}
            _ => drop(fields.insert(path, value.clone())),
        }
    }
    let mut fields = Fields::new();
    ["spec", "runtime"].into_iter().for_each(|key| add(&object[key], format!("/{key}"), &mut fields));
    fields
}

/// Lists the fields in which today's object differs from the stored one, as (path, sentence).
fn differences(site: &Site, stored: &Value, today: &Value) -> Vec<(String, String)> {
    let (kind, name) = (text(stored, "kind"), text(stored, "name"));
    let expected = if site.format == 1 { from_format_1(kind, fields(stored)) } else { fields(stored) };
    let found = fields(today);
    let paths: BTreeSet<&String> = expected.keys().chain(found.keys()).collect();
    let show = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
    let describe = |path: &String| {
        (path.clone(), format!("{kind} {name}: {path} is {}, not {}", show(found.get(path)), show(expected.get(path))))
    };
    paths.into_iter().filter(|path| expected.get(*path) != found.get(*path)).map(describe).collect()
}

fn declared(site: &Site) -> Result<()> {
    let mut wrong = Vec::new();
    for stored in site.stored_objects()? {
        let (kind, name) = (text(&stored, "kind"), text(&stored, "name"));
        // The monitor keeps rewriting the alarms that it has raised.
        if kind == "alarm" && name != "ended" {
            continue;
        }
        match site.object(kind, name) {
            Ok(today) if today["uid"] == stored["uid"] => {
                wrong.extend(differences(site, &stored, &today).into_iter().map(|(_path, sentence)| sentence));
            }
            Ok(today) => wrong.push(format!("{kind} {name} has the ID {}, not {}", today["uid"], stored["uid"])),
            Err(error) => wrong.push(format!("{error:#}")),
        }
    }
    ensure!(wrong.is_empty(), "the site has changed:\n{}", wrong.join("\n"));
    ensure!(site.object("firewall", "gone").is_err(), "a deleted firewall is back");
    Ok(())
}

fn reported(site: &Site) -> Result<()> {
    for kind in ["volume", "snapshot", "backup", "replica"] {
        let stored = site.facts[format!("{kind}s")].as_array().context("no list")?;
        ensure!(!stored.is_empty(), "the site has no {kind}");
        wait_for(&format!("the {kind}s"), LIMIT, || {
            let today = site.objects(kind).map_err(|error| format!("{error:#}"))?;
            let is_usable = |one: &&Value| {
                let mut slots = one["slots"].as_array().into_iter().flatten();
                slots.any(|slot| slot["facet"] == "status" && text(&slot["data"], "reason").is_empty())
            };
            let usable: Vec<&Value> = today.iter().filter(is_usable).map(|one| &one["name"]).collect();
            let missing: Vec<&Value> = stored.iter().filter(|name| !usable.contains(name)).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} are missing or unusable: {today:?}")) }
        })?;
    }
    Ok(())
}

fn stored_system(site: &Site, name: &str) -> Result<Value> {
    let mut all = site.stored_objects()?.into_iter();
    all.find(|one| one["kind"] == "system" && one["name"] == name).context("no stored system")
}

/// Checks that a system that was restored from a backup has the stored spec, and the identity of its original.
pub(super) fn expect_restored(site: &Site, name: &str) -> Result<()> {
    let (stored, today) = (stored_system(site, name)?, site.object("system", name)?);
    ensure!(today["spec"]["identity"] == stored["uid"], "{name} is not {}: {}", stored["uid"], today["spec"]);
    expect_spec(site, name, &["/snapshot", "/spec/identity"])
}

/// Checks that a system that was restored or imported has the stored spec, except for paths with these endings.
pub(super) fn expect_spec(site: &Site, name: &str, endings: &[&str]) -> Result<()> {
    let (stored, today) = (stored_system(site, name)?, site.object("system", name)?);
    let may_differ = |path: &str| endings.iter().any(|ending| path.ends_with(ending));
    let wrong = differences(site, &stored, &today).into_iter().filter(|(path, _sentence)| !may_differ(path));
    let wrong: Vec<String> = wrong.map(|(_path, sentence)| sentence).collect();
    ensure!(wrong.is_empty(), "the spec has changed:\n{}", wrong.join("\n"));
    Ok(())
}
