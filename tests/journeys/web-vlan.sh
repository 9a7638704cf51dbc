#!/bin/bash
# In a browser, an admin puts a web server into VLAN 40 of a trunk. It needs Debian's kernel, so it is no part of `web-site`.
# packages: chromium tcpdump ethtool
# fixtures: nginx-image
# programs: playwright
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

step "A new host with a trunk. The site is in its machine too, behind the card 'cable'"
run lab up --vm --nodes 1 --no-cluster --bin-dir "$bin"
on n1 sh -ec 'modprobe --all veth 8021q
    ip address add 198.18.8.11/24 dev $(ip -oneline route get 10.200.1.2 | cut -d" " -f3)
    ip netns add site; ip link add cable up type veth peer eth0 netns site; ip -n site link set eth0 up
    ip netns exec site ethtool --offload eth0 tx off txvlan off >/dev/null
    ip -n site link add lan up link eth0 type vlan id 40; ip -n site address add 192.0.2.1/24 dev lan
    setsid ip netns exec site dnsmasq --conf-file=/dev/null --no-resolv --interface=lan --dhcp-range=192.0.2.40,192.0.2.40 --leasefile-ro --pid-file
    setsid ip netns exec site tcpdump -i eth0 -elnq -Q in >/run/packets 2>&1 </dev/null &'
# The browser runs beside QEMU.
CLIENT=/proc/$(jq .guard.pid lab/n1/node.json)/ns/net
nsenter --net="$CLIENT" ip address add 198.18.8.2/24 dev joint
browse vlan

step "The server answers, and each of its packets has the tag"
eventually on n1 ip netns exec site curl --fail --silent --show-error --max-time 10 --output /dev/null http://192.0.2.40/
eventually prints 'vlan 40.* 192.0.2.40.80 >' on n1 cat /run/packets
run not prints . on n1 sed -n '/vlan 40/d; /192.0.2.40/p' /run/packets
