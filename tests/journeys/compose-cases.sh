#!/bin/bash
# Compose files that ACP once refused or misread. In each of them, the service `check` must end with status 0.
# packages: busybox libcap2-bin git socat
. "$(dirname "$0")/lib.sh"

up() { acpctl stack up --file "$work/$1" "${@:2}"; }
inside() { acpctl stack run "$1" "$2" -- sh -c "$3"; }
# project NAME TEXT: writes a compose file. `*box` is a service that only waits.
project() {
    mkdir -p "$1"
    printf 'x-box: &box {image: box, command: sleep 3600, stop_signal: SIGKILL}\n%s\n' "$2" >"$1/compose.yaml"
}
has_completed() { acpctl --output json system show "$1-check" | jq --exit-status '.status.phase == "completed"'; }
specs() { acpctl --secrets --output json system list | jq -c 'map([.name, .spec])'; }

step "A node with an image"
start_site
start_nodes 1
. "$journeys/docker-contract/image.sh"
umoci init --layout box.oci && umoci new --image box.oci:1 && umoci raw add-layer --image box.oci:1 base.tar
umoci config --image box.oci:1 --config.env PATH=/bin --config.cmd={sleep,3600} && tar -C box.oci -cf box.tar .
run acpctl image import box "$work/box.tar"
cp -r "$journeys"/compose-cases/* .

step "Rights beyond Docker's defaults need a grant"
run prints 'must --grant /dev/net/tun, NET_ADMIN' up k20-gateway

step "The cases"
# The job of this case takes 15 s. The others begin once it has its containers, and thus its subnet.
run up k5-completed --grant &
slow_case=$!
eventually prints '^k5-completed-check ' acpctl list
for case in k*/; do
    [[ $case != k5-completed/ ]] || continue
    # As under Docker, a check that fails and a first run that fails end the wait, and the program goes on.
    run up "$case" --grant || [[ $case == k2-health/ || $case == k13-nested-keys/ ]]
done
run wait $slow_case
for case in k*/; do
    eventually has_completed "${case%/}"
    run acpctl --yes stack down "${case%/}" --volumes
done

step "Bad input changes nothing"
project site 'services: {web: {<<: *box, volumes: ["./html:/srv:ro", "./data:/data", "db:/db"], networks: {default: {ipv4_address: 10.79.1.9}}}}
networks: {default: {ipam: {config: [{subnet: 10.79.1.0/24}]}}}
volumes: {db: }'
mkdir site/{html,data} && echo old >site/html/page && touch site/html/gone && echo stale >site/data/rows
before=$(specs)
run prints 'must --grant .*site/data, .*site/html \(read-only\); --copy' up site
refuses() { project bad "$2" && run prints "$1" up bad --grant; }
refuses "properties 'colour' not allowed" 'services: {a: {<<: *box, deploy: {resources: {colour: red}}}}'
refuses 'a.isolation is refused' 'services: {a: {<<: *box, isolation: hyperv}}'
refuses 'has no field .colour' 'services: {a: {<<: *box, x-acp: {container: {colour: red}}}}'
refuses 'no Docker socket' 'services: {a: {<<: *box, volumes: ["/var/run/docker.sock:/s"]}}'
refuses 'no container can see /etc of' 'services: {a: {<<: *box, volumes: ["/etc:/e"]}}'
refuses 'a.privileged needs --accept' 'services: {a: {<<: *box, privileged: true}}'
refuses 'add --allow-read /etc/passwd' 'services: {a: {<<: *box, env_file: /etc/passwd}}'
ln -s /etc/passwd bad/link.env
refuses 'add --allow-read /etc/passwd' 'services: {a: {<<: *box, env_file: link.env}}'
refuses 'Docker Compose refuses' 'include: ["https://example.org/a.git"]'
refuses 'refuses|memory|within' "x-0: &a0 [a, a]
$(for level in {1..40}; do echo "x-$level: &a$level [*a$((level - 1)), *a$((level - 1))]"; done)
services: {a: {<<: *box, x-big: *a40}}"
run test "$before" = "$(specs)"

step "Copies follow their source if the container only reads them, and otherwise keep its data"
run up site --copy
inside site web 'echo current >/data/rows; echo kept >/db/rows; echo note >/note'
echo new >site/html/page && rm site/html/gone
mv site/data site/dbdata && sed -i 's|./data:|./dbdata:|' site/compose.yaml
run up site
run prints '^new page current$' inside site web 'echo $(cat /srv/page; ls /srv; cat /data/rows)'
run not inside site web 'touch /srv/x'
run prints '^no changes' up site --plan
echo other >site/dbdata/rows
run prints 'dbdata has changed.*keeps its own files' up site

step "Volumes outlive down, and the renaming of their service"
run acpctl stack down site
run not acpctl system show site-web
run up site --accept
sed -i 's/{web:/{app:/' site/compose.yaml
run up site
run prints '^current kept$' inside site app 'echo $(cat /data/rows /db/rows)'
run acpctl stack stop site
run prints '^kept$' inside site app 'cat /db/rows'
run acpctl --yes stack down site --volumes
run not prints site- acpctl volume list
run up site --copy
run not inside site app 'cat /db/rows'

step "A granted path has the owners of the host, and its links lead nowhere"
project home 'services: {web: {<<: *box, volumes: ["./data:/data", "./data/sub:/sub", "./conf:/conf:ro", "/etc/localtime:/etc/localtime"]}}'
mkdir home/data && chown 1000 home/data && echo setting >home/conf
run up home --grant
run prints '^1000 setting$' inside home web 'touch /data/new; chown 70 /data/new; echo $(stat -c %u /data; cat /conf)'
run test "$(stat --format %u home/data/new)" = 70
run not inside home web 'echo x >/conf'
acpctl key create writer --scope write | install -m 600 /dev/stdin key
run prints 'with rights on its node, only admins' acpctl --key-file "$work/key" exec home-web -- id
run prints 'needs the scope admin' acpctl --key-file "$work/key" system create joiner --image box --network-of home-web
run acpctl stack stop home
rmdir home/data/sub && ln -s /etc home/data/sub
run prints 'a link leads out of the granted path' acpctl stack start home
run prints 'needs the scope admin' acpctl --key-file "$work/key" share create mine --path /srv
run prints 'needs the scope admin' acpctl --key-file "$work/key" system create thief --image box --share home-data,mount=/d
run prints 'only admins may change' acpctl --key-file "$work/key" share create theirs --volume home-web-own
run acpctl --key-file "$work/key" share create planted --volume trusting-code
run acpctl --key-file "$work/key" system create planter --image box --share planted,mount=/d
run prints 'planter mounts the volume' acpctl system create trusting --image box --disk code,size=32MiB,mount=/code --cap-add NET_ADMIN
run acpctl share create own --path "$work/lab/n1/state/cluster"
run prints "node's own files" acpctl system create spy --image box --share own,mount=/d --start

step "A daemon that was taken over gets no path and no device that an admin has not granted"
# as_daemon NOUN SERVICE METHOD PARAMETERS
as_daemon() {
    printf '{"method": "acp.%s.%s", "parameters": %s}\0' "$2" "$3" "$4" >call
    on n1 setpriv --reuid "$(stat --format %u "lab/n1/state/$1")" --regid "$(stat --format %g "lab/n1/run/$2.sock")" --clear-groups \
        socat -T2 "OPEN:$work/call,ignoreeof!!STDOUT" "UNIX-CONNECT:$work/lab/n1/run/$2.sock" | tr -d '\0'
}
spawn() { as_daemon hypervisor framework SpawnUnit "{\"template\": \"container\", \"instance\": \"spy\", $1}"; }
granted() { echo "\"host_paths\": [{\"grant\": $(acpctl --output json share show "$1" | jq .uid), \"path\": \"$2\"}]"; }
run prints 'no share or mapping grants this access to /root' spawn "$(granted home-data /root)"
run prints 'no share or mapping grants' spawn "$(granted home-conf "$work/home/conf")"
run prints 'no share or mapping grants this access to /dev/kmsg' spawn '"devices": ["/dev/kmsg"]'
run prints 'it grants /root' as_daemon backup cluster Create '{"kind": "share", "name": "mine", "spec": {"path": "/root"}}'
run acpctl mapping create stick --path n1=/dev/zero
run prints 'cannot change mapping' as_daemon hypervisor cluster Update \
    "{\"kind\": \"mapping\", \"uid\": $(acpctl --output json mapping show stick | jq .uid), \"patch\": {\"paths\": {\"n1\": \"/dev/kmsg\"}}}"

step "Replicas share a name and a volume"
project many 'services: {app: {<<: *box, deploy: {replicas: 2}, volumes: ["files:/data"]}}
volumes: {files: }'
run up many
run acpctl exec many-app-2 -- touch /data/both
run prints '^2 both seed 1000$' inside many app 'echo $(nslookup -type=a app. 127.0.0.11 | grep -c "^Address: 10") $(ls /data; stat -c %u /data)'

step "A build from a Git repository, and a limit for restarts"
git init --quiet --initial-branch main code.git && mkdir code.git/sub && printf 'FROM box\nRUN echo cloned >/word\n' >code.git/sub/Dockerfile
git -C code.git add . && git -C code.git -c user.name=a -c user.email=a@example.org commit --quiet --message first
serve router git daemon --export-all --base-path="$work"
run on n1 ip address add 198.18.8.11/24 dev eth1
project remote "services: {check: {build: 'git://$router/code.git#main:sub', command: 'sh -c \"cat /word; exit 3\"', restart: 'on-failure:1'}}"
run not up remote
eventually prints '^remote-check +.*failed' acpctl list
run test "$(acpctl stack logs remote | grep --count cloned)" = 2
