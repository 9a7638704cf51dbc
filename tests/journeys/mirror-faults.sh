#!/bin/bash
# Servers, links, disks and helpers fail under two databases with two copies. No row is lost, and no bystander restarts.
# Each fault happens once, and then `ROUNDS` [default: 5] random ones follow, two minutes each.
# `FAULTS` selects others than all.
# packages: jq postgresql-client dmsetup drbd-utils xfsprogs wireguard-tools
# fixtures: small-postgres
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/two-servers/lib.sh"

# The pool has a disk of its own, so that it can fail without its server. Its loop device has a volatile cache: the page cache.
plug_disk() {
    on "$1" sh -ec "modprobe dm_mod; mkdir -p $disk; [ -e /run/disk/pool ] || { truncate -s 4G /run/disk/pool; mkfs.ext4 -q /run/disk/pool; }
        dmsetup --noudevsync create pool --table \"0 8388608 linear \$(losetup --find --show /run/disk/pool) 0\"
        mount /dev/dm-0 $disk; chown --reference $work/lab/$1/state/storage $disk"
}
power_on() { run lab start "$1" --no-wait && plug_disk "$1"; }
has_moved() { test "$(mirror "$mine" node)" = "$other"; }
fails_over() { eventually has_moved && commits "$mine" "$theirs"; }
go_on_alone() { eventually is "$mine" degraded && eventually is "$theirs" degraded && commits "$mine" "$theirs"; }
# A killed process stays until the mirror releases its writes. It has lost its memory then, or SIGKILL is pending.
runs_postgres() {
    on "$node" sh -c 'for pid in $(pidof postgres); do
        grep -q VmSize /proc/$pid/status && ! grep -q "Pnd:.*[13579bdf]..$" /proc/$pid/status && exit; done; false'
}

# A fault hits the server `$node` with the system `$mine`. `$other` has `$theirs`. The systems in `$bystanders` must not restart.
server_dies() { run lab kill "$node"; fails_over; power_on "$node"; }
server_hangs() { run lab freeze "$node"; fails_over; run lab thaw "$node"; }
server_is_cut_off() { run lab cut "$node|$other,n3"; fails_over; run lab heal; }
replication_is_cut() { bystanders+=" $mine"; block "$node"; go_on_alone; unblock "$node"; }
servers_lose_each_other() { bystanders=; run lab cut 'n1|n2'; go_on_alone; run lab heal; }
link_flaps() {
    bystanders+=" $mine"
    for _ in 1 2 3; do block "$node"; commits "$mine"; eventually is "$mine" degraded; unblock "$node"; commits "$mine"; done
}
disk_fails() {
    run on "$node" sh -c "chattr +i $disk/*/mirrors/*.data $disk/mirrors/*.data 2>/dev/null || :"
    fails_over
    run on "$node" sh -c "chattr -i $disk/*/mirrors/*.data $disk/mirrors/*.data 2>/dev/null || :"
}
disk_hangs() {
    run on "$node" dmsetup suspend --nolockfs --noudevsync pool
    fails_over
    run on "$node" dmsetup resume --noudevsync pool
}
disk_is_full() {
    on "$node" sh -c "fallocate -l \$(df --output=avail -B1 $disk | tail -n 1) $disk/filler; dd if=/dev/zero of=$disk/rest bs=1M" 2>/dev/null || :
    run ask "$theirs" 'create table filler as select generate_series(1, 100000); drop table filler'
    eventually prints 'full|space' acpctl health
    run on "$node" rm "$disk/filler" "$disk/rest"
}
helpers_die() {
    bystanders+=" $mine"
    block "$node"
    run on "$node" sh -c 'kill -9 $(pidof acp-mirror)'
    run lab kill "$other" --unit storage
    go_on_alone
    unblock "$node"
}
witness_dies() {
    bystanders+=" $mine"
    run lab kill n3
    eventually prints 'without the witness' on "$node" acpctl health
    run lab start n3
}
quorum_is_lost() {
    bystanders=
    run lab cut 'n1|n2|n3'
    eventually not runs_postgres
    run lab heal
}
power_cut() { bystanders=; run lab kill n1; run lab kill n2; power_on n1; power_on n2; }
restart_only_one() {
    bystanders=
    # Neither may see the loss of the other.
    run lab freeze n1 & run lab freeze n2; wait $!
    run lab kill n1; run lab kill n2; power_on "$node"
    eventually is "$mine" 'blocked .* may lack the last writes'
    run not ask "$mine" 'select 1'
}
only_one_returns() { restart_only_one; power_on "$other"; }
copy_is_promoted() {
    restart_only_one
    run acpctl --yes mirror promote "$node/$mine"
    commits "$mine"
    has_every_row "$mine"
    power_on "$other"
}
memory_is_short() {
    bystanders+=" $mine"
    local server writer
    for server in n1 n2; do
        run on $server sh -ec 'mount -t tmpfs -o size=100% ballast /mnt
            fallocate -l $(awk "/MemAvailable/ { print \$2 - 100 * 1024 }" /proc/meminfo)K /mnt/ballast'
    done
    run ask first 'create table filler as select generate_series(1, 200000); drop table filler' & writer=$!
    run ask second 'create table filler as select generate_series(1, 200000); drop table filler'
    wait $writer
    for server in n1 n2; do run on $server umount /mnt; done
}
good_copy_dies() {
    block "$node"; go_on_alone
    run lab kill "$node"
    eventually is "$mine" 'blocked .* lacks all writes since'
    run prints "only the copy on $node is current|has the lease" acpctl set "$mine" --on "$other"
    run prints 'not known to be current' acpctl set "$mine" --copies 1
    run not ask "$mine" 'select 1'
    power_on "$node"
}
copies_differ() {
    bystanders+=" $mine"
    run on "$other" sh -c "echo rot | dd of=\$(find $disk -name $(mirror_field "$mine" uid).data) bs=4096 seek=200000 conv=notrunc,fsync"
    # The monthly comparison becomes due.
    run on "$node" sh -ec "sed -i 's/\(verified_ms.:\)[0-9]*/\10/' $work/lab/$node/state/storage/mirrors/$(mirror_field "$mine" uid)"
    run lab kill "$node" --unit storage
    eventually prints 'the copies differ' acpctl health
    eventually prints 'differ in 4' acpctl mirror verify "$mine"
    run acpctl mirror verify "$mine" --repair
    eventually acpctl mirror verify "$mine"
    local job=$(acpctl -o json mirror verify "$mine" --no-wait | jq --raw-output .job)
    run acpctl job cancel "$job"
    eventually prints cancelled acpctl job show "$job"
    limit_s=20 eventually not on "$node" grep Verify /proc/drbd
}
server_is_replaced() {
    run lab kill "$node"
    fails_over
    run acpctl --yes node remove "$node"
    rm "lab/$node/disk"
    run lab start "$node"
    plug_disk "$node"
    acpctl node token create >token
    run on "$node" acpctl node join "10.200.1.${other#n}" --token-file "$work/token"
}
faults=(${FAULTS:-replication_is_cut disk_fails disk_hangs helpers_die server_is_cut_off server_hangs servers_lose_each_other good_copy_dies
    witness_dies disk_is_full link_flaps quorum_is_lost only_one_returns copy_is_promoted memory_is_short server_dies power_cut copies_differ
    server_is_replaced})

suffer() {
    if ((RANDOM % 2)); then node=n1 mine=first other=n2 theirs=second; else node=n2 mine=second other=n1 theirs=first; fi
    step "${1//_/ }: $node"
    local bystanders=$theirs system home
    local -A started=([first]=$(started_at first) [second]=$(started_at second))
    # The faults follow each other so closely that the pause before a resync would grow to 10 minutes. A new daemon begins without one.
    for home in n1 n2; do run on $home acpctl --yes service restart storage; done
    eventually are_protected
    "$1"
    eventually are_protected
    commits first second
    has_every_row first second
    for system in $bystanders; do run test "$(started_at "$system")" = "${started[$system]}"; done
    for home in first:n1 second:n2; do
        [ "$(mirror "${home%:*}" node)" != "${home#*:}" ] || continue
        run acpctl system stop "${home%:*}"
        run acpctl system move "${home%:*}" "${home#*:}"
        run acpctl system start "${home%:*}"
        commits "${home%:*}"
        eventually are_protected
    done
}

step "Each server runs one database"
RANDOM=${SEED:=$$} disk=/srv/disk
echo "SEED=$SEED"
start_servers
for node in n1 n2; do plug_disk $node; done
run acpctl pool create disk --source $disk
run on n1 acpctl image import postgres "$fixtures/small-postgres/postgres.tar"
for home in first:n1 second:n2; do
    create_database "${home%:*}" --image postgres --on "${home#*:}" --disk own,size=128MiB,mount=/,pool=disk --memory 128MiB --copies 2
done
eventually are_protected
commits first second
for fault in "${faults[@]}"; do suffer "$fault"; done
for ((round = 0; round < ${ROUNDS:-5}; round++)); do suffer "${faults[RANDOM % ${#faults[@]}]}"; done
touch stop
