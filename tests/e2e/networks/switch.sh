#!/bin/sh
# Tests networks on Open vSwitch in a lab. Arguments: the directory of the lab, that of the programs, and
# optionally `dpdk`, which also tests guests with and without vhost-user.
set -eu
lab=$1 programs=$2 dpdk=${3:-} output=$1/switch-output

fail() { { echo "FAILED: $*"; cat "$output"; a network list; a system list; on n1 ovs-vsctl show; } >&2; exit 1; }
step() { echo "$(date +%T) $*"; }
a() { ACP_RUN_DIR=$lab/n1/run "$programs/acpctl" --yes "$@" </dev/null; }
pid_of() { a --node "$1" -o json service show "$2" | sed -n 's/.*"pid": *\([0-9]*\).*/\1/p'; }
# Runs a command in the network namespace of a node, with the switch of that node.
on() (
    export OVS_RUNDIR="$lab/$1/openvswitch"
    shift
    OVS_DBDIR=$OVS_RUNDIR OVS_LOGDIR=$OVS_RUNDIR XDG_RUNTIME_DIR=$OVS_RUNDIR nsenter --net --target "$(cat "$OVS_RUNDIR/node")" "$@"
)
wait_for() {
    until=$(($(date +%s) + 120))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep 0.3; done
}
prints() { text=$1; shift; "$@" >"$output" 2>&1 || :; tr -s ' \n' ' ' <"$output" | grep -q -- "$text"; }
says() { text=$1; shift; prints "$text" a "$@" || fail "$* should say: $text"; }
ports() { on "$1" ovs-vsctl --bare --columns=name find Port external_ids:acp=yes vlan_mode=access ${2:+"tag=$2"} | grep . || :; }
has_ports() { count=$1; shift; [ "$(ports "$@" | wc -l)" = "$count" ]; }
pings() { on n1 ping -c 1 -W 1 "$@"; }
start_switch() {
    switch=${dpdk:+/usr/lib/openvswitch-switch-dpdk/ovs-vswitchd-dpdk}
    on "$1" bash -c "exec -a ovs-vswitchd ${switch:-ovs-vswitchd} -vconsole:off --pidfile --detach --log-file"
}
stop_switches() {
    for node in n1 n2; do
        on $node ovs-appctl exit --cleanup || :
        on $node ovs-appctl --target ovsdb-server exit || :
    done
}
trap stop_switches EXIT

step "the network waits for the switch and its bridge"
says 'Open vSwitch does not answer' network create office --uplink ovs:br0 --vlan 40 --nodes n1,n2
for node in n1 n2; do
    mkdir "$lab/$node/openvswitch"
    pid_of $node cluster >"$lab/$node/openvswitch/node"
    on $node ovsdb-tool create
    on $node ovsdb-server --remote=punix:db.sock --pidfile --detach -vconsole:off
    on $node ovs-vsctl --no-wait init
    [ -z "$dpdk" ] || on $node ovs-vsctl --no-wait set Open_vSwitch . other_config:dpdk-init=true other_config:pmd-maxsleep=5000 \
        other_config:dpdk-extra="--no-huge --legacy-mem --no-pci --no-shconf --no-telemetry -m 1024" other_config:per-port-memory=true
    start_switch $node
done
says 'ovs-vsctl add-br br0' network set office --mtu 1400
for node in n1 n2; do on $node ovs-vsctl add-br br0 -- set Bridge br0 datapath_type=netdev; done
on n1 ovs-vsctl add-port br0 site tag=40 -- set Interface site type=internal mtu_request=1500
a network set office --unset mtu
has_ports 1 n1 40 || fail "the network has no port in its VLAN"
on n1 ip link show "$(ports n1)" | grep -q 'mtu 1500 .* master acpb' || fail "the port is not the uplink of the network"

step "wrong specs are refused"
says 'give --uplink ovs:br0 instead' network create wrong --trunk office --vlan 7 --nodes n1
says 'not the name of a bridge' network create wrong --uplink 'ovs:br0 -- del-br'
says 'on all its nodes or on none' network set office --at n2,uplink=eth1
says 'add trusted=yes' system create wrong --on n1 --nic office,model=vhost_user
says 'uplink like ovs:br0' system create wrong --on n1 --nic default,model=vhost_user,trusted=yes
a system create plain --on n1 --memory 64MiB --nic office,model=vhost_user,trusted=yes
a firewall create closed
says 'system "*plain"*: vhost-user cannot have a firewall' network set office --firewall closed
says 'cannot have a firewall' system set plain --nic office,firewall=closed
a firewall delete closed
[ -n "$dpdk" ] || says 'vhost-user needs \(QEMU 10\|DPDK\)' system start plain
a system delete --purge plain --force

step "the port follows the spec, also after its helper was killed"
kill -9 "$(pid_of n1 switch-ports@all)"
a network set office --unset vlan
has_ports 1 n1 0 || fail "the port has kept its VLAN"
a network set office --vlan 40

if [ -n "$dpdk" ]; then
    step "guests with and without vhost-user"
    on n1 ip link add cable type veth peer cable netns "$(pid_of n2 cluster)"
    for node in n1 n2; do on $node sh -c 'ip link set cable up && ovs-vsctl add-port br0 cable'; done
    on n1 sh -c 'ip address add 192.0.2.1/24 dev site && ip link set site up'
    guest() {
        printf '#!/bin/sh\nip address add 192.0.2.%s/24 dev eth1; ip link set eth1 up\n' "$2" >"$output"
        a system create "$1" --on n1 --image demo --network default --nic "office$3" --nic-queues 2 --user-data "$output" --start
        wait_for pings "192.0.2.$2"
    }
    guest plain 2 ''
    guest fast 3 ,model=vhost_user,trusted=yes
    has_ports 2 n1 40 || fail "only the fast guest has a port of its own"
    [ "$(stat -c %a "$lab"/n1/state/network/vhost/*)" = 700 ] || fail "QEMU can replace its socket"

    step "another VLAN separates running guests from the site"
    a network set office --vlan 41
    if pings 192.0.2.2 || pings 192.0.2.3; then fail "a guest is still in its old VLAN"; fi
    a network set office --vlan 40

    step "ports are deleted, the switch is killed, and the network service restarts"
    for port in $(ports n1); do on n1 ovs-vsctl del-port "$port"; done
    for host in 2 3; do wait_for pings 192.0.2.$host; done
    kill -9 "$(cat "$lab/n1/openvswitch/ovs-vswitchd.pid")"
    wait_for prints 'Open vSwitch does not answer' a health
    start_switch n1
    for host in 2 3; do wait_for pings 192.0.2.$host; done
    kill -9 "$(pid_of n1 network)"
    prints ' 0% packet loss' on n1 ping -c 20 -i 0.3 192.0.2.3 || fail "the guest depends on the network service"

    step "a snapshot with memory, and live migrations"
    a snapshot create fast once --memory
    a snapshot restore fast once
    wait_for pings 192.0.2.3
    a snapshot delete fast/once fast/before-revert
    for name in plain fast; do a system move $name n2; done
    for host in 2 3; do wait_for pings 192.0.2.$host; done
    wait_for has_ports 1 n1

    step "an interface that needs the packet filter loses its port until the restart"
    says 'next start or reboot: vhost-user' system set fast --nic office,model=virtio,trusted=no
    wait_for prints 'system fast has no connection' a network show office
    wait_for has_ports 1 n2
    a system restart fast
    wait_for pings 192.0.2.3
    a system delete --purge plain fast --force
fi

step "only the ports of ACP are removed"
a network delete office
for node in n1 n2; do wait_for has_ports 0 $node; done
on n1 ovs-vsctl port-to-br site
has_no_helper() { ! a service list | grep switch-ports; }
wait_for has_no_helper
