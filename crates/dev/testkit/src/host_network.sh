# Runs the helper for the host's network in a mount namespace with its own /etc and /run, so that it cannot change this computer.
# `$0` is the helper, `$1` a directory for that /etc, and `$2` one for its /run.
set -e
mkdir -p "$1/etc" "$1/work" "$2/bin"
mount -t overlay none -o "lowerdir=/etc,upperdir=$1/etc,workdir=$1/work" /etc
mount --bind "$2" /run
mount --bind /run/bin /usr/local/sbin
# With a read-only /sys, networkd does not wait for udev. In a virtual machine, it is mounted already.
mount -t sysfs -o ro none /sys 2>/dev/null || mount -o remount,bind,ro /sys
if [ ! -e "$1/ready" ]; then
    rm -rf /etc/systemd/network /etc/network/interfaces /etc/network/interfaces.d /etc/resolv.conf
    [ -s /etc/machine-id ] || tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    : >"$1/ready"
fi
rm -f /run/started
# The node has no systemd of its own. These two programs start its networkd and its timer.
cat >/run/bin/systemctl <<'END'
#!/bin/sh
exec </dev/null >>/run/networkd.log 2>&1
case $1 in
stop) rm -f /run/timer ;;
restart) kill "$(cat /run/networkd.pid)" && flock /run/networkd.pid true && exec "$0" start-networkd ;;
start)
    [ ! -e /run/started ] || exit 0
    mkdir -p /run/dbus /run/systemd && rm -f /run/dbus/*
    # The bus stays root, because a unit lacks capabilities that it would keep.
    sed '/<user>/d; s|>system.d<|>/usr/share/dbus-1/system.d<|' /usr/share/dbus-1/system.conf >/run/dbus/conf
    setsid dbus-daemon --config-file /run/dbus/conf --fork --nopidfile
    exec "$0" start-networkd ;;
start-networkd)
    setsid flock --no-fork /run/networkd.pid /lib/systemd/systemd-networkd &
    echo $! >/run/networkd.pid
    timeout 15 sh -c 'until busctl --auto-start=no introspect org.freedesktop.network1 /; do sleep 0.05; done' >/dev/null 2>&1 && : >/run/started ;;
esac
END
cat >/run/bin/systemd-run <<'END'
#!/bin/sh
while [ "${1#--}" != "$1" ]; do seconds=${1#--on-active=}; shift; done
echo $$ >/run/timer
setsid sh -c 'sleep "$0"; grep -qsx "$1" /run/timer && shift && exec "$@"' "$seconds" $$ "$@" </dev/null >/dev/null 2>&1 &
END
chmod +x /run/bin/*
exec "$0" /
