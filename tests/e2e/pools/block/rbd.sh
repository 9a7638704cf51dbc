#!/bin/sh
# Tests a pool in a namespace of Ceph, on two nodes in virtual machines.
. "${0%/*}/steps.sh"
ceph=$lab/ceph
has_images() { [ "$(rbd list vms/acp | wc -l)" -le "$1" ]; }

trap 'kill -9 $(cat "$ceph"/*.pid)' EXIT
sh "${0%/*}/../ceph-server.sh" "$ceph" 10.200.1.254 >"$output" 2>&1 || fail "Ceph has not started"
export CEPH_CONF="$ceph/server.conf"
ceph osd pool create vms 4
rbd pool init vms
prepare_machines

step "the pool waits for its key, its namespace and the right to fence"
put /etc/ceph/ceph.conf <"$ceph/ceph.conf"
a pool create san --driver rbd --source vms/acp --reserve 32MiB --no-wait
pool_says san 'profile rbd pool=vms namespace=acp'
ceph auth caps client.acp mon 'allow r' osd 'profile rbd pool=vms namespace=acp'
put /etc/ceph/ceph.client.acp.keyring <"$ceph/ceph.client.acp.keyring"
pool_says san 'no pool or namespace'
rbd namespace create vms/acp
pool_says san 'may not fence'
ceph auth caps client.acp mon 'profile rbd' osd 'profile rbd pool=vms namespace=acp'
wait_for is_ready san

start_scribe
snapshots_and_migration

step "an outage of Ceph evicts nobody"
kill -STOP "$(cat "$ceph/osd.pid")"
pool_says san 'ceph status'
kill -CONT "$(cat "$ceph/osd.pid")"
# A placement group without replicas can stay "laggy" until it peers again.
ceph osd down 0
writes_on
wait_for is_ready san

failover '/dev/rbd[0-9]*'
rescue 'rbd --id acp export --no-progress vms/acp/$volume $path'
a system delete --purge scribe
host_ignores_guest_data
wait_for has_images 4
takeover --driver rbd --source vms/acp
# Processes that wait for a Ceph that has ended cannot be killed, and would delay the end of the lab.
a pool delete san
step "done"
