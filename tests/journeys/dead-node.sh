#!/bin/bash
# A node with a Debian server, PostgreSQL and two more systems is lost. One command brings them back, also after a crash of its job.
# packages: openssh-client iputils-arping docker-registry openssl
# fixtures: cloud-disk postgres-17
. "$(dirname "$0")/lib.sh"

web=198.18.8.60
# The client accepts only the first host key that it sees.
ssh() { at client timeout --foreground $limit_s ssh -i key -o BatchMode=yes -o ConnectTimeout=20 \
    -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=known_hosts debian@$web "$@"; }
database() { acpctl system exec db -- "$1" --username postgres "${@:2}"; }
# The lines with `restrict` have a random key.
dump() { database pg_dump | grep --invert-match '^.\(un\)\?restrict '; }

step "n2 has a server with a replica, a database with a backup, a container with a share, and a system without any copy"
start_site
start_nodes 3
for node in 1 2 3; do
    run on n$node ip address add 198.18.8.1$node/24 dev eth1
done
start_registry
run at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "oci-archive:$fixtures/postgres-17/postgres.tar" \
    "docker://$registry/postgres:17"
run acpctl registry create site --host "$registry" --ca @trust/ca.crt
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24 --gateway $router
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
run acpctl system create web --on n2 --image debian --key key.pub --nic wire,address=$web --autostart --start
run acpctl system create db --on n2 --image "$registry/postgres:17" --disk own,size=2GiB,mount=/ --env POSTGRES_PASSWORD=hunter2 \
    --check 'pg_isready -h 127.0.0.1' --check-interval 1s --check-grace 10m --start
run acpctl share create media
run acpctl system create idle --on n2 --image "$registry/postgres:17" --share media,mount=/media --read-only --command 'sleep infinity' --start
run acpctl system create scratch --on n2 --memory 64MiB --disk root,size=8MiB --start-order 10
run database psql --command 'create table orders as select id, md5(id::text) from generate_series(1, 10000) id'
dump >before.sql
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run acpctl backup create nas/db
run acpctl system exec idle -- sh -c 'echo kept >/media/note'
run acpctl backup create nas/idle
run on n2 acpctl backup create nas/share/media
eventually ssh -n true
head --bytes 4M /dev/urandom >report
run ssh 'cat >report && sync' <report
run acpctl replica sync n3/web

step "While n2 is online, only a simulation is possible"
eventually prints 'web waits: .* on n3 from its replica, .* old: acpctl recover node n2' acpctl what-if lose n2
run prints 'node n2 is not known to be offline' acpctl --yes recover node n2

step "n2 loses power. health and the plan name each copy"
run lab kill n2
eventually prints 'acpctl recover node n2' acpctl health
run prints '^db: to n[13], from its backup in nas, .* old; it is started' acpctl recover node n2 --plan
run not acpctl recover node n2 --plan
run prints 'would be removed with it' acpctl --yes node remove n2

step "One command recovers the systems, although its job is killed, and names the one that is lost"
install -d -m 777 lab/n1/run/failpoints
echo 'kill 3' >lab/n1/run/failpoints/jobs.step.ran
begun=$SECONDS
acpctl --yes recover node n2 >recovery.log 2>&1 &
recovery=$!
eventually prints '^web +running .* n3 ' acpctl list
step "The server runs after $((SECONDS - begun)) s"
run test $((SECONDS - begun)) -le 30
run not wait $recovery
run prints '3 of 4 systems are back' cat recovery.log
run grep '^  scratch: it has no replica and no backup' recovery.log
run test -e lab/n1/run/failpoints/jobs.step.ran.fired
eventually dump >/dev/null
run dump | cmp before.sql -
run prints '^kept$' acpctl system exec idle -- cat /media/note
eventually ssh -n true
run ssh -n cat report | cmp report -

step "n2 returns. It keeps its old disks aside, and starts no second server"
run lab start n2
eventually prints 'web-root-superseded' on n2 acpctl volume list
run prints '^Received 3 response' at client arping -b -c 3 -I eth1 $web
run acpctl start scratch
