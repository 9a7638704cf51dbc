#!/bin/bash
# Compares a live migration with one by QEMU alone, with two channels and TLS. Memory and disk are full, and the disks are in memory.
# packages: jq gnutls-bin
# programs: release
. "$(dirname "$0")/lib.sh"

mib=${MIB:-4096}
peer() { python3 -B "$journeys/../benchmarks/peers/qemu.py" "$@"; }
mkdir memory
mount -t tmpfs -o mode=755,huge=always tmpfs memory
stop_nodes() { kill $(cat ./*.pid 2>/dev/null) 2>/dev/null; lab down --purge && umount --lazy memory; }
lab() { "$xtask" lab --dir "$work/memory/l" "$@"; }
run lab up --nodes 2 --bin-dir "$bin"
psktool --username qemu --pskfile keys.psk >/dev/null
fill_disk() { qemu-img bench -q -w -s 1M -c "$mib" --pattern 90 "$1" >/dev/null; }

our_qemu() {
    grep --files-with-matches --line-regexp --null-data --no-messages -- "$(acpctl -o json show big | jq -r .uid)" /proc/[0-9]*/cmdline |
        xargs grep --files-with-matches --no-messages -- -blockdev | cut -d/ -f3
}
measure_ours() {
    run acpctl system create big --on n1 --cpus 1 --memory "${mib}MiB" --nic none --disk "root,size=${mib}MiB"
    fill_disk "$(find memory/l/n1 -name big-root.qcow2)"
    run acpctl system start big
    peer fill "$(our_qemu)" "$mib"
    costed ours acpctl system move big n2
    eventually peer check "$(our_qemu)" "$mib"
    run acpctl --yes system stop --force big
    run acpctl --yes system delete --purge big
}

# start_qemu NAME OPTION...
start_qemu() {
    qemu-system-x86_64 -daemonize -pidfile "$1.pid" -nodefaults -display none -machine q35 -m "$mib" -qmp "unix:$1.qmp,server=on,wait=off" \
        -blockdev "driver=qcow2,node-name=disk,file.driver=file,file.filename=memory/$1.qcow2" -device virtio-blk,drive=disk "${@:2}"
}
measure_peer() {
    local side
    for side in source target; do qemu-img create -q -f qcow2 -o cluster_size=128k,extended_l2=on memory/$side.qcow2 "${mib}M"; done
    fill_disk memory/source.qcow2
    start_qemu source -object "tls-creds-psk,id=tls,endpoint=client,dir=$work"
    peer fill "$(<source.pid)" "$mib"
    costed peer move_by_hand
    peer check "$(<target.pid)" "$mib"
    kill $(cat ./*.pid)
    eventually not test -e source.pid -o -e target.pid
    rm memory/*.qcow2
}
move_by_hand() {
    start_qemu target -incoming defer -object "tls-creds-psk,id=tls,endpoint=server,dir=$work"
    peer migrate source.qmp target.qmp
}

for _ in 1 2 3; do measure_ours; measure_peer; done
cost_figures "live migration of $((mib / 1024)) GiB each of memory and disk, beside QEMU alone" 1.15 1.15
end_report
