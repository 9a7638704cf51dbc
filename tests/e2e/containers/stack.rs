//! Tests of a compose stack, from a registry with a login.

use std::{
    fs,
    io::Read as _,
    net::{SocketAddr, TcpStream},
    os::unix::fs::{chown, symlink},
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use acp_dev_testkit::wait_for;
use anyhow::{Result, ensure};

use super::{REGISTRY, Registry};
use crate::{
    backups::Repository,
    fixtures::world::{LIMIT, World},
};

cases! {
    gate {
        a_compose_stack_runs_unchanged: whole_life;
    }
    slow {
        an_update_can_be_undone: updates;
        a_restore_of_a_stack_takes_a_whole_backup_or_stops_nothing: restores;
        a_failed_update_loses_no_commit_and_no_rollback: failed_updates;
        a_stack_starts_in_order_with_its_node: reboots;
    }
}

/// The stack `shop`.
struct Shop<'a> {
    world: &'a World,
    registry: Registry,
    dir: PathBuf,
}

impl<'a> Shop<'a> {
    fn prepare(world: &'a World, case: &str) -> Result<Self> {
        let dir = world.scratch(case)?;
        fs::create_dir(dir.join("data"))?;
        for (file, text) in [
            ("compose.yaml", include_str!("compose.yaml")),
            (".env", &format!("REGISTRY={REGISTRY}\nPASSWORD=hunter2")),
            ("index.html", "welcome"),
            ("data/rows", "old rows"),
            ("login", "s3cret\n"),
        ] {
            fs::write(dir.join(file), text)?;
        }
        ["data", "data/rows"].iter().try_for_each(|file| chown(dir.join(file), Some(70), Some(71)))?;
        Ok(Self { world, registry: Registry::with_login(world)?, dir })
    }

    /// Runs acpctl, and checks its exit status and its output. `DIR` stands for the directory of the stack.
    fn run(&self, line: &str, status: i32, expected: &[&str]) -> Result<String> {
        let line = format!("--yes {}", line.replace("DIR", &self.dir.display().to_string()));
        let said = self.world.node.acpctl(&line.split(' ').collect::<Vec<_>>())?;
        let text = format!("{}{}", said.stdout, said.stderr);
        let is_expected = said.status == status && expected.iter().all(|part| text.contains(part));
        ensure!(is_expected, "{line} ended with {}, and should say {expected:?}: {text}", said.status);
        Ok(text)
    }

    fn inside(&self, system: &str, script: &str, expected: &str) -> Result<()> {
        let said = self.world.node.run(&["system", "exec", system, "--", "sh", "-c", script])?;
        ensure!(said == expected, "{script} in {system} printed {said:?} instead of {expected:?}");
        Ok(())
    }

    fn log_in(&self) -> Result<()> {
        self.run(&format!("registry create own --host {REGISTRY} --insecure --user ci --password @DIR/login"), 0, &[])
            .map(drop)
    }

    fn delete(&self) -> Result<()> {
        self.run("stack down shop --volumes", 0, &["stack shop is deleted"])?;
        self.delete_images()
    }

    fn delete_images(&self) -> Result<()> {
        let images = self.world.node.json(&["image", "list", "--where", "name=box-1*"])?;
        for image in images.as_array().into_iter().flatten().filter_map(|image| image["name"].as_str()) {
            self.run(&format!("image delete {image}"), 0, &[])?;
        }
        self.run("registry delete own", 0, &[]).map(drop)
    }
}

fn whole_life(world: &World) -> Result<()> {
    let (shop, before) = (Shop::prepare(world, "stack")?, world.specs()?);
    // No service is broken here, so nothing waits for the end of this period.
    let patient = include_str!("compose.yaml").replace("start_period: 4s", "start_period: 60s");
    fs::write(shop.dir.join("compose.yaml"), patient)?;
    let plan = shop.run(
        "stack up -f DIR --copy --plan",
        0,
        &["3 services", "0 changed, 0 refused", "create system shop-db", "/box:1\n"],
    )?;
    ensure!(world.specs()? == before && !plan.contains("hunter2"), "{plan}");
    shop.run(&format!("registry create own --host {REGISTRY}"), 0, &[])?;
    shop.run("stack up -f DIR --copy", 75, &["requires a login"])?;
    shop.run("registry delete own", 0, &[])?;
    shop.log_in()?;
    shop.run("stack up -f DIR --copy", 0, &["db       ready", "migrate  completed", "web      ready: http://"])?;

    // The migration has found the database by its short name, after that was healthy and had its old data.
    shop.inside(
        "shop-web",
        "busybox wget -q -O - http://web/uploads/copy http://web/ http://db:5432/rows",
        "old rowswelcomeold rows",
    )?;
    shop.inside("shop-web", "echo -n \"$_OPTIONS\"; busybox cat /run/secrets/password", "two\nlines\nhunter2")?;
    shop.inside(
        "shop-web",
        "for dir in /srv /srv/uploads /tmp; do busybox touch $dir/x 2>&- && echo $dir; done",
        "/tmp\n",
    )?;
    shop.inside("shop-db", "busybox id -u; busybox stat -c %u:%g /data; echo new rows > /data/rows", "70\n70:71\n")?;
    shop.run("system exec shop-db --user 0 --workdir /data -- busybox chown 0 rows", 0, &[])?;
    secrets_need_the_scope_write(&shop)?;
    files_are_copied(&shop)?;

    // Only the changed service is restarted, and local data is not copied again.
    fs::write(shop.dir.join("index.html"), "changed")?;
    shop.run("apply -f DIR/compose.yaml --plan", 0, &["refused\n  change system shop-web: files\n"])?;
    shop.run("apply -f DIR/compose.yaml", 0, &[])?;
    shop.inside(
        "shop-web",
        "busybox wget -q -O - http://web/ http://db:5432/rows http://db:5432/starts",
        "changednew rows\n\n",
    )?;
    shop.run("apply -f DIR --plan", 0, &["no changes"])?;
    shop.delete()
}

fn secrets_need_the_scope_write(shop: &Shop<'_>) -> Result<()> {
    for (scope, is_shown) in [("operate", false), ("write", true)] {
        fs::write(shop.dir.join("key"), shop.world.node.run(&["key", "create", "shop", "--scope", scope])?)?;
        fs::set_permissions(shop.dir.join("key"), std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        let shown =
            shop.run("--key-file DIR/key --secrets -o json system show shop-web", 0, &["/run/secrets/password"])?;
        ensure!([shown.contains("hunter2"), shown.contains("lines")] == [is_shown; 2], "{scope}: {shown}");
        shop.run("key revoke shop", 0, &[])?;
    }
    let events = shop.run("event list", 0, &["shop-web"])?;
    ensure!(!events.contains("hunter2"), "{events}");
    Ok(())
}

fn files_are_copied(shop: &Shop<'_>) -> Result<()> {
    let (tree, large) = (shop.dir.join("tree"), vec![7; 3 << 20]);
    fs::create_dir_all(tree.join("empty"))?;
    fs::write(tree.join("large"), &large)?;
    symlink("/", tree.join("root"))?;
    shop.run("system copy DIR/tree shop-db:/data/renamed", 0, &[])?;
    // The link leads to the root directory of the container.
    shop.run("system copy DIR/index.html shop-db:/data/renamed/root/srv/", 0, &[])?;
    shop.inside("shop-db", "busybox stat -c %u:%s /srv/index.html /data/renamed/large", "70:7\n70:3145728\n")?;
    shop.run("system copy shop-db:/data/renamed/root/etc/debian_version DIR/stolen", 4, &["No such file"])?;
    shop.run("system copy DIR/tree shop-web:/srv/", 4, &["Read-only"])?;
    shop.run("system copy shop-db:/data/renamed DIR/back", 0, &[])?;
    ensure!(
        fs::read(shop.dir.join("back/large"))? == large && shop.dir.join("back/empty").is_dir(),
        "the copy differs"
    );
    Ok(())
}

fn updates(world: &World) -> Result<()> {
    let shop = Shop::prepare(world, "updates")?;
    shop.log_in()?;
    shop.run("stack up -f DIR --copy", 0, &[])?;
    shop.run("system update --where stack=shop", 0, &["shop-db is up to date", "shop-web is up to date"])?;
    shop.registry.publish(world, "VERSION=2")?;
    shop.run("system update shop-db", 0, &["runs image box-1_2"])?;
    shop.run("apply -f DIR --plan", 0, &["no changes"])?;
    shop.run("system update shop-db --rollback", 0, &["uses image box-1 again"])?;
    shop.inside("shop-db", "echo $VERSION; busybox cat /data/starts", "\n\n\n")?;

    // What a version that never becomes healthy has written is undone.
    shop.registry.publish(world, "VERSION=broken")?;
    shop.run("system update shop-db", 4, &["was undone, and the image is box-1 again", "health check fails"])?;
    shop.inside("shop-db", "echo $VERSION; busybox cat /data/starts", "\n\n\n\n")?;

    // A backup contains the variables and files, which a container cannot do without.
    Repository::create(world, "stacks", &world.scratch("stacks")?)?;
    shop.run("backup create stacks/shop-web", 0, &[])?;
    shop.run("system delete --purge --force shop-web", 0, &[])?;
    shop.run("backup restore stacks/shop-web", 0, &[])?;
    shop.run("system clone shop-web twin", 0, &[])?;
    shop.run("system start twin", 0, &[])?;
    shop.inside("twin", "busybox cat /run/secrets/password", "hunter2")?;
    shop.run("system delete --purge --force twin", 0, &[])?;
    shop.run("repository delete stacks", 0, &[])?;
    shop.delete()
}

/// A database that commits a row for each connection, and a web server that only starts once it has reached the database.
const LEDGER: &str = r#"
name: shop
services:
  db:
    image: ${REGISTRY}/box:1
    init: true
    command: busybox nc -ll -p 5432 -e sh -c 'echo >> /data/rows; echo ok'
    volumes: [rows:/data]
    ports: ["8086:5432"]
    healthcheck: {test: "busybox netstat -ltn | busybox grep :5432", interval: 1s}
  web:
    image: ${REGISTRY}/box:1
    init: true
    environment: [TITLE]
    command: sh -c 'busybox nc db 5432 </dev/null && busybox touch /up; exec httpd -f'
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: '[ "$$VERSION" != broken -a -e /up ]', interval: 1s, retries: 4}
volumes: {rows: {x-acp: {size: 64MiB}}}
"#;

/// Commits rows from the node until the flag is set. Returns the number that the database has acknowledged.
fn commit_until(is_done: &AtomicBool) -> usize {
    let commit = || {
        let limit = Duration::from_millis(300);
        let mut stream = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], 8086)), limit).ok()?;
        let mut answer = [0; 2];
        stream.set_read_timeout(Some(limit)).and_then(|()| stream.read_exact(&mut answer)).ok()
    };
    std::iter::repeat_with(commit).take_while(|_result| !is_done.load(Ordering::Relaxed)).flatten().count()
}

fn failed_updates(world: &World) -> Result<()> {
    let shop = Shop::prepare(world, "failed-updates")?;
    shop.log_in()?;
    fs::write(shop.dir.join("compose.yaml"), LEDGER)?;
    shop.run("stack up -f DIR", 0, &[])?;
    shop.registry.publish(world, "VERSION=2")?;
    shop.run("stack update shop", 0, &["stack shop is updated"])?;

    shop.registry.publish(world, "VERSION=broken")?;
    let (is_done, namespace) = (AtomicBool::new(false), world.node.layout().namespace());
    let acknowledged = thread::scope(|scope| {
        let client = scope.spawn(|| namespace.run(|| Ok(commit_until(&is_done))));
        let failed = shop.run("stack update shop", 4, &["has its previous images and disks again"]);
        is_done.store(true, Ordering::Relaxed);
        failed.and(client.join().expect("it does not panic"))
    })?;
    shop.run("snapshot delete shop-db/failed-update", 0, &[])?;
    let rows = world.node.run(&["system", "exec", "shop-db", "--", "busybox", "cat", "/data/rows"])?.len();
    ensure!((1..=rows).contains(&acknowledged), "{acknowledged} commits were acknowledged, and {rows} remain");
    let plan = ["from image box-1_2 to image box-1\n", "until now; the snapshot before-rollback keeps it"];
    shop.run("stack update shop --rollback --plan", 0, &plan)?;
    fs::write(shop.dir.join(".env"), format!("REGISTRY={REGISTRY}\nTITLE=new"))?;
    shop.run("stack up -f DIR", 0, &[])?;
    shop.run("stack update shop --rollback", 4, &["shop-web was changed after the update"])?;
    shop.run("stack down shop --volumes", 0, &[])?;

    // The old program does not start by itself on the files of a share.
    shop.run("share create ledger", 0, &[])?;
    let create =
        "system create one --image box-1 --share ledger,mount=/data --check-interval 1s --check-grace 1s --start";
    let program = ["--command", "httpd -f", "--check", r#"sh -c '[ "$VERSION" != broken ]'"#];
    world.node.run(&create.split(' ').chain(program).collect::<Vec<_>>())?;
    shop.run("system update one --image box-1_2", 0, &[])?;
    shop.run("system update one --image box-1_3", 4, &["is stopped with its new images", "share ledger"])?;
    world.wait_state("one", "stopped", LIMIT)?;
    shop.run("system update one --rollback", 0, &["uses image box-1_2 again", "share ledger has no snapshot"])?;
    shop.run("system update one --rollback", 0, &["uses image box-1 again"])?;
    shop.run("system delete --purge --force one", 0, &[])?;
    shop.run("share delete ledger", 0, &[])?;
    shop.delete_images()
}

fn restores(world: &World) -> Result<()> {
    let shop = Shop::prepare(world, "restores")?;
    shop.log_in()?;
    fs::write(shop.dir.join("compose.yaml"), LEDGER)?;
    fs::write(shop.dir.join("compose.override.yaml"), b"# f\xfcr\n")?;
    shop.run("stack up -f DIR --plan", 64, &["compose.override.yaml: it must be", "UTF-8"])?;
    fs::remove_file(shop.dir.join("compose.override.yaml"))?;
    shop.run("stack up -f DIR", 0, &[])?;
    Repository::create(world, "whole", &world.scratch("whole")?)?;
    shop.inside("shop-db", "echo -n old > /data/note", "")?;
    shop.run("backup create whole/stack/shop", 0, &[])?;
    shop.inside("shop-db", "echo -n new > /data/note", "")?;
    // A backup of the stack that is cancelled after its first container leaves the same.
    shop.run("backup create whole/shop-db", 0, &[])?;
    shop.run("backup restore whole/stack/shop --restart", 0, &["is skipped"])?;
    shop.inside("shop-db", "busybox cat /data/note", "old")?;
    for number in 2..=8 {
        shop.run(&format!("snapshot create shop-db before-revert-{number}"), 0, &[])?;
    }
    wait_for("the snapshots to be listed", LIMIT, || {
        let refusal = ["8 snapshots from earlier reverts"];
        shop.run("backup restore whole/stack/shop --restart --plan", 4, &refusal).map_err(|error| format!("{error:#}"))
    })?;
    shop.run("repository delete whole", 0, &[])?;
    shop.delete()
}

fn reboots(world: &World) -> Result<()> {
    {
        let shop = Shop::prepare(world, "reboots")?;
        shop.log_in()?;
        let file =
            include_str!("compose.yaml").replace("\n  migrate:\n", "\n  migrate:\n    x-acp: {autostart: true}\n");
        fs::write(shop.dir.join("compose.yaml"), file)?;
        shop.run("stack up -f DIR --copy", 0, &[])?;
        shop.inside("shop-db", "echo -n later > /data/rows", "")?;
    }
    world.node.shut_down()?;
    // Without this file, the hypervisor concludes that the host has booted.
    fs::remove_file(world.node.layout().state().join("hypervisor/boot"))?;
    world.node.boot()?;
    // The migration runs once, and fails if the database does not answer yet.
    wait_for("the migration to have copied the rows", LIMIT, || {
        let read = world.node.run(&["system", "exec", "shop-web", "--", "busybox", "cat", "/srv/uploads/copy"]);
        read.map_err(|error| format!("{error:#}")).and_then(|read| if read == "later" { Ok(()) } else { Err(read) })
    })
}
