#!/bin/bash
# Compares the block graph of a system with a raw file. Under emulation, a guest would hide every difference, so fio uses NBD.
# packages: jq fio
# programs: release
. "$(dirname "$0")/lib.sh"

size=512M
mkdir memory
mount -t tmpfs -o mode=777 tmpfs memory
stop_nodes() { [ ! -e server.pid ] || close; lab down --purge && umount memory; }
run lab up --nodes 1 --bin-dir "$bin"
run acpctl pool create memory --source "$work/memory"

# copy_graph SYSTEM: writes the arguments with which its QEMU opens its disk to `SYSTEM.graph`, with paths for the descriptors.
copy_graph() {
    acpctl system start "$1" >/dev/null
    local process=$(grep --files-with-matches --line-regexp --null-data --no-messages -- "$(acpctl -o json show "$1" | jq -r .uid)" /proc/[0-9]*/cmdline |
        xargs grep --files-with-matches --no-messages -- -blockdev)
    tr '\0' '\n' <"$process" | grep '^{.*"node-name":"disk1\.' >nodes
    acpctl --yes system stop --force "$1" >/dev/null
    qemu-img info --backing-chain --output json "$(find "$work"/{memory,lab} -name "$1-root.qcow2")" >chain
    jq --compact-output --slurpfile chain chain \
        'if .filename then .filename = $chain[0][.["node-name"] | split(".")[1] | tonumber].filename else . end' nodes >"$1.graph"
}

# write_graph NAME FILE OPTIONS: writes `NAME.graph` for a raw file.
write_graph() { echo "driver=file,node-name=disk1.0,filename=$2,$3" >"$1.graph"; }

# The export uses the main thread, which has no other work here. In an I/O thread, QEMU 7.2 aborts when a client disconnects.
open() {
    local nodes
    mapfile -t nodes <"$1.graph"
    qemu-storage-daemon --daemonize --pidfile server.pid "${nodes[@]/#/--blockdev=}" \
        --nbd-server "addr.type=unix,addr.path=$work/nbd" --export nbd,id=disk,name=disk,node-name=disk1.0,writable=on
}
close() {
    local server=$(<server.pid)
    kill "$server"
    timeout 60 tail --pid "$server" --sleep-interval 0.02 --follow /dev/null
}

# iops GRAPH OPTION...: prints the requests per second.
iops() {
    open "$1"
    fio --name disk --ioengine nbd --uri "nbd+unix:///disk?socket=$work/nbd" --size $size --iodepth 16 --output-format json \
        --output fio.json "${@:2}" >/dev/null
    close
    jq '.jobs[0] | .read.iops + .write.iops | round' fio.json
}
fill() { iops "$1" --rw write --bs 1M --end_fsync 1 >/dev/null; }

# create SYSTEM POOL: creates a system with a full disk of one layer.
create() {
    run acpctl system create "$1" --memory 32MiB --nic none --disk "root,pool=$2,size=${size}iB"
    copy_graph "$1"
    fill "$1"
}
snapshot() {
    acpctl snapshot create "$1" >/dev/null
    copy_graph "$1"
}

# compare NAME LIMIT GRAPH 'PEER...' OPTION...: the peer counts with its best setting.
compare() {
    local peer
    for _ in 1 2 3; do
        iops "$3" --time_based --runtime 1500ms "${@:5}" >>ours
        for peer in $4; do iops "$peer" --time_based --runtime 1500ms "${@:5}" >>"$peer.runs"; done
    done
    for peer in $4; do echo "$(median "$peer.runs") $peer"; done | sort --numeric-sort | awk '{ print >"/dev/stderr" } END { print $1 }' >peer
    rm ./*.runs
    figure "$1" 'per second' '>=' "$2"
}

step "Disks of one and of twelve layers in memory. Each upper layer has a twelfth of the blocks"
create one memory
create twelve memory
for seed in {1..11}; do
    snapshot twelve
    iops twelve --rw randwrite --bs 64k --io_size 42M --randseed "$seed" --randrepeat 0 >/dev/null
done
truncate --size $size memory/raw raw
for aio in threads io_uring; do write_graph $aio memory/raw aio=$aio; done
fill threads
for disk in 'one layer:0.9' 'twelve layers:0.8'; do
    # Reads come first, because writes move all blocks to the top layer.
    for load in 'random reads of 4 KiB:randread:4k' 'sequential reads of 1 MiB:read:1M' 'random writes of 4 KiB:randwrite:4k' \
        'sequential writes of 1 MiB:write:1M'; do
        IFS=: read -r name pattern block <<<"$load"
        compare "$name, ${disk%:*}" "${disk#*:}" "${disk%% *}" 'threads io_uring' --rw "$pattern" --bs "$block"
    done
done

step "Flushes, on the disk of the host"
create durable default
write_graph cached raw aio=threads
write_graph direct raw aio=native,cache.direct=on
fill cached
compare 'random writes of 4 KiB with a flush each' 0.9 durable 'cached direct' --rw randwrite --bs 4k --fsync 1 --iodepth 1

step "First writes after a snapshot"
first_writes() { iops "$1" --rw write:124k --bs 4k --io_size 16M --fsync 64 --end_fsync 1; }
top() { grep '"node-name":"disk1.0.file"' "$1.graph" | jq --raw-output .filename; }
echo "driver=qcow2,node-name=disk1.0,file.driver=file,file.filename=$work/layer.qcow2" >layer.graph
for _ in 1 2 3 4 5; do
    snapshot durable
    qemu-img create -q -f qcow2 -o cluster_size=128k,extended_l2=on -b raw -F raw layer.qcow2
    first_writes durable >>ours
    first_writes layer >>peer
done
figure 'first writes after a snapshot, beside subclusters' 'per second' '>=' 0.9
du --block-size 1M "$(top durable)" | cut -f1 >ours
du --block-size 1M layer.qcow2 | cut -f1 >peer
figure 'space of these writes' MiB '<=' 1.1
end_report
