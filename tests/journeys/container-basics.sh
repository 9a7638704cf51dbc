#!/bin/bash
# The phases, ports, names and logs of containers, judged by curl, dig and nmap on the node, in other containers and on the LAN.
# packages: busybox bind9-dnsutils conntrack jq nmap socat
. "$(dirname "$0")/lib.sh"

podman() { command podman --root "$work/podman" --runroot "$work/podman-run" --runtime runc --cgroup-manager cgroupfs "$@"; }
# image NAME [INSTRUCTION...]: imports busybox with a web server that tells its host name.
image() {
    printf '%s\n' 'FROM scratch' 'COPY tree /' "CMD [\"sh\", \"-c\", \"hostname >/tmp/index.html; exec httpd -f -h /tmp\"]" "${@:2}" >Dockerfile
    podman build --quiet --format docker --tag "$1" . >/dev/null
    podman save --quiet --output "$1.tar" "$1"
    run acpctl image import "$1" "$work/$1.tar"
}
field() { acpctl system show "$1" --output json | jq --raw-output "$2"; }
# is NAME PHASE REASON: compares the status. The reason is a pattern.
is() { prints "^$2: $3" field "$1" '"\(.status.phase): \(.status.reason)"'; }
create() { run acpctl system create "$1" --image box --node n1 "${@:2}"; }
# within NAME COMMAND...: runs a program of the host in the network of a container.
within() { nsenter --net --target "$(field "$1" .status.pid)" "${@:2}"; }
lookup() { within "$1" dig +short +tries=1 @127.0.0.11 "${@:2}" | sort | xargs; }
address() { field "$1" ".spec.nics.$2.address"; }
get=(curl --silent --max-time 2)
node=198.18.8.11

start_site
start_nodes 2
run on n1 ip address add $node/24 dev eth1
run on n1 ip address add 198.18.8.21/24 dev eth1
mkdir -p tree/{bin,tmp} && cp /bin/busybox tree/bin
for name in $(busybox --list | grep -vx busybox); do ln -s busybox "tree/bin/$name"; done
ldd /bin/busybox 2>&1 | grep -o '/lib[^ ]*' | xargs --no-run-if-empty cp --parents --dereference --target-directory tree || :
printf '*\n!tree\n' >.dockerignore
image box
image broken 'HEALTHCHECK --interval=1s --retries=1 --start-period=1s CMD false' 'CMD ["sh", "-c", "echo no database; sleep 999"]'

step "A start succeeds at ready or completed, and otherwise says why, with the last lines"
create web --nic default
run is web null '$'
run acpctl start web
run is web ready '$'
run prints '^web +ready ' acpctl list
create job --command 'echo done'
run prints 'job has finished' acpctl start job
run is job completed 'its program has done its work'
run acpctl stop web
run is web null '$'
eventually prints 'All is well' acpctl health
create bad --restart never --command "sh -c 'echo wrong password >&2; exit 3'"
run not acpctl start bad 2>bad.log
run grep '^bad | wrong password' bad.log
run is bad failed 'its program has ended with status 3'
eventually prints 'bad.*status 3' acpctl health
run prints 'cannot run "ngnix": the image lacks this command' acpctl run box typo --node n1 --command ngnix
run is typo restarting 'cannot run'
run prints 'executable file not found' acpctl run box bare --node n1 --init=no --command ngnix
run prints 'ran out of memory' acpctl run box greedy --node n1 --restart never --memory 32MiB --command 'tail /dev/zero'
run not acpctl run broken ill --node n1 2>ill.log
run grep '^ill | no database' ill.log
run is ill unhealthy 'its health check fails'
eventually prints 'ill.*its health check fails' acpctl health
run not prints QEMU acpctl health
run test "$(acpctl logs ill | grep --count 'no database')" = 1
run acpctl --yes system delete --force --purge bad typo bare greedy ill

step "An update to an image whose check fails is rolled back"
run acpctl start web
run not acpctl system update web --image broken 2>update.log
run grep '^web | no database' update.log
run test "$(field web .spec.disks.root.image)" = box
run is web ready '$'

step "Ports answer at their addresses, and nothing else enters"
run acpctl --yes zone delete default
run acpctl network create front --address 10.91.0.1/24
run acpctl network create back --address 10.92.0.1/24 --nat=no
create site --nic front,address=10.91.0.50 --nic back --start -p 8080:80 -p 127.0.0.1:8081:80 -p 198.18.8.21:8082:80 \
    -p 80 -p 9079-9081:79-81 -p 79-81:79-81 --network front
create guest --nic default --host node=host-gateway --start
run test "$(address site front)" = 10.91.0.50
free=$(field site '.spec.nics.front.forwards."tcp-to80"' | cut -d: -f1)
for port in 8080 80 9080 "$free"; do
    run test "$(at client "${get[@]}" $node:$port)$(on n1 "${get[@]}" localhost:$port)" = sitesite
done
run test "$(on n1 "${get[@]}" 127.0.0.1:8081)$(at client "${get[@]}" 198.18.8.21:8082)" = sitesite
run at client nmap -Pn -n -p 8080-8082 $node >nmap.log
run test "$(grep -w open nmap.log | cut -d/ -f1 | xargs)" = 8080
run not on n1 "${get[@]}" 127.0.0.1:8082
create neighbour --nic front --start
for name in guest neighbour site; do run test "$(within $name "${get[@]}" $node:8080)" = site; done
run prints '^site' acpctl exec guest -- wget -qO- http://node:8080
run at client ip route add 10.91.0.0/24 via $node
run not at client "${get[@]}" 10.91.0.50
run not within guest "${get[@]}" 10.91.0.50
create db --nic back,alias=My_DB.v2 --start
run within db ip route add default via 10.92.0.1
run at client ip route add 10.92.0.0/24 via $node
serve client busybox httpd -f -p 8000 -h "$work/tree"
eventually within site "${get[@]}" --output /dev/null $client:8000
run not within db "${get[@]}" $client:8000

step "The node's loopback stays its own"
on n1 timeout 60 socat TCP-LISTEN:8090,bind=127.0.0.1,fork,reuseaddr 'SYSTEM:echo node' &
eventually on n1 socat -u TCP:127.0.0.1:8090 -
run acpctl set site -p 8090:80
eventually at client "${get[@]}" $node:8090
run test "$(on n1 socat -T2 -u TCP:127.0.0.1:8090 -)" = node
# Even a guest that may forge addresses and use the node's ports does not reach it.
create spy --nic front,management=yes,trusted=yes --start
within spy sh -ec 'sysctl -q net.ipv4.conf.all.route_localnet=1; ip route flush table local dev lo; ip route add 127.0.0.1 via 10.91.0.1'
on n1 timeout 20 socat -u UDP-RECV:8091,bind=127.0.0.1 - >received.log &
receives() { on n1 socat -u 'SYSTEM:echo node' UDP-SENDTO:127.0.0.1:8091 && grep node received.log; }
eventually receives
run within spy socat -u 'SYSTEM:echo spy' UDP-SENDTO:127.0.0.1:8091
run receives
run not grep spy received.log
run acpctl --yes system delete --force --purge spy
run acpctl set site --unset nic.front.forward
eventually prints '^0' on n1 sh -c 'cat /proc/sys/net/ipv4/conf/*/route_localnet | sort -r | head -n 1'

step "Names resolve on their own networks, without a zone"
for name in one two; do create $name --nic front,alias=_app --start; done
run test "$(lookup site my_db.V2) $(lookup site +tcp db)" = "$(address db back) $(address db back)"
run test "$(lookup site -x "$(address db back)")" = db.
run prints '^db' acpctl exec site -- wget -qO- http://My_DB.v2
run test "$(lookup one db)" = ''
run test "$(lookup site _app)" = "$(address one front) $(address two front)"
run acpctl stop one
eventually prints "^$(address two front)\$" lookup site _app

step "A container shares the network of another one, and follows it"
run prints 'one, which is not running' acpctl run box early --node n1 --network-of one
create side --network-of two --command "sh -c 'echo side >/tmp/index.html; exec httpd -f -p 81 -h /tmp'" --start
run prints '^two' acpctl exec side -- wget -qO- http://127.0.0.1
run prints '^site' acpctl exec side -- wget -qO- http://site
run acpctl restart two
eventually prints '^side' within site "${get[@]}" "$(address two front):81"
run acpctl stop two
eventually is side preparing '.*it shares the network of two'
run acpctl start two
eventually is side ready '$'

step "Logs are records"
# The lines fill about half of the log's files.
create loud --tag team=logs --log-size 6MiB --command "sh -c 'seq 100000; sleep 1; echo late >&2; printf open'" --start
eventually is loud completed ''
run cmp <(seq 100000; echo late; echo open) <(acpctl logs loud | grep -v '^\[acp: ')
acpctl logs loud --tail 3 --output json | tee tail.json
run test "$(jq --raw-output '"\(.system) \(.stream)"' tail.json | xargs)" = 'loud stderr loud stdout loud acp'
late=$(jq --raw-output 'select(.text == "late") | .time' tail.json)
run test "$(acpctl logs loud --since "$late" --until "$late" --timestamps)" = "$late late"
run test "$(acpctl logs loud --since 1h | wc --lines)" -gt 100000
create small --tag team=logs --log-size 64KiB --command "sh -c 'for i in \$(seq 60); do seq \$i\"00\" \$i\"99\"; sleep 0.1; done'"
run acpctl start small --no-wait
eventually prints '^100' acpctl logs small >/dev/null
acpctl logs small --follow | grep -v '^\[acp: ' >followed.log
run cmp followed.log <(seq "$(head -n 1 followed.log)" 6099)
run test "$(wc --lines <followed.log)" -gt "$(acpctl logs small | wc --lines)"
run test "$(cat "lab/n1/state/containers/$(field small .uid | tr -d -)"/output.log* | wc --bytes)" -le 65536
run test "$(acpctl logs --where team=logs --tail 2 | cut -d' ' -f1 | xargs)" = 'loud loud small small'
run test "$(on n2 acpctl logs small loud --tail 2 | sed -n 3p)" = 'small | 6099'

step "The log of a container that has moved is whole"
run install -d -o "$(stat --format %u lab/n1/state/storage)" nas
run acpctl pool create nas --source "$work/nas" --shared
run acpctl image import shared "$work/box.tar" --pool nas
run acpctl system create roaming --image shared --node n1 --floating --disk own,size=32MiB,mount=/,pool=nas --start \
    --command "sh -c 'echo >>/starts; wc -l </starts; exec sleep 999'"
run acpctl stop roaming
run acpctl move roaming n2
run acpctl start roaming
run test "$(acpctl logs roaming | grep -v '^\[acp: ' | xargs) $(acpctl logs roaming --tail 1)" = '1 2 2'

step "After a reboot, a container waits for its dependencies, and a completed job is not repeated"
create slow --autostart --check 'test -e /tmp/up' --check-grace 1h --disk own,size=32MiB,mount=/ --tmpfs tmp,mount=/tmp
create app --autostart --depends-on slow,condition=healthy --depends-on job,condition=completed
run lab kill n1
rm lab/n1/state/hypervisor/boot
# The node does not count as ready while a container waits.
lab start n1 >start.log &
starting=$!
eventually is slow running '$'
eventually is app preparing 'waits for slow to become healthy'
run acpctl exec slow -- touch /tmp/up
eventually is app ready '$'
run wait $starting
run is job completed ''
run test "$(acpctl logs job | grep --count '^done')" = 1
