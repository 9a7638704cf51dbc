#!/bin/sh
# Written by ACP. lvmlockctl runs it when this host has lost the storage of the shared volume group $1.
# It makes all I/O to the volumes fail. Unless it succeeds within 40 s, the watchdog resets the host.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin
devices=$(dmsetup info --columns --noheadings --options name --select "name=~^acp[.]$1[.] || vgname=$1 && lvname!=lvmlock")
for device in $devices; do
    # The command waits for the writes in progress. The device may have been removed meanwhile.
    dmsetup wipe_table --force --nolockfs --noudevsync "$device" || :
    table=$(dmsetup table "$device" 2>/dev/null) || continue
    case $table in *' linear '*) exit 1 ;; esac
done
