#!/bin/bash
# A share with 20,000 files, or 200,000 with `--times 10`, is backed up and restored.
# Then two nodes send their backups under one limit.
# packages: restic rsync rclone
# runs: alone
# fixtures: nginx-image
. "$(dirname "$0")/lib.sh"

restic() { command restic --password-file key --cache-dir cache "$@"; }
share() { dirname "$(find "lab/$1/state" -maxdepth 8 -name "marker-of-$2" -print -quit)"; }
received() { at router awk '$1 == "switch:" { print $2 }' /proc/net/dev; }
same() { run test -z "$(rsync -naHAXc --delete --itemize-changes "$@" | head | tee --append /dev/stderr)"; }

step "A container on each of two nodes has a share"
start_site
start_nodes 2
run acpctl image import app "$fixtures/nginx-image/nginx.tar"
for node in 1 2; do
    run on n$node ip address add 198.18.8.1$node/24 dev eth1
    run acpctl share create files$node
    run acpctl system create app$node --on n$node --image app --share files$node,mount=/files --start
    run acpctl system exec app$node -- touch /files/marker-of-files$node
done
run acpctl system exec app1 -- sh -c 'cd /files; for d in $(seq $0); do mkdir $d; for f in $(seq 1000); do echo $d $f >$d/$f; done; done' \
    $((20 * ${ACP_TIMES:-1}))
files=$(share n1 files1)

step "A full backup, and one without changes, beside restic"
make_backup_directory
run acpctl repository create near --location "$work/backups"
acpctl repository key near >key
run restic --repo peer init --quiet
for round in full unchanged; do
    time run acpctl backup create near/share/files1
    time run restic --repo peer backup --quiet "$files"
done
run restic --repo backups --no-lock restore --quiet latest --target restored
same --no-owner --no-group --omit-dir-times "$files/" "$(dirname "$(find restored -maxdepth 3 -name marker-of-files1)")"

step "A user deletes files. The share cannot be replaced under a running system; afterwards they are back"
run acpctl system exec app1 -- rm -r /files/7
run prints 'app1' acpctl --yes backup restore near/share/files1
run acpctl stop app1
time run acpctl --yes backup restore near/share/files1
run acpctl start app1
run prints '^7 1000$' acpctl system exec app1 -- cat /files/7/1000

step "Two nodes share a limit of 2 MiB per second"
run acpctl system exec app1 -- sh -c 'rm -r /files/[0-9]*'
mkdir far
serve router rclone serve restic --addr $router:8000 far
eventually prints . at client curl --silent --include http://$router:8000/
run acpctl repository create far --location rest:http://$router:8000/acp --bandwidth 2MiB
run acpctl schedule create nightly --systems '*' --backup far
run acpctl schedule run nightly
for node in 1 2; do
    run acpctl system exec app$node -- sh -c 'head -c 40m /dev/urandom >/files/random'
done
begun=$(date +%s%3N) before=$(received)
acpctl backup create far/share/files1 &
run on n2 acpctl backup create far/share/files2
wait $!
percent=$((($(received) - before) * 1000 * 100 / ($(date +%s%3N) - begun) / (2 << 20)))
step "The server has received $percent % of the limit"
run test $percent -ge 85 -a $percent -le 105
