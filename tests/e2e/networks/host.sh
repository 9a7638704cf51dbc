#!/bin/sh
# Tests a node on a host with Debian's ufw, firewalld, Docker, systemd-networkd and systemd-resolved. Arguments: the program xtask,
# the directory of the lab, and that of ACP's programs. The packages are only unpacked, and run in private namespaces.
. "${0%/*}/../fixtures/lab.sh"
work=${lab%/*}/host pause=1

if [ -z "${IS_PRIVATE:-}" ]; then
    mkdir -p "$work/debs/partial" "$work/tree/usr" "$work/tree/etc" "$work/tree/var" "$work/upper"
    apt-get -qq -y -d -o Debug::NoLocking=1 -o Dir::Cache::archives="$work/debs" --no-install-recommends install \
        ufw firewalld docker.io iptables dbus systemd-resolved busybox 2>"$work/apt.log" || { cat "$work/apt.log"; exit 1; }
    find "$work/debs" -name '*.deb' -exec dpkg-deb -x {} "$work/tree" \;
    for part in bin sbin lib; do [ ! -d "$work/tree/$part" ] || cp -alf "$work/tree/$part" "$work/tree/usr/"; done
    IS_PRIVATE=1 PATH=/usr/sbin:/usr/bin exec unshare --mount --net sh "$0" "$@"
fi
mount -t tmpfs none "$work/upper"
for part in usr etc var; do
    mkdir "$work/upper/$part" "$work/upper/$part.work"
    mount -t overlay none -o "lowerdir=$work/tree/$part:/$part,upperdir=$work/upper/$part,workdir=$work/upper/$part.work" "/$part"
done
mount -t tmpfs none /run
for program in iptables ip6tables; do for form in '' -restore -save; do ln -sf xtables-nft-multi "/usr/sbin/$program$form"; done; done
mkdir -p /run/dbus /run/systemd/network /run/www
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw/
rm -f /etc/machine-id /etc/resolv.conf; rm -rf /etc/systemd/network
echo 0123456789abcdef0123456789abcdef >/etc/machine-id; echo nameserver 127.0.0.53 >/etc/resolv.conf; echo here >/run/www/index.html
systemd-sysusers >/dev/null 2>&1

# start NAME NAMESPACE COMMAND...: runs a server until `stop NAME` or the end of the script.
start() { name=$1 space=$2; shift 2; nsenter --net="/run/netns/$space" "$@" >"$work/$name.log" 2>&1 </dev/null & echo $! >"/run/$name.own"; }
stop() { pid=$(cat "/run/$1.own"); rm "/run/$1.own"; kill "$pid" || :; wait "$pid" 2>/dev/null || :; }
finish() { for file in /run/*.own; do [ ! -e "$file" ] || stop "$(basename "$file" .own)"; done; lab down --purge >/dev/null; }
within() { space=$1; shift; nsenter --net="/run/netns/$space" "$@"; }
trap finish EXIT
trap 'exit 1' INT TERM
lab up --nodes 1 --bin-dir "$3"
on n1 'ip netns attach node $$; for unit in telemetry ingress webapi; do acpctl --yes service stop $unit; done' >/dev/null
for space in site guest neighbour; do ip netns add $space; done
within site sh -ec 'ip link set lo up; ip link add port up type veth peer card netns node; ip address add 192.168.71.1/24 dev port
    ip address add 198.51.100.1/32 dev lo; ip link add port2 up type veth peer card2 netns node; ip address add 192.168.72.1/24 dev port2'
within node ip route flush default
start bus node dbus-daemon --system --nofork --nopidfile
start names site dnsmasq -k --conf-file=/dev/null --no-resolv --no-hosts --user=root --pid-file= --address=/#/192.168.71.1
start web site busybox httpd -f -h /run/www

step "an uplink keeps the name resolution of the host"
resolves() { within node timeout 5 busybox nslookup -type=a "$(date +%N).site.example" 127.0.0.53 | grep -q 192.168.71.1; }
has_address() { within node ip address show card | grep -q 192.168.71.10; }
is_refused() {
    prints "$1" network create wire --uplink card || fail "the uplink must be refused with: $1"
    has_address || fail "the card has lost its address"
    wait_for resolves
    a network delete wire >/dev/null
}
manage_card() {
    printf '[Match]\nName=card\n[Network]\nAddress=192.168.71.10/24\nGateway=192.168.71.1\n%s\n' "$1" >/run/systemd/network/card.network
    # With a read-only /sys, networkd does not wait for udev.
    start networkd node unshare --mount sh -c 'mount -t sysfs -o ro none /sys; exec /lib/systemd/systemd-networkd'
    wait_for has_address
}
wait_for test -S /run/dbus/system_bus_socket
manage_card DNS=192.168.71.1
start resolved node /lib/systemd/systemd-resolved
wait_for resolves
is_refused 'card was not changed, because the host would lose its name servers (192.168.71.1)'
stop networkd; stop resolved; rm -r /run/systemd/netif
start resolved node /lib/systemd/systemd-resolved
# ifupdown and dhclient pass their name servers on in this way.
wait_for within node resolvectl dns card 192.168.71.1
wait_for resolves
is_refused 'card was not changed'
# The resolver of the host is bound to the card in a way that ACP cannot see beforehand.
stop resolved; rm -r /run/systemd/resolve
start resolved node dnsmasq -k --conf-file=/dev/null --no-resolv --user=root --pid-file= --bind-interfaces --listen-address=127.0.0.53 \
    --server=192.168.71.1@card
wait_for resolves
is_refused 'no longer reached its name servers'
stop resolved
manage_card ''
printf '[Resolve]\nDNS=192.168.71.1\n' >/etc/systemd/resolved.conf
start resolved node /lib/systemd/systemd-resolved
wait_for resolves
a network create wire --uplink card >"$output" 2>&1 || fail "the advice must make the uplink possible"
resolves || fail "the host has lost its name servers"
a network delete wire >/dev/null
wait_for has_address

field() { a "$1" show "$2" -o json | python3 -c "import json, sys; print(json.load(sys.stdin)$3)"; }
# plug NAMESPACE NETWORK MAC ADDRESS: connects a namespace to a network like a guest.
plug() {
    within node ip link add "$1" up master "$(field network "$2" "['status']['link']")" type veth peer eth0 netns "$1" address "$3"
    within "$1" sh -ec "ip link set eth0 up; ip address add $4/24 dev eth0"
}
fetches() { within "$1" timeout 2 busybox wget -q -O /dev/null "http://$2/"; }
has_lease() { within guest busybox udhcpc -i eth0 -n -q -t 2 -T 1 -s /bin/true >/dev/null 2>&1; }
has_names() { within guest timeout 2 busybox nslookup -type=a web.site.example 10.90.0.1 | grep -q 192.168.71.1; }
works() { has_lease && has_names && fetches guest 198.51.100.1 && fetches site 192.168.71.10:8080; }
bridges() { fetches neighbour 192.168.72.1; }
is_healthy() { ! prints 'firewall of this node' health; }
# follow_advice NETWORK CHECK: the check must fail, and succeed after the commands that `health` gives.
follow_advice() {
    wait_for prints "$1.*firewall of this node" health
    ! $2 2>/dev/null || fail "$2: the firewall does not block network $1"
    a health -o json >"$output" || :
    grep -o '"command": *"\(ufw\|firewall-cmd\|iptables\)[^"]*' "$output" | cut -d '"' -f 4 | sort -u >"$work/advice"
    cat "$work/advice"
    within node sh -e "$work/advice" >"$output" 2>&1 || fail "the advice has failed"
    wait_for is_healthy
    $2 || fail "$2: the advice does not help network $1"
    ! fetches site 10.90.0.9 2>/dev/null || fail "the advice opens the network to the site"
}
a network create lan --address 10.90.0.1/24 >/dev/null
a system create web --nic lan,mac=52:54:00:00:00:09,address=10.90.0.9,forward.web=8080:80 >/dev/null
plug guest lan 52:54:00:00:00:09 10.90.0.9
within guest ip route add default via 10.90.0.1
within site ip route add 10.90.0.0/24 via 192.168.71.10
start guest guest busybox httpd -f -h /run/www
wait_for works

step ufw
within node sh -ec 'ufw allow 9932/tcp; ufw allow 4789,4790/udp; ufw deny 53; ufw --force enable' >/dev/null
follow_advice lan works
within node ufw default deny outgoing >/dev/null
within node ufw allow out 53 >/dev/null
follow_advice lan works
# Frames within a bridge pass the firewall only with br_netfilter, which Docker loads.
has_bridge_filter() { within node grep -qs 1 /proc/sys/net/bridge/bridge-nf-call-iptables; }
a network create wire --uplink card2 >/dev/null 2>&1 || :
plug neighbour wire 52:54:00:00:00:10 192.168.72.9
clear_rules() { within node sh -ec 'for table in "ip filter" "ip6 filter"; do nft add table $table; nft delete table $table; done'; }
within node sh -ec 'ufw --force reset; ufw default allow outgoing; ufw --force enable' >/dev/null
both_work() { works && bridges; }
if has_bridge_filter; then blocked=wire; else blocked=lan; fi
follow_advice $blocked both_work
within node ufw disable >/dev/null; clear_rules

step firewalld
start firewalld node firewalld --nofork --nopid
wait_for within node firewall-cmd --state
follow_advice $blocked both_work
stop firewalld; clear_rules

step Docker
# Docker drops forwarded packets if it has switched forwarding on, as it does during a boot.
within node iptables -P FORWARD DROP
start docker node dockerd --storage-driver vfs --data-root /var/lib/docker
wait_for within node docker info
# The node may have seen the policy before Docker made its chains.
wait_for prints "$blocked.*DOCKER-USER" health
# `health` keeps a problem longer each time that it returns, by now for more than ten minutes.
is_healthy() { a network list >"$output" && ! grep -q 'firewall of this node' "$output"; }
follow_advice $blocked both_work
grep -q DOCKER-USER "$work/advice" || fail "the advice must use the chain that Docker keeps"
