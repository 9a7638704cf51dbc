//! Tests of a container: its image from a registry, its address, programs in it, and its end.

mod isolation;
mod parity;
mod postgres;
mod stack;
mod starting;

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use acp_dev_testkit::{
    cgroup, http,
    node::acpctl_command,
    process::{self, Identity},
    wait_for,
};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use crate::{
    backups::Repository,
    fixtures::{
        failpoints::{Failpoints, Mode},
        host::{Directory, Release, xtask},
        world::{LIMIT, World},
    },
};

cases! {
    gate {
        a_container_is_pulled_run_and_deleted: whole_life;
        a_pause_holds_a_program_that_podman_is_still_starting: starting::pause;
    }
    slow {
        snapshots_and_backups_are_consistent: protected;
        layered_disks_survive_a_crash_of_their_server: layered;
    }
}

/// Address of the registry, in the node's own network namespace.
pub(crate) const REGISTRY: &str = "127.0.0.1:5055";

/// Program of the container. It counts its starts and serves the count.
const COMMAND: &str = "sh -c 'echo start >> /srv/starts; echo served by $GREETING; exec httpd -f -h /srv'";

/// Program that appends to a file on each of two disks in turn, without syncing.
const WRITER: &str = "sh -c 'while :; do echo x >> /a/count; echo x >> /b/count; done'";

/// First of the user IDs that containers have on the host.
const NAMESPACED: u64 = 1 << 31;

/// Snapshots and backups of a container that keeps writing.
fn protected(world: &World) -> Result<()> {
    let registry = Registry::start(world)?;
    let run = |arguments: &[&str]| world.node.run(arguments);
    run(&["image", "import", "writer", &format!("docker://{REGISTRY}/box:1"), "--allow-local"])?;
    run(&["image", "import", "reviser", &format!("docker://{REGISTRY}/box:1"), "--allow-local"])?;
    drop(registry);
    let nas = Repository::create(world, "boxes", &world.scratch("boxes")?)?;
    let disks = ["--disk", "a,size=64MiB,mount=/a", "--disk", "b,size=64MiB,mount=/b"];
    run(&[&["system", "create", "scribe", "--image", "writer", "--command", WRITER, "--start"][..], &disks].concat())?;
    let inside = |name: &str, script: &str| run(&["system", "exec", name, "--", "sh", "-c", script]);
    inside("scribe", "echo first > /a/word; busybox chown 33:44 /a/word")?;
    run(&["snapshot", "create", "scribe", "first"])?;
    inside("scribe", "echo second > /a/word")?;
    run(&["backup", "create", "boxes/scribe"])?;
    inside("scribe", "echo third > /a/word")?;

    // The container continues if the hypervisor dies while it is paused.
    let points = Failpoints::open(world.node.layout())?;
    points.arm("hypervisor.snapshot.frozen", Mode::Kill, 1)?;
    let failed = world.node.acpctl(&["backup", "create", "boxes/scribe"])?;
    ensure!(failed.status != 0 && nas.list("scribe")?.len() == 1, "{failed:?}");
    drop(points);
    wait_for("the container to continue", LIMIT, || {
        let grows = "a=$(busybox wc -c < /a/count); busybox usleep 200000; [ $a != $(busybox wc -c < /a/count) ]";
        inside("scribe", grows).map_err(|error| format!("{error:#}"))
    })?;

    // Both disks are from the same moment, and contain what the container had not synced.
    let state = "busybox cat /a/word; busybox stat -c %u:%g /a/word; echo $(($(busybox wc -l < /a/count) - $(busybox wc -l < /b/count)))";
    run(&["backup", "restore", "boxes/scribe", "--as", "copy"])?;
    run(&["system", "set", "copy", "--command", "busybox sleep 1000"])?;
    world.start_system("copy")?;
    let copied = inside("copy", state)?;
    ensure!(["second\n33:44\n0\n", "second\n33:44\n1\n"].contains(&copied.as_str()), "{copied:?}");
    // The snapshot and the base of the backup move with their disk.
    run(&["pool", "create", "shelf"])?;
    world.stop_system("scribe")?;
    run(&["system", "move-disk", "scribe", "a", "shelf"])?;
    world.start_system("scribe")?;
    run(&["--yes", "snapshot", "restore", "scribe", "first"])?;
    ensure!(inside("scribe", state)?.starts_with("first\n33:44"), "the snapshot differs");
    run(&["system", "set", "scribe", "--image", "reviser"])?;
    run(&["--yes", "backup", "restore", "boxes/scribe", "--start"])?;
    ensure!(world.show("scribe")?.spec["disks"]["root"]["image"] == "writer", "the image is not that of the backup");
    ensure!(inside("scribe", state)?.starts_with("second\n33:44"), "the backup differs");
    run(&["system", "clone", "scribe", "twin", "--snapshot", "first"])?;
    world.start_system("twin")?;
    ensure!(inside("twin", state)?.starts_with("first\n33:44"), "the clone differs");
    nas.restic(&["check", "--read-data"])?;
    run(&["--yes", "system", "delete", "--purge", "--force", "twin", "scribe", "copy"])?;
    run(&["--yes", "pool", "delete", "shelf"])?;
    run(&["--yes", "image", "delete", "writer"])?;
    run(&["--yes", "image", "delete", "reviser"])?;
    run(&["--yes", "repository", "delete", "boxes"]).map(drop)
}

/// Runs `containers/layers.sh` in a virtual machine, because the host's kernel may lack `nbd`.
fn layered(release: &Release) -> Result<()> {
    let (dir, files) = (Directory::closed("layers")?, Path::new(env!("CARGO_TARGET_TMPDIR")).join("layers"));
    fs::create_dir_all(&files)?;
    make_image(&files)?;
    tool(&files, "tar", &["-C", "image", "-cf", "box.tar", "."])?;
    let (lab, programs) = (dir.0.join("acp"), release.bin.to_string_lossy());
    xtask(&["lab", "up", "--vm", "--nodes", "1", "--bin-dir", &programs], &lab)?;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/containers/layers.sh");
    println!("{}", xtask(&["lab", "exec", "n1", "--", "sh", script, &files.join("box.tar").to_string_lossy()], &lab)?);
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}

fn whole_life(world: &World) -> Result<()> {
    let registry = Registry::start(world)?;
    let run = |arguments: &[&str]| world.node.run(arguments);
    let name = format!("docker://{REGISTRY}/box:1");
    let missing =
        world.refused(&["image", "import", "box", &format!("docker://{REGISTRY}/box:9"), "--allow-local"], 2)?;
    ensure!(missing.contains("there is no image"), "{missing}");
    run(&["image", "import", "box", &name, "--allow-local"])?;
    run(&["image", "import", "newer-box", &name, "--allow-local"])?;
    drop(registry);

    let create = ["system", "create", "crate", "--type", "container", "--image", "box", "--network", "default"];
    let twice = world.refused(&[&create[..], &["--disk", "a,size=32MiB,mount=/proc/x"]].concat(), 64)?;
    ensure!(twice.contains("cannot be a mount point"), "unexpected output: {twice:?}");
    // One disk for all changes of the container, and another one for its data.
    let disks = ["--disk", "own,size=32MiB,mount=/", "--disk", "data,size=32MiB,mount=/srv/data"];
    run(&[&create[..], &disks, &["--memory", "64MiB", "--env", "GREETING=acp", "--command", COMMAND, "--start"]]
        .concat())?;
    let shown = world.show("crate")?;
    let address: IpAddr = shown.spec["nics"]["default"]["address"].as_str().context("an address")?.parse()?;
    let starts = || {
        let page = world.node.layout().namespace().run(|| http::fetch((address, 80).into(), "/starts", ""));
        page.map(|page| page.matches("start\n").count()).map_err(|error| format!("{error:#}"))
    };
    wait_for("the container to answer", LIMIT, || {
        starts().and_then(|count| if count == 1 { Ok(()) } else { Err(count.to_string()) })
    })?;
    ensure!(world.console("crate")?.contains("served by acp"), "{}", world.console("crate")?);
    nobody_on_the_host(world)?;

    let said = world.node.acpctl(&["system", "exec", "crate", "--", "sh", "-c", "hostname; echo bad >&2; exit 7"])?;
    ensure!((said.status, said.stdout.trim(), said.stderr.trim()) == (7, "crate", "bad"), "{said:?}");
    let missing = world.refused(&["system", "exec", "crate", "--", "no-such-program"], 127)?;
    ensure!(missing.contains("not found"), "{missing}");
    let ports =
        run(&["system", "exec", "crate", "--", "busybox", "cat", "/proc/sys/net/ipv4/ip_unprivileged_port_start"])?;
    ensure!(ports.trim() == "0", "its users can serve ports from {ports}");
    echo_much(world)?;
    let fill = "busybox dd if=/dev/zero of=/fill bs=1M count=40; busybox rm /fill; echo kept > /srv/data/file";
    let said = world.node.acpctl(&["system", "exec", "crate", "--", "sh", "-c", fill])?;
    ensure!(said.status == 0 && said.stderr.contains("No space left"), "{said:?}");
    let reason = || -> Result<String, String> {
        let status = world.show("crate").map_err(|error| format!("{error:#}"))?.status;
        Ok(status["reason"].as_str().unwrap_or_default().to_owned())
    };
    // The reason stands only during the pause before the restart, which a busy machine can miss. Each pause is twice as long.
    let (mut kills, mut is_reported) = (0, false);
    while !is_reported {
        ensure!(kills < 4, "the exit of its program is never reported");
        let program = members(world)?.into_iter().find(|pid| process::name(*pid) == "httpd");
        Identity::of(program.context("its program runs")?).context("its program runs")?.signal(Signal::KILL)?;
        kills += 1;
        is_reported = wait_for("the exit of its program to be reported", LIMIT, || match reason()? {
            said if said.contains("status 137; restarting in") => Ok(true),
            _ if starts() == Ok(1 + kills) => Ok(false),
            said => Err(said),
        })?;
    }
    wait_for("its program to be started again", LIMIT, || match starts() {
        Ok(count) if count == 1 + kills => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    wait_for("its status to be without a reason", LIMIT, || {
        reason().and_then(|said| if said.is_empty() { Ok(()) } else { Err(said) })
    })?;
    run(&["system", "pause", "crate"])?;
    let program = members(world)?.into_iter().find(|pid| process::name(*pid) == "httpd").context("its program")?;
    ensure!(process::status(program, "State")?.starts_with('T'), "a paused container runs");
    run(&["system", "resume", "crate"])?;
    wait_for("it to go on", LIMIT, || starts().map(drop))?;

    let said = run(&["system", "set", "crate", "--image", "newer-box"])?;
    ensure!(said.contains("with its next start or reboot: disk root"), "unexpected output: {said:?}");
    run(&["--yes", "image", "delete", "box"])?;
    world.stop_system("crate")?;
    world.start_system("crate")?;
    wait_for("its written data to be available", LIMIT, || {
        starts().and_then(|count| if count == 2 + kills { Ok(()) } else { Err(count.to_string()) })
    })?;
    let said = run(&["system", "exec", "crate", "--", "busybox", "cat", "/srv/data/file"])?;
    ensure!(said.trim() == "kept", "its disk contains {said:?}");
    process_limit_is_reported(world)?;
    world.stop_system("crate")?;
    let uid = world.show("crate")?.uid.replace('-', "");
    world.delete("crate")?;
    ensure!(!world.node.layout().state().join("containers").join(uid).exists(), "its files are still there");
    run(&["--yes", "image", "delete", "newer-box"]).map(drop)
}

/// Sends more data to a program than all pipes can hold, while the program sends it back.
fn echo_much(world: &World) -> Result<()> {
    let dir = world.scratch("echo")?;
    let (sent, back) = (dir.join("sent"), dir.join("back"));
    fs::write(&sent, vec![b'x'; 3 << 20])?;
    let mut command = acpctl_command(world.node.layout(), &["system", "exec", "crate", "--", "busybox", "cat"]);
    let mut echo = command.stdin(fs::File::open(&sent)?).stdout(fs::File::create(&back)?).spawn()?;
    let ended = wait_for("the program's end", LIMIT, || match echo.try_wait() {
        Ok(Some(status)) => Ok(status),
        other => Err(format!("{other:?}")),
    });
    if ended.is_err() {
        echo.kill()?;
        echo.wait()?;
    }
    ensure!(ended?.success() && fs::read(&sent)? == fs::read(&back)?, "the returned data differs");
    Ok(())
}

/// Returns the cgroup of the container's program.
fn group(world: &World) -> Result<PathBuf> {
    let status = world.show("crate")?.status;
    let monitor = i32::try_from(status["pid"].as_i64().context("it has a process")?)?;
    let own = cgroup::of_process(monitor, "pids").or_else(|_none| cgroup::of_process(monitor, ""))?;
    Ok(own.with_file_name("program"))
}

/// Lowers the container's limit of processes to those that it has.
fn process_limit_is_reported(world: &World) -> Result<()> {
    let file = group(world)?.join("pids.max");
    let limit = fs::read(&file)?;
    fs::write(&file, fs::read(file.with_file_name("pids.current"))?)?;
    let reported = wait_for("the limit to be reported", LIMIT, || {
        let reason = world.show("crate").map_err(|error| format!("{error:#}"))?.status["reason"].to_string();
        if reason.contains("has reached its limit of") { Ok(()) } else { Err(reason) }
    });
    fs::write(&file, limit)?;
    reported
}

/// Returns the processes of the container and its monitor.
fn members(world: &World) -> Result<Vec<i32>> {
    let program = group(world)?;
    let read = |group: &Path| fs::read_to_string(group.join("cgroup.procs"));
    let members = read(&program)? + &read(&program.with_file_name("monitor"))?;
    Ok(members.lines().map(str::parse).collect::<Result<_, _>>()?)
}

/// Checks that every process of the container and its monitor has a user that is unknown to the host and has no rights
/// there.
fn nobody_on_the_host(world: &World) -> Result<()> {
    let members = members(world)?;
    ensure!(members.len() >= 2, "there is no container beside its monitor: {members:?}");
    let own = |pid: &str, kind: &str| fs::read_link(format!("/proc/{pid}/ns/{kind}"));
    for pid in members {
        for field in ["Uid", "Gid"] {
            for id in process::status(pid, field)?.split_whitespace() {
                let id: u64 = id.parse()?;
                ensure!(id >= NAMESPACED, "process {pid} has the {field} {id}");
            }
        }
        // Setuid programs work, but no program of the host is within reach.
        let root = format!("/proc/{pid}/root");
        ensure!(!Path::new(&root).join("etc/shadow").exists(), "process {pid} sees the files of the host");
        for kind in ["user", "net", "mnt", "ipc", "uts"] {
            ensure!(own(&pid.to_string(), kind)? != own("self", kind)?, "process {pid} shares {kind} with the host");
        }
    }
    Ok(())
}

/// User of a registry that needs a login, and its line for the password `s3cret`.
const LOGIN: &str = "ci:s3cret";
const PASSWORDS: &str = "ci:$2b$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG\n";

/// A program in the node's network namespace, which is ended when this is dropped.
pub(crate) struct Server(Child);

impl Server {
    pub(crate) fn start(world: &World, command: &mut Command) -> Result<Self> {
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let started = world.node.layout().namespace().run(|| Ok(command.spawn()?));
        started.map(Self).with_context(|| format!("cannot run {command:?}"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Registry with the image `box:1`.
pub(crate) struct Registry {
    dir: PathBuf,
    _server: Server,
}

impl Registry {
    pub(crate) fn start(world: &World) -> Result<Self> {
        Self::with(world, "")
    }

    fn with_login(world: &World) -> Result<Self> {
        Self::with(world, "auth: {htpasswd: {realm: acp, path: passwords}}")
    }

    fn with(world: &World, settings: &str) -> Result<Self> {
        let dir = world.scratch("registry")?;
        let text = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: store}}}}\nhttp: {{addr: {REGISTRY}}}\n{settings}"
        );
        fs::write(dir.join("config.yml"), text)?;
        fs::write(dir.join("passwords"), PASSWORDS)?;
        make_image(&dir)?;
        let server =
            Server::start(world, Command::new("docker-registry").args(["serve", "config.yml"]).current_dir(&dir))?;
        let registry = Self { dir, _server: server };
        registry.push(world).map(|()| registry)
    }

    /// Publishes a new version of the image, which has this environment variable.
    pub(crate) fn publish(&self, world: &World, variable: &str) -> Result<()> {
        tool(&self.dir, "umoci", &["config", "--image", "image:1", "--config.env", variable])?;
        self.push(world)
    }

    fn push(&self, world: &World) -> Result<()> {
        let line = format!(
            "--insecure-policy copy -q --dest-tls-verify=false --dest-creds {LOGIN} oci:image:1 docker://{REGISTRY}/box:1"
        );
        let arguments: Vec<&str> = line.split(' ').collect();
        world.node.layout().namespace().run(|| {
            let push = || tool(&self.dir, "skopeo", &arguments).map_err(|error| format!("{error:#}"));
            wait_for("the registry to take the image", LIMIT, push)
        })
    }
}

/// Creates an image with busybox and its libraries.
pub(crate) fn make_image(dir: &Path) -> Result<()> {
    let script = "set -e; rm -rf image; mkdir -p root/bin root/srv; cp /bin/busybox root/bin; \
        for tool in sh httpd hostname; do ln -sf busybox root/bin/$tool; done; \
        for file in $(ldd /bin/busybox | grep -o '/[^ ]*'); do mkdir -p root$(dirname $file); cp -L $file root$file; done; \
        umoci init --layout image; umoci new --image image:1; umoci insert --image image:1 root /; \
        umoci config --image image:1 --config.cmd sh --config.env PATH=/bin";
    tool(dir, "sh", &["-c", script])
}

/// Runs a program in a directory.
pub(crate) fn tool(dir: &Path, program: &str, arguments: &[&str]) -> Result<()> {
    let output =
        Command::new(program).args(arguments).current_dir(dir).output().with_context(|| format!("no {program}"))?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
