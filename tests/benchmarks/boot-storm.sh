#!/bin/bash
# Compares the start of 50 small guests with their node with libvirt. The time ends when all run; they have empty disks.
# packages: jq
# fixtures: libvirt
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/../benchmarks/peers/libvirt.sh"

guests=50
start_node
run acpctl system create guest --count $guests --cpus 1 --memory 32MiB --nic none --disk root,size=16MiB --autostart
lab kill n1 >/dev/null
define_guests $guests

peer_storm() {
    timeout $limit_s unshare --net "${with_libvirt[@]}" 'begun=$(date +%s%3N); libvirtd --daemon
        until [ "$(virsh list --name --state-running 2>/dev/null | grep --count guest)" = '$guests' ]; do sleep 0.5; done
        echo $(($(date +%s%3N) - begun))'
}
our_storm() {
    local deadline=$((SECONDS + limit_s))
    # The lab has no boots, and autostart runs once for each.
    rm lab/n1/state/hypervisor/boot
    lab start n1 >/dev/null
    until [ "$(acpctl list | grep --count ' running ')" = $guests ]; do
        ((SECONDS < deadline))
        sleep 0.5
    done
}

peer_storm >/dev/null
for _ in 1 2 3; do
    timed ours our_storm
    lab kill n1 >/dev/null
    peer_storm >>peer
done
figure "start of $guests guests with their node" ms '<=' 1
end_report
