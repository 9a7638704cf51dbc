#!/bin/bash
# Debian 13 boots from a root file system archive with an address of the LAN. It installs PostgreSQL, and is rebooted, cloned and restored.
# packages: busybox jq openssh-client zstd
# fixtures: system-rootfs
. "$(dirname "$0")/lib.sh"

lease() { awk -v name="$1" '$4 == name { print $3 }' leases | grep .; }
ssh() {
    at client timeout --foreground $limit_s ssh -n -i key -o BatchMode=yes -o ConnectTimeout=10 -o LogLevel=error \
        -o UserKnownHostsFile="$work/known_hosts" -o StrictHostKeyChecking=accept-new "root@$(lease "$1")" "${@:2}"
}
sql() { ssh "$1" "cd / && runuser -u postgres -- psql --no-align --tuples-only --command ${2@Q}"; }
identity() { ssh "$1" cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub; }
started() { ssh pihole systemctl show --property UserspaceTimestampMonotonic; }
has_rebooted() { local now && now=$(started) && [ "$now" != "$1" ]; }

step "One command makes a host of the LAN"
start_site --dhcp-option=option:dns-server,$router --domain=site.test
start_nodes 1
ssh-keygen -q -t ed25519 -N '' -f key
cp "$fixtures/system-rootfs/rootfs.tar.zst" .
run acpctl network create wire --uplink eth1
run prints 'at 198.18.8.1[0-9][0-9] .*system container' acpctl run "$work/rootfs.tar.zst" pihole --network wire --key "$work/key.pub"
run prints '^running$' ssh pihole systemctl is-system-running
run ssh pihole 'systemctl --failed; systemctl is-active ssh && systemctl is-active cron && journalctl --boot --lines 1'
run prints "^default via $router " ssh pihole ip route
run prints "^nameserver $router$" ssh pihole cat /etc/resolv.conf
run not ssh pihole 'ip address | grep 192.0.2.9 || grep 0123456789abcdef /etc/machine-id'
run prints '^0$' ssh pihole 'useradd ann && echo "ann ALL=NOPASSWD: ALL" >/etc/sudoers.d/ann && runuser -u ann sudo -- id -u'
eventually prints 'pihole login:' acpctl console pihole --screen

step "Packages install and start, also those that systemd confines"
run ssh pihole 'DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-download --no-install-recommends postgresql redis-server' >apt.log
run sql pihole "create table t as select 'first' as word"
run prints PONG ssh pihole redis-cli ping
run ssh pihole systemd-run --wait --quiet --property DynamicUser=yes true

step "It reboots and powers off by itself, and shuts down cleanly on request"
before=$(identity pihole) boot=$(started)
ssh pihole reboot || :
eventually has_rebooted "$boot"
eventually prints '^first$' sql pihole 'table t'
ssh pihole poweroff || :
eventually prints '^pihole +(stopped|completed)' acpctl list
run acpctl system start pihole
eventually prints '^first$' sql pihole 'table t'
run acpctl system stop pihole
run acpctl system start pihole
eventually prints '^running$' ssh pihole systemctl is-system-running
run prints '^0$' ssh pihole 'grep --count "not properly shut down" /var/log/postgresql/*.log'
run test "$(identity pihole)" = "$before"

step "A clone is another host, and a restored backup is the same"
run acpctl clone pihole second
run acpctl system start second
eventually prints '^first$' sql second 'table t'
run not grep --fixed-strings --line-regexp "$before" <(identity second)
run acpctl --yes system delete --force --purge second
make_backup_directory
run acpctl repository create near --location "$work/backups"
run acpctl backup create near/pihole
run sql pihole 'drop table t'
run acpctl --yes backup restore near/pihole --restart
eventually prints '^first$' sql pihole 'table t'
run test "$(identity pihole)" = "$before"

step "A container of Proxmox VE stays the same host"
mkdir -p lxc/etc/{vzdump,ssh} lxc/root/.ssh && cp key.pub lxc/root/.ssh/authorized_keys
ssh-keygen -q -t ed25519 -N '' -f lxc/etc/ssh/ssh_host_ed25519_key
printf '%s\n' 'arch: amd64' 'cores: 1' 'hostname: wiki' 'memory: 768' 'mp0: /tank/films,mp=/films' 'ostype: debian' 'unprivileged: 1' \
    'net0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:01,ip=dhcp,type=veth' 'rootfs: local-lvm:vm-101-disk-0,size=4G' >lxc/etc/vzdump/pct.conf
tar --directory lxc --skip-old-files --numeric-owner --extract --file rootfs.tar.zst
tar --directory lxc --create --format=posix --numeric-owner --sparse ./etc/vzdump/pct.conf --exclude ./etc/vzdump ./ |
    zstd -q -1 -o vzdump-lxc-101.tar.zst
run prints 'add --accept mp0' acpctl system import "$work/vzdump-lxc-101.tar.zst" --network wire
run acpctl system import "$work/vzdump-lxc-101.tar.zst" --network wire --accept mp0 --start
run grep 'bc:24:11:00:00:01 .* wiki ' leases
run test "$(ssh wiki cat /etc/ssh/ssh_host_ed25519_key.pub)" = "$(cat lxc/etc/ssh/ssh_host_ed25519_key.pub)"
run test "$(acpctl --output json system show wiki | jq .spec.memory_bytes)" = $((768 << 20))
run acpctl --yes system delete --force --purge wiki

step "Devices and shares of the node. Root may mount, but cannot lift the limits of what it was given"
run acpctl mapping create tunnel --path n1=/dev/net
run acpctl mapping create stick --path n1=/dev/zero
run acpctl share create films
run acpctl set pihole --device tunnel --device stick,path=/dev/ttyUSB0 --share films,mount=/films,read-only=yes
run acpctl restart pihole
eventually ssh pihole ip tuntap add mode tun name vpn
run prints '^ 00 00$' ssh pihole 'od -An -tx1 -N2 /dev/ttyUSB0'
run test "$(ssh pihole stat --format %g:%a /dev/net/tun)" = "$(on n1 stat --format %g:%a /dev/net/tun)"
run ssh pihole mount --types tmpfs memory /mnt
run prints 'permission denied' ssh pihole mount --options remount,bind,rw /films
run prints 'permission denied' ssh pihole mount --options remount,bind,dev /films
run not ssh pihole touch /films/new

step "An ordinary container gets a lease too, and shares a device"
mkdir -p box/bin && cp /bin/busybox box/bin
ldd /bin/busybox | grep -o '/lib[^ ]*' | xargs --no-run-if-empty cp --parents --dereference --target-directory box || :
tar -C box -cf box.tar bin $(ls box | grep -vx bin)
run acpctl run "$work/box.tar" web --network wire --device stick,path=/dev/ttyS9 --command '/bin/busybox httpd -f -h /bin'
run at client curl --fail --silent --show-error --output /dev/null "http://$(lease web)/busybox"
run acpctl system exec web -- /bin/busybox dd if=/dev/ttyS9 of=/dev/null count=1
run prints '/dev/unplugged does not exist' acpctl mapping set stick --path n1=/dev/unplugged
run acpctl system stop web
run prints '/dev/unplugged does not exist' acpctl system start web

step "The scope write can neither create nor change such containers, and nobody replaces the image"
use_key writer
run prints 'system_container: this needs the scope admin' rest POST systems \
    '{"name": "mine", "spec": {"disks": {"root": {"image": "rootfs"}}, "container": {"system_container": true}}}'
run acpctl system create vpn --image box --cap-add NET_ADMIN --command true
for name in pihole web vpn; do
    run prints 'needs the scope admin' rest PATCH systems/$name '{"container": {"command": "sh"}}'
done
run prints 'package manager' acpctl system update pihole --image nginx:1
