#!/bin/sh
# Tests a container with layered disks on a node with the kernel module nbd. The argument is an OCI archive with busybox.
set -eu

fail() { { echo "FAILED: $*"; a system list || :; a event list | tail -n 15; } >&2; exit 1; }
step() { echo "$(date +%T) $*"; }
a() { acpctl --yes --timeout 10m "$@" </dev/null; }
inside() { a system exec "$1" -- sh -c "$2"; }
expect() { [ "$1" = "$2" ] || fail "$3: $1 instead of $2"; }
# Repeats a command for up to five minutes, until it succeeds.
wait_for() {
    until=$(($(date +%s) + 300))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep 1; done
}
field() { python3 -c "import json, sys; print(json.load(sys.stdin)$1)"; }
pid_of() { a -o json service list | python3 -c "import json, re, sys
print(*[unit['status']['pid'] for unit in json.load(sys.stdin) if re.fullmatch('$1', unit['name'])])"; }
# An emulated node can exceed the time limit of a start.
start() { wait_for a system start "$1"; }
word() { inside "$1" 'busybox cat /b/word'; }
is_merged() { for layer in /run/disk/state/storage/pools/*/volumes/scribe-*@*.qcow2; do [ -e "${layer%.qcow2}.label" ] || return 1; done; }
starts() { [ "$(a system log scribe | grep -c '^from ')" -ge "$1" ]; }
counts() { a system log scribe | tail -n 1 | grep '^acked '; }
nothing_is_left() { ! ls /sys/block/nbd*/pid && ! a service list | grep -e -disks; }
measure() {
    for test in 'if=/dev/zero of=/b/large bs=1M count=64 conv=fsync' 'if=/b/large of=/dev/null bs=1M'; do
        sync; echo 1 >/proc/sys/vm/drop_caches
        echo "$1, dd $test: $(inside scribe "busybox time -f %e busybox dd $test 2>&1 | busybox tail -n 1") s"
    done
    inside scribe 'busybox rm /b/large'
}

# The program reports each number after it is on the disk.
program='i=$(busybox cat /a/n || echo 0); echo from $i; while :; do i=$((i+1));
    echo $i | busybox dd of=/a/n conv=notrunc,fsync 2>/dev/null && echo acked $i; busybox sleep 1; done'

# The single emulated processor is always busy. With their usual CPU weights, the daemons would let a container starve.
for unit in monitor telemetry dns ingress webapi api; do a service stop $unit; done
echo 3 | tee /sys/fs/cgroup/*/*/cpu.weight
echo 100 | tee /sys/fs/cgroup/*/framework/cpu.weight

step "a container with loop devices, and a snapshot that is a copy"
a image import box "$1"
install -d -o "$(stat -c %u /run/disk/state/backup)" /run/disk/repository
a system create scribe --image box --command "sh -c '$program'" --memory 64MiB \
    --disk a,size=32MiB,mount=/a --disk b,size=256MiB,mount=/b
start scribe
measure loop
inside scribe 'echo copied > /b/word'
a snapshot create scribe copied

step "it gets layered disks, and a larger one"
a system set scribe --layered-disks --disk a,size=64MiB
a system stop --force scribe
start scribe
expect "$(inside scribe 'busybox grep -c ^/dev/nbd /proc/mounts')" 2 "disks on nbd"
[ "$(inside scribe 'busybox df -m /a' | awk 'END { print $2 }')" -gt 40 ] || fail "the file system has not grown"
measure nbd

step "snapshots contain what was not synced, and unused layers are merged while it runs"
inside scribe 'busybox dd if=/dev/urandom of=/b/data bs=1M count=48 2>/dev/null'
sum=$(inside scribe 'busybox md5sum /b/data')
for name in first second third; do
    inside scribe "echo $name > /b/word"
    a snapshot create scribe $name
done
a snapshot delete scribe/second
! is_merged || fail "no layer is unused"
a schedule create often --systems scribe --every 1m --keep 1
wait_for is_merged
a schedule delete often

step "the second backup reads only changes"
a repository create nas --location /run/disk/repository --no-wait
wait_for sh -c 'acpctl -o json repository show nas | grep \"ready\"'
a backup create nas/scribe
inside scribe 'echo saved > /b/word'
a backup create nas/scribe
read_bytes=$(a -o json backup list nas/scribe | field '[-1]["statistics"]["read_bytes"]')
[ "$read_bytes" -le $((32 << 20)) ] || fail "the increment has read $read_bytes bytes"

step "the server is killed while the container writes"
before=$(a system log scribe | grep -c '^from ')
kill -9 "$(pid_of 'qemu@.*-disks')"
wait_for starts $((before + 1))
wait_for counts
wait_for sh -c 'acpctl event list | grep "server of its disks"'
a system log scribe | tr -d '\r' | awk '$1 == "acked" { last = $2 } $1 == "from" && $2 < last { exit 1 }' ||
    fail "an acknowledged write is lost: $(a system log scribe)"
expect "$(inside scribe 'busybox md5sum /b/data')" "$sum" "data after the crash"

step "the server stands still for longer than the kernel's usual time limit, and no write fails"
container=$(pid_of 'container@.*')
server=$(pid_of 'qemu@.*-disks')
kill -STOP "$server"
wait_for sh -c 'dmesg | grep "Possible stuck request"'
kill -CONT "$server"
inside scribe 'echo late | busybox dd of=/a/late conv=fsync 2>/dev/null'

step "it writes more than its memory limit"
inside scribe 'busybox dd if=/dev/urandom of=/b/large bs=1M count=160 conv=fsync 2>/dev/null && busybox rm /b/large'

step "its monitor, the hypervisor and the framework are killed, and it continues"
kill -9 "$(pid_of 'vmm@.*-disks')" "$(pid_of hypervisor)" "$(pgrep -x acp-framework)"
wait_for a snapshot create scribe later
expect "$(pid_of 'container@.*')" "$container" "process of the container"

step "a stop keeps what was not synced, and leaves nothing"
inside scribe 'echo stopped > /b/word'
a system stop --force scribe
wait_for nothing_is_left

step "it starts although the hypervisor dies while the server starts"
hypervisor=$(pid_of hypervisor)
a system start scribe --no-wait
timeout 300 sh -c 'until pgrep -f "^[^ ]*qemu-system" >/dev/null; do :; done' || fail "no server has started"
kill -9 "$hypervisor"
start scribe
expect "$(word scribe)" stopped "word after a stop"

step "revert to a layer and to a copy, restore, and clone"
for name in first copied; do
    a system stop --force scribe
    a snapshot restore scribe $name
    start scribe
    expect "$(word scribe)" $name "word of the snapshot"
done
a system stop --force scribe
a backup restore nas/scribe
start scribe
expect "$(word scribe) $(inside scribe 'busybox md5sum /b/data')" "saved $sum" "content of the backup"
a system clone scribe plain --snapshot third
a system set plain --unset layered-disks
start plain
expect "$(word plain) $(inside plain 'busybox grep -c ^/dev/loop /proc/mounts')" "third 2" "the clone without layers"

step "a volume with layers is never mounted as a raw file"
a system stop --force scribe
a system set scribe --unset layered-disks
a system start scribe 2>&1 | grep -e --layered-disks || fail "it has started"
a system delete --purge --force plain scribe
wait_for nothing_is_left
! dmesg | grep -E 'EXT4-fs error.*(corrupt|checksum|bad)' || fail "a file system was damaged"
step "passed"
