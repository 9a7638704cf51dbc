#!/bin/bash
# Two web servers in the VLANs 40 and 41 of a trunk, on Open vSwitch and on VPP. The switch is killed.
# Debian has no VPP. Install it, or add its directory `bin` to PATH. Without it, the journey counts as not run.
# packages: openvswitch-switch tcpdump ethtool
# fixtures: nginx-image
# programs: release
. "$(dirname "$0")/lib.sh"
limit_s=600

# The node's kernel has VLANs and vhost-net. So the site is in its machine too, behind the card `cable`.
node() { on n1 sh -ec "export OVS_RUNDIR=$sockets/openvswitch OVS_DBDIR=$sockets/openvswitch; $1"; }
vppctl() { on n1 vppctl -s "$sockets/vpp/cli.sock" "$@"; }
fetches() { on n1 ip netns exec "vlan$1" curl --fail --silent --show-error --max-time 10 --output /dev/null "http://192.0.2.$2/"; }

install_ovs() {
    node 'modprobe openvswitch; mkdir $OVS_RUNDIR; ovsdb-tool create; ovsdb-server --remote=punix:db.sock --pidfile --detach >/dev/null 2>&1'
    uplink=ovs:br0 down='Open vSwitch does not answer'
}
start_ovs() {
    node 'ovs-vswitchd --pidfile --detach >/dev/null 2>&1; cp $OVS_RUNDIR/ovs-vswitchd.pid /run/switch.pid
        ovs-vsctl --may-exist add-br br0 -- --may-exist add-port br0 cable'
}
ports_of_ovs() { node 'ovs-vsctl list-ports br0'; }
remove_ovs() { node 'ovs-vsctl del-br br0; kill $(cat /run/switch.pid)'; }

install_vpp() {
    node "mkdir $sockets/vpp; ln -s $(type -P vppctl) /usr/local/bin/vppctl; cat >/run/vpp.conf <<END
unix { nodaemon log /run/vpp.log cli-listen $sockets/vpp/cli.sock runtime-dir /run/vpp poll-sleep-usec 20000 }
memory { main-heap-size 256M main-heap-page-size 4K }
buffers { buffers-per-numa 8192 page-size 4K }
plugins { plugin dpdk_plugin.so { disable } }
END"
    uplink=vpp:host-cable down='VPP does not answer'
}
start_vpp() {
    node "mkdir -p /run/vpp; setsid $(type -P vpp) -c /run/vpp.conf >/run/vpp.out 2>&1 & echo \$! >/run/switch.pid"
    eventually vppctl show version
    run vppctl create host-interface name cable
    run vppctl set interface state host-cable up
    # The operator's own device.
    run vppctl create sub-interfaces host-cable 99
}
ports_of_vpp() { vppctl show interface addr | sed -n 's/^host-\(cable\) (.*/\1/p; /^local0\|^host-cable\(\.99\)\? /d; s/ (.*//p'; }
remove_vpp() {
    run prints '^host-cable\.99 ' vppctl show interface
    run not prints '^ *1000[0-9]{4} ' vppctl show bridge-domain
    run prints 'ACP did not create host-cable\.99' acpctl network create taken --uplink $uplink --vlan 99
}

# traffic_has_tags: the cable shows the packets of each server with its tag, and with no other.
traffic_has_tags() {
    node 'setsid ip netns exec site tcpdump -i eth0 -elnq -Q in >/run/packets 2>/run/tcpdump & echo $! >/run/tcpdump.pid'
    eventually on n1 grep listening /run/tcpdump
    run fetches 40 40
    run fetches 41 41
    run not fetches 40 41
    run not fetches 41 40
    run not acpctl exec office -- timeout 10 bash -c '</dev/tcp/192.0.2.41/80'
    node 'kill $(cat /run/tcpdump.pid); cat /run/packets; rm /run/tcpdump' >packets.log
    run test "$(sed -En 's/.*: (vlan [0-9]+)?.*(192\.0\.2\.4[01])\.80 >.*/\1 \2/p' packets.log | sort -u | xargs)" = \
        'vlan 40 192.0.2.40 vlan 41 192.0.2.41'
}
has_only_the_cable() { [ "$("ports_of_$switch")" = cable ]; }

step "A node with a trunk"
run lab up --vm --nodes 1 --bin-dir "$bin"
# A node from a checkout looks for the switches next to its run directory.
sockets=$(on n1 sh -c 'echo ${ACP_RUN_DIR%/*}')
# The single emulated processor is always busy.
for service in monitor telemetry ingress webapi; do acpctl --yes service stop $service; done
node 'modprobe --all veth 8021q
    ip netns add site; ip link add cable up type veth peer eth0 netns site; ip -n site link set eth0 up
    ip netns exec site ethtool --offload eth0 tx off txvlan off >/dev/null
    for tag in 40 41; do
        ip netns add vlan$tag; ip -n site link add lan netns vlan$tag link eth0 type vlan id $tag
        ip -n vlan$tag address add 192.0.2.1$tag/24 dev lan; ip -n vlan$tag link set lan up
    done'
run acpctl image import nginx "$fixtures/nginx-image/nginx.tar"

for switch in ${SWITCHES:-ovs vpp}; do
    [ $switch = ovs ] || type -P vpp vppctl || { echo 'VPP is not installed'; exit 77; }
    step "$switch: each server is in its own VLAN, although both have one subnet"
    install_$switch
    start_$switch
    for network in office:40 dmz:41; do
        name=${network%:*} tag=${network#*:}
        run acpctl network create $name --uplink $uplink --vlan $tag --subnet 192.0.2.0/24
        run acpctl --timeout 10m system create $name --image nginx --nic $name,address=192.0.2.$tag --start
        eventually fetches $tag $tag
    done
    traffic_has_tags

    step "$switch: the switch is killed, and comes back"
    run node 'kill -9 $(cat /run/switch.pid)'
    eventually prints "$down" acpctl network show office
    start_$switch
    eventually fetches 40 40
    eventually fetches 41 41
    traffic_has_tags

    step "$switch: a running server changes its VLAN, and ACP removes only what is its own"
    run acpctl --yes delete dmz --force --purge
    run acpctl --yes network delete dmz
    run acpctl network set office --vlan 41
    eventually fetches 41 40
    run not fetches 40 40
    run acpctl --yes delete office --force --purge
    run acpctl --yes network delete office
    eventually has_only_the_cable
    remove_$switch
done
