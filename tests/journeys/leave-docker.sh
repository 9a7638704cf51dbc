#!/bin/bash
# A shop moves from Docker to ACP with its data, and survives a cut pull, broken updates, a mistake, and the loss of a node.
# packages: docker.io docker-compose docker-registry openssl nmap
# fixtures: oci-images nginx-image redis-image
. "$(dirname "$0")/lib.sh"

node=198.18.8.11
export DOCKER_HOST=unix://$work/docker.sock
docker() { /usr/bin/docker "$@"; }
curl() { at client curl --fail-with-body --silent --show-error --max-time 60 "$@"; }
push() { run at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "oci-archive:$1" "docker://$registry/$2"; }
# push_broken ARCHIVE TAG SCRIPT: publishes a version of an image that runs the script and fails.
push_broken() {
    rm -rf broken && mkdir broken && tar -C broken -xf "$1"
    umoci config --image broken:1 --config.entrypoint={sh,-c,"$3; exit 3"}
    tar -C broken -cf broken.tar . && push broken.tar "$2"
}
# In the directory of the project, as its operator.
stack() { on n1 env --chdir "$work/shop" DOCKER_HOST="$DOCKER_HOST" acpctl stack "$@"; }
under_docker() { (cd shop && docker-compose "$@"); }
dump() { "$@" pg_dump --username postgres | grep -v 'restrict '; }
is_as_before() {
    eventually curl http://$node:8080/orders
    dump acpctl stack run shop db -- | diff before.sql -
    run curl http://$node:8080/uploads/photo | sha256sum | diff before.sum -
}
has_cart() { run prints '^full$' acpctl stack run shop cache -- redis-cli get cart; }
stop_nodes() {
    under_docker down --volumes
    [ ! -e lab ] || lab down --purge
}

step "The shop runs under Docker"
start_site
start_registry
push "$fixtures/oci-images/postgres.tar" postgres:15
push "$fixtures/oci-images/web.tar" web:1
push "$fixtures/nginx-image/nginx.tar" nginx:1
push "$fixtures/redis-image/redis.tar" redis:7
serve client unshare --mount --propagation slave dockerd --host "$DOCKER_HOST" --data-root "$work/docker" \
    --exec-root "$work/docker-run" --pidfile "$work/docker.pid" --config-file <(echo '{}') --insecure-registry "$registry"
cp -r "$journeys/leave-docker" shop
echo "REGISTRY=$registry" >shop/.env
eventually docker version --format '{{.Server.Version}}'
under_docker up --detach >docker-up.log 2>&1
eventually curl --data item=apples http://$client:8080/orders
under_docker exec -T app sh -c 'head -c 3000000 /dev/urandom >/uploads/photo'
under_docker exec -T cache redis-cli set cart full
dump under_docker exec -T db >before.sql
curl http://$client:8080/uploads/photo | sha256sum >before.sum

step "The plan, and the move"
start_nodes 3
for number in 1 2 3; do run on n$number ip address add 198.18.8.1$number/24 dev eth1; done
run acpctl registry create site --host "$registry" --ca @trust/ca.crt
run prints 'still runs under Docker' stack up --grant --data
run under_docker stop
run stack up --plan | tee plan.log
run grep '^Stack shop: 5 services, [0-9]* keys as under Docker, 0 changed, 0 refused' plan.log
run grep "^Needs --grant: $work/shop/html (read-only), $work/shop/site.conf (read-only)" plan.log
run at router tc qdisc add dev n1 root tbf rate 40mbit burst 64kb latency 50ms
run stack up --grant --data >up.log &
moving=$!
eventually prints 'bytes_sent:[0-9]{7}' at router ss --tcp --info sport = :5000 dst $node
run at router ss --kill --tcp sport = :5000 dst $node
run at router tc qdisc delete dev n1 root
run wait $moving
run grep -E '^migrate +completed' up.log
is_as_before
has_cart
run prints '^no changes' stack up --plan

step "A bind mount stays a bind mount. Only the published port enters"
echo Edited >shop/html/index.html
run prints '^Edited' curl http://$node:8080/
cache=$(acpctl stack run shop app -- getent hosts cache | awk '{ print $1; exit }')
at client ip route add 10.78.0.0/16 via $node
run not prints '/tcp +open' at client nmap -n -Pn --max-retries 1 -p 6379 "$cache"
run prints '^[0-9T:.Z-]+ .*web.*GET /uploads/photo|web.* [0-9T:.Z-]+ .*GET /uploads/photo' acpctl stack logs shop --since 10m --timestamps

step "A backup brings back a table and an upload"
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run acpctl backup create nas/stack/shop
run acpctl stack run shop db -- psql --username postgres --command 'drop table orders'
run acpctl stack run shop app -- rm /uploads/photo
run acpctl --yes backup restore nas/stack/shop --restart
is_as_before
run acpctl backup create nas/shop-app
run acpctl stack run shop app -- rm /uploads/photo
run prints 'shop-web is stopped' acpctl backup restore nas/shop-app --restart --plan
run acpctl --yes backup restore nas/shop-app --restart
is_as_before

step "A new database ruins its data and fails: the stack gets back its images and its rows"
run prints 'up to date' acpctl stack update shop
push_broken "$fixtures/oci-images/postgres.tar" postgres:15 'rm -r $PGDATA/base; echo cannot convert'
run not acpctl stack update shop 2>&1 | tee update.log
run grep --quiet 'shop-db | cannot convert' update.log
run grep --quiet 'has its previous images and disks again' update.log
is_as_before
push "$fixtures/oci-images/postgres.tar" postgres:15

step "A new web server deletes the uploads, which the application also mounts: they come back"
push_broken "$fixtures/nginx-image/nginx.tar" nginx:1 'rm /srv/uploads/photo'
echo 'services: {web: {volumes: ["uploads:/srv/uploads"]}}' >shop/compose.override.yaml
run stack up
run not acpctl stack update shop 2>&1 | tee update.log
run grep --quiet 'has its previous images and disks again' update.log
is_as_before

step "It fails after it could write to a directory of the host: the stack stops and asks"
echo 'services: {web: {volumes: ["./logs:/logs"]}}' >shop/compose.override.yaml
run stack up --grant
run prints 'is stopped with its new images.*stack update shop --rollback' acpctl stack update shop
run acpctl --yes stack update shop --rollback
run acpctl stack start shop
is_as_before
has_cart
run prints '^no changes' stack up --plan

step "Down and up keep the volumes of the file, also if the orchestrator dies in between"
run acpctl stack down shop
run not curl http://$node:8080/
run acpctl --yes image prune
stack up >again.log 2>&1 &
again=$!
eventually prints '^shop-db ' acpctl list
run kill -9 "$(acpctl service show orchestrator --output json | jq .status.pid)"
run wait $again
is_as_before

step "A floating copy loses its node"
push "$fixtures/nginx-image/nginx.tar" nginx:1
run acpctl stack stop shop
run install -d -o "$(stat --format %u lab/n1/state/storage)" nas
run acpctl pool create nas --source "$work/nas" --shared
printf 'x-acp: {pool: nas, floating: true}\nnetworks: {default: {x-acp: {encrypt: false}}}\n' >shop/compose.override.yaml
sed -i 's/8080:80/8081:80/' shop/compose.yaml
run stack up copy --copy --accept
run curl --data item=pears http://$node:8081/orders
run acpctl stack run copy app -- sh -c 'echo saved >/uploads/photo && sync'
run lab kill n1
from_survivors() { curl "http://198.18.8.12:8081/$1" || curl "http://198.18.8.13:8081/$1"; }
eventually prints pears from_survivors orders
run prints '^saved' from_survivors uploads/photo
