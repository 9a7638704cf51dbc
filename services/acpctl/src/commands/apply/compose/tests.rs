//! Tests of the translation. The end-to-end tests run whole stacks.

use std::fs;

use acp_base::Uid;

use super::*;
use crate::args::Prune;

/// Translates the project `shop` with these files, of which the first is the compose file.
fn translated(texts: &[(&str, &str)], existing: &[(Kind, &str, Value)]) -> Result<Stack, String> {
    translated_with(texts, existing, None)
}

fn translated_with(
    texts: &[(&str, &str)],
    existing: &[(Kind, &str, Value)],
    prune: Option<Prune>,
) -> Result<Stack, String> {
    let temporary = tempfile::tempdir().expect("a directory");
    for (name, text) in texts {
        let path = temporary.path().join("shop").join(name);
        fs::create_dir_all(path.parent().expect("it has one")).and_then(|()| fs::write(path, text)).expect("written");
    }
    let files = vec![temporary.path().join("shop")];
    let args = ApplyArgs { files, manifest: None, prune, plan: false, data: false, profile: Vec::new() };
    let object = |(kind, name, spec): &(Kind, &str, Value)| Object {
        kind: *kind,
        name: (*name).to_owned(),
        uid: Uid::from_u128(1),
        version: 1,
        spec: spec.clone(),
        runtime: Default::default(),
        slots: Vec::new(),
    };
    let cluster = Cluster { node: "n1".parse().expect("a name"), objects: existing.iter().map(object).collect() };
    let found = files::find(&args.files).expect("readable").expect("a compose file");
    let project = files::read(&found, None, files::Variables::new()).map_err(|failure| failure.message)?;
    translate(&project, &cluster, &args).map_err(|failure| failure.message)
}

fn spec(stack: &Stack, kind: Kind, name: &str) -> Value {
    stack.objects[&(kind, name.parse().expect("a name"))].clone()
}

#[test]
fn a_service_becomes_a_system() {
    let compose = r#"
name: shop
services:
  web:
    image: nginx:${TAG:-1}
    command: [sh, -c, "echo a"]
    environment: [A=1, FROM_FILE, UNSET]
    ports: ["8080:80", "127.0.0.1:9:9", {target: 53, published: 53, protocol: udp}]
    volumes: ["./conf:/etc/app/:ro", "files:/files:ro"]
    depends_on: [db]
    healthcheck: {test: "true", interval: 1m30s, retries: 5}
    mem_limit: 1.5g
  db:
    image: postgres
    restart: unless-stopped
    volumes: ["data:/data", "files:/files"]
    secrets: [password]
  debug: {image: busybox, profiles: [debug]}
volumes: {data: , files: }
secrets: {password: {environment: FROM_FILE}}
"#;
    let files = [
        ("compose.yaml", compose),
        ("compose.override.yaml", "services: {web: {environment: {A: 2}}}"),
        (".env", "TAG=1.27\nFROM_FILE=@x"),
        ("conf/sub/a.ini", "x\n"),
    ];
    let stack =
        translated(&files, &[(Kind::Network, "other", json!({"address": "10.78.0.1/23"}))]).expect("translated");
    let web = json!({
        "node": "n1", "type": "container", "start_order": 51, "container": {"restart": "never",
        "read_only": false, "init": false, "arguments": "sh -c 'echo a'", "env": {"A": "2", "FROM_FILE": "@x"},
        "health_check": {"probe": "/bin/sh -c true", "interval_s": 90, "timeout_s": 30, "failures": 5,
        "grace_s": 0, "start_interval_s": 5}, "depends_on": {"shop-db": {"condition": "started"}},
        "burst_memory": false, "burst_cpus": true, "files": {"etc-app-sub-a.ini": {"path": "/etc/app/sub/a.ini",
        "content": "x\n", "mode": "644"}}}, "autostart": false, "memory_bytes": 3 << 29,
        "disks": {"root": {"image": "nginx-1.27"}, "own": {"mount": "/", "size_bytes": 10_u64 << 30}},
        "shares": {"shop-files": {"mount": "/files", "read_only": true}}, "nics": {"default": {"network": "shop",
        "aliases": ["web"], "forwards": {"tcp8080": "8080:80", "udp53": "53:53/udp"}}},
        "notes": {"tags": {"stack": "shop"}},
    });
    assert_eq!(spec(&stack, Kind::System, "shop-web"), web);
    let db = spec(&stack, Kind::System, "shop-db");
    assert_eq!(db["disks"]["data"], json!({"mount": "/data", "volume": "shop-data", "size_bytes": 10_u64 << 30}));
    assert_eq!(db["container"]["files"]["run-secrets-password"]["content"], "@x");
    assert_eq!(spec(&stack, Kind::Network, "shop")["address"], "10.78.2.1/24");
    assert_eq!((stack.services.len(), stack.images.len()), (2, 2));
    assert!(matches!(stack.notes.as_slice(), [note] if note.contains("port 9 is not forwarded")), "{:?}", stack.notes);
}

#[test]
fn conditions_health_checks_and_anonymous_volumes_match_docker() {
    let compose = "
services:
  db: {image: x, volumes: [/var/cache], healthcheck: {test: x, interval: 0s, start_period: 20s, start_interval: 2s, retries: 0}}
  job: {image: x}
  web:
    image: x
    depends_on: {db: {condition: service_healthy, required: false}, job: {condition: service_completed_successfully}}
";
    let stack = translated(&[("compose.yaml", compose)], &[]).expect("translated");
    let wanted = json!({"shop-db": {"condition": "healthy", "optional": true}, "shop-job": {"condition": "completed"}});
    assert_eq!(spec(&stack, Kind::System, "shop-web")["container"]["depends_on"], wanted);
    let db = spec(&stack, Kind::System, "shop-db");
    let timing = ["interval_s", "grace_s", "start_interval_s", "failures"]
        .map(|field| db["container"]["health_check"][field].as_u64());
    assert_eq!(timing, [Some(30), Some(20), Some(2), None]);
    assert_eq!(db["disks"]["at-var-cache"], json!({"mount": "/var/cache", "size_bytes": 10_u64 << 30}));
}

#[test]
fn local_data_is_copied_only_to_new_disks() {
    let files =
        [("compose.yaml", "{name: shop, services: {db: {image: a, volumes: ['./data:/data']}}}"), ("data/file", "old")];
    let copies =
        |existing: &[(Kind, &str, Value)]| translated(&files, existing).expect("translated").services[0].content.len();
    let mut system = spec(&translated(&files, &[]).expect("translated"), Kind::System, "shop-db");
    assert_eq!((copies(&[]), system["notes"]["tags"][UNFILLED].is_string()), (1, true));
    assert_eq!(copies(&[(Kind::System, "shop-db", system.clone())]), 1, "the copy was interrupted");
    system["notes"] = json!({"tags": {"stack": "shop"}});
    assert_eq!(copies(&[(Kind::System, "shop-db", system)]), 0);
    assert_eq!(copies(&[(Kind::Volume, "default/shop-data", json!({}))]), 0, "the volume was detached");
}

#[test]
fn unsupported_compose_files_are_rejected_with_a_hint() {
    let holder = json!({"node": "n1", "disks": {"v": {"volume": "shop-v"}}, "notes": {"tags": {"stack": "shop"}}});
    let existing = [(Kind::System, "shop-old", holder), (Kind::System, "shop-mine", json!({"node": "n1"}))];
    for (services, reason) in [
        ("a: {build: .}", "docker save -o image.tar shop-a"),
        ("a: {image: x, privileged: true}", "service a: privileged: containers have no access"),
        ("a: {image: x, imgae: y}", "imgae: this key is unknown"),
        ("a: {image: x, volumes: ['/var/run/docker.sock:/s']}", "no Docker socket"),
        ("a: {image: x, volumes: ['./missing.conf:/a.conf:ro']}", "missing.conf does not exist"),
        ("a: {image: x, network_mode: host}", "use ports"),
        ("a: {image: x, depends_on: [b]}, b: {image: x, depends_on: [a]}", "in a cycle"),
        (
            "a: {image: x, depends_on: {b: {condition: service_healthy}}}, b: {image: x, healthcheck: {disable: true}}",
            "b has no health check",
        ),
        ("a: {image: x, depends_on: {b: {condition: healthy}}}, b: {image: x}", "is no condition"),
        ("a: {image: x, depends_on: {b: {conditon: service_healthy}}}, b: {image: x}", "the keys are condition"),
        (
            "a: {image: x, depends_on: {b: {condition: service_completed_successfully}}}, b: {image: x, restart: always}",
            "b never completes",
        ),
        ("a: {image: x, healthcheck: {test: x, start_time: 5s}}", "start_time is unknown"),
        ("a: {image: x, volumes: [{type: volume, source: v, target: /v, volume: {subpath: p}}]}", "subpath is unknown"),
        ("a: {image: x, deploy: {resources: {limits: {memroy: 1g}}}}", "limits: memroy is unknown"),
        ("a: {image: x, tmpfs: '/t:huge=always'}", "option huge=always"),
        ("a: {image: x, security_opt: ['seccomp:unconfined']}", "cannot have seccomp:unconfined"),
        ("old: {image: x, volumes: ['v:/v']}, b: {image: x, volumes: ['v:/v']}", "it is a disk of shop-old"),
        ("renamed: {image: x, volumes: ['v:/v']}", "acpctl system rename shop-old shop-SERVICE"),
        ("mine: {image: x}", "system shop-mine exists and is not part of this stack"),
    ] {
        let text = format!("services: {{{services}}}\nvolumes: {{v: }}");
        let said = translated(&[("compose.yaml", &text)], &existing).expect_err(services);
        assert!(said.contains(reason), "{services}: {said}");
    }
}

#[test]
fn services_of_unselected_profiles_and_other_projects_are_protected() {
    let system = |notes: Value| [(Kind::System, "shop-db", json!({"node": "n1", "notes": notes}))];
    let file = ("compose.yaml", "services: {web: {image: x}, db: {image: x, profiles: [db]}}");
    let (own, prune) = (system(json!({"tags": {"stack": "shop"}})), Some(Prune::Data));
    let said = translated_with(&[file], &own, prune).expect_err("the profile is not selected");
    assert!(said.contains("would delete the service db: add --profile db"), "{said}");
    let stack = translated_with(&[file, (".env", "COMPOSE_PROFILES=a,db")], &own, prune).expect("it is selected");
    assert_eq!(stack.services.len(), 2);

    let other = system(spec(&stack, Kind::System, "shop-db")["notes"].clone());
    let said = translated(&[file], &other).expect_err("this is another directory");
    assert!(said.contains("if this is the same project, add --manifest shop"), "{said}");
}
