#!/bin/bash
# Compares the backup and the restore of a disk with restic on the same data in a raw file. Half of the data can be compressed.
# packages: jq fio restic
# programs: release
. "$(dirname "$0")/lib.sh"

mib=${MIB:-8192}
export RESTIC_PASSWORD=secret RESTIC_REPOSITORY=$work/restic RESTIC_CACHE_DIR=$work/cache
# write OPTION...: writes the same data for the same options.
write() { fio --name data --size "${mib}M" --bs 1M --refill_buffers --buffer_compress_percentage 50 --buffer_compress_chunk 4k --end_fsync 1 "$@" >/dev/null; }
disk_of() { find "$work/lab/n1/state/storage/pools" -name "$1-root.qcow2"; }
# settled COMMAND...: no side pays for the writes of the other, or leaves its own unwritten.
settled() { sync; costed "$1" sh -c '"$@" >/dev/null && sync' - "${@:2}"; }

start_node
export ACP_RUN_DIR=$work/lab/n1/run
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run restic init
mkdir data
write --filename data/disk --rw write
run acpctl system create db --memory 32MiB --nic none --disk "root,size=${mib}MiB"
run qemu-img convert -n -f raw -O qcow2 data/disk "$(disk_of db)"

step "Full backup"
settled ours "$bin/acpctl" backup create nas/db
settled peer restic backup data
cost_figures 'full backup' 1

step "One percent has changed, in pieces of 1 MiB"
shuf --input-range "0-$((mib - 1))" --head-count $((mib / 100)) >changed
while read -r at; do
    head --bytes 1M /dev/urandom >piece
    dd if=piece of=data/disk bs=1M seek="$at" conv=notrunc status=none
    qemu-io -c "write -q -s piece ${at}M 1M" "$(disk_of db)"
done <changed
settled ours "$bin/acpctl" backup create nas/db
settled peer restic backup data
cost_figures 'backup after a change of 1 %' 0.05

step "Restore"
settled peer restic restore latest --target restored
rm -r restored
settled ours "$bin/acpctl" backup restore nas/db --as copy
cost_figures restore 1
run qemu-img compare data/disk "$(disk_of copy)"
end_report
