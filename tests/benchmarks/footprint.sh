#!/bin/bash
# Compares the memory and the processor time of an idle node with Incus. Each has a pool and a network.
# packages: jq
# fixtures: incus
# programs: release
. "$(dirname "$0")/lib.sh"

seconds=60
start_site
start_node
mkdir incus
export INCUS_DIR=$work/incus
incus() { "$fixtures/incus/usr/bin/incus" --quiet "$@" </dev/null; }
serve client unshare --mount --pid --fork --mount-proc --kill-child sh "$journeys/twenty-tasks/incusd.sh" "$fixtures/incus"
stop_nodes() { incus admin shutdown --force; lab down --purge; }
eventually incus admin waitready
run incus storage create default dir
run incus network create bridge ipv4.address=10.78.0.1/24 ipv6.address=none
eventually prints 'All is well' acpctl health

processes_in() {
    local process
    for process in /proc/[0-9]*; do [ "$(readlink "$process/ns/net")" != "$1" ] || echo "$process"; done 2>/dev/null
}
declare -A namespace=([ours]=$(on n1 readlink /proc/self/ns/net) [peer]=$(at client readlink /proc/self/ns/net))
# Prints the name and the nanoseconds of each process, from its own clock.
used() {
    processes_in "${namespace[$1]}" | python3 -c 'import sys, time
for path in sys.stdin.read().split(): print(open(path + "/comm").read().strip(), time.clock_gettime_ns(~int(path[6:]) << 3 | 2))'
}
# The daemons of both return memory after their start.
sleep 20
for side in ours peer; do used $side >$side.before; done
sleep $seconds
for side in ours peer; do
    used $side | awk -v seconds=$seconds 'NR == FNR { used[$1] -= $2; next } { used[$1] += $2 }
        END { for (name in used) { part = used[name] / seconds / 1e7; sum += part; printf "%s %.3f\n", name, part >"/dev/stderr" }; printf "%.3f\n", sum }' $side.before - >$side
done
own_figure 'processor time of an idle node, beside Incus' '% of a core' 0.5
for side in ours peer; do
    for process in $(processes_in "${namespace[$side]}"); do cat "$process/smaps_rollup"; done |
        awk '$1 == "Pss:" { sum += $2 } END { printf "%.1f\n", sum * 1024 / 1e6 }' >$side
done
own_figure 'memory of an idle node, beside Incus' MB 70
end_report
