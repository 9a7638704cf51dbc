#!/bin/bash
# Two servers share a pool of Ceph. A guest keeps every write through a power cut, a frozen host and lost storage.
# packages: jq fio ceph-common ceph-mon ceph-osd ceph-mds ceph-mgr udev
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/stores/lib.sh"

export CEPH_CONF=$work/ceph/server.conf
ceph() { in_lab ceph "$@"; }
connect() { on "$1" sh -ec "mkdir -p /etc/ceph; cp $work/ceph/ceph.conf $work/ceph/ceph.client.acp.keyring /etc/ceph"; }
power_on() { run lab start "$1" --no-wait; prepare_machine "$1"; connect "$1"; }

step "The pool waits for its key, for the right to fence, and for its namespace"
start_machines
in_lab sh "$journeys/../e2e/pools/ceph-server.sh" "$work/ceph" 10.200.1.3 >ceph.log 2>&1
daemons+=($(cat ceph/*.pid))
ceph osd pool create vms 4
in_lab rbd pool init vms
run acpctl pool create store --driver rbd --source vms/acp --nodes n1,n2 --no-wait
pool_says 'lacks /etc/ceph'
ceph auth caps client.acp mon 'allow r' osd 'profile rbd pool=vms namespace=acp'
connect n1; connect n2
pool_says 'may not fence'
ceph auth caps client.acp mon 'profile rbd' osd 'profile rbd pool=vms namespace=acp'
in_lab rbd namespace create vms/acp
eventually is_ready store

firmware_in_machines
volumes
start_scribe 4
snapshots
backups /run/disk/backups
containers

step "A frozen host loses its guest, and can never write through its old devices"
on n2 sh -c 'for device in /dev/rbd[0-9]*; do setsid sleep 3600 3<>$device </dev/null >/dev/null 2>&1 & echo /proc/$!/fd/3; done >/run/held'
cannot_write() {
    on n2 sh -c 'for device in $(cat /run/held); do test -b $device && ! dd if=/dev/zero of=$device bs=4k count=1 oflag=direct || exit; done'
}
has_lost_nothing lab freeze n2
echo "Failover: $(failover_s) s, and $((SECONDS - since)) s until the guest has booted and written"
run lab thaw n2
run cannot_write
eventually on n2 acpctl volume create store/back --size 1MiB
run cannot_write

step "An outage of Ceph shows at the guest, and fences nobody"
found=$(last found)
kill -STOP "$(cat ceph/osd.pid)"
eventually prints 'may hang' acpctl system show scribe
kill -CONT "$(cat ceph/osd.pid)"
# A placement group without replicas can stay "laggy" until it peers again.
ceph osd down 0
writes_on
eventually is_ready store
run test "$(last found)" = "$found"

step "A power cut"
has_lost_nothing lab kill n1
echo "Failover: $(failover_s) s, and $((SECONDS - since)) s until the guest has booted and written"
power_on n1
eventually is_ready store

rescue 'From Ceph' vms/acp
