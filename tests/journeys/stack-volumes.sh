#!/bin/bash
# Several services use one volume. It is in snapshots and backups at the same moment as the others, and comes back on another node.
# packages: busybox libcap2-bin
. "$(dirname "$0")/lib.sh"

up() { acpctl stack up --file "$work/shop" "$@"; }
inside() { acpctl exec "shop-$1" -- sh -c "$2"; }
# services TEXT: writes the compose file. `*box` is a service that only waits.
services() {
    printf 'x-box: &box {image: box, command: sleep 3600, stop_signal: SIGKILL, restart: always}\nservices:\n%s\n%s\n' \
        "$1" "volumes: {rows: , uploads: ${2:-}}" >shop/compose.yaml
}
has() { run prints "^$2$" inside "$1" 'cat /uploads/photo'; }
# The database counts each file of the application a moment after it was written.
count() {
    inside db 'nc -ll -p 99 -e sh -c "echo >>/rows/count" >/dev/null 2>&1 </dev/null &'
    inside app 'while echo >>/uploads/count && nc db 99; do :; done >/dev/null 2>&1 </dev/null &'
    eventually prints '^[0-9]{2}' inside db 'wc -l </rows/count'
}
is_of_one_moment() {
    local files rows
    files=$(inside app 'wc -l </uploads/count') rows=$(inside db 'wc -l </rows/count')
    run test "$rows" -gt 9 -a $((files - rows)) -ge 0 -a $((files - rows)) -le 1
    inside app 'rm /uploads/count' && inside db 'rm /rows/count'
}

step "A second and a third service get the volume of the first, which keeps its files"
start_site
start_nodes 3
. "$journeys/docker-contract/image.sh"
umoci init --layout box.oci && umoci new --image box.oci:1 && umoci raw add-layer --image box.oci:1 base.tar
umoci config --image box.oci:1 --config.env PATH=/bin --config.cmd={sleep,3600} && tar -C box.oci -cf box.tar .
run acpctl image import box "$work/box.tar"
mkdir shop
db='  db: {<<: *box, volumes: ["rows:/rows"]}' app='  app: {<<: *box, volumes: ["uploads:/uploads"]}'
others='  web: {<<: *box, volumes: ["uploads:/uploads:ro"]}
  a-worker: {<<: *box, volumes: ["uploads:/uploads"]}'
services "$db"$'\n'"$app"
run up
inside app 'echo first >/uploads/photo'
services "$db"$'\n'"$app"$'\n'"$others"
run up
has web first
run not inside web 'touch /uploads/new'
run not inside app 'ls /.acp-volumes'
run prints '^no changes' up --plan
run prints '^shop-web +ready' acpctl stack show shop
run prints 'compose file of stack shop decides.*x-acp' acpctl set shop-app --env A=b
run prints 'shop-app.*acpctl stack update shop' acpctl system update shop-app --image docker.io/library/box:2

step "A snapshot of the stack is of one moment"
count
run acpctl snapshot create stack/shop monday
run not prints paused acpctl list
inside app 'echo second >/uploads/photo'
run prints '^shop-db/monday' acpctl snapshot list stack/shop
run prints 'first: acpctl stop shop-a-worker shop-web' acpctl --yes snapshot restore shop-app monday --disk shop-uploads
run acpctl snapshot create shop-db newer
run acpctl run box outsider --node n1 --share shop-uploads,mount=/u
run prints 'outsider mounts a volume of stack shop' acpctl --yes snapshot restore stack/shop
run prints 'also mounted by outsider' up --plan
run acpctl --yes delete outsider --force --purge
run acpctl --yes snapshot restore stack/shop
has web first
is_of_one_moment
run acpctl --yes snapshot restore stack/shop before-restore
has web second
run acpctl --yes snapshot restore stack/shop monday
is_of_one_moment
run acpctl --yes snapshot delete stack/shop monday
run not prints monday acpctl snapshot list

step "A snapshot of one service has the volume, but its restore leaves the other files of the others"
run acpctl snapshot create shop-a-worker
inside app 'echo second >/uploads/photo; echo kept >/note'
run prints 'shop-web is stopped' acpctl snapshot restore shop-a-worker --plan
run not prints shop-db acpctl snapshot restore shop-a-worker --plan
run acpctl --yes snapshot restore shop-a-worker
has web first
run prints '^kept$' inside app 'cat /note'

step "A backup is of one moment too, also if the orchestrator dies in it"
make_backup_directory
run acpctl repository create nas --location "$work/backups"
count
acpctl backup create nas/stack/shop >backup.log 2>&1 &
saving=$!
eventually prints stack-backup acpctl job list
run kill -9 "$(acpctl service show orchestrator --output json | jq .status.pid)"
run wait $saving
run not prints 'paused|backup-' acpctl list
run not prints backup- acpctl snapshot list
run prints '^nas/shop-app' acpctl backup list nas/stack/shop
inside app 'echo second >/uploads/photo'
run acpctl --yes backup restore nas/stack/shop --restart
has web first
is_of_one_moment
inside app 'echo second >/uploads/photo; echo newer >/note'
run acpctl --yes backup restore nas/shop-a-worker --restart
has web first
run prints '^newer$' inside app 'cat /note'
run prints 'in the backups of the container' acpctl backup create nas/share/shop-uploads

step "Copies have files of their own, and a volume does not vanish under its users"
inside app 'echo live >/uploads/photo'
run acpctl backup restore nas/shop-app --as shop-copy --start
has copy first
run acpctl clone shop-app shop-clone
run acpctl start shop-clone
inside clone 'echo cloned >/uploads/photo'
has web live
run prints 'the copy lacks /uploads' acpctl clone shop-web other --plan
run prints '^no changes' up --plan
run acpctl --yes delete shop-copy shop-clone --force --purge
run prints 'mounts the volume shop-uploads of shop-app' acpctl --yes delete shop-app --force
has app live

step "The volume grows, and outlives the service that had it"
services "$db"$'\n'"$app"$'\n'"$others" '{x-acp: {size: 20GiB}}'
run up
run prints 'shop-uploads .* 20GiB' acpctl volume list
# Without this capability, the kernel enlarges no mounted file system.
! capsh --has-p=cap_sys_resource 2>/dev/null || run prints ' (19|20)\.[0-9]G ' inside web 'df -h /uploads'
services "$db"$'\n'"$others"
run prints 'so far are those of shop-app' up
run prints 'disk shop-uploads of shop-a-worker is not in that backup' acpctl backup restore nas/stack/shop --restart --plan
inside a-worker 'echo third >/uploads/photo'
has web third
run acpctl stack down shop
services "$db"$'\n'"$app"$'\n'"$others"
run up
has app third

step "A schedule for one service saves the volume, and another node takes the stack over"
run acpctl backup create nas/stack/shop
inside app 'echo fourth >/uploads/photo'
run acpctl schedule create web --systems shop-web --backup nas --every 1d
run acpctl schedule run web
run lab kill n1
acpctl() { on n2 acpctl "$@"; }
eventually prints '^shop-app: to n' acpctl recover node n1 --plan
run acpctl --yes recover node n1
has web fourth
run inside app 'ping -c 1 db'
inside app 'echo fifth >/uploads/photo'
has a-worker fifth
