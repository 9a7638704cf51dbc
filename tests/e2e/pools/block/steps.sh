# Steps for each kind of shared block storage. The pool is named `san`.
. "${0%/*}/../../fixtures/lab.sh"

pool_says() { wait_for prints "$2" -o json pool show "$1"; }
is_ready() { prints '^n1 *ready' pool show "$1" && grep -q '^n2 *ready' "$output"; }
last() { a system log scribe | sed -n "s/^scribe: $1 \([0-9]*\).*/\1/p" | tail -n 1; }
is_at_least() { [ "$(last "$1")" -ge "$2" ]; }
writes_on() { wait_for is_at_least wrote 1; wait_for is_at_least wrote $(($(last wrote) + 2)); }

prepare_machines() {
    stop_optional_daemons
    both "etc=$lab/\$(hostname)/etc"'; mkdir -p $etc; printf "scan_limit_s = 60\ncall_limit_s = 120\n" >$etc/storage.toml
        echo "lock_limit_s = 100" >$etc/storage-worker.toml
        acpctl --yes service restart storage'
    put /etc/udev/rules.d/59-acp.rules <"${0%/*}/../../../../deploy/udev/59-acp.rules"
    both '/lib/systemd/systemd-udevd --daemon >/dev/null 2>&1'
}

# The guest fills one MiB after the other with its number, and checks all of them when it boots.
start_scribe() {
    sed "s/PAUSE/${pause:-4}/" <<'SCRIPT' | put "$lab/script"
#!/bin/sh
count=$(($(head -c 9 /dev/vdb | tr -d '\0') + 0))
for number in $(seq $count); do
    [ $(dd if=/dev/vdb bs=4k skip=$((number * 256)) count=1 2>/dev/null | head -c 9) = $number ] || { echo "scribe: lost $number"; exit; }
done
echo "scribe: found $count"
write() { printf %9d $count | dd of=/dev/vdb bs=$1 seek=$2 conv=sync,fsync 2>/dev/null; }
while count=$((count + 1)); write 1M $count && write 4k 0; do echo "scribe: wrote $count"; sleep PAUSE; done
SCRIPT
    a system create scribe --on n1 --memory 128MiB --user-data "$lab/script" \
        --disk root,image=demo,pool=san --disk data,size=2GiB,pool=san "$@"
    wait_for a system start scribe
    writes_on
}

snapshots_and_migration() {
    step "snapshots, a killed server and a live migration"
    for name in one two; do a system snapshot scribe $name; done
    a snapshot delete scribe/one
    lab kill n1 --unit "block-pool@$(uid san | tr -d -)"
    wait_for a volume create san/after --size 1MiB
    a system set scribe --floating
    # The first start of QEMU in a busy machine can exceed its time limit.
    a system move scribe n2 || a system move scribe n2
    writes_on
}

uid() { a -o json pool show "$1" | sed -n 's/.*"uid": *"\([^"]*\)".*/\1/p' | head -n 1; }

# Argument: the devices of the volumes, as a pattern for the shell.
failover() {
    step "a frozen node loses its guest, and can never write through its old devices"
    on n2 "for device in $1; do setsid sleep 3600 3<>\$device >/dev/null 2>&1 & echo /proc/\$!/fd/3; done >/run/held"
    written=$(last wrote)
    lab freeze n2
    wait_for is_at_least found "$written"
    step "the guest has booted on n1 with all its data"
    lab thaw n2
    rejected='for device in $(cat /run/held); do
        test -b $device || exit 1; if dd if=/dev/zero of=$device bs=4k count=1 oflag=direct 2>/dev/null; then exit 1; fi; done'
    on n2 "$rejected" || fail "a fenced node has written"
    wait_for on n2 'acpctl volume create san/back --size 1MiB'
    on n2 "$rejected" || fail "an old device works again"
    on n2 'kill $(cut -d / -f 3 /run/held)'
}

host_ignores_guest_data() {
    step "the host does not look into a raw disk"
    on n1 'mkfs.ext4 -qF -L guest /run/raw 8M; acpctl volume upload /run/raw san/raw; udevadm trigger --settle --subsystem-match block
        test ! -e /dev/disk/by-label/guest; acpctl --yes volume delete --purge san/raw'
}

has_lost_nothing() {
    writes_on
    written=$(last wrote)
    a system stop --force scribe
    wait_for a system start scribe
    wait_for is_at_least found "$written"
}

# Follows the rescue procedure of the documentation. Argument: a command that copies $volume to $path.
rescue() {
    step "the disks can be read without ACP"
    written=$(last wrote) list=$lab/n1/state/block-pool/*/volumes.txt
    a system stop --force scribe
    # The layer of the deleted snapshot must not be merged during the copy.
    wait_for on n1 "grep -c scribe-data $list | grep -x 2"
    on n1 "mkdir -p /run/disk/volumes; cd /run/disk; grep scribe-data $list | while read -r volume _ _ path; do $1; done
        qemu-img dd -f qcow2 bs=4k count=1 if=volumes/scribe-data.qcow2 of=count; rm -r volumes"
    [ "$(on n1 'head -c 9 /run/disk/count')" -ge "$written" ] || fail "the rescued disk lacks writes"
}

# Arguments: the options of the pool.
takeover() {
    step "a new pool takes over the volumes of a deleted one, with the command that it shows"
    a pool delete san
    a pool create san "$@" --no-wait
    pool_says san 'belongs to another pool'
    on n1 "$(python3 -c 'import re, sys; print(re.search("volumes with: (.*?[^\\\\])\"", sys.stdin.read())[1].replace("\\", ""))' <"$output")"
    wait_for prints san/after volume list
}
