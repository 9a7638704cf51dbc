#!/bin/sh
# Tests a guest on the kernel datapath of Open vSwitch, on a node of `cargo xtask lab up --vm --nodes 1`.
. "${0%/*}/../fixtures/lab.sh"
switch() { on n1 'dir=${ACP_RUN_DIR%/*}/openvswitch; mkdir -p $dir; export OVS_RUNDIR=$dir OVS_DBDIR=$dir; '"$1"; }
start_switch() { switch 'ovs-vswitchd --pidfile --detach >/dev/null 2>&1'; }
reaches() { on n1 "ip netns exec $1 busybox ping -c 1 -W 3 -s 1400 192.0.2.2"; }

on n1 'for unit in monitor telemetry dns ingress webapi; do acpctl --yes service stop $unit; done'
switch 'modprobe --all openvswitch veth; ovsdb-tool create; ovsdb-server --remote=punix:db.sock --pidfile --detach >/dev/null 2>&1'
start_switch
switch 'ovs-vsctl add-br br0; for vlan in 40 41; do
    ip netns add vlan$vlan; ip link add site$vlan up type veth peer eth0 netns vlan$vlan; ovs-vsctl add-port br0 site$vlan tag=$vlan
    ip -netns vlan$vlan address add 192.0.2.$vlan/24 dev eth0; ip -netns vlan$vlan link set eth0 up; done'

step "the guest is in the VLAN of its network"
a network create office --uplink ovs:br0 --vlan 40
on n1 'printf "#!/bin/sh\nip address add 192.0.2.2/24 dev eth1; ip link set eth1 up\n" >/run/script'
a system create plain --image demo --memory 128MiB --network default --nic office --user-data /run/script
wait_for a system start plain
# The guest needs minutes of the single emulated processor to boot, and each check takes seconds of it.
(pause=20 limit=1500; wait_for reaches vlan40)
on n1 'ip netns exec vlan40 busybox wget -O - http://192.0.2.2/' || fail "TCP does not work"
if reaches vlan41; then fail "another VLAN reaches the guest"; fi
a network set office --vlan 41
wait_for reaches vlan41
if reaches vlan40; then fail "the guest is still in its old VLAN"; fi

step "the switch is killed, and its port is deleted"
switch 'kill -9 $(cat $dir/ovs-vswitchd.pid)'
wait_for prints 'Open vSwitch does not answer' -o json network show office
start_switch
wait_for reaches vlan41
switch 'ovs-vsctl del-port $(ovs-vsctl list-ports br0 | grep -v site)'
wait_for reaches vlan41

step "only the port of ACP is removed"
a system delete --purge plain --force
a network delete office
wait_for switch '[ "$(ovs-vsctl list-ports br0 | xargs)" = "site40 site41" ]'
step "done"
