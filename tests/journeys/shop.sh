#!/bin/bash
# A shop from a compose file loses its server, and then its whole site. Each time, one command brings it back with its orders and files.
# packages: postgresql-client
# fixtures: oci-images
. "$(dirname "$0")/lib.sh"

main=n1
acpctl() { on $main acpctl "$@"; }
address() { echo "198.18.8.1${main#n}"; }
curl() { at client curl --fail-with-body --silent --show-error --max-time 60 "$@" "http://$(address):8080/"; }
sql() { at client env PGPASSWORD=hunter2 psql --host "$(address)" --username postgres --no-align --tuples-only --command "$1"; }
connect() { run on $main ip address replace "$(address)/24" dev eth1; }
# The nodes of a lab share the file system of this host, so the project has to be taken away by hand.
lose_project() { run rm -rf project-before && run mv shop project-before; }

# is_back ORDER...: checks the shop without waiting, because the recovery has waited for it.
is_back() {
    run prints '^shop-migrate +completed' acpctl list
    run test "$(acpctl list | grep --count --extended-regexp '^shop-(db|cache|web|dump) +(running|ready)')" = 4
    run test "$(sql 'select string_agg(item, $$ $$ order by id) from orders')" = "$*"
    eventually prints '^1 apples$' curl
    run prints '^warm$' acpctl stack run shop cache -- cat /data/state
    run diff --recursive project-before shop
    run test "$(stat --format %u:%a shop/uploads shop/uploads/photo shop/php.ini shop/.env | xargs)" = '33:755 33:644 0:644 0:600'
    run prints '^no changes$' acpctl stack up -f "$work/shop" --plan
}

step "Two servers and a witness. The shop runs on n1, and has its first orders"
start_site
start_nodes 2 --witness
connect
run acpctl image import postgres "$fixtures/oci-images/postgres.tar"
run acpctl image import web "$fixtures/oci-images/web.tar"
cp -r "$journeys/shop" shop
chmod -R u=rwX,go=rX shop
install -d -o 33 -g 33 shop/uploads
echo PASSWORD=hunter2 >shop/.env
run acpctl stack up -f "$work/shop" --grant
eventually curl
run curl --data item=apples
run curl --data item=pears
run acpctl stack run shop web -- sh -c 'umask 022; echo smile >/app/uploads/photo'
run acpctl stack run shop cache -- sh -c 'echo warm >/data/state'
eventually grep --quiet 'dump complete' shop/dumps/first.sql

step "Backups with every default"
make_backup_directory
run acpctl backup setup "$work/backups"
run acpctl repository kit backup >backup.kit
run acpctl schedule run nightly
run prints '^share/shop-sql +backup +[0-9]' acpctl backup coverage

step "n1 dies with the directory of the project. One command brings the shop to n2"
run lab kill n1
lose_project
main=n2
connect
eventually prints 'acpctl recover node n1' acpctl health
run acpctl --yes recover node n1
is_back apples pears

step "The shop takes another order, and then the site burns. A new host has only the kit"
run curl --data item=plums
run acpctl schedule run nightly
run lab kill n2
run lab kill n3
lose_project
main=n1
reinstall n1
connect
run acpctl --yes recover site --kit "$work/backup.kit"
run not prints shop-uploads-n1 acpctl share list
is_back apples pears plums
run prints '^[0-9]+ quinces$' curl --data item=quinces
