#!/bin/bash
# PostgreSQL and a web application run from a compose file, and get a dropped table back from a backup.
# packages: docker-registry openssl
# fixtures: oci-images
. "$(dirname "$0")/lib.sh"

node=198.18.8.11
curl() { at client curl --fail-with-body --silent --show-error --max-time 60 "$@"; }
push() { run at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "$@"; }

step "A node on a LAN that has a private registry"
start_site
start_nodes 1
run on n1 ip address add $node/24 dev eth1
start_registry
push "oci-archive:$fixtures/oci-images/postgres.tar" "docker://$registry/postgres:15"
push "oci-archive:$fixtures/oci-images/web.tar" "docker://$registry/web:1"
run acpctl registry create site --host "$registry" --ca @trust/ca.crt

step "Start the stack"
cp -r "$journeys/compose-app" shop
echo "REGISTRY=$registry" >shop/.env
run acpctl stack up -f shop --copy

step "Insert rows over HTTP"
for item in apples pears plums; do
    run curl --data item=$item http://$node:8080/
done
printf '%s\n' '1 apples' '2 pears' '3 plums' >orders
run curl http://$node:8080/ | diff orders -

step "Back up the database"
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run acpctl backup create nas/shop-db

step "Somebody drops the table"
run acpctl system exec shop-db -- psql --username postgres --command 'drop table orders'
run prints 'relation "orders" does not exist' curl http://$node:8080/
eventually prints 'system shop-web.*health check' acpctl health

step "Restore the database: the same rows"
run acpctl --yes backup restore nas/shop-db --restart
eventually curl http://$node:8080/
run curl http://$node:8080/ | diff orders -
run curl --data item=quinces http://$node:8080/
eventually prints ' of 100. (All is well|[0-9]+ problems? can wait)' acpctl health

step "A second stack reaches its own database, but not the first one"
echo PORT=8081 >>shop/.env
run acpctl stack up other -f shop --copy
run prints '^1 nails$' curl --data item=nails http://$node:8081/
database=$(acpctl system exec shop-web -- getent hosts db | awk '{ print $1; exit }')
run acpctl system exec shop-web -- pg_isready --host "$database" --timeout 10
run prints 'no response' acpctl system exec other-web -- pg_isready --host "$database" --timeout 10
