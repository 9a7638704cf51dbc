#!/bin/bash
# Two servers and a witness run PostgreSQL on shared storage. Each server dies in turn, and a client finds every row that it has committed.
# packages: jq postgresql-client
# fixtures: postgres-17
. "$(dirname "$0")/lib.sh"

db=198.18.8.60
sql() {
    at client env PGPASSWORD=hunter2 PGCONNECT_TIMEOUT=2 timeout 10 psql --host $db --username postgres --no-align --tuples-only --command "$1"
}
# The witness is n4. It is the only node that never dies while commands are given.
acpctl() { on n4 acpctl "$@"; }
voters() { acpctl -o json hub status | jq --raw-output '[.voters[] | select(.role != "learner").name] | join(" ")'; }
leader() { acpctl -o json hub status | jq --raw-output .leader; }
home() { acpctl -o json show db | jq --raw-output .spec.node; }
join() { on n1 acpctl node token create >token && on n3 acpctl node join 10.200.1.1 --token-file "$work/token" "$@"; }
# memory NODE: prints the proportional size of all processes of a node, in KiB.
memory() {
    local process
    for process in $(grep --files-with-matches --null-data --no-messages "^ACP_RUN_DIR=$work/lab/$1/" /proc/[0-9]*/environ); do
        cat "${process%/*}/smaps_rollup" 2>/dev/null || :
    done | awk '$1 == "Pss:" { sum += $2 } END { print sum }'
}

step "Beside three servers, a witness has no vote. It gets one when a server leaves"
start_site
start_nodes 3 --witness
eventually prints '^n1 n2 n3$' voters
run on n3 acpctl --yes node leave
eventually prints '^n1 n2 n4$' voters
run prints '^n4 .* controller, ?witness' acpctl node list
eventually not prints '^(hypervisor|storage|network|backup|dns) +(ready|starting)' acpctl status
server_kib=$(memory n2) witness_kib=$(memory n4)

step "A witness gets no systems, pools, replicas or roles, and does not lead"
run prints 'n4 is a witness' acpctl system create misplaced --on n4
run prints 'n4 is a witness' acpctl pool create misplaced --nodes n4
run prints 'n4 is a witness' acpctl schedule create misplaced --systems '*' --replicate n4 --every 5m
run prints 'n4 is a witness' acpctl role set compute --nodes n1,n2,n4
run prints 'n4 is a witness' acpctl hub transfer n4
run prints 'the witness n4 would have no vote' acpctl cluster voters 1

step "While the servers are cut off from each other, a witness that leads keeps the leadership. Then it hands over"
eventually acpctl hub transfer n1 >/dev/null
run lab cut 'n1|n2'
# n2 misses this entry, so it cannot be elected.
run on n1 acpctl node token create >/dev/null
run lab kill n1
eventually prints '^n4$' leader
run lab start n1
limit_s=20 run not eventually prints '^n[12]$' leader
run lab heal
eventually prints '^n[12]$' leader

step "A floating database, with backups"
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24 --gateway $router
run install -d -o "$(stat --format %u lab/n1/state/storage)" nas
run acpctl pool create nas --source "$work/nas" --shared
run prints 'storage does not run on this node' acpctl image import postgres "$fixtures/postgres-17/postgres.tar"
run prints 'n4 is a witness' on n1 timeout 10 acpctl node link list n4
run on n1 acpctl image import postgres "$fixtures/postgres-17/postgres.tar" --pool nas
run acpctl system create db --image postgres --floating --disk own,size=2GiB,mount=/,pool=nas --nic wire,address=$db \
    --env POSTGRES_PASSWORD=hunter2 --start
eventually sql 'create table if not exists orders (id integer primary key)'
run prints 'n4 is a witness' acpctl set db --on n4
make_backup_directory
run acpctl repository create far --location "$work/backups"
run acpctl schedule create nightly --systems '*' --backup far --every 1d
run acpctl schedule run nightly
eventually prints '^far/db' acpctl backup list
run acpctl node link list
run prints '1 on n[12]: db' acpctl what-if lose any

step "A node with systems, or a guest of this cluster, cannot become a witness"
run on n3 acpctl system create own --memory 64MiB
run prints 'a witness runs no systems, but this node has own' join --witness
run on n3 acpctl --yes system delete own --purge
run on n3 ip link set eth1 address "$(acpctl -o json show db | jq --raw-output .spec.nics.wire.mac)" down
run prints 'this machine is the system db' join --witness

step "A witness that joins later does not touch the networks of the cluster"
run on n3 ip link set eth1 address 02:00:00:00:08:13
run join --witness
run not prints master on n3 ip link show eth1
run not prints n3 on n3 acpctl -o json network show wire
run on n3 acpctl --yes node leave

step "Each server dies in turn while it leads, and a client writes"
write() {
    local id
    for ((id = 1; id <= 100000; id++)); do
        [ ! -e stop ] || break
        ! sql "insert into orders values ($id)" >/dev/null 2>&1 || echo $id >>committed
    done
}
has_committed_more_than() { test "$(wc -l <committed)" -gt "$1"; }
touch committed
write &
servers+=($!)
for round in 1 2; do
    victim=$(home)
    eventually acpctl hub transfer "$victim" >/dev/null
    eventually has_committed_more_than $(($(wc -l <committed) + 20))
    run lab kill "$victim"
    begun=$SECONDS
    eventually has_committed_more_than $(($(wc -l <committed) + 1))
    step "PostgreSQL commits again after $((SECONDS - begun)) s"
    run test "$(home)" != "$victim"
    eventually prints "$victim.* it is down" acpctl health
    run lab start "$victim"
    eventually prints '^n[12]$' leader
done
touch stop
wait "${servers[-1]}"
run test -z "$(comm -23 <(sort committed) <(sql 'select id from orders' | sort))"

step "Without the witness, the database goes on, and health says what is at stake"
started=$(sql 'select pg_postmaster_start_time()')
run lab kill n4
eventually prints 'without the witness' on n1 acpctl health
run lab start n4
run test "$(sql 'select pg_postmaster_start_time()')" = "$started"
eventually not prints n4 acpctl health

step "A third server takes the vote of the witness"
run join
eventually prints '^n1 n2 n3$' voters

step "Memory: witness $witness_kib KiB, idle server $server_kib KiB (target: at most 0.7)"
