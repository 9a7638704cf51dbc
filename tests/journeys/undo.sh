#!/bin/bash
# A program with an undoable key runs wild beside a colleague, and the leader dies. One command reverses it: `diff` compares the specs,
# and `sha256sum` the data in the guests. A second program can only propose changes.
# packages: busybox libcap2-bin python3
. "$(dirname "$0")/lib.sh"

as() { acpctl --key-file "$work/$1.key" "${@:2}"; }
keep() { install -m 600 /dev/stdin "$1.key"; }
# Prints the objects of the project, except those of the colleague.
specs() {
    local kind
    for kind in system firewall network schedule; do
        acpctl --secrets -o json $kind list | jq --sort-keys '.[] | select(.name | test("^[^c].*shop$")) | {name, uid, spec}'
    done
}
running() { acpctl list | awk '$1 ~ /^[^c].*shop$/ && /running|ready/ { print $1 }'; }
runs_as_before() { diff running.before <(running); }
# size_is CPUS MIB
size_is() { acpctl -o json system show vm.shop | jq --exit-status ".spec | .cpus == $1 and .memory_bytes == $2 * 1048576"; }
checksums() { for system in db web; do acpctl exec $system.shop -- sha256sum /data/file; done; }

step "A team has two containers with data, a machine, a firewall, a network and a schedule"
start_site
start_nodes 3
. "$journeys/docker-contract/image.sh"
umoci init --layout box.oci && umoci new --image box.oci:1 && umoci raw add-layer --image box.oci:1 base.tar
umoci config --image box.oci:1 --config.env PATH=/bin --config.cmd={sleep,3600} && tar -C box.oci -cf box.tar .
run acpctl image import box "$work/box.tar"
run acpctl project create shop --uses image/box
run acpctl user create team --service
run acpctl grant create team --users team --may write --projects shop
acpctl key create colleague --user team --scope write | keep colleague
acpctl key create agent --user team --scope write --mode undoable | keep agent
acpctl key create bot --user team --scope write --mode propose | keep bot
for system in db web; do
    run as colleague run box $system --node n1 --memory 64MiB --stop-timeout 1s --disk data,size=32MiB,mount=/data
    run as colleague exec $system -- sh -c 'head -c 1m /dev/urandom >/data/file; sync'
done
for system in vm colleagues; do run as colleague system create $system --node n1 --disk root,size=1MiB; done
run as colleague firewall create wall --rule web,protocol=tcp,port=80
run as colleague network create back
running >running.before
checksums >checksums.before
run as colleague schedule create nightly --systems vm --at 02:00
specs >specs.before

step "The key is refused what cannot be undone"
run as colleague snapshot create db precious
run prints 'cannot be undone' as agent --yes snapshot delete db precious
run prints 'cannot be undone' as agent snapshot create db undo-early --keep 1s
run as colleague volume create default/pages --size 1MiB
run prints 'cannot be undone' as agent system create thief --disk root,volume=pages
run prints 'no key or user named agnet' as colleague undo --by agnet --since 1h
run prints 'cannot be undone' as agent schedule set nightly --keep 1

step "It overwrites data, stops and deletes containers, and makes 1,000 random calls, while the leader dies"
run as agent exec db -- sh -c 'echo gone >/data/file; sync'
run as agent stop web
run as agent --yes system delete web
run as agent stop db
run acpctl hub transfer n3
on n1 python3 "$journeys/undo/random_calls.py" "$work" >calls.log &
calls=$!
eventually grep '^300 calls' calls.log
run lab kill n3
wait $calls
run cat calls.log
run not diff --brief specs.before <(specs)
run lab start n3
eventually prints '^n3 .*(up|ready|online)' acpctl node list

step "One command reverses it while the leader dies again, and leaves the work of the colleague"
acpctl -o json system show colleagues.shop | jq .spec >colleagues.before
run as colleague undo --by agent --since 1h --data --plan >plan.log
run grep 'system web.shop comes back' plan.log
run prints 'reaches back only to' as colleague undo --by agent --since 30d
eventually acpctl hub transfer n3
as colleague --yes undo --by agent --since 1h --data >undo.log 2>&1 &
undo=$!
run on n1 timeout 60 sh -c 'until acpctl job list | grep "undo.*running"; do :; done'
run lab kill n3
wait $undo || { cat undo.log; false; }
run lab start n3
run diff specs.before <(specs)
eventually runs_as_before
run diff checksums.before <(checksums)
run diff colleagues.before <(acpctl -o json system show colleagues.shop | jq .spec)

step "It never overwrites a later change of somebody else, and can be undone"
run as agent set vm --memory 300MiB
run as agent set vm --cpus 2
run as colleague set vm --memory 400MiB
run prints 'memory_bytes has been changed since' as colleague --yes undo --by agent --since 1h
run acpctl --yes undo --by agent --since 1h --partial
run size_is 1 400
run acpctl --yes undo --by root --since 10s
run size_is 2 400

step "A proposal changes nothing until a person approves it"
# propose COMMAND...: stores the name of the proposal in `$proposal`.
propose() {
    local status=0
    run as bot "$@" 2>proposal.log || status=$?
    cat proposal.log
    ((status == 9))
    proposal=$(grep --only-matching 'p[0-9a-f]*\.shop' proposal.log | head -1)
}
propose set vm --cpus 1
run prints "^$proposal +pending +bot +change system vm.shop" as colleague proposal list
run prints 'a key cannot approve' as colleague --yes proposal approve "$proposal"
run prints 'cpus.* 2 -> 1' acpctl proposal approve "$proposal" --plan
run size_is 2 400
run acpctl --yes proposal approve "$proposal"
run size_is 1 400
run prints 'approved already' acpctl --yes proposal approve "$proposal"
propose set vm --cpus 2
run as colleague set vm --memory 128MiB
run prints 'is stale' acpctl --yes proposal approve "$proposal"
run prints 'needs the scope exec' as bot exec db -- id
propose stop db
run acpctl --yes proposal approve "$proposal"
run not grep db.shop <(running)
printf '{kind: firewall, name: edge}\n---\n{kind: system, name: api, spec: {memory_bytes: 128MiB}}\n' >more.yaml
propose apply --file "$work/more.yaml"
link=$(acpctl user create anna | sed -n 's/.*#setup=//p')
run acpctl grant set team --users team,anna
password=$(openssl rand -hex 12) api=https://127.0.0.1:9943
on n1 curl --fail --silent --show-error --insecure --output /dev/null --header "Origin: $api" \
    --json "{\"link\": \"$link\", \"password\": \"$password\"}" $api/session/setup
anna() { on n1 env --unset ACP_RUN_DIR XDG_CONFIG_HOME="$work/anna" sh -c "echo $password | acpctl --yes $*"; }
run anna login $api --password anna --fingerprint "$(acpctl -o json web | jq --raw-output .fingerprint)"
run prints 'You are user anna' anna whoami
run anna proposal approve "$proposal"
run as colleague system show api
propose stop web
run anna proposal delete "$proposal"
run prints 'user anna.*deleted proposal' anna event list --limit 3

step "An undo never pushes an older entry out of the recycle bin"
run acpctl project create small --disk 10MiB
run acpctl grant set team --projects shop,small
run as colleague system create precious.small --disk root,size=10MiB
run as colleague --yes system delete precious.small
run as agent system create junk.small --disk root,size=10MiB
run prints 'do not fit into the recycle bin' as colleague --yes undo --by agent --since 1h --partial
