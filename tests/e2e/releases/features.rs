//! Data that only sites from format 2 on have: a stack, the recycle bin, a job, a proposal, exports and a kit.

use anyhow::{Result, bail, ensure};

use super::{
    PACKAGES,
    containers::expect_container,
    machines::expect_vault,
    objects::expect_spec,
    site::{ADDRESS, LostSite, SiteOfFormat},
};

cases! {
    gate {
        format_2_continues_its_job_stack_and_recycle_bin: unfinished_work::<2>, needs PACKAGES;
        the_exports_of_format_2_are_imported: exports::<2>, needs PACKAGES;
        the_kit_of_format_2_opens_the_backup_of_its_site: kit::<2>, needs PACKAGES;
    }
}

fn unfinished_work<const FORMAT: u8>(SiteOfFormat(site): &SiteOfFormat<FORMAT>) -> Result<()> {
    // The fixture has waited for the job.
    site.expect_disk("default/halfway-root", b'n')?;

    site.run("undelete old")?;
    site.expect_disk("default/old-root", b's')?;
    site.run("undelete default/scrap")?;
    site.expect_disk("default/scrap", b'v')?;

    site.run("stack start blog")?;
    site.expect_file("blog-web", "/data/note", "in the stack")?;
    site.expect_file("blog-web", "/theme/style.css", "of the theme")?;

    let proposals = site.objects("proposal")?;
    let [proposal] = &proposals[..] else { bail!("the proposals are {proposals:?}") };
    site.run(&format!("proposal approve {}", proposal["name"].as_str().unwrap_or_default()))?;
    ensure!(site.object("system", "rover")?["spec"]["memory_bytes"] == 192 << 20, "the proposal has changed nothing");
    Ok(())
}

fn exports<const FORMAT: u8>(SiteOfFormat(site): &SiteOfFormat<FORMAT>) -> Result<()> {
    // An import puts all disks into one pool, and those of a virtual machine depend on no image.
    for (name, changes) in [("vault", &["/data/pool", "/root/image"][..]), ("db", &[])] {
        site.purge(name)?;
        // Exports of format 2 do not describe their networks.
        site.run(&format!(
            "import {} --trust --network default=default",
            site.path(&format!("files/{name}.tar")).display()
        ))?;
        expect_spec(site, name, changes)?;
    }
    expect_vault(site, "now")?;
    site.run("start db")?;
    expect_container(site, "db", "now")
}

fn kit<const FORMAT: u8>(LostSite(site): &LostSite<FORMAT>) -> Result<()> {
    let kit = site.path("files/local.kit");
    let plan = site.run(&format!("recover site --kit {} --address {ADDRESS} --plan", kit.display()))?;
    // The script declares three systems of `n2` after this backup.
    ensure!(plan.contains("nodes 2, systems 12, shares 5, users 4"), "the configuration is incomplete: {plan}");
    Ok(())
}
