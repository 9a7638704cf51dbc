//! Translates the spec of a container, and the settings of its image, for Podman. Nothing here touches a file.

use std::collections::BTreeMap;

use acp_wire_model::{
    container::{Container, HealthCheck, OpenQuote, Seconds, TmpfsSpec, words},
    resource::BoundedU32,
    system::SystemSpec,
};
use serde_json::{Value, json};

use crate::paths::{DIRECTORY, HOSTNAME, HOSTS, RESOLV_CONF};

/// Name of the only container of this unit.
pub(crate) const NAME: &str = "container";

/// Pipe to which `conmon` writes the output, and files with the IDs of `conmon` and of the first process.
pub(crate) const OUTPUT: &str = "/mnt/output";
pub(crate) const CONMON_PID: &str = "/mnt/conmon.pid";
pub(crate) const FIRST_PID: &str = "/mnt/first.pid";

pub(crate) const SECCOMP: &str = "/mnt/seccomp.json";

/// The unit has its own network, and the framework owns its cgroups. The monitor runs the health check, and keeps the volumes.
const FIXED: &str = "--network=host --cgroups=disabled --cgroupns=private --pull=never --no-healthcheck --no-hosts \
    --image-volume=ignore --systemd=false --read-only-tmpfs=false --http-proxy=false --log-driver=k8s-file";

/// Value of `oom_score_adj` for a program that may use more memory than is reserved for it. It is killed first when the
/// node has none left.
const KILLED_FIRST: u32 = 500;

/// Programs that have to be process 1 and reap orphaned processes themselves.
const INITS: [&str; 9] =
    ["catatonit", "docker-init", "dumb-init", "init", "my_init", "runsvdir", "systemd", "tini", "tini-static"];

/// Path of the init process in the container.
pub(crate) const INIT: &str = "/dev/init";

/// Podman neither reads nor changes these files of the image if something is mounted there. [`crate::runtime`] drops the mounts.
pub(crate) const DECOYS: [&str; 2] = ["/etc/passwd", "/etc/group"];

/// Docker's search path for an image without one.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(crate) fn host_name(container: &Container) -> String {
    container.spec.container.hostname.as_ref().map_or_else(|| container.name.host_name(), ToString::to_string)
}

/// Returns where a file of the spec is kept. This is in memory, so secrets reach no disk.
pub(crate) fn file_source(name: &str) -> String {
    format!("{DIRECTORY}/file-{name}")
}

fn texts(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap_or_default()
}

/// Returns the program and its arguments. An init process reaps orphans, forwards signals, and can end programs that ignore
/// signals. In a container on hold, it only waits.
pub(crate) fn command_line(
    Container { spec, is_held, .. }: &Container,
    settings: &Value,
) -> Result<Vec<String>, OpenQuote> {
    if *is_held {
        return Ok(vec![INIT.to_owned(), "-P".to_owned()]);
    }
    let (mut line, usual) = match &spec.container.command {
        Some(command) => (words(command)?, Vec::new()),
        None => (texts(&settings["Entrypoint"]), texts(&settings["Cmd"])),
    };
    line.extend(spec.container.arguments.as_deref().map_or(Ok(usual), words)?);
    let is_init = |program: &String| program.rsplit('/').next().is_some_and(|name| INITS.contains(&name));
    if line.first().is_some_and(|program| spec.container.init.unwrap_or_else(|| !is_init(program))) {
        line.splice(0..0, [INIT.to_owned(), "--".to_owned()]);
    }
    Ok(line)
}

/// Returns the fields of the process for [`crate::runtime`]. `runc` adds the user's `HOME`, and creates the working directory.
pub(crate) fn process(container: &Container, settings: &Value, line: &[String]) -> Value {
    let (own, of_image) = (&container.spec.container, texts(&settings["Env"]));
    let host_name = host_name(container);
    let mut env = BTreeMap::from([("PATH", PATH), ("HOSTNAME", &host_name)]);
    env.extend(own.tty.then_some(("TERM", "xterm")));
    env.extend(of_image.iter().filter_map(|entry| entry.split_once('=')));
    env.extend(own.env.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let env: Vec<String> = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let directory = own.workdir.as_deref().or(settings["WorkingDir"].as_str()).unwrap_or_default();
    let mut process = json!({ "args": line, "env": env, "cwd": format!("/{}", directory.trim_start_matches('/')) });
    if own.burst_memory {
        process["oomScoreAdj"] = json!(KILLED_FIRST);
    }
    if own.tty {
        process["consoleSize"] = json!({ "height": 24, "width": 80 });
    }
    process
}

/// Returns the options of each tmpfs by its path, for [`crate::runtime`]. Podman does not know all of them.
pub(crate) fn tmpfs_options(spec: &SystemSpec) -> BTreeMap<&str, Vec<String>> {
    let options = |tmpfs: &TmpfsSpec| {
        let TmpfsSpec { mount: _, size_bytes, mode, no_exec, uid, gid } = tmpfs;
        let given = [
            size_bytes.map(|size| format!("size={}", size.bytes())),
            Some(format!("mode={}", mode.as_deref().unwrap_or("1777"))),
            no_exec.then(|| "noexec".to_owned()),
            uid.map(|uid| format!("uid={uid}")),
            gid.map(|gid| format!("gid={gid}")),
        ];
        ["nosuid", "nodev"].map(str::to_owned).into_iter().chain(given.into_iter().flatten()).collect()
    };
    spec.container.tmpfs.0.values().map(|tmpfs| (tmpfs.mount.as_str(), options(tmpfs))).collect()
}

/// Returns the mounts for the devices, which the framework has created in the same order.
pub(crate) fn devices(spec: &SystemSpec) -> impl Iterator<Item = (String, String, bool)> {
    let paths = spec.devices.0.values().filter_map(|device| device.path.clone());
    paths.enumerate().map(|(number, inside)| (inside, format!("{DIRECTORY}/devices/{number}"), false))
}

/// Returns the option for a mount. Podman reads it as CSV.
fn mount(kind: &str, inside: &str, options: &str) -> String {
    format!("--mount=type={kind},\"destination={}\",{options}", inside.replace('"', "\"\""))
}

/// Returns the arguments of `podman create` before the image. `binds` has paths in the container with their sources, and
/// whether they are read-only.
pub(crate) fn create(container: &Container, binds: &[(String, String, bool)]) -> Vec<String> {
    let own = &container.spec.container;
    let mut all: Vec<String> = ["create"].into_iter().chain(FIXED.split_whitespace()).map(str::to_owned).collect();
    all.extend([
        format!("--name={NAME}"),
        format!("--hostname={}", host_name(container)),
        format!("--log-opt=path={OUTPUT}"),
        format!("--conmon-pidfile={CONMON_PID}"),
        format!("--pidfile={FIRST_PID}"),
        format!("--security-opt=seccomp={SECCOMP}"),
        // Databases and browsers share more memory between their processes than Docker's 64 MiB. It counts as the container's.
        format!("--shm-size={}b", own.shm_size_bytes.unwrap_or(container.memory_limit).bytes()),
        // The real ones are in `process`.
        "--entrypoint=program".to_owned(),
        "--user=0:0".to_owned(),
        "--workdir=/".to_owned(),
    ]);
    let switches = [
        (own.tty, "--tty"),
        (own.tty || own.stdin_open, "--interactive"),
        (own.read_only, "--read-only"),
        (own.no_new_privileges, "--security-opt=no-new-privileges"),
        (container.spec.capabilities().is_empty(), "--cap-drop=ALL"),
    ];
    all.extend(switches.into_iter().filter(|(is_on, _option)| *is_on).map(|(_is_on, option)| option.to_owned()));
    let mut binds = binds.to_vec();
    binds.extend(own.files.0.iter().map(|(name, file)| (file.absolute_path(), file_source(name.as_str()), true)));
    let own_files = [("/etc/hosts", HOSTS), ("/etc/hostname", HOSTNAME), ("/etc/resolv.conf", RESOLV_CONF)];
    for (inside, source) in own_files.into_iter().chain(DECOYS.map(|path| (path, path))) {
        if binds.iter().all(|(other, ..)| other != inside) {
            binds.push((inside.to_owned(), source.to_owned(), own.read_only));
        }
    }
    all.extend(
        binds
            .iter()
            .map(|(inside, source, read_only)| mount("bind", inside, &format!("source={source},ro={read_only}"))),
    );
    all.extend(own.tmpfs.0.values().map(|tmpfs| mount("tmpfs", &tmpfs.mount, "notmpcopyup")));
    all
}

/// Returns the health check. Settings that the spec lacks come from the image if its test is used, with Docker's defaults.
pub(crate) fn health_check(spec: &SystemSpec, settings: &Value) -> Option<HealthCheck> {
    let (of_image, mut spec) = (&settings["Healthcheck"], spec.clone());
    let check = &mut spec.container.health_check;
    if check.probe.is_none() {
        let words = match texts(&of_image["Test"]).split_first()? {
            (kind, line) if kind == "CMD-SHELL" => vec!["/bin/sh".to_owned(), "-c".to_owned(), line.join(" ")],
            (kind, words) if kind == "CMD" => words.to_vec(),
            _ => return None,
        };
        let quoted: Vec<String> = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
        let number = |key: &str, unit: u64| u32::try_from(of_image[key].as_u64()?.div_ceil(unit)).ok();
        let seconds = |key: &str| number(key, 1_000_000_000);
        check.probe = Some(quoted.join(" "));
        check.interval_s = check.interval_s.or_else(|| Seconds::new(seconds("Interval")?));
        check.timeout_s = check.timeout_s.or_else(|| Seconds::new(seconds("Timeout")?));
        check.failures = check.failures.or_else(|| BoundedU32::new(number("Retries", 1)?));
        check.grace_s = check.grace_s.or_else(|| BoundedU32::new(seconds("StartPeriod")?));
    }
    spec.health_check()
}

#[cfg(test)]
mod tests {
    use acp_wire_model::container::Probe;

    use super::*;

    fn container(own: &Value) -> Container {
        let spec = json!({ "node": "n1", "container": own });
        serde_json::from_value(
            json!({ "name": "Web.1", "identity": "00000000-0000-0000-0000-000000000001", "spec": spec, "mounts": [], "is_held": false, "memory_limit": 1 << 30 }),
        )
        .expect("valid")
    }

    #[test]
    fn the_spec_overrides_the_image() {
        let settings = json!({ "Entrypoint": ["start"], "Cmd": ["nginx"], "Env": ["PATH=/bin", "A=b"] });
        for (own, line) in [
            (json!({}), "/dev/init|--|start|nginx"),
            (json!({ "init": false, "arguments": "-t" }), "start|-t"),
            (json!({ "init": false, "arguments": "" }), "start"),
            (json!({ "command": "/sbin/tini -c 'a b'", "arguments": "a" }), "/sbin/tini|-c|a b|a"),
        ] {
            assert_eq!(command_line(&container(&own), &settings).expect("valid").join("|"), line);
        }
        let own = container(&json!({ "env": { "PATH": "/secret", "_A": "b=c" }, "command": "sh secret" }));
        assert_eq!(process(&own, &settings, &[])["env"], json!(["A=b", "HOSTNAME=web-1", "PATH=/secret", "_A=b=c"]));
        assert!(!create(&own, &[]).concat().contains("secret"));
    }

    #[test]
    fn a_path_cannot_add_options_to_its_mount() {
        let all = create(&container(&json!({})), &[("/a\",source=/".to_owned(), "/mnt/disk0".to_owned(), true)]);
        assert!(
            all.contains(&r#"--mount=type=bind,"destination=/a"",source=/",source=/mnt/disk0,ro=true"#.to_owned()),
            "{all:?}"
        );
    }

    #[test]
    fn the_check_of_the_image_applies_unless_the_spec_has_one() {
        let settings =
            json!({ "Healthcheck": { "Test": ["CMD-SHELL", "test 'a'"], "Interval": 1_500_000_000, "Retries": 7 } });
        let check = |own: Value| {
            let found = health_check(&container(&json!({ "health_check": own })).spec, &settings);
            found.map(|check| (check.probe, check.every.as_secs(), check.failures))
        };
        let shell = Probe::Command(["/bin/sh", "-c", "test 'a'"].map(str::to_owned).into());
        assert_eq!(check(json!({ "failures": 2 })), Some((shell, 2, 2)));
        assert_eq!(check(json!({ "probe": "tcp:80" })), Some((Probe::Tcp(80), 30, 3)));
        assert_eq!(check(json!({ "probe": "none" })), None);
    }
}
