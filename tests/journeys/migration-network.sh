#!/bin/bash
# Migrations get a network of their own and a limit. That network fails, and a migration saturates the link that carries the leases.
# packages: jq
. "$(dirname "$0")/lib.sh"

sent_mib() { echo $(($(on n1 ip -json -statistics link show "$1" | jq '.[0].stats64.tx.bytes') >> 20)); }
state_of() { acpctl -o json system show "$1" | jq --raw-output '.status | "\(.state) on \(.node)"'; }

step "Three nodes with a second network, and a guest with 64 MiB of data"
start_site
start_nodes 3
head --bytes 64M /dev/urandom >data.raw
qemu-img convert -O qcow2 data.raw data.qcow2
run acpctl volume upload "$work/data.qcow2" default/data
run acpctl system create db --image demo --on n1 --disk data,volume=data --start
eventually prints Welcome acpctl logs db
for number in 1 2; do
    run on n$number ip address add 198.18.8.1$number/24 dev eth1
    run acpctl node set n$number --migration-address 198.18.8.1$number
done
run prints 'IP address of the node' acpctl node set n1 --migration-address 127.0.0.1
run prints 'at least 1MiB' acpctl node set n1 --migration-rate 1KiB

step "The network is down. The migration says so, and the guest stays"
run at router ip link set n2 down
run prints 'its migration address' acpctl move db n2
run prints 'running on n1' state_of db
run at router ip link set n2 up

step "The network fails during a migration. The guest stays, and its data is not sent another way"
run acpctl node set n1 --migration-rate 2MiB
acpctl move db n2 >move.log 2>&1 &
moving=$!
has_sent() { test "$(sent_mib eth1)" -ge "$1"; }
eventually has_sent 8
run at router ip link set n2 down
run not wait $moving
cat move.log
run prints 'running on n1' state_of db
run at router ip link set n2 up

step "The migration uses only that network, within its limit"
run acpctl node set n1 --migration-rate 8MiB
eventually prints 'can go to n2' acpctl move db n2 --plan
before=$(sent_mib eth1) cluster=$(sent_mib lab0) begun=$SECONDS
run acpctl move db n2
sent=$(($(sent_mib eth1) - before)) took=$((SECONDS - begun))
echo "$sent MiB in $took s"
run test $sent -ge 64 -a $sent -le $((9 * (took + 2))) -a $(($(sent_mib lab0) - cluster)) -le 4

step "Without that network, a migration saturates a slow link. A floating guest keeps its lease"
run acpctl node set n2 --unset migration-address
run acpctl hub transfer n1
mkdir --mode 777 shared
run acpctl pool create nas --source "$work/shared" --shared
run acpctl system create web --on n2 --floating --disk root,pool=nas,size=16MiB --memory 32MiB --start
started() { acpctl -o json system show web | jq --compact-output '.status | {state, node, since_ms}'; }
before=$(started)
run on n2 tc qdisc replace dev lab0 root tbf rate 40mbit burst 64k latency 300ms
run acpctl move db n3
run test "$(started)" = "$before"
run acpctl --yes stop --force db
run on n3 acpctl volume download default/data "$work/copy.qcow2"
run qemu-img compare data.raw copy.qcow2
