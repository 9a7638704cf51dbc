#!/bin/bash
# Debian servers on the site's LAN: by DHCP, with static addresses, with only IPv6, behind a router guest, with rate limits, and by network boot.
# packages: jq openssh-client ipxe-qemu
# runs: alone
# fixtures: cloud-disk
. "$(dirname "$0")/lib.sh"

cat >ssh_config <<END
User debian
IdentityFile $work/key
UserKnownHostsFile $work/known_hosts
StrictHostKeyChecking accept-new
BatchMode yes
ConnectTimeout 60
END
ssh() { at client timeout --foreground $limit_s ssh -n -F ssh_config "$@"; }
is_healthy() { prints 'All is well' acpctl health; }

# is_near MEASURED LIMIT: succeeds if a rate is within 10 % of its limit.
is_near() { awk -v rate="$1" -v limit="$2" 'BEGIN { exit !(rate > limit * 0.9 && rate < limit * 1.1) }'; }

# follow_remedy SYSTEM: runs the command that `health` prints below the problem of this system.
follow_remedy() { run on n1 sh -ec "$(acpctl health | sed -n "/ system $1 on /{n;p}")"; }

step "A node on a LAN with DHCP, IPv6 and a boot server"
mkdir tftp
printf '#!ipxe\nimgfetch booted-${platform}\n' >tftp/boot.ipxe
start_site --enable-tftp --tftp-root="$work/tftp" --dhcp-boot=boot.ipxe
at client ip address add 2001:db8:8::2/64 dev eth1 nodad
start_nodes 1
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24 --gateway $router --dns $router --search site.example \
    --range 198.18.8.60-198.18.8.69 --subnet6 2001:db8:8::/64
run acpctl network create inner --address none --subnet 10.9.0.0/24

step "A taken address is refused"
run acpctl system create twin --image demo --nic wire,address=$client
run prints "$client is already used by the host with the MAC address $(at client ip -j link show eth1 | jq -r '.[0].address')" acpctl start twin
run acpctl --yes delete twin --force --purge

step "Two servers: by DHCP, and with static addresses"
run acpctl system create web --image debian --key key.pub --nic wire,rate=8Mbit --disk data,size=8TiB,iops=50
run acpctl set web --nic inner,address=10.9.0.1,trusted=yes
run acpctl start web
run acpctl system create db --image debian --key key.pub --nic wire,address=auto,address6=2001:db8:8::60 --start
eventually grep ' web ' leases
web=$(awk '$4 == "web" { print $3 }' leases) db=198.18.8.60
eventually prints "^web .*\<$web\>" acpctl list
run prints "$web \(observed\) on wire" acpctl show web
eventually ssh $db true
run prints "^default via $router " ssh 2001:db8:8::60 ip route
run prints 'site\.example' ssh $db resolvectl domain
run not grep ' db ' leases
eventually ssh "$web" true
run is_healthy

step "A guest that ignores its address, and one that finds no DHCP server"
run acpctl system create deaf --image demo --nic wire,address=198.18.8.70 --start
printf '#!/bin/sh\nwhile udhcpc -i eth0 -n -q -t 1; sleep 5; do :; done &\n' >ask.sh
run acpctl system create lonely --image demo --nic inner --user-data ask.sh --start

step "Rate limits hold in both directions, and change while the guest runs"
head --bytes 20M /dev/zero >large
serve client python3 -m http.server 80
run ssh "$web" 'truncate --size 1G large && sudo systemd-run --quiet --same-dir python3 -m http.server 80'
eventually at client curl --fail --silent --head --output /dev/null "http://$web/large"
# The time starts with the first byte: an emulated server can need a second to answer.
sent() {
    local figures
    figures=$(at client curl --silent --max-time 15 --output /dev/null \
        --write-out '%{size_download} %{time_total} %{time_starttransfer}' "http://$web/large") || :
    awk '{ printf "%d", $1 / ($2 - $3) }' <<<"$figures"
}
received="import time, urllib.request as web; file = web.urlopen('http://$client/large'); file.read(1 << 20); start = time.time()
print(len(file.read()) / (time.time() - start))"
run is_near "$(sent)" 1000000
run is_near "$(ssh "$web" "python3 -c \"$received\"")" 1000000
run acpctl set web --nic wire,rate=2Mbit
run is_near "$(sent)" 250000
run acpctl set web --unset nic.wire.rate
run test "$(sent)" -gt 1500000
# seconds BLOCK COUNT: prints the time that the guest needs to read from its limited disk.
seconds() { ssh "$web" "sudo dd if=/dev/disk/by-id/virtio-data of=/dev/null bs=$1 count=$2 iflag=direct 2>&1" | sed -n 's/.* copied, \([0-9.]*\) s.*/\1/p'; }
run is_near "$(seconds 4k 500)" 10
run acpctl set web --unset disk.data.iops --disk data,rate=1MiB
run is_near "$(seconds 64k 160)" 10

step "health names both guests without an address, and its remedy helps"
eventually prints 'deaf.* uses 198\.18\.8\.1[0-9][0-9] on wire instead of the assigned address' acpctl health
eventually prints 'lonely.* no DHCP server answers' acpctl health
follow_remedy deaf
eventually at client ping -c 1 -W 1 "$(awk '$4 != "web" { print $3; exit }' leases)"
run acpctl --yes delete lonely --force --purge
eventually is_healthy
run acpctl --yes delete deaf --force --purge

step "A later card on a plain switch: one server is the router of the other"
run acpctl network set inner --gateway 10.9.0.254
run acpctl set db --unset nic.wire --nic inner,address=10.9.0.2
run acpctl restart db
eventually ssh "$web" sudo sh -c "'sysctl net.ipv4.ip_forward=1; ip address replace 10.9.0.254/24 dev \$(ip -o route get 10.9.0.2 | cut -d \" \" -f 3)'"
at client ip route add 10.9.0.0/24 via "$web"
eventually prints '^db$' ssh 10.9.0.2 hostname
run not prints '^web .*10\.9\.0\.2' acpctl list
run prints '^unreachable$' ssh 10.9.0.2 "sudo ip route add 10.200.1.1 dev \$(ip -o route get 10.9.0.1 | cut -d ' ' -f 3) &&
    { timeout 5 bash -c '</dev/tcp/10.200.1.1/9932' || echo unreachable; }"
run acpctl stop web db --force

step "A server in a network with only IPv6 gets an address, a route and a name server"
run acpctl network create six --address6 fd00:6::1/64
run prints 'has only IPv6' acpctl system create six --image debian --nic six,address=10.6.0.2
run acpctl system create six --image debian --key key.pub --nic six --start
eventually prints '^six .* fd00:6:' acpctl list
six=$(acpctl list | grep --only-matching 'fd00:6:[0-9a-f:]*')
on_six() { on n1 ssh -F "$work/ssh_config" "$six" "$@"; }
eventually prints '^default .*via fe80:' on_six ip -6 route
run test -z "$(on_six ip -4 address show scope global)"
run prints "^$six " on_six getent hosts six.acp.internal
run on_six -o 'ProxyCommand=acpctl tunnel six 22' true
run acpctl stop six --force

step "Network boot with BIOS and UEFI"
for firmware in bios uefi; do
    run acpctl system create $firmware --firmware $firmware --disk root,size=20GiB --nic wire --boot disk.root,nic.wire --start
done
eventually grep booted-pcbios dnsmasq.log
eventually grep booted-efi dnsmasq.log
