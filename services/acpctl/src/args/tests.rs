//! Tests of valid and invalid command lines.

mod advice;
mod screens;

use clap::error::ErrorKind;

use super::*;

fn parse(arguments: &str) -> Result<Cli, clap::Error> {
    thread_local! {
        /// Building the command takes much longer than parsing a line.
        static COMMAND: std::cell::RefCell<clap::Command> = command().into();
    }
    let matches = COMMAND.with_borrow_mut(|command| command.try_get_matches_from_mut(arguments.split(' ')));
    let selected = only(&|name| arguments.split(' ').any(|word| word == name));
    if let Ok(short) = selected.try_get_matches_from(arguments.split(' ')) {
        assert_eq!(Some(&short), matches.as_ref().ok(), "the two parsers disagree about {arguments}");
    }
    Cli::read(&mut matches?)
}

fn refused(arguments: &str) -> clap::Error {
    parse(arguments).expect_err(arguments)
}

#[test]
fn the_grammar_is_consistent() {
    command().debug_assert();
}

#[test]
fn every_verb_of_the_manual_is_understood() {
    for line in [
        "status",
        "health",
        "health --kind network --check",
        "alarm list --where severity=error",
        "alarm ack a-0011aabb a-2233ccdd --note mine",
        "alarm mute a-0011aabb --for 2h",
        "mute create maintenance --filter at=n3 --note disks",
        "mute create night --for 8h",
        "primary set monitor --on n3",
        "history system web --last 1d --fields cpu_percent,memory_bytes",
        "history pool default --on n2",
        "cluster init",
        "cluster init lab --address 10.0.0.1:9932",
        "cluster status",
        "cluster backup /root/acp.backup --force",
        "cluster restore /root/acp.backup --plan",
        "cluster voters 5",
        "hub status",
        "hub transfer",
        "hub transfer n2 --node n1",
        "hub recover --plan",
        "node list",
        "node list --online --parked=no --controller=yes --role edge --service api --where zone=a --where ssd!=yes --follow",
        "node set n1 zone=a ssd=yes --unset tag.rack,description",
        "node set n1 --tag ssd --description cellar",
        "node show n1",
        "node join 10.0.0.1 --token acpt.0.1 --as west --address 10.0.0.2",
        "node join [::1]:9932 --token-file - --plan",
        "node join 10.0.0.1 --wait 10m --fingerprint 00112233445566778899AABBCCDDEEFF:00112233445566778899aabbccddeeff",
        "node rejoin 10.0.0.1 --token-file -",
        "node leave --force",
        "node remove n1 --plan",
        "node rename n1 a1",
        "node readdress n1 10.0.0.9:1",
        "domain assign n1 west",
        "node park n1",
        "node unpark n1 n2",
        "node set n1 n2 zone=a",
        "node park n1 --drain --stop",
        "node drain n1 --stop --no-wait",
        "node drain n1 --plan",
        "node undrain n1",
        "node reboot n1 n2 --move-all --stop --force",
        "node shutdown n1 --plan",
        "why web",
        "what-if lose any",
        "what-if 'create 10 x 4GiB'",
        "node requests",
        "node approve 5e",
        "node reject 0195b5a0-0000-7000-8000-000000000001",
        "role list",
        "role set edge --units api --nodes n1,n2",
        "lease list",
        "event list",
        "event list --from 12 --limit 5",
        "event follow --from 1-0a1b2c3d:42",
        "event undo 17",
        "event verify",
        "node token create --lifetime 24h --uses 3 --no-root-key",
        "node token list",
        "node token revoke 0195b5a0-0000-7000-8000-000000000001",
        "key create ci --scope operate --lifetime 720h",
        "key list",
        "key revoke root@n1",
        "service list",
        "service list --where state=failed --by node",
        "service log-level cluster debug --for 10m",
        "pipeline runs eth",
        "pipeline log eth --run last",
        "source bye miner/7",
        "service show cluster",
        "service start network",
        "service stop network",
        "service restart qemu@0123",
        "service log cluster -n 5 -f",
        "image list",
        "image import i /tmp/x --checksum 00",
        "image import i https://h/x --pool p --allow-local",
        "image delete i j",
        "system show s t",
        "pool list",
        "pool show default",
        "firewall create web --rule https,protocol=tcp,port=443 --rule mail,direction=out,action=drop,peer=[fd00::1]/64",
        "pool create fast --source /srv/fast --nodes n1,n2 --no-wait",
        "firewall set web --unset rule.https",
        "pool set fast --nodes n1",
        "pool delete fast",
        "volume list",
        "volume create default/a --size 1GiB --format raw",
        "volume create default/a --image i",
        "volume clone default/a default/b --linked",
        "volume expand default/a --size 2G",
        "volume delete default/a",
        "network list",
        "network show n",
        "network create n --address 10.1.0.1/24 --dhcp=no --nat=no",
        "network set n --nat=no --unset nodes",
        "network delete n",
        "system create s --image i --cpus 2 --memory 256MiB --disk root,size=1GiB --network n --network m --autostart --start",
        "system list --where state=running",
        "system show s",
        "system set s --cpus 2 --memory 1GiB --autostart=no --no-wait",
        "system start s",
        "system stop s t",
        "system restart --where node=n1 --within 5s",
        "system pause s",
        "system resume s --no-wait",
        "system shutdown s --force --within 5s",
        "system reset s",
        "system rebuild s --image i",
        "system set s --image i",
        "system create s --image i --password-file -",
        "schedule create nightly --systems * --at 02:30 --keep 7",
        "system delete s",
        "system console s --backlog 100",
        "system console s --screen",
        "system log s -n 10 -f",
        "job list",
        "job show 0195",
        "job watch 0195",
        "job cancel 0195",
        "object get system s",
        "object get system s --at 12",
        "object get system s --consistent",
        "object diff 12 17",
        "object diff 12 17 system s",
        "object list volume",
        "object list system --where spec.node=n1 --where status.state!=running",
        "object watch system --cursor c",
        "completion bash",
        "system create s --image i --on n2 --floating",
        "-o yaml --run-dir /x --yes --timeout 5s system delete s",
        "--node n2 --trace --key-file /x system console s",
        "system list --node n2 --trace",
        "system delete s -o json --run-dir /x -y",
    ] {
        if let Err(error) = parse(&format!("acpctl {line}")) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn a_mistyped_verb_gets_a_suggestion() {
    let text = refused("acpctl system strat s").to_string();
    assert!(text.contains("'start'"), "{text}");
    assert!(refused("acpctl sytsem list").to_string().contains("'system'"));
}

#[test]
fn bad_values_are_refused_before_anything_is_called() {
    for line in [
        "acpctl system show ../etc",
        "acpctl system create s --memory -5",
        "acpctl system create s --memory 5MB",
        "acpctl volume create default/../x --size 1G",
        "acpctl volume create default --size 1G",
        "acpctl system create s --cpus 0",
        "acpctl system set s",
        "acpctl --timeout soon status",
        "acpctl --node ../x status",
        "acpctl object list thing",
        "acpctl service log x -n 10001",
        "acpctl key create x",
        "acpctl cluster init ../x",
        "acpctl cluster backup",
        "acpctl role set edge",
        "acpctl role set edge --nodes n1,../x",
        "acpctl event list --from x",
        "acpctl event list --from 0",
        "acpctl event list --limit 0",
        "acpctl event undo 0",
        "acpctl node rename n1",
        "acpctl node join 10.0.0.1 --fingerprint xyz",
    ] {
        let kind = refused(line).kind();
        assert!(
            matches!(
                kind,
                ErrorKind::ValueValidation | ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument
            ),
            "{line}: {kind:?}"
        );
    }
}
