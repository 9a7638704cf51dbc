use acp_wire_model::resource::ABOUT;

use super::{super::verbs, *};

fn run(line: &str) -> Result<Verb, String> {
    let words = std::iter::once("acpctl").chain(line.split(' '));
    let read = crate::args::command().try_get_matches_from(words).and_then(|matches| verbs::read(&matches));
    read.map(|read| read.expect("a common command").verb).map_err(|error| error.to_string())
}

fn spec(line: &str) -> Value {
    match run(line).expect(line) {
        Verb::Create { spec, .. } => spec,
        Verb::Set { patch, .. } => patch,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn flags_become_the_fields_of_a_spec() {
    assert_eq!(
        spec(
            "system create web --on n1 --memory 1GiB --image debian --disk root,size=20GiB --disk data,size=1GiB --network lan --nic dmz,address=10.0.0.9"
        ),
        json!({"node": "n1", "memory_bytes": 1_u64 << 30, "disks": {"root": {"image": "debian", "size_bytes": 20_u64 << 30},
                   "data": {"size_bytes": 1_u64 << 30}}, "nics": {"lan": {"slot": 1}, "dmz": {"slot": 2, "address": "10.0.0.9"}}})
    );
    assert_eq!(spec("mapping set m --device n1=a --device n1=b,c"), json!({"devices": {"n1": ["a", "b", "c"]}}));
    assert_eq!(spec("pool set fast --provision-max 200%"), json!({"provision_max_percent": 200}));
    assert_eq!(
        spec("system set db --cpu-max 150% --balance=no"),
        json!({"cpu_max_percent": 150, "placement": {"balance": false}})
    );
    assert_eq!(
        spec("network set lan --nat=no --dhcp --unset nodes"),
        json!({"nat": false, "dhcp": true, "nodes": null})
    );
    assert_eq!(
        spec("system set web --unset disk.data,nic.lan"),
        json!({"disks": {"data": null}, "nics": {"lan": null}})
    );
    assert_eq!(
        spec("system set web --unset nic.lan.firewall,nic.a.b"),
        json!({"nics": {"lan": {"firewall": null}, "a.b": null}})
    );
    assert_eq!(
        spec("system set web --nic lan,forward.ssh=2222:22,forward.web=8080:80 --unset nic.dmz.forward.old"),
        json!({"nics": {"lan": {"forwards": {"ssh": "2222:22", "web": "8080:80"}}, "dmz": {"forwards": {"old": null}}}})
    );
    assert_eq!(
        spec("pool set fast --tag prod --tag rack=12 --description disks --unset tag.old,driver"),
        json!({"notes": {"tags": {"prod": "", "rack": "12", "old": null}, "description": "disks"}, "driver": null})
    );
    assert_eq!(
        spec(
            "firewall create web --rule https,port=443,8000-8100,protocol=tcp --rule ping,protocol=icmp --nodes n1,n2"
        ),
        json!({"rules": {"https": {"protocol": "tcp", "port": "443,8000-8100"}, "ping": {"protocol": "icmp"}}, "nodes": ["n1", "n2"]})
    );
}

#[test]
fn invalid_flag_errors_list_the_valid_values() {
    let cases = [
        ("ingress create web", "--host <HOST>"),
        ("pool create fast --driver tape", "use one of directory, btrfs, nfs, zfs"),
        ("system create web --disk data,siez=1GiB", "there is no \"siez\": KEY is one of pool, volume, size, image"),
        ("system create web --disk data,size=much", "size: \"much\" is not a size"),
        ("system create web --disk ../x", "begin with a name"),
        ("system set web --unset disk", "say which one, like disk.NAME"),
        ("system set web --unset tag", "say which one, like tag.NAME"),
        ("system set web --tag =x", "a tag is like prod or rack=12"),
        ("system set web --unset colour", "a system has no \"colour\"; it has on, type, identity, cpus, cpu-max"),
        ("system set web", "nothing to change"),
        ("system set web --cpus 300", "this is not between 1 and 255"),
        ("network set lan --nat=perhaps", "use yes or no"),
    ];
    for (line, expected) in cases {
        let said = run(line).expect_err(line);
        assert!(said.contains(expected), "{line}: {said}");
    }
}

#[test]
fn flags_are_unique_and_bounds_are_shown() {
    for about in ABOUT {
        let mut names: Vec<String> = fields(about.spec).chain(fields(Notes::TYPE)).map(flag_name).collect();
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count, "{}", about.kind);
    }
    let help = run("system create --help").expect_err("help is no verb");
    assert!(help.contains("--cpus <N>") && help.contains("[1 to 255]"), "{help}");
}
