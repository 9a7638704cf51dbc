#!/bin/sh
# Written by ACP. lvmlockctl runs it when this host has lost the storage of the shared volume group $1.
# It makes all I/O to the volumes fail. Unless it succeeds within 40 s, the watchdog resets the host.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
# Multipath may keep writes until a path returns. They must fail, because another host may own their volume by then.
lun=$(dmsetup deps --options devname "$1-lvmlock" | sed 's/.*(\(.*\)).*/\1/')
if dmsetup table "$lun" 2>/dev/null | grep -q queue_if_no_path; then
    trap 'multipathd restorequeueing map "$lun" || :' EXIT
    multipathd disablequeueing map "$lun" || dmsetup message "$lun" 0 fail_if_no_path
fi
devices=$(dmsetup info --columns --noheadings --options name --select "name=~^acp[.]$1[.] || vgname=$1 && lvname!=lvmlock")
for device in $devices; do
    # The command waits for the writes in progress. The device may have been removed meanwhile.
    dmsetup wipe_table --force --nolockfs --noudevsync "$device" || :
done
tables=$(dmsetup table)
for device in $devices; do
    if echo "$tables" | grep -q "^$device: .* linear "; then exit 1; fi
done
