#!/bin/bash
# A disk fails for a while, then the backup server, and at last the whole host. The user follows what ACP says, word for word.
# packages: e2fsprogs
. "$(dirname "$0")/lib.sh"

# guest COMMAND: types a command on the guest's console, and prints its last lines.
guest() { on n1 sh -c 'echo "$0" | acpctl console web && acpctl logs web | tail --lines 3' "$1"; }
stop_nodes() {
    chattr -i disk
    [ ! -e lab ] || lab down --purge
    umount mounted
    losetup --detach "$device"
}

step "A guest has a disk in a pool on ext4, and a backup"
truncate --size 2G disk
mkfs.ext4 -q -e remount-ro disk
start_site
start_nodes 1
mkdir mounted
device=$(losetup --find --show disk)
run mount "$device" "$work/mounted"
run chown "$(stat --format %u lab/n1/state/storage)" "$work/mounted"
run acpctl pool create fast --source "$work/mounted"
run acpctl system create web --image demo --disk data,size=256MiB,pool=fast --start
eventually prints '^status 0' guest 'echo flushed | dd of=/dev/vdb conv=fsync; echo status $?'

step "The disk fails under the writing guest, and works again. ext4 stays read-only"
run chattr +i disk
run guest 'dd if=/dev/urandom of=/dev/vdb bs=1M seek=1 count=64 conv=fsync'
eventually not on n1 sh -c "touch $work/mounted/probe && sync -f $work/mounted"
run chattr -i disk
eventually prints '^fast +failed' acpctl pool list
eventually prints 'read-only' acpctl health
eventually prints 'the pool has failed' acpctl system show web

step "The remedy brings the guest back, with the data that it had flushed"
remedy=$(acpctl pool show fast --output json | jq --raw-output '.status.reason | split("and run: ")[1]')
run acpctl --yes system stop --force web
# A mount namespace that another program has just created can keep the device for a moment.
eventually not prints 'is in use' on n1 bash -c "$remedy"
eventually prints '^fast +ready' acpctl pool list
run acpctl start web
eventually prints '^flushed' guest 'head -c 8 /dev/vdb'

step "The backup server is away. health says so after the first repetition"
make_backup_directory
run acpctl repository create far --location "$work/backups"
run acpctl schedule create nightly --systems '*' --backup far
run acpctl schedule run nightly
run mv backups away
run not acpctl schedule run nightly
run not acpctl schedule run nightly
eventually prints 'has failed 2 times: .*mount its file system' acpctl backup coverage
eventually prints 'mount its file system' acpctl health
run mv away backups

step "The host is lost. With only a copy of its configuration, the repository says what can be restored"
run acpctl system create other --memory 64MiB --disk root,size=8MiB
eventually acpctl schedule run nightly
run acpctl cluster backup "$work/cluster.backup"
reinstall n1
run acpctl --yes cluster restore "$work/cluster.backup"
eventually acpctl backup list far/web
eventually prints 'far/other: .* add --on NODE' acpctl backup restore 'far/*' --plan
run prints 'web' acpctl backup restore 'far/*' --plan
run acpctl --yes backup restore far/other --on n1 --start
run prints '^other +running' acpctl list
