#!/bin/bash
# The web interface stays reachable at a shared address when the node that has it loses its cable.
# packages: keepalived
# runs: alone
. "$(dirname "$0")/lib.sh"
limit_s=120 shared=198.18.8.5

answers() { at client curl --insecure --fail --silent --max-time 1 --output /dev/null "https://$shared:9943/"; }
holders() { for node in n1 n2; do [ -z "$(on $node ip address show to $shared)" ] || echo $node; done; }
has_one_holder() { [ "$(holders | wc -l)" = 1 ]; }

step "Two nodes on the LAN share an address"
start_site
start_nodes 2
for number in 1 2; do on n$number ip address add 198.18.8.1$number/24 dev eth1; done
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24
run prints 'is not the address of a host' acpctl network set wire --shared-address 192.0.2.5
run acpctl network set wire --shared-address $shared
eventually answers
eventually has_one_holder

step "Its node loses the cable"
holder=$(holders) start=$SECONDS
run at router ip link set "$holder" nomaster
eventually answers
run test $((SECONDS - start)) -le 5
run at router ip link set "$holder" master switch
eventually has_one_holder
eventually answers

step "The address goes with its setting"
run acpctl network set wire --unset shared-address
eventually not prints . holders
