#!/bin/bash
# A directory and block storage pass the same suite. Loop devices stand for the storage; `san` and `rbd` run the suite on real ones.
# packages: fio
. "$(dirname "$0")/lib.sh"
. "$journeys/stores/lib.sh"

limit_s=120
has_volumes() { [ "$(find lab/lun-* -name 'acp.*' | tee /dev/stderr | wc -l)" -le "$1" ]; }
stop_nodes() {
    [ ! -e lab ] || lab down --purge
    for device in $(losetup --list --output NAME,BACK-FILE | grep -F " $work/" | cut -d ' ' -f 1); do
        blockdev --setrw "$device"; losetup --detach "$device"
    done
}

suite() {
    volumes
    containers
    firmware
    start_scribe 1 --tpm
    snapshots
    backups "$work/backups-$1"
    step "Memory, a clone, a revert, and moves of a disk between pools"
    run acpctl snapshot create scribe awake --memory
    run acpctl system clone scribe twin
    run acpctl system start twin
    eventually prints 'scribe: found [1-9]' acpctl logs twin
    run acpctl system delete --force --purge twin
    run acpctl system stop --force scribe
    run acpctl snapshot restore scribe awake
    run acpctl system start scribe
    writes_on
    for pool in files store; do for disk in root data; do run acpctl system move-disk scribe $disk $pool; done; done
    has_lost_nothing restart
    step "The worker is killed after each step of a snapshot"
    for point in $2; do
        echo kill >"lab/n2/run/failpoints/storage-worker.$point"
        acpctl snapshot create scribe "lost-$RANDOM" || :
        run test -e "lab/n2/run/failpoints/storage-worker.$point.fired"
        eventually acpctl snapshot create scribe "kept-$RANDOM"
    done
    rm lab/n2/run/failpoints/*
    has_lost_nothing restart
    step "Failover"
    # Locks on a local directory end only with their process.
    if [ "$1" = block ]; then has_lost_nothing lab freeze n2; run lab thaw n2; else has_lost_nothing lab kill n2; run lab start n2; fi
    eventually on n2 acpctl volume create store/back --size 1MiB
    run acpctl system delete --force --purge scribe
    for volume in raw back; do run acpctl volume delete --purge store/$volume; done
    run acpctl image delete disc
    run acpctl repository delete nas
}

(cd "$journeys/../.." && cargo build --quiet --workspace --example loop_pool)
mkdir bin && find "$bin" -maxdepth 1 \( -name 'acp*' -o -name docker-compose \) ! -name '*.d' ! -name acp-block-store -exec cp --archive {} bin \;
cp "$target/debug/examples/loop_pool" bin/acp-block-store
run lab up --nodes 3 --bin-dir "$work/bin"
install -d -m 777 files store lab/n2/run/failpoints
run acpctl pool create files --shared --source "$work/files" --nodes n1,n2

step "Block storage"
run acpctl pool create store --driver lvm --source wwn-0x1 --nodes n1,n2
suite block 'block.changed freeze.linked put.renamed'
eventually has_volumes 2
eventually acpctl pool delete store

step "A directory"
run acpctl pool create store --shared --source "$work/store" --nodes n1,n2
suite directory 'freeze.linked put.renamed'
