# Steps for each kind of shared block storage. They run in the network of a lab; its pool is named `san`.
# Arguments of the scripts: the program xtask, and the directory of the lab.
set -eu
xtask=$1 lab=$2 output=$2/output

fail() { { echo "FAILED: $*"; tail -n 40 "$output"; a pool show san; a system list; } >&2; exit 1; }
step() { echo "$(date +%T) $*"; }
lab() { "$xtask" lab --dir "$lab" "$@" </dev/null; }
on() { lab exec "$1" -- sh -ec "$2"; }
both() { on n1 "$1" & on n2 "$1"; wait $!; }
a() { lab exec n1 -- acpctl --yes --timeout 10m "$@"; }
put() { both "mkdir -p ${1%/*}; umask 77; echo $(base64 -w 0) | base64 -d >$1"; }
wait_for() {
    until=$(($(date +%s) + 300))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep "${pause:-4}"; done
}
prints() { text=$1; shift; a "$@" >"$output" 2>&1 || :; grep -q -- "$text" "$output"; }
pool_says() { wait_for prints "$2" -o json pool show "$1"; }
is_ready() { prints '^n1 *ready' pool show "$1" && grep -q '^n2 *ready' "$output"; }
last() { a system log scribe | sed -n "s/^scribe: $1 \([0-9]*\).*/\1/p" | tail -n 1; }
is_at_least() { [ "$(last "$1")" -ge "$2" ]; }
writes_on() { wait_for is_at_least wrote 1; wait_for is_at_least wrote $(($(last wrote) + 2)); }

# The single emulated processor of a machine is always busy.
prepare_machines() {
    both 'for unit in monitor telemetry dns ingress webapi; do acpctl --yes service stop $unit; done'
    both "etc=$lab/\$(hostname)/etc"'; mkdir -p $etc; printf "scan_limit_s = 60\ncall_limit_s = 120\n" >$etc/storage.toml
        acpctl --yes service restart storage'
    put /etc/udev/rules.d/59-acp.rules <"${0%/*}/../../../../deploy/udev/59-acp.rules"
    both '/lib/systemd/systemd-udevd --daemon >/dev/null 2>&1'
}

# The guest fills one MiB after the other with its number, and checks all of them when it boots.
start_scribe() {
    put "$lab/script" <<'SCRIPT'
#!/bin/sh
count=$(($(head -c 9 /dev/vdb | tr -d '\0') + 0))
for number in $(seq $count); do
    [ $(dd if=/dev/vdb bs=4k skip=$((number * 256)) count=1 2>/dev/null | head -c 9) = $number ] || { echo "scribe: lost $number"; exit; }
done
echo "scribe: found $count"
write() { printf %9d $count | dd of=/dev/vdb bs=$1 seek=$2 conv=sync,fsync 2>/dev/null; }
while count=$((count + 1)); write 1M $count && write 4k 0; do echo "scribe: wrote $count"; sleep 2; done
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
    a system move scribe n2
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
    lab thaw n2
    rejected='for device in $(cat /run/held); do
        test -b $device || exit 1; if dd if=/dev/zero of=$device bs=4k count=1 oflag=direct 2>/dev/null; then exit 1; fi; done'
    on n2 "$rejected" || fail "a fenced node has written"
    wait_for on n2 'acpctl volume create san/back --size 1MiB'
    on n2 "$rejected" || fail "an old device works again"
    on n2 'kill $(cut -d / -f 3 /run/held)'
    a system set scribe --unset floating
}

host_ignores_guest_data() {
    step "the host does not look into a raw disk"
    on n1 'mkfs.ext4 -q -L guest /run/raw 8M; acpctl volume upload san/raw /run/raw; udevadm trigger --settle --subsystem-match block
        test ! -e /dev/disk/by-label/guest; acpctl --yes volume delete san/raw'
}

has_lost_nothing() {
    writes_on
    written=$(last wrote)
    a system stop scribe
    wait_for a system start scribe
    wait_for is_at_least found "$written"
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
