# Runs Incus from its unpacked files in `$1`, in mount, process and network namespaces of its own.
set -eu
mount -t overlay overlay -o "lowerdir=/usr:$1/usr" /usr
mount -t tmpfs tmpfs /run
mkdir incus-etc
echo root:1000000:1000000000 | tee incus-etc/subuid >incus-etc/subgid
mount -t overlay overlay -o lowerdir=incus-etc:/etc /etc
# Only a new sysfs shows the cards of this network namespace.
mkdir /run/cgroup
mount --rbind /sys/fs/cgroup /run/cgroup
mount -t sysfs sysfs /sys
mount --rbind /run/cgroup /sys/fs/cgroup
PATH=$PATH:/usr/libexec/incus exec incusd
