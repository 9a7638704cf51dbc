#!/bin/sh
# Tests a pool on CephFS. Ceph and a second client run in the network of the lab, like this script; the node is in a virtual machine.
# Arguments: the program xtask, and the directory of the lab.
set -eu
xtask=$1 lab=$2 ceph=$2/ceph output=$2/output

fail() { { echo "FAILED: $*"; tail -n 40 "$output"; a pool list; a system list; inside dmesg | tail; } >&2; exit 1; }
step() { echo "$(date +%T) $*"; }
inside() { "$xtask" lab --dir "$lab" exec n1 -- "$@" </dev/null; }
a() { inside acpctl --yes --timeout 10m "$@"; }
put() { inside sh -c "mkdir -p /etc/ceph; umask 77; echo $(base64 -w 0) | base64 -d >$1"; }
wait_for() {
    until=$(($(date +%s) + 400))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep 4; done
}
prints() { text=$1; shift; a "$@" >"$output" 2>&1 || :; grep -q -- "$text" "$output"; }
pool_says() { wait_for prints "$2" -o json pool show "$1"; }
last() { a system log scribe | sed -n "s/^scribe: $1 \([0-9]*\).*/\1/p" | tail -n 1; }
is_at_least() { [ "$(last "$1")" -ge "$2" ]; }
cut_off() { nft 'add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input iif domain1 drop'; }

trap 'kill -9 $(cat "$ceph"/*.pid)' EXIT
sh "${0%/*}/ceph-server.sh" "$ceph" 10.200.1.254 >"$output" 2>&1 || fail "Ceph has not started"
export CEPH_CONF="$ceph/server.conf"
# The single emulated processor is always busy.
inside sh -c 'for unit in monitor telemetry dns ingress webapi api; do acpctl --yes service stop $unit; done
    echo 3 | tee /sys/fs/cgroup/*/hub/cpu.weight /sys/fs/cgroup/*/cluster/cpu.weight'

step "the pool waits for its two files, the network and the right key"
a pool create ceph --driver cephfs --source cephfs --no-wait
pool_says ceph 'generate-minimal-conf'
put /etc/ceph/ceph.conf <"$ceph/ceph.conf"
pool_says ceph 'ceph fs authorize cephfs client.acp / rw'
cut_off
echo "key = $(ceph-authtool --gen-print-key)" | put /etc/ceph/ceph.client.acp.keyring
pool_says ceph '10.200.1.254:3300'
nft delete table inet cut
pool_says ceph 'the key'
put /etc/ceph/ceph.client.acp.keyring <"$ceph/ceph.client.acp.keyring"
pool_says ceph '"ready"'
a pool create wrong --driver cephfs --source other --no-wait
pool_says wrong 'ceph fs ls'
a pool delete wrong

step "a guest with snapshots, while the worker and the metadata server are killed"
put /run/script <<'SCRIPT'
#!/bin/sh
count=$(($(head -c 9 /dev/vdb | tr -d '\0') + 0))
echo "scribe: found $count"
while count=$((count + 1)); printf %9d $count | dd of=/dev/vdb conv=fsync 2>/dev/null; do echo "scribe: wrote $count"; sleep 3; done
SCRIPT
a system create scribe --memory 128MiB --disk root,image=demo,pool=ceph --disk data,size=16MiB,pool=ceph --user-data /run/script
wait_for a system start scribe
wait_for is_at_least wrote 1
for name in one two; do a snapshot create scribe $name; done
a snapshot delete scribe/one
inside sh -c 'kill -9 $(cat /sys/fs/cgroup/*/storage-mount@*/cgroup.procs)'
kill -9 "$(cat "$ceph/mds.pid")"
wait_for ceph-mds --id a
wait_for a volume create ceph/after --size 1MiB
wait_for is_at_least wrote $(($(last wrote) + 2))

step "another client takes the disk of a node that is cut off, and that node never writes to it again"
mkdir "$ceph/mount"
ceph-fuse --pid-file "$ceph/fuse.pid" "$ceph/mount" >"$output" 2>&1 || fail "the second client has not started"
disk=$ceph/mount/acp/volumes/scribe-data.qcow2
if qemu-io -c 'read 0 512' "$disk" 2>"$output"; then fail "the disk of a running guest is not locked"; fi
cut_off
wait_for qemu-io -c 'read 0 512' "$disk"
qemu-img convert "$disk" "$ceph/data"
[ "$(head -c 9 "$ceph/data")" -ge "$(last wrote)" ] || fail "an acknowledged write is lost"
printf %9d 5000 >"$ceph/data"
qemu-io -c "write -s $ceph/data 0 9" -c flush "$disk"
nft delete table inet cut
wait_for prints 'has evicted this node' -o json system show scribe
wait_for a volume delete --purge ceph/after
a system stop --force scribe
wait_for a system start scribe
wait_for is_at_least found 5000
# Processes that wait for a Ceph that has ended cannot be killed, and would delay the end of the lab.
a system stop --force scribe
a system delete --purge scribe
a pool delete ceph
step "done"
