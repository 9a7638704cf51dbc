#!/bin/bash
# Prometheus runs with the files of `metrics setup`. It fires for a killed node, a cut-off node, a full pool and a missed backup.
# It does not fire for a planned reboot.
# packages: prometheus nftables busybox libcap2-bin pebble openssl
. "$(dirname "$0")/lib.sh"

query() {
    at client curl --fail-with-body --silent --show-error --data-urlencode "query=$1" http://127.0.0.1:9090/api/v1/query |
        jq --compact-output '.data.result[] | [.metric, .value[1]]'
}
has() { query "$1" | grep .; }
# has_none QUERY: also fails if Prometheus refuses the query.
has_none() { has "absent($1)" >/dev/null || { query "$1"; return 1; }; }
fires() { has "ALERTS{alertstate='firing', alertname='$1', ${2:-}}"; }
never_fired() { has_none "last_over_time(ALERTS{alertstate='firing', $1}[1h])"; }
scrape() {
    at client curl --fail --silent --show-error --cacert monitoring/ca.pem --header @header "https://10.200.1.${1#n}:9943/metrics"
}
# connect NODE: gives the client a route to a node, which `lab cut` does not affect.
connect() {
    on "$1" ip address replace "198.18.8.1${1#n}/24" dev eth1
    at client ip route replace "10.200.1.${1#n}" via "198.18.8.1${1#n}"
}
stop_nodes() {
    [ ! -e lab ] || lab down --purge
    ! mountpoint --quiet small || umount small
}

step "Five nodes, of which three vote, have containers, a machine, backups, a replica and a certificate"
start_site
# The lab has no hosts. This program takes the request for a reboot, and the journey then ends and starts the node.
mkdir bin && ln --symbolic "$bin"/acp* bin && touch booted
install /dev/stdin bin/host <<END
#!/bin/sh
case \$1 in boot-id) echo boot \$(cat $work/booted) ;; version) echo 1.0 ;; reboot) touch $work/reboot ;; esac
END
bin=$work/bin start_nodes 5 --voters 3
for node in n{1..5}; do connect $node; done
# The cluster chooses its voters. These variables name what happens to each node.
read -r first stays cut < <(acpctl --output json hub status | jq --raw-output '[.voters[].name] | join(" ")')
read -r dead slow < <(printf '%s\n' n{1..5} | grep --invert-match "$first\|$stays\|$cut" | xargs)
run test "$first" = n1
at client nft 'table inet only { chain out { type filter hook output priority 0; policy drop; oif lo accept; tcp dport 9943 accept; }; }'
. "$journeys/docker-contract/image.sh"
umoci init --layout box.oci && umoci new --image box.oci:1 && umoci raw add-layer --image box.oci:1 base.tar
umoci config --image box.oci:1 --config.env PATH=/bin --config.cmd={sleep,3600} && tar -C box.oci -cf box.tar .
run acpctl image import box "$work/box.tar"
for place in web:n1 "lost:$dead" "waits:$slow"; do run acpctl run box "${place%:*}" --on "${place#*:}" --memory 64MiB; done
run acpctl system create db --on "$stays" --memory 64MiB --disk root,size=1MiB --start
run acpctl system create off --on "$stays" --memory 64MiB --disk root,size=1MiB
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run acpctl backup create nas/db
run acpctl backup create nas/off
run acpctl schedule create often --systems db,off --backup nas --every 1m --test-every 0
run acpctl schedule create copy --systems off --replicate n1 --every 1h
run acpctl replica sync n1/off
mkdir small && truncate --size 1G small.img && mkfs.ext4 -q -m 0 small.img
run mount -o loop small.img "$work/small"
run chown "$(stat --format %u lab/n1/state/storage)" small
run acpctl pool create small --nodes n1 --source "$work/small"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=issuer -addext subjectAltName=IP:$router \
    -keyout issuer.key -out issuer.pem 2>openssl.log
jq --null-input --arg address $router:14000 >pebble.json \
    '{pebble: {listenAddress: $address, certificate: "issuer.pem", privateKey: "issuer.key", certificateValidityPeriod: 172800}}'
PEBBLE_VA_NOSLEEP=1 PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_WFE_NONCEREJECT=0 serve router pebble -config pebble.json
eventually on n1 curl --fail --silent --output /dev/null --cacert "$work/issuer.pem" https://$router:14000/dir
run acpctl issuer create default --url https://$router:14000/dir --ca "@$work/issuer.pem"
run acpctl ingress create shop --host shop.example.org --systems web --tls acme

step "The certificate of $slow names no address"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own -addext 'subjectAltName=DNS:*.example.org' \
    -keyout "lab/$slow/state/webapi/key.pem" -out "lab/$slow/state/webapi/certificate.pem" 2>openssl.log
run on "$slow" acpctl --yes service restart webapi

step "One command writes the files. promtool accepts them, and each alert passes its cases"
run acpctl metrics setup "$work/monitoring"
run test "$(stat --format %a monitoring/acp.key)" = 600
run prints 'key prometheus, with the scope read' acpctl --key-file "$work/monitoring/acp.key" whoami
run promtool check config --lint-fatal monitoring/prometheus.yml
cp "$journeys/monitoring/alerts-test.yml" monitoring/alerts.yml .
run promtool test rules alerts-test.yml
for alert in $(sed -n 's/.*- alert: //p' alerts.yml); do grep --quiet "alertname: $alert$" alerts-test.yml; done
serve client prometheus --config.file "$work/monitoring/prometheus.yml" --storage.tsdb.path data --web.listen-address 127.0.0.1:9090

step "A second run changes nothing. It neither replaces an edited file nor a key without being asked to"
cp --archive monitoring before
run acpctl metrics setup "$work/monitoring"
run diff --recursive before monitoring
echo '# mine' >>before/alerts.yml
run prints 'this would replace alerts.yml' acpctl metrics setup "$work/before"
run prints 'key prometheus exists' acpctl metrics setup "$work/other"

step "Each node exports its own guests, and only voters export the cluster"
install -m 600 <(echo "Authorization: Bearer $(cat monitoring/acp.key)") header
eventually has 'count(up{job="acp"} == 1) == 5'
for node in n1 "$stays" "$dead"; do
    scrape "$node" >scrape.log
    run promtool check metrics <scrape.log >lint.log 2>&1
    run test ! -s lint.log
done
eventually has 'count(acp_node_up == 1) == 3 * 5'
run has_none "acp_node_up{instance=~'$dead|$slow'}"
eventually has 'count(acp_system_cpu_seconds_total) == 4'
run has "acp_system_memory_size_bytes{instance='$dead', system='lost', project='default'} == 64 * 2^20"
run acpctl exec web -- sh -c 'dd if=/dev/zero of=/tmp/file bs=1M count=8 conv=fsync'
eventually has 'acp_system_disk_written_bytes_total{system="web"} >= 8 * 2^20'
run never_fired 'alertname!~"AcpExpiry|AcpAlarm|AcpPoolFull"'

step "Only a key that may list keys sees when they expire"
acpctl key create ci --scope read --lifetime 30d >/dev/null
run not grep acp_key_ <(scrape n1)
use_key admin admin
run prints '^acp_key_expiry_timestamp_seconds.*key="ci"' scrape n1

step "$slow reboots as planned, and takes long. The repository vanishes, and a pool fills up"
run mv backups backups.gone
run fallocate --length "$(($(df --output=avail --block-size 1 small | tail -n 1) - (1 << 20)))" small/filler
run acpctl --yes node reboot "$slow" --no-wait
eventually test -e reboot
run lab kill "$slow"
eventually has "acp_node_up{node='$slow'} == 0"

step "$dead loses power, and the voter $cut is cut off. Prometheus still reaches $cut"
run lab kill "$dead"
run lab cut "$cut|n1,$stays"
eventually fires AcpNodeDown "node='$dead'"
eventually fires AcpNodeDown "node='$cut'"
eventually fires AcpNoQuorum "node='$cut'"
run has "up{instance='$cut'} == 1"
run has_none "acp_node_up{instance='$cut'}"
eventually fires AcpPoolFull 'pool="small", node="n1"'
eventually fires AcpBackupOld 'system="db", repository="nas"'
eventually fires AcpSystemDown 'system="lost"'
eventually fires AcpExpiry 'certificate="shop.example.org"'
eventually fires AcpAlarm 'severity="critical"'
run prints "node $dead" acpctl health

step "Every query of the dashboard returns data"
jq --raw-output '.panels[].targets[].expr' monitoring/dashboard.json | sed 's/$cluster/lab/g; s/$__rate_interval/1m/g' >queries
run test -s queries
while read -r expression; do run has "$expression" >/dev/null; done <queries

step "$slow has been away for longer than $dead. It returns without any alert, and the alerts of $cut end"
run has "acp_node_up{node='$slow'} == 0"
run lab heal
echo 2 >booted
rm "lab/$slow/state/hypervisor/boot"
run lab start "$slow"
connect "$slow"
eventually has "max(acp_node_maintenance{node='$slow'}) == 0"
eventually has 'acp_system_cpu_seconds_total{system="waits"}'
eventually has_none "ALERTS{node=~'$cut|$slow'}"
run never_fired "node='$slow'"
run never_fired 'system=~"off|web|waits"'
run never_fired "alertname=~'AcpNodeDown|AcpNoQuorum|AcpUnreachable', node=~'n1|$stays'"
