#!/bin/sh
# Tests pools on ZFS, on a node in a virtual machine. The argument is the directory with the modules and tools of ZFS.
set -eu

fail() { { echo "FAILED: $*"; cat /run/output; a pool list; a system list; } >&2; exit 1; }
step() { echo "$(date +%T) $*"; }
a() { acpctl --yes --timeout 10m "$@" </dev/null; }
# Repeats a command for up to six minutes, until it succeeds. Devices are checked every five minutes.
wait_for() {
    until=$(($(date +%s) + 360))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep 2; done
}
prints() { text=$1; shift; a "$@" >/run/output 2>&1 || :; grep -q "$text" /run/output; }
pool_says() { wait_for prints "$2" -o json pool show "$1"; }
is_refused() {
    a pool create wrong --driver zfs --source "$1" --no-wait
    pool_says wrong "$2"
    a pool delete wrong
}
guest_says() { a system log scribe | grep '^scribe: ' | tail -n 1 | tee /run/output | grep -q "$1"; }
boots() { wait_for a system start scribe; wait_for guest_says "found <$1>"; }
available() { a -o json node show n1 | sed -n 's/.*"memory_available_bytes": *\([0-9]*\).*/\1/p' | head -n 1; }
counts_cache() { [ "$(available)" -gt $(($(awk '/^MemAvailable/ { print $2 }' /proc/meminfo) * 1024 + (30 << 20))) ]; }

# The single emulated processor is always busy.
for unit in monitor telemetry dns ingress webapi api; do a service stop $unit; done
echo 3 | tee /sys/fs/cgroup/*/hub/cpu.weight /sys/fs/cgroup/*/cluster/cpu.weight

step "the pool waits for the module, the zpool and the key"
a pool create tank --driver zfs --source tank/locked/acp --reserve 16MiB --no-wait
pool_says tank 'modprobe zfs'
cp -a "$1"/lib/x86_64-linux-gnu/* /lib/x86_64-linux-gnu/
cp "$1/sbin/zfs" "$1/sbin/zpool" "$1/sbin/mount.zfs" /sbin/
for module in spl znvpair zcommon icp zavl zlua zzstd zunicode zfs; do insmod "$1/modules/$module.ko"; done
pool_says tank 'zpool import tank'
truncate --size 1G /run/disk/left /run/disk/right
left=$(losetup --find --show /run/disk/left) right=/dev/mapper/right
modprobe dm_mod
dmsetup create --noudevsync right --table "0 2097152 linear $(losetup --find --show /run/disk/right) 0"
dmsetup mknodes
zpool create tank mirror "$left" "$right"
pool_says tank 'parent does not exist'
head -c 32 /dev/urandom >/run/key
zfs create -o encryption=on -o keyformat=raw -o keylocation=file:///run/key tank/locked
pool_says tank '"ready"'
[ "$(zfs get -H -o value recordsize tank/locked/acp)" = 64K ] || fail "the record size"
[ "$(cat /sys/module/zfs/parameters/zfs_arc_max)" -gt 0 ] || fail "the cache has no limit"
a volume create tank/kept --size 8MiB

step "the zpool is away, the dataset is renamed, and the key is missing"
a service stop storage
wait_for a service stop storage-mount@tank
wait_for zpool export tank
a service start storage
pool_says tank 'zpool import tank'
zpool import -d "$left" -d "$right" tank
pool_says tank 'zfs load-key -r tank'
zfs rename tank/locked/acp tank/locked/other
zfs load-key -r tank
pool_says tank 'no longer exists'
zfs rename tank/locked/other tank/locked/acp
pool_says tank '"ready"'
a volume delete --purge tank/kept
a pool delete tank
zfs create -s -V 8M tank/zvol
is_refused tank/zvol 'not a zvol'
zfs create tank/open
mkdir -m 777 /tank/open/acp
chown 4321 /tank/open/acp
is_refused tank/open 'belongs to user ID 4321'

step "an existing dataset keeps its files, and a deleted pool can be taken over"
zfs create tank/vms
head -c 100M /dev/urandom >/tank/vms/mine
wait_for counts_cache
a pool create first --driver zfs --source tank/vms
a pool delete first
a pool create vms --driver zfs --source tank/vms --reserve 16MiB --no-wait
pool_says vms 'to take it over'
sh -c "$(sed -n 's/.*to take it over, run: \([^"]*\).*/\1/p' /run/output | head -n 1)"
pool_says vms '"ready"'
rm /tank/vms/mine

step "a guest with a snapshot, while the worker is killed and a disk of the mirror is lost"
cat >/run/script <<'SCRIPT'
#!/bin/sh
found=$(head -c 8 /dev/vdb | tr -d '\0')
printf "${found}x" | dd of=/dev/vdb conv=fsync
[ "$found" != xx ] || yes | dd of=/dev/vdb bs=1M seek=1 count=60 iflag=fullblock conv=fsync || exit
echo "scribe: found <$found>"
SCRIPT
a system create scribe --memory 128MiB --disk root,image=demo,pool=vms --disk data,size=128MiB,pool=vms --user-data /run/script
boots ''
a snapshot create scribe once
kill -9 $(cat /sys/fs/cgroup/*/storage-mount@*/cgroup.procs)
zpool offline tank "$left"
a system stop --force scribe
boots x
a system stop --force scribe
a snapshot restore scribe once
wait_for a system start scribe
wait_for sh -c '[ "$(acpctl logs scribe | grep -c "found <x>")" = 2 ]'

step "a disk in use grows, is merged and cloned, and has no second writer"
a system set scribe --disk data,size=160MiB
for name in two three; do a snapshot create scribe $name; done
a snapshot delete scribe/two
prints 'scribe' volume expand vms/scribe-data --size 1GiB && prints 160MiB volume show vms/scribe-data || fail "a disk in use was changed"
a system clone scribe twin
a volume download vms/twin-data /run/disk/twin.qcow2
qemu-img dd -f qcow2 bs=512 count=1 if=/run/disk/twin.qcow2 of=/run/first
[ "$(tr -d '\0' </run/first)" = xx ] || fail "the clone has other data"
a system delete --purge twin

step "an unresponsive zpool is reported, and blocks no other pool"
dmsetup suspend --noudevsync --nolockfs --noflush right
pool_says vms 'has not completed a write\|did not answer'
a pool list
a volume create default/meanwhile --size 1MiB
dmsetup resume --noudevsync right
wait_for a volume create vms/after --size 1MiB
a system stop --force scribe

step "a full dataset pauses the guest"
zfs set quota=$(($(zfs get -Hp -o value used tank/vms) + (30 << 20))) tank/vms
wait_for a system start scribe
wait_for prints 'pool vms is full' -o json system show scribe
zfs set quota=none tank/vms
wait_for guest_says 'found <xx>'
wait_for prints 'it is degraded: .*pool vms.*zpool status tank' -o json device list
step "done"
