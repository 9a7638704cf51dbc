#!/bin/bash
# What can each scope get at? Keys and sessions try the REST API and acpctl, and `grep` looks for the secrets of others.
# packages: busybox libcap2-bin nmap python3 restic
. "$(dirname "$0")/lib.sh"

as() { acpctl --key-file "$work/$1.key" "${@:2}"; }
keep() { install -m 600 /dev/stdin "$1.key"; }
# needs SCOPE KEY COMMAND...: the command is refused, and names the scope.
needs() { run exits 77 as "${@:2}" && grep "needs the scope $1" exit.log; }
# exits STATUS COMMAND...: succeeds if the command ends with this status. Its output is in exit.log.
exits() {
    local status=0
    "${@:2}" >exit.log 2>&1 || status=$?
    ((status == $1)) || { cat exit.log; echo "Its status is $status"; false; }
}
# read_all KEY: prints the answer of each operation that reads, for the objects of this journey.
read_all() {
    local path name
    install -m 600 <(echo "Authorization: Bearer $(cat "$1.key")") header
    jq --raw-output '.paths | to_entries[] | select(.value.get) | .key' "$journeys/../../services/webapi/ui/openapi.json" |
        sed 's/{node}/n1/; s/{kind}/system/' | grep -v 'watch\|stream' | while read -r path; do
        for name in db vm site; do sed "s/{name}\|{object}\|{system}/$name/g" <<<"url = http://127.0.0.1:9933$path"; done
    done | grep -v '{' | sort --unique >urls
    on n1 curl --silent --max-time 5 --header "@$work/header" --config "$work/urls" || :
}

step "An admin has secrets in a container, a machine and a registry"
start_site
start_nodes 3
. "$journeys/docker-contract/image.sh"
umoci init --layout box.oci && umoci new --image box.oci:1 && umoci raw add-layer --image box.oci:1 base.tar
umoci config --image box.oci:1 --config.env PATH=/bin --config.cmd={sleep,3600} && tar -C box.oci -cf box.tar .
run acpctl image import box "$work/box.tar"
echo MARK-of-admins >password && printf '#!/bin/sh\necho MARK-of-writers\n' >user-data
run acpctl run box db --node n1 --env TOKEN=MARK-of-writers --command 'sh -c "exec sleep 3600 # MARK-of-writers"'
run acpctl system create vm --node n1 --disk root,size=1MiB --user-data "$work/user-data"
run acpctl registry create site --host registry.test --user ci --password "@$work/password"
for scope in read operate exec write admin; do acpctl key create $scope --scope $scope | keep $scope; done

step "No scope reads the secrets of a higher one"
for scope in read operate exec; do run not grep MARK- <(read_all $scope); done
read_all write >write.log && read_all admin >admin.log
run grep --quiet MARK-of-writers write.log
run not grep MARK-of-admins write.log
run grep --quiet MARK-of-admins admin.log
for query in 'system show db' 'system show vm' 'registry show site' 'system list'; do
    run not prints MARK- acpctl -o json $query >/dev/null
    run prints MARK- acpctl --secrets -o json $query >/dev/null
done

step "Operators start and stop, and do not get in"
run as operate restart db
run as operate snapshot create db
needs exec operate exec db -- id
needs exec operate cp db:/etc/passwd "$work/stolen"
needs exec operate tunnel db 80
run prints '^uid=0' as exec exec db -- id
run test "$(as exec exec db -- wc -c /proc/keys)" = "0 /proc/keys"
needs write exec set db --memory 64MiB

step "Writers set only open fields"
run as write set vm --cpus 2
for option in '--priority high' '--cpu-reserve 50' --hugepages; do needs admin write set vm $option; done
run acpctl set vm --priority low
needs admin write set vm --cpus 1
needs admin write node drain n1
needs admin write mute create quiet --filter at=n9
needs admin write pool create mine --source /srv
run prints 'changing a user needs the scope admin, and key write has write' as write user create friend

step "The files of a writer's container have a limit, and the log goes on"
echo '{kind: system, name: wild, spec: {type: container, disks: {root: {image: box}}}}' >wild.yaml
needs admin write --yes apply --file "$work/wild.yaml"
run as write run box tame --node n1 --size 32MiB --stop-timeout 1s
run prints 'No space left' as write exec tame -- dd if=/dev/zero of=/big bs=1M
run as write --yes delete tame --force

step "A service account has keys that do not end, and no password"
run acpctl user create ci --service --may exec
run prints 'service account' acpctl --yes user reset ci
acpctl key create deploy --user ci --scope write | keep deploy
run prints 'key deploy, with the scope exec' as deploy whoami
eventually prints '^deploy +ci +write +[0-9]+s +- +[0-9]+s' acpctl key list
mv deploy.key old.key && acpctl key rotate deploy | keep deploy
run as old list && run as deploy list
run acpctl --yes key revoke deploy
run not as old list
run not as deploy list
acpctl key create soon --user ci --scope read --lifetime $((14 * 86400 + 2))s >/dev/null
eventually prints 'key soon expires' acpctl health
acpctl key create brief --scope admin --lifetime 1h | keep brief
run prints 'cannot last longer' as brief key create longer --scope admin --lifetime 2h
run prints 'cannot renew' as brief key rotate brief
run acpctl system create tunnel --image box --cap-add NET_ADMIN
needs admin write system rename tunnel mine
needs admin write --yes system delete tunnel
run acpctl user create anna --may write >/dev/null
run prints 'is no service account' acpctl key create hers --user anna --scope read

. "$journeys/reach/projects.sh"
