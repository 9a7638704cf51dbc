#!/bin/bash
# The only card of a Debian server becomes the uplink of its guests, under each network manager. Then changes go wrong.
# packages: systemd-container openssh-client iputils-ping
# fixtures: host-tree host-tree-13
. "$(dirname "$0")/lib.sh"
. "$journeys/hosts/lib.sh"
limit_s=180
# Twice the longest gap of the same steps by hand, which is that of the way back.
gap_max_s=1.4

# configure HOST MANAGER static|dhcp: installs a host as Debian's installers do.
configure() {
    local own=198.18.8.1${1#n} card
    case $2 in
    netplan)
        install_host "$1" systemd-networkd systemd-resolved
        ln -s ../run/systemd/resolve/stub-resolv.conf "$1/etc/resolv.conf"
        card="addresses: [$own/24], routes: [{to: default, via: $router}], nameservers: {addresses: [$router]}"
        [ "$3" = static ] || card='dhcp4: true'
        echo "network: {version: 2, ethernets: {eth1: {$card}}}" | install -m 600 /dev/stdin "$1/etc/netplan/50.yaml" ;;
    ifupdown)
        install_host "$1" networking
        printf 'auto lo\niface lo inet loopback\n\nauto eth1\niface eth1 inet %s\n' "$3" >"$1/etc/network/interfaces"
        [ "$3" = dhcp ] || printf '    address %s/24\n    gateway %s\n' "$own" $router >>"$1/etc/network/interfaces"
        echo "nameserver $router" >"$1/etc/resolv.conf" ;;
    NetworkManager)
        install_host "$1" NetworkManager
        : >"$1/etc/resolv.conf"
        card="method=manual\naddress1=$own/24,$router\ndns=$router"
        [ "$3" = static ] || card=method=auto
        printf "[connection]\nid=wire\ntype=ethernet\ninterface-name=eth1\n[ipv4]\n$card\n" |
            install -m 600 /dev/stdin "$1/etc/NetworkManager/system-connections/wire.nmconnection" ;;
    esac
    power_on "$1"
    eventually on "$1" getent ahostsv4 site.example >/dev/null
    host=$1 address=$(on "$1" ip -4 -brief address show eth1 | awk -F '[ /]+' '{ print $3 }')
}

acpctl() { on "$host" acpctl "$@"; }

# is_on LINK: the client logs in, the host resolves a new name, and only this link has the address and the default route.
is_on() {
    ssh "$address" "getent ahostsv4 $RANDOM.site.example >/dev/null && ip -o address show to $address && ip route show default" >found.log || return
    cat found.log
    [ "$(wc -l <found.log)" = 2 ] && [ "$(grep -c " $1 " found.log)" = 2 ]
}

# without_interruption COMMAND...: runs a command while the client pings the host and has an SSH session. Prints the longest gap.
without_interruption() {
    ssh "$address" 'touch /run/session; while [ -e /run/session ]; do echo; sleep 0.1; done' >/dev/null &
    local session=$!
    eventually on "$host" test -e /run/session
    serve client ping -D -i 0.02 -w $limit_s "$address"
    "$@"
    on "$host" rm /run/session
    wait $session
    kill -INT "${servers[-1]}" && wait "${servers[-1]}"
    awk -F '[][]' -v limit=$gap_max_s '/bytes from/ { if (last && $2 - last > gap) gap = $2 - last; last = $2 }
        END { print "Longest gap:", gap, "s"; exit gap > limit }' ping.log
}

create_wire() { run acpctl network create wire --uplink eth1 && run is_on acph0; }
delete_wire() { run acpctl --yes network delete wire && eventually is_on eth1 && eventually is_idle; }
is_idle() { not prints ' running ' acpctl job list; }

# arm STEP [ACTION]: makes the helper stop, or fail, after a step of a change.
arm() { on "$host" sh -c "mkdir -p /run/acp/failpoints && echo ${2:-stop} >/run/acp/failpoints/network.link.$1"; }
has_stopped() { on "$host" test -e "/run/acp/failpoints/network.link.$1.fired"; }

# check_setup MANAGER:METHOD:DEBIAN: installs a new host, which keeps running as `$host`.
check_setup() {
    local manager method debian fixture
    IFS=: read -r manager method debian <<<"$1"
    step "Debian $debian, $manager, $method: the card becomes an uplink, and is released after a reboot"
    fixture=host-tree-$debian
    fixture=${fixture%-12} configure n$((++number)) $manager $method
    run prints "eth1 .*$address.* ${manager/netplan/networkd}" acpctl node link list
    without_interruption create_wire
    power_cycle "$host"
    eventually is_on acph0
    without_interruption delete_wire
    power_cycle "$host"
    eventually is_on eth1
    run prints "eth1 .*$address.* ${manager/netplan/networkd}" acpctl node link list
}

# check_setups SETUP...: checks these setups, and powers their hosts off. Afterwards, `$host` is the same as before.
check_setups() {
    local setup host address
    for setup; do
        check_setup "$setup"
        cut_power "$host"
    done
}

start_site --address=/site.example/$router --address=/example.org/$router --enable-ra --dhcp-range=2001:db8:8::,ra-only
at router ip address add 2001:db8:8::1/64 dev switch nodad
# Debian 13 drops a router whose neighbour advertisements say that it is none.
at router sysctl --quiet net.ipv6.conf.all.forwarding=1
number=0
if [[ ${SETUPS:-} ]]; then
    check_setups $SETUPS
    exit
fi
check_setup netplan:static:12

step "A taken address is refused, and a wrong gateway is rolled back"
run prints "another host already has the address $client" acpctl node link set "$host" eth1 --address $client/24
run prints 'rolled back: .*198\.18\.8\.99 does not answer' acpctl node link set "$host" eth1 --gateway 198.18.8.99
run is_on eth1

step "A rule for the card is not lost, and a new address needs a confirmation"
run on "$host" sh -ec 'ufw allow in on eth1 to any port 22; ufw allow in on acph0 to any port 80; ufw --force enable'
run not acpctl network create wire --uplink eth1
eventually prints 'a rule of the packet filter names eth1' acpctl network list
run acpctl --yes network delete wire
run on "$host" sh -ec 'ufw --force reset >/dev/null'
for new in 198.18.8.77 "$address"; do
    run acpctl node link set "$host" eth1 --address "$new/24" --no-wait
    eventually ssh "$new" acpctl node link confirm "$host"
    eventually is_idle
done

step "A second card gets an address and large packets"
at router ip link set "$host-2" nomaster mtu 9000 up
at router ip address add 10.9.0.254/24 dev "$host-2"
run acpctl node link set "$host" eth2 --address 10.9.0.1/24 --mtu 9000
power_cycle "$host"
at router ip link set "$host-2" nomaster mtu 9000 up
at router ip address add 10.9.0.254/24 dev "$host-2"
eventually at router ping -c 1 -W 1 -M do -s 8972 10.9.0.1
run acpctl node link reset "$host" eth2
run not prints '10\.9\.0\.1' on "$host" ip address

step "ACP dies during a wrong change, and systemd rolls it back"
run acpctl node link set "$host" eth1 --address 10.1.1.1/24 --gateway 10.1.1.254 --no-wait
eventually prints '10\.1\.1\.1' on "$host" ip address
run on "$host" sh -c 'systemctl mask --runtime acp; systemctl kill --signal KILL acp'
# The timer of the rollback takes 90 s, in which other hosts are checked. The wait has its own directory for its logs.
mkdir rollback && cp key rollback
(cd rollback && eventually is_on eth1) &
rollback=$!
servers+=($rollback)
check_setups NetworkManager:dhcp:13 ifupdown:dhcp:12
step "The first host has returned"
run wait $rollback
power_cycle "$host"

step "The power fails after each step"
for point in armed written released applied journal-written file-written; do
    arm $point
    run acpctl node link set "$host" eth1 --address "$address/24,198.18.8.50/24" --no-wait
    eventually has_stopped $point
    power_cycle "$host"
    eventually is_on eth1
    # The journal decides whether the change counts.
    if [[ $point = *-* ]]; then
        run ssh 198.18.8.50 true
        run acpctl node link reset "$host" eth1
    fi
    run not prints '198\.18\.8\.50' on "$host" ip address
done

step "health notices an edit of the former file, and its remedy applies it"
create_wire
sed -i "s/addresses: \[$address/addresses: [198.18.8.51\/24, $address/" "$host/etc/netplan/50.yaml"
run on "$host" netplan generate
eventually prints 'was edited' acpctl health
run on "$host" sh -ec "$(acpctl health | sed -n '/was edited/{n;p;q}')"
run ssh 198.18.8.51 true
eventually not prints 'was edited' acpctl health

step "The release of a card fails, and the deleted bridge returns"
arm applied error
run acpctl --yes network delete wire
eventually prints 'link reset .* failed ' acpctl job list
eventually is_on acph0

step "The host stays connected without ACP"
run on "$host" sh -ec '/usr/lib/acp/prerm remove; rm -r /usr/lib/acp; systemctl disable acp'
run is_on acph0
cut_power "$host"
power_on "$host" true
eventually is_on acph0
