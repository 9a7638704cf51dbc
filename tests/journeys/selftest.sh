#!/bin/bash
# An operator tests new servers, finds a broken one, and sends a bundle to support. The bundle has no secret, even without daemons.
# packages: jq restic chromium
# programs: playwright
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

limit_s=600
# has RESULT NODE CHECK...: succeeds if the last report has this result for the checks.
has() {
    local check
    for check in "${@:3}"; do
        jq --exit-status --compact-output ".checks[] | select(.result == \"$1\" and .node == \"$2\" and .name == \"$check\")" report.json || return
    done
}
selftest() { show acpctl selftest "$@"; acpctl -o json selftest "$@" >report.json; }
has_left_nothing() { not prints selftest- on n1 sh -c 'for noun in system image volume snapshot trash backup; do acpctl $noun list; done; acpctl --node n2 volume list'; }
bundle() { run on n1 env ACP_LOG_DIR="$work/lab/n1/log" acpctl support-bundle "$work/$1.tar.gz" && mkdir "$1" && tar --extract --file "$1.tar.gz" --directory "$1"; }

step "One node passes, and says what it has skipped"
start_site
start_nodes 2
start=$SECONDS
selftest n1
run test $((SECONDS - start)) -le 120
run has pass n1 boot network container snapshot migration
run has skip n1 backup
run has_left_nothing

step "With a repository and a second pool, every check runs on every node"
make_backup_directory
run acpctl repository create nas --location "$work/backups" --key hunter2-repository >/dev/null
run acpctl pool create second
run acpctl selftest | tee table.txt
run not grep -E '^(skip|fail)' table.txt
run test "$(grep -c 'pool second returned' table.txt)" = 2
run has_left_nothing
run not prints selftest- env RESTIC_PASSWORD=hunter2-repository restic --no-cache --no-lock --repo backups snapshots

step "A node whose firewall drops DHCP fails, with a remedy"
run on n2 nft 'add table inet broken; add chain inet broken input { type filter hook input priority 0; }; add rule inet broken input udp dport 67 drop'
not selftest n2
run has fail n2 network | grep 'acpctl network doctor'
run not has pass n2 container
on n1 ip address add 198.18.8.11/24 dev eth1
LIMIT_S=300 browse selftest
run has_left_nothing

step "Nothing stays after a crash and a cancellation"
job=$(acpctl -o json selftest n1 --no-wait | jq --raw-output .job)
eventually prints 'selftest-.*running' acpctl system list
run lab kill n1 --unit orchestrator
eventually acpctl job cancel "$job"
eventually prints "^ *State.*cancelled" acpctl job show "$job"
run has_left_nothing

step "The bundle describes all nodes, and has no secret"
run acpctl image import box "$bin/demo.tar"
run acpctl image import guest "$bin/demo.qcow2"
printf '#!/bin/sh\necho hunter2-console\n' >script
run acpctl system create vm --image guest --memory 128MiB --user-data "$work/script" --start
acpctl system create box --image box --env PASSWORD=hunter2-variable --start --command '/bin/busybox sh -c "echo hunter2-output; exit 3"' || :
run prints hunter2-check acpctl system create sick --image box --command '/bin/busybox sleep 600' --check '/bin/busybox sh -c "echo hunter2-check; exit 1"' \
    --check-interval 1s --check-failures 1 --check-grace 1s --start
run prints hunter2-program acpctl system create typo --image box --command /hunter2-program --start
eventually prints hunter2-console acpctl logs vm
acpctl key create reader --scope read >secrets
acpctl node token create >>secrets
echo hunter2 >>secrets
start=$SECONDS
bundle running
run test $((SECONDS - start)) -le 30 -a "$(stat --format %a running.tar.gz)" = 600
run grep -l 10.200.1 running/nodes/n{1,2}/{links,routes}.txt
run grep -l box running/{events.txt,objects/system.json}
run test -s running/nodes/n2/logs/hypervisor.log -a -s running/health.json
install -m 600 <(head -n 1 secrets) reader.key
run prints 'needs the scope admin' acpctl --key-file "$work/reader.key" support-bundle "$work/denied.tar.gz"
run prints nodes/n2/routes.txt tar --list --file browser.tar.gz
use_key writer
run prints 'scope admin' rest GET support-bundle
use_key admin admin
mkdir rest && on n1 curl --fail --silent --show-error --header "@$work/header" http://127.0.0.1:9933/v1/support-bundle | tar --extract --gzip --directory rest
run diff <(cd running && find . | sort) <(cd rest && find . | sort)
cut -d ' ' -f 3 header >>secrets

step "Without daemons, it reads the local files"
pids=$(on n1 acpctl -o json service list | jq '.[] | select(.node == "n1").status.pid // empty')
framework=$(on n1 ss --unix --listening --processes | sed -n 's/.*framework.sock.*pid=\([0-9]*\).*/\1/p')
kill -STOP $pids $framework
start=$SECONDS
bundle stopped || :
kill -CONT $pids $framework
run test $((SECONDS - start)) -le 30
run grep -l . stopped/missing.txt stopped/nodes/*/{routes.txt,logs/hypervisor.log}
run not grep --recursive --fixed-strings --file secrets running stopped rest
