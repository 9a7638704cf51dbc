# FAI reads this file before it partitions the disks.

# The base file is complete, so nothing needs a mirror.
skiptask debconf repository updatebase instsoft

# FAI writes to the screen only.
[[ $(</sys/class/tty/console/active) == *ttyS0 ]] || tail --lines +1 --follow "$LOGDIR/fai.log" >/dev/ttyS0 2>/dev/null &

"$FAI/check" || die "The installer has written nothing. To start again: reboot -f"
. "$LOGDIR/disks.var"
"$FAI/prepare" || die "The disks could not be prepared. To start again, use an image with --wipe"
setup-storage -X -f "$LOGDIR/disk_config" |& tee "$LOGDIR/format.log"
