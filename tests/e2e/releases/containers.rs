//! The containers of a stored site run with their variables and files. `app` has no disk at `/`, and `db` has one.

use acp_dev_testkit::wait_for;
use anyhow::{Result, ensure};

use super::{
    PACKAGES,
    objects::expect_restored,
    site::{Site, SiteOfFormat},
};
use crate::fixtures::world::LIMIT;

cases! {
    gate {
        format_1_keeps_the_files_of_containers: containers::<1>, needs PACKAGES;
        format_2_keeps_the_files_of_containers: containers::<2>, needs PACKAGES;
    }
}

/// Lines that the program prints about itself: from the spec, and `VERSION` from the image.
const PROGRAM_STATE: [&str; 7] = [
    "argument first",
    "argument second word",
    "variable GREETING=hello wörld",
    "variable TOKEN=a=b",
    "variable VERSION=1",
    "directory /home",
    "user 1000",
];

fn containers<const FORMAT: u8>(SiteOfFormat(site): &SiteOfFormat<FORMAT>) -> Result<()> {
    // Without `n2`, nothing confirms that `app` was not taken over there, so its automatic start may wait.
    site.run("start app")?;
    expect_container(site, "app", "now")?;
    site.expect_file("app", "/docs/note", "in the share")?;
    site.run("start db")?;
    expect_container(site, "db", "now")?;

    site.run("snapshot restore db first")?;
    expect_container(site, "db", "snapshot")?;

    site.purge("db")?;
    site.run("backup restore local/db --start")?;
    expect_restored(site, "db")?;
    expect_container(site, "db", "backup")
}

/// Checks a running container, whose files contain the word `now`, `snapshot` or `backup`.
pub(super) fn expect_container(site: &Site, name: &str, state: &str) -> Result<()> {
    site.wait_state("system", name, "running")?;
    wait_for(&format!("the files of {name}"), LIMIT, || {
        site.expect_file(name, "/home/kept", "of the image").map_err(|error| format!("{error:#}"))
    })?;
    ["/data/note", "/home/note", "/home/changed"]
        .into_iter()
        .try_for_each(|path| site.expect_file(name, path, state))?;
    site.expect_file(name, "/etc/site.conf", "from the spec\n")?;
    ensure!(site.expect_file(name, "/home/deleted", "of the image").is_err(), "a deleted file of {name} is back");
    // Only their owner can write to these files.
    for path in ["/data/note", "/home/note"] {
        site.run(&format!("exec {name} -- /probe write {path} {state}"))?;
    }
    // The log may also have the output of the release's container, so only the last start counts.
    wait_for(&format!("the output of {name}"), LIMIT, || {
        let log = site.run(&format!("logs {name}")).map_err(|error| format!("{error:#}"))?;
        let last = log.rsplit("argument /probe").next().unwrap_or_default();
        let is_complete = PROGRAM_STATE.into_iter().all(|line| last.lines().any(|one| one.trim_end() == line));
        if is_complete { Ok(()) } else { Err(log) }
    })
}
