#!/bin/bash
# PostgreSQL gets an image of the next major version over REST, which cannot read its data. Despite crashes, it gets the old one back.
# packages: docker-registry jq openssl
# fixtures: oci-images postgres-17
. "$(dirname "$0")/lib.sh"

push() { run at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "oci-archive:$fixtures/$1" "docker://$registry/$2"; }
database() { acpctl system exec db -- "$1" --username postgres "${@:2}"; }
# The lines with `restrict` have a random key.
dump() { database pg_dump | grep --invert-match '^.\(un\)\?restrict '; }
is_unchanged() {
    eventually dump >/dev/null
    run dump | cmp before.sql -
    run prints ' 15\.' database psql --tuples-only --command 'select version()'
}

# arm ACTION STEP: lets the orchestrator crash (kill) or freeze (stop) when it has run the step with this number.
points=lab/n1/run/failpoints
arm() {
    install -d -m 777 $points
    rm -f $points/*
    echo "$1 $2" >$points/order
    mv $points/order $points/jobs.step.ran
}

step "A database with rows"
start_site
start_nodes 1
run on n1 ip address add 198.18.8.11/24 dev eth1
start_registry
push oci-images/postgres.tar postgres:15
push postgres-17/postgres.tar postgres:17
run acpctl registry create site --host "$registry" --ca @trust/ca.crt
run acpctl system create db --image "$registry/postgres:15" --disk own,size=2GiB,mount=/ --env POSTGRES_PASSWORD=hunter2 \
    --check 'pg_isready -h 127.0.0.1' --check-interval 1s --check-grace 10m --autostart --start
run database psql --command 'create table orders as select id, md5(id::text) from generate_series(1, 10000) id'
dump >before.sql
use_key ops
update=(systems/db/update "{\"image\": \"$registry/postgres:17\"}")

step "The plan changes nothing"
run rest POST "${update[0]}?plan=true" "${update[1]}"
run not prints postgres-17 acpctl image list

# The steps are: fetch image, check, stop, close to clients, snapshot, set image. The seventh, start, fails.
for number in 1 2 3 4 5 6; do
    step "The orchestrator crashes after step $number"
    arm kill $number
    start_job "${update[@]}"
    finish_job failed
    run test -e $points/jobs.step.ran.fired
    is_unchanged

    step "The node loses power after step $number"
    arm stop $number
    start_job "${update[@]}"
    eventually test -e $points/jobs.step.ran.fired
    run lab restart n1
    on n1 ip address replace 198.18.8.11/24 dev eth1 || :
    finish_job failed
    is_unchanged
    run acpctl --yes snapshot delete $(acpctl --output json snapshot list | jq --raw-output '.[].name')
done

step "The key is revoked while the database is down"
arm stop 5
start_job "${update[@]}"
eventually test -e $points/jobs.step.ran.fired
run acpctl key revoke ops
run lab kill n1 --unit orchestrator
use_key other
finish_job paused
eventually prints "job resume" acpctl health
run prints "$job" rest POST "${update[@]}"
run rest POST "jobs/$job/cancel"
finish_job cancelled
is_unchanged
