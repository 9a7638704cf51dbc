//! Translations of projects as Docker Compose prints them.

#[cfg(test)]
mod tests {
    use acp_core_compose::{Cluster, Project, Translation, stack_name, translate};
    use acp_wire_api::orchestrator::stack::{KeyVerdict, StackSource};
    use acp_wire_model::{Kind, Object};
    use serde_json::{Value, json};

    /// Translates the services of `shop`, in a cluster that has the objects of an earlier translation.
    fn shop(services: &Value, source: &Value, earlier: Option<&Translation>) -> Translation {
        let volumes = json!({ "data": { "name": "shop_data" } });
        let document = json!({ "name": "shop", "services": services, "volumes": volumes, "networks": { "default": { "name": "shop_default" } } });
        let all_services = services.as_object().into_iter().flat_map(|all| all.keys().cloned()).collect();
        let mut source: StackSource =
            serde_json::from_value(with(source, &json!({ "directory": "/srv/shop" }))).expect("a source");
        source.accept = false;
        let object = |kind, name: &str, spec: Value| {
            let (name, uid) = (name.to_owned(), acp_base::Uid::from_u128(1));
            Object { kind, name, uid, version: 1, spec, runtime: Default::default(), slots: Vec::new() }
        };
        let mut objects = Vec::from_iter(earlier.map(|earlier| object(Kind::Stack, "shop", json!(earlier.stack))));
        objects.extend(
            earlier
                .iter()
                .flat_map(|earlier| &earlier.objects)
                .map(|((kind, name), spec)| object(*kind, name.as_str(), spec.clone())),
        );
        translate(
            &stack_name("shop"),
            &Project { document, all_services },
            &source,
            &Cluster {
                node: stack_name("n1"),
                architecture: "amd64",
                project: "default".to_owned(),
                limits: Default::default(),
                objects,
            },
        )
    }

    fn with(value: &Value, patch: &Value) -> Value {
        let mut value = value.clone();
        acp_wire_model::merge(&mut value, patch);
        value
    }

    fn spec<'a>(translation: &'a Translation, system: &str) -> &'a Value {
        &translation.objects[&(Kind::System, stack_name(system))]
    }

    fn not_same(translation: &Translation) -> Vec<String> {
        let keys = translation.report.keys.iter().filter(|key| key.verdict != KeyVerdict::Same);
        keys.map(|key| format!("{:?} {}", key.verdict, key.path)).collect()
    }

    /// Returns a project as the migration from format 1 leaves it, with these fields for its service `web`.
    fn format_1(fields: &Value) -> Translation {
        let system = json!({ "node": "n1", "type": "container", "notes": { "tags": { "stack": "shop" } } });
        let program = json!({
            "env": { "A": "b" }, "command": "sh", "arguments": "-c a", "health_check": { "probe": "none" },
            "files": { "a": { "path": "/a", "content": "b" } },
        });
        let mut system = with(&with(&system, &json!({ "container": program })), fields);
        acp_wire_model::resource::conceal(Kind::System, &mut system);
        let mut objects = vec![((Kind::System, stack_name("shop-web")), system)];
        let share = json!({ "pool": "default", "notes": { "tags": { "stack": "shop", "files-at-top": "" } } });
        let shares = fields["shares"].as_object().into_iter().flatten();
        objects.extend(shares.map(|(name, _mount)| ((Kind::Share, stack_name(name)), share.clone())));
        Translation { objects: objects.into_iter().collect(), ..Translation::default() }
    }

    #[test]
    fn a_project_of_format_1_keeps_its_data_in_every_later_change() {
        let mut stack = format_1(&json!({
            "disks": { "db": { "mount": "/db", "volume": "shop-db", "pool": "default" } },
            "shares": { "shop-data": { "mount": "/d" }, "shop-www": { "mount": "/www" } },
        }));
        let bind = |name, read_only| json!({ "type": "bind", "source": format!("/srv/shop/{name}"), "target": format!("/{name}"), "read_only": read_only });
        let volumes =
            json!([{ "type": "volume", "source": "data", "target": "/d" }, bind("db", true), bind("www", false)]);
        let local = json!({ "digest": "abcdefgh", "size_bytes": 5 });
        let files = json!({ "/srv/shop/db": local, "/srv/shop/www": local });
        for user in ["1", "1", "2"] {
            let services = json!({ "web": { "image": "a", "user": user, "volumes": volumes } });
            stack = shop(&services, &json!({ "files": files }), Some(&stack));
            let web = spec(&stack, "shop-web");
            assert_eq!(
                (&web["shares"]["shop-data"], &web["shares"]["shop-www"]),
                (&json!({ "mount": "/d" }), &json!({ "mount": "/www" }))
            );
            assert_eq!(web["disks"]["shop-db"]["volume"], "shop-db");
            assert_eq!(web["container"]["revision"], Value::Null);
            assert!(stack.report.copies.is_empty() && stack.report.needs.grants.is_empty());
            assert_eq!(not_same(&stack), Vec::<String>::new());
        }
    }

    #[test]
    fn a_volume_that_would_hide_data_of_format_1_is_refused() {
        let old = format_1(&json!({ "disks": { "db": { "mount": "/db", "volume": "shop-db" } } }));
        for volume in [
            json!({ "type": "volume", "source": "data", "target": "/db" }),
            json!({ "type": "volume", "target": "/own" }),
        ] {
            let new = shop(&json!({ "web": { "image": "a", "volumes": [volume] } }), &json!({}), Some(&old));
            assert_eq!(not_same(&new), ["Refused services.web.volumes.0"]);
        }
    }

    #[test]
    fn a_key_that_nothing_reads_is_refused_at_any_depth() {
        let web = json!({
            "image": "nginx", "x-note": { "a": 1 }, "new": 1, "privileged": true, "build": { "context": "/srv", "ssh": ["a"] },
            "deploy": { "resources": { "limits": { "cpus": "0.5", "new": 1 } } }, "healthcheck": { "new": 1 },
            "ports": [{ "target": 80, "protocol": "tcp", "new": 1 }], "volumes": [{ "type": "volume", "target": "/a", "volume": { "new": 1 } }],
            "networks": { "default": { "new": 1 } }, "ulimits": { "core": { "soft": 1, "new": 1 } },
        });
        let found =
            not_same(&shop(&json!({ "web": web }), &json!({}), None)).join(",").replace("Refused services.web.", "");
        let expected = "build.ssh.0,deploy.resources.limits.new,healthcheck.new,networks.default.new,new,ports.0.new,\
            Changed services.web.privileged,ulimits.core.new,volumes.0.volume.new";
        let sorted = |text: &str| text.split(',').map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
        assert_eq!(sorted(&found), sorted(expected));
    }

    #[test]
    fn a_volume_of_several_services_stays_the_disk_of_one() {
        let service = |read_only| json!({ "image": "a", "volumes": [{ "type": "volume", "source": "data", "target": "/d", "read_only": read_only }] });
        let holders = |translation: &Translation| {
            let has_it = |spec: &Value| !spec["disks"]["shop-data"].is_null();
            translation
                .objects
                .iter()
                .filter(|(_key, spec)| has_it(spec))
                .map(|((_kind, name), _spec)| name.to_string())
                .collect::<Vec<_>>()
        };
        let first = shop(&json!({ "a": service(true), "b": service(false) }), &json!({}), None);
        assert_eq!(holders(&first), ["shop-b"]);
        assert_eq!(first.objects[&(Kind::Share, stack_name("shop-data"))]["volume"], "shop-data");
        let unused = shop(&json!({ "a": service(false), "b": { "image": "a" } }), &json!({}), Some(&first));
        assert_eq!((holders(&unused), not_same(&unused)), (vec!["shop-b".to_owned()], Vec::new()));
        assert_eq!(holders(&shop(&json!({ "a": service(false) }), &json!({}), Some(&unused))), ["shop-a"]);

        let mut foreign = shop(&json!({ "b": service(false) }), &json!({}), None);
        foreign.objects.values_mut().for_each(|spec| spec["notes"] = json!({}));
        assert!(
            not_same(&shop(&json!({ "a": service(false) }), &json!({}), Some(&foreign)))
                .iter()
                .any(|key| key.contains("a.volumes"))
        );
    }

    #[test]
    fn only_the_outermost_path_is_granted_and_only_once() {
        let bind = |source: &str, read_only| json!({ "type": "bind", "source": source, "target": source, "read_only": read_only });
        let volumes =
            [bind("/srv/a/b", true), bind("/srv/a", false), bind("/films", true), bind("/etc/localtime", false)];
        let services = json!({ "web": { "image": "nginx", "volumes": volumes } });
        let first = shop(&services, &json!({}), None);
        assert_eq!(first.report.needs.grants, ["/films (read-only)", "/srv/a"]);
        let second = shop(&services, &json!({}), Some(&first));
        assert!(
            second.report.needs.grants.is_empty()
                && spec(&first, "shop-web")["shares"] == spec(&second, "shop-web")["shares"]
        );
        for closed in ["/", "/etc", "/var/lib", "/proc/1", "/srv/../etc", "/var/lib/acp/x", "/home/docker.sock"] {
            let refused =
                shop(&json!({ "web": { "image": "nginx", "volumes": [bind(closed, true)] } }), &json!({}), None);
            assert_eq!(not_same(&refused), ["Refused services.web.volumes.0"], "{closed}");
        }
    }

    #[test]
    fn read_only_mounts_of_the_project_are_backed_up_and_others_are_named() {
        let bind = |source: &str| json!({ "type": "bind", "source": source, "target": source, "read_only": true });
        let left_out = |paths: &[&str]| {
            let volumes = Vec::from_iter(paths.iter().copied().map(bind));
            let all = shop(&json!({ "web": { "image": "nginx", "volumes": volumes } }), &json!({}), None);
            let tagged = all.objects.values().filter(|spec| spec["notes"]["tags"]["no-backup"].is_string());
            (Vec::from_iter(tagged.map(|spec| spec["path"].clone())), all.report.notes.join("\n"))
        };
        let (paths, notes) = left_out(&["/srv/shop/sql", "/srv/shop-films"]);
        assert_eq!(paths, ["/srv/shop-films"]);
        assert!(notes.contains("/srv/shop-films is only read") && !notes.contains("sql"), "{notes}");
        assert_eq!(left_out(&["/srv", "/srv/shop/sql"]), (Vec::new(), String::new()), "one share grants both");
    }

    #[test]
    fn files_that_a_recovery_has_put_into_another_share_are_not_dropped_silently() {
        let volumes = [json!({ "type": "bind", "source": "/srv/shop/uploads", "target": "/up" })];
        let services = json!({ "web": { "image": "nginx", "volumes": volumes } });
        let mut first = shop(&services, &json!({}), None);
        first.objects.insert((Kind::Share, stack_name("shop-uploads-n2")), json!({}));
        first.objects.entry((Kind::System, stack_name("shop-web"))).or_default()["shares"] =
            json!({ "shop-uploads-n2": { "mount": "/up" } });
        assert_eq!(not_same(&shop(&services, &json!({}), Some(&first))), ["Changed services.web.volumes.0"]);
    }

    #[test]
    fn an_interrupted_copy_is_repeated_and_a_finished_one_is_not() {
        let services = json!({ "db": { "image": "postgres", "volumes": [{ "type": "volume", "source": "data", "target": "/data" }] } });
        let data = json!({ "docker_volumes": { "shop_data": 20_u64 << 30 } });
        let begun = shop(&services, &data, None);
        assert_eq!(spec(&begun, "shop-db")["disks"]["shop-data"]["size_bytes"], 40_u64 << 30);
        assert_eq!(shop(&services, &data, Some(&begun)).report.copies, begun.report.copies);
        assert_eq!(shop(&services, &json!({}), Some(&begun)).report.verdict, KeyVerdict::Refused);
        let done = shop(&services, &with(&data, &json!({ "has_copied": true })), Some(&begun));
        assert!(spec(&done, "shop-db")["notes"]["tags"]["unfilled"].is_null());
        assert!(shop(&services, &data, Some(&done)).report.copies.is_empty());
    }

    #[test]
    fn a_copy_that_was_ever_writable_is_neither_replaced_nor_left_behind_silently() {
        let up = |(service, source, read_only): (&str, &str, bool), digest: &str, earlier: Option<&Translation>| {
            let volume = json!({ "type": "bind", "source": source, "target": "/d", "read_only": read_only });
            let source = json!({ "copy": true, "has_copied": true, "files": { source: { "digest": digest } } });
            shop(
                &json!({ service: { "image": "a", "volumes": [volume] }, "z": { "image": "a", "volumes": [with(&volume, &json!({ "read_only": true }))] } }),
                &source,
                earlier,
            )
        };
        let first = ("a", "/srv/shop/d", false);
        let written = up(first, "1", Some(&up(first, "1", None)));
        let later = up(("a", "/srv/shop/d", true), "2", Some(&written));
        assert!(later.report.copies.is_empty() && later.report.verdict == KeyVerdict::Changed);
        assert_eq!(up(("a", "/srv/shop/e", false), "1", Some(&written)).report.verdict, KeyVerdict::Same);
        assert_eq!(up(("b", "/srv/shop/e", false), "1", Some(&written)).report.verdict, KeyVerdict::Changed);
    }

    #[test]
    fn services_keep_their_own_systems_disks_and_rights() {
        let services = json!({
            "app": { "image": "mine", "build": { "context": "/srv/shop" }, "scale": 2, "ports": [{ "published": "9000-9010", "target": 80, "protocol": "tcp" }] },
            "worker": { "image": "mine:latest", "x-acp": { "container": { "cap_add": ["NET_ADMIN"], "init": true } } },
        });
        let all = shop(&services, &json!({}), None);
        assert_eq!(spec(&all, "shop-worker")["disks"]["root"], spec(&all, "shop-app")["disks"]["root"]);
        assert_eq!(spec(&all, "shop-app-2")["nics"]["default"]["forwards"], json!({ "tcp9001": "9001:80" }));
        assert_eq!(all.report.needs.grants, [r#"services.worker.x-acp.container.cap_add: ["NET_ADMIN"]"#]);
        assert!(shop(&services, &json!({}), Some(&all)).report.needs.grants.is_empty());
        assert_eq!(
            not_same(&shop(&with(&services, &json!({ "app-2": { "image": "a" } })), &json!({}), None)),
            ["Refused services.app-2"]
        );
    }

    #[test]
    fn an_updated_image_stays_until_the_file_names_another_one() {
        let mut first = shop(&json!({ "web": { "image": "nginx:1" } }), &json!({}), None);
        first
            .objects
            .values_mut()
            .filter_map(|spec| spec.pointer_mut("/disks/root/image"))
            .for_each(|image| *image = json!("newer"));
        let image = |text: &str| {
            spec(&shop(&json!({ "web": { "image": text } }), &json!({}), Some(&first)), "shop-web")["disks"]["root"]["image"].clone()
        };
        assert_eq!([image("nginx:1"), image("nginx:2")], ["newer", "nginx-2"]);
    }

    #[test]
    fn long_names_stay_apart_and_ranges_of_ports_are_joined() {
        let ports = Vec::from_iter(
            (0..3).map(|n| json!({ "published": (8000 + n).to_string(), "target": 80 + n, "protocol": "udp" })),
        );
        let (long, web) = ("x".repeat(70), json!({ "image": "nginx", "ports": ports }));
        let all = shop(
            &json!({ format!("{long}a"): { "image": "nginx" }, format!("{long}b"): { "image": "nginx" }, "web": web }),
            &json!({}),
            None,
        );
        assert_eq!(all.objects.keys().filter(|(kind, _name)| *kind == Kind::System).count(), 3);
        assert_eq!(spec(&all, "shop-web")["nics"]["default"]["forwards"], json!({ "udp8000": "8000-8002:80-82/udp" }));
    }

    #[test]
    fn a_service_with_unless_stopped_keeps_its_power_state_over_a_reboot() {
        let up = |restart: &str, earlier: Option<&Translation>| {
            shop(&json!({ "web": { "image": "a", "restart": restart } }), &json!({}), earlier)
        };
        assert_eq!(spec(&up("always", None), "shop-web")["autostart"], true);
        let mut stored = up("unless-stopped", Some(&up("unless-stopped", None)));
        let web = spec(&stored, "shop-web").clone();
        assert_eq!((&web["autostart"], &web["container"]["restart"]), (&json!(false), &json!("always")));

        stored.objects.insert((Kind::System, stack_name("shop-web")), with(&web, &json!({ "autostart": true })));
        let again = up("unless-stopped", Some(&stored));
        assert_eq!(spec(&again, "shop-web"), &web, "a stored service loses only autostart");
    }

    #[test]
    fn a_stack_is_read_although_its_secrets_are_concealed() {
        let mut spec = json!({ "host": "n2", "config": "{}", "source": "{}" });
        acp_wire_model::resource::conceal(Kind::Stack, &mut spec);
        let object = json!({ "kind": "stack", "name": "shop", "uid": acp_base::Uid::from_u128(1), "version": 1, "spec": spec, "slots": [] });
        let stack = acp_core_compose::stack_of(&serde_json::from_value(object).expect("an object")).expect("a spec");
        assert_eq!(stack.host.map(|host| host.to_string()).as_deref(), Some("n2"));
    }
}
