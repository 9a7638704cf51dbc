#!/bin/sh
# Tests pools on LVM, on a node in a virtual machine.
set -eu

fail() { { echo "FAILED: $*"; cat /run/output; a pool list; a system list; lvs; } >&2; exit 1; }
step() { echo "$(date +%T) $*"; }
a() { acpctl --yes --timeout 10m "$@" </dev/null; }
wait_for() {
    until=$(($(date +%s) + 300))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep 3; done
}
prints() { text=$1; shift; a "$@" >/run/output 2>&1 || :; grep -q -- "$text" /run/output; }
pool_says() { wait_for prints "$2" -o json pool show "$1"; }
create() { a pool create "$1" --driver lvm_thin --source "$2" --nodes n1 --reserve 32MiB --no-wait; pool_says "$1" "$3"; }
is_refused() { create wrong "$1" "$2"; a pool delete wrong; }
disk() { truncate --size "$2" "/run/disk/$1"; losetup --find --show "/run/disk/$1"; }
has_capacity() { [ "$(a -o json pool show "$1" | sed -n 's/.*"capacity_bytes": *\([0-9]*\).*/\1/p' | head -n 1)" -gt $(($2 << 20)) ]; }
free_mib() { dmsetup status old--vg-data-tpool | awk '{ split($6, chunks, "/"); print int((chunks[2] - chunks[1]) / 16) }'; }
has_free() { [ "$(free_mib)" -gt "$1" ]; }
guest_says() { a system log scribe | tee /run/output | grep -q "^scribe: $1"; }

# The single emulated processor is always busy.
for unit in monitor telemetry dns ingress webapi api; do a service stop $unit; done
echo 3 | tee /sys/fs/cgroup/*/hub/cpu.weight /sys/fs/cgroup/*/cluster/cpu.weight

# LVM relies on udev for its device nodes.
/lib/systemd/systemd-udevd --daemon >/dev/null 2>&1

step "an empty device becomes a thin pool, which grows with another device"
create fast "$(disk first 600M)" '"ready"'
a volume create fast/kept --size 8MiB
group=$(vgs --noheadings -o vg_name | tr -d ' ')
vgextend "$group" "$(disk second 400M)"
lvextend --size +380M "$group/data"
wait_for has_capacity fast 800

step "an inactive volume is activated, and a missing one is not created again"
a service stop storage
wait_for a service stop storage-mount@fast
wait_for vgchange --activate n "$group"
lvrename "$group" data_acp other
a service start storage
pool_says fast 'rename it back'
tag=$(lvs --noheadings -o lv_tags "$group/other" | tr -d ' ')
lvchange --deltag "$tag" --addtag acp_node=another "$group/other"
lvrename "$group" other data_acp
pool_says fast 'belongs to another node'
[ ! -e "/dev/$group/data_acp" ] || fail "the volume of another node was activated"
sh -c "$(sed -n 's/.*reach its disks, run: \([^"]*\).*/\1/p' /run/output | head -n 1)"
pool_says fast '"ready"'
a volume expand fast/kept --size 16MiB

step "a deleted pool keeps its volumes, and can be taken over"
a pool delete fast
create again "$group/data" 'to take it over'
sh -c "$(sed -n 's/.*to take it over, run: \([^"]*\).*/\1/p' /run/output | head -n 1)"
pool_says again '"ready"'
a volume delete --purge again/kept
a pool delete again

step "data of others is left alone"
used=$(disk used 1G)
mkfs.ext4 -q "$used"
is_refused "$used" 'it contains ext4'
vgcreate --yes old-vg "$used"
is_refused "$used" 'already belongs to LVM'
is_refused old-vg/data 'has no thin pool'
lvcreate --type thin-pool --size 400M --chunksize 64k --name data old-vg
lvcreate --thin --virtualsize 1G --name data_acp old-vg/data
create vms old-vg/data 'does not belong to ACP'
# An interrupted attempt has left this volume.
lvcreate --thin --virtualsize 388M --name data_acp_new --addtag "$tag" old-vg/data
lvrename old-vg data_acp neighbour
pool_says vms '"ready"'

step "a disk in use is moved, merged and cloned"
cat >/run/script <<'SCRIPT'
#!/bin/sh
echo "scribe: waiting"
until [ "$(cat /sys/block/vdb/size)" -gt 262144 ]; do sleep 2; done
yes 0123456789abcde | head -c 1048576 >/block
for at in $(seq 0 59); do dd if=/block of=/dev/vdb bs=1M seek=$at oflag=direct 2>/dev/null || exit; done
sync /dev/vdb && echo "scribe: written"
SCRIPT
a system create scribe --memory 128MiB --disk root,image=demo,pool=vms --disk data,size=128MiB --user-data /run/script
wait_for a system start scribe
wait_for guest_says waiting
a system move-disk scribe data vms
for name in one two; do a snapshot create scribe $name; done
a snapshot delete scribe/one
a system clone scribe twin
a system delete --purge twin
prints 'scribe' volume delete --purge vms/scribe-data && a volume show vms/scribe-data || fail "a disk in use was deleted"
kill -9 $(cat /sys/fs/cgroup/*/storage-mount@*/cgroup.procs /sys/fs/cgroup/*/thin-pool@*/cgroup.procs)
wait_for a volume create vms/after --size 1MiB

step "an unresponsive thin pool is reported, and blocks no other pool"
dmsetup suspend --nolockfs --noflush old--vg-data_tdata
pool_says vms 'has not completed a write\|did not answer\|waiting for LVM'
a pool list
a volume create default/meanwhile --size 1MiB
dmsetup resume old--vg-data_tdata
wait_for a volume delete --purge vms/after

step "the guest loses no write when a neighbour fills the thin pool"
dd if=/dev/zero of=/dev/old-vg/neighbour bs=1M count=$(($(free_mib) - 40)) oflag=direct
# Without the storage service, the guest reaches the end of the thin pool before ACP pauses it.
a system set scribe --disk data,size=256MiB
a service stop storage
wait_for prints 'No space left' -o json system show scribe
a service start storage
pool_says vms 'lvextend --size +10G old-vg/data'
wait_for prints 'pool vms is full' -o json system show scribe
lvremove --yes old-vg/neighbour
wait_for guest_says written
a system stop --force scribe
echo 1 >/proc/sys/vm/drop_caches
a volume download vms/scribe-data /run/disk/data.qcow2
yes 0123456789abcde | head -c 60M >/run/disk/expected
qemu-img compare /run/disk/data.qcow2 /run/disk/expected

step "deleted data returns to the thin pool"
a system delete --purge scribe
wait_for has_free 300
step "done"
