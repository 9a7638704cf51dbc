#!/bin/bash
# Guests work on Debian servers with ufw, firewalld, Docker and other rules, and the hosts stay closed.
# packages: systemd-container openssh-client nmap python3
# fixtures: host-tree
. "$(dirname "$0")/lib.sh"
. "$journeys/hosts/lib.sh"
limit_s=300 address=198.18.8.11

# The guest gets a lease, resolves the client's name, and fetches from it. Then the client fetches from the guest.
works() {
    local before
    before=$(grep -c 'GET /' python3.log) || :
    eventually has_fetched_since "$before"
    eventually at client curl --fail --silent --max-time 3 --output /dev/null "http://$address:8080/"
    eventually not prints 'firewall of' acpctl network list
}
has_fetched_since() { (($(grep -c 'GET /' python3.log) > $1 + 1)); }
open_ports() { at client nmap -n -Pn -T4 -p 22,53,80,443,9932,9933,9943 $address | awk -F / '/ open / { printf "%s ", $1 }'; }
rules() { on n1 sh -c 'ufw show added; firewall-cmd --get-zones; iptables -S DOCKER-USER' 2>/dev/null || :; }
reboot_host() { run acpctl stop web --force; power_cycle n1; run acpctl start web; }

step "A server with ufw gets its first guest"
start_site --address=/site.example/$client
serve client python3 -u -m http.server 80
install_host n1 systemd-networkd
printf '[Match]\nName=eth1\n[Network]\nAddress=%s/24\nGateway=%s\n' $address $router >n1/etc/systemd/network/wire.network
echo "nameserver $router" >n1/etc/resolv.conf
cat >n1/root/ask.sh <<END
#!/bin/sh
while sleep 1; do
    udhcpc -i eth0 -n -q -t 1 && nslookup -type=a \$RANDOM.site.example | grep $client && timeout 2 wget -q -O /dev/null http://$client/
done >/dev/null 2>&1 &
END
power_on n1
run on n1 sh -ec 'ufw allow ssh; ufw default deny outgoing; ufw allow out 53; ufw --force enable'
import_demo n1
run acpctl system create web --image demo --nic default,forward.web=8080:80 --user-data /root/ask.sh --start
works
run test "$(open_ports)" = '22 '
run on n1 ufw reload
works
reboot_host
works

step "The ports of the cluster open only on request"
run acpctl node firewall open
run prints '^9932/udp +ALLOW' on n1 ufw status
run on n1 sh -ec 'ufw --force reset; ufw allow ssh; ufw allow out 53; ufw --force enable'
works
run on n1 sh -c 'ufw disable; systemctl disable ufw'

step "firewalld"
run on n1 systemctl enable firewalld
reboot_host
works
run test "$(open_ports)" = '22 '
run on n1 firewall-cmd --reload
works
run acpctl node firewall open
run on n1 firewall-cmd --query-port=9932/udp

step "A card keeps its zone when it becomes an uplink"
run on n1 sh -ec 'firewall-cmd --permanent --zone=work --add-interface=eth1; firewall-cmd --reload'
run acpctl network create wire --uplink eth1
run prints '^work$' on n1 firewall-cmd --get-zone-of-interface=acph0
works
run on n1 systemctl disable firewalld

step "Docker"
echo '{"storage-driver": "vfs"}' | install -D /dev/stdin n1/etc/docker/daemon.json
run on n1 systemctl enable docker
reboot_host
# Docker drops forwarded packets if it has switched forwarding on itself.
run on n1 sh -ec 'docker info >/dev/null; iptables -P FORWARD DROP'
works
run prints 'acpb' on n1 iptables -S DOCKER-USER
run prints 'oifname "docker0" drop' on n1 nft list table inet acp
run on n1 sh -ec 'iptables -F DOCKER-USER; systemctl restart docker'
works

step "health finds other rules, and its remedy helps"
run on n1 nft 'add table inet site; add chain inet site forward { type filter hook forward priority 5; policy drop; }'
eventually prints 'firewall of .* drops .*traffic to the outside' acpctl health
run on n1 sh -ec "$(acpctl health | sed -n '/on the host n1: /{s///p;q}')"
works

step "The rules go with the package"
run acpctl stop web --force
run prints 'acp' rules
run on n1 /usr/lib/acp/prerm remove
run not prints 'acp|ACP' rules
