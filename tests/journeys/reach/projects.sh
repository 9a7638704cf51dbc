# The second part of the journey `reach`: two projects on three nodes. Everything that the project shop must not get has a marker.

step "An admin gives two teams their projects"
make_backup_directory
run acpctl repository create nas --location "$work/backups"
run acpctl project create shop --systems 8 --uses image/box,repository/nas --ports 8000-8099 --hosts '*.shop.test'
run acpctl project create rival --uses image/box,repository/nas
for team in shop rival; do
    run acpctl user create $team --service
    run acpctl grant create $team --users $team --may write --projects $team
    acpctl key create $team --user $team --scope write | keep $team
done
run prints 'In project shop: write' as shop whoami
run as shop run box web --memory 64MiB --node n1
run as shop volume create default/spare --size 1MiB
run as rival run box mark-db --memory 64MiB --node n1 --env TOKEN=MARK-secret --disk data,size=32MiB,mount=/data \
    --command 'sh -c "echo MARK-log; echo MARK-disk >/data/file; exec httpd -f -h /data"'
# One name for all kinds keeps the number of calls low.
run as rival system create mark-it --node n1 --disk root,size=1MiB
run as rival snapshot create mark-it mark-snapshot
run as rival backup create nas/mark-it
run as rival volume create default/mark-it --size 1MiB
for kind in share firewall network; do run as rival $kind create mark-it; done
run as rival schedule create mark-it --systems mark-it --at 02:00
run as rival system create mark-old && run as rival --yes system delete mark-old
run acpctl system create mark-own --disk root,size=1MiB --node n1
run acpctl pool create mark-own
run prints '^web.shop ' as shop list
lists_are_clean() {
    local list
    for list in {system,volume,snapshot,backup,trash,event,job,alarm,network,pool,project}\ list health; do
        run not grep -i mark- <(as shop $list 2>&1)
    done
}
lists_are_clean

mkdir app && printf 'services:\n  api: {image: box.shop, stop_grace_period: 1s}\n' >app/compose.yaml
run as shop image import box.shop "$work/box.tar"
run as shop stack up --file "$work/app"
run as shop --yes stack down app
run as shop snapshot create web first && run as shop --yes snapshot delete web first
run prints 'created system web.shop' as shop event list

step "A project gets only its own ports, hosts and addresses"
run exits 77 as shop set web --port 9000:80
run grep 'acpctl project set shop --ports' exit.log
run prints 'not among the hosts' as shop ingress create id --host id.corp.test --systems web
run prints 'not among the subnets' as shop network create far --address 172.31.0.1/24
run prints 'project shop has no pool mark-own' as shop set web --disk more,pool=mark-own,size=32MiB,mount=/more
run prints 'project shop still has' acpctl --yes project delete shop
run prints 'needed by system "web.shop"' acpctl project set shop --uses repository/nas

step "No call with a foreign name or ID is answered differently from one with an unknown name, and nothing foreign changes"
foreign() {
    local kind
    for kind in system share firewall network schedule pool project grant user volume backup trash; do
        acpctl --secrets -o json $kind list | jq --compact-output '.[] | select(.name | test("shop|^new|^own") | not) | [.name, .uid, .spec]'
    done
    acpctl snapshot list | grep --only-matching mark-snapshot
    acpctl exec mark-db.rival -- cat /data/file /proc/sys/kernel/hostname
}
id=$(acpctl -o json system show mark-db.rival | jq --raw-output .uid)
for name in mark-{it.rival,old.rival,it.rival-root@mark-snapshot,own}; do echo "$name ${name//mark/miss}"; done >pairs
echo "$id ${id:0:28}00000000" >>pairs
foreign >foreign.before
for scope in read operate exec; do acpctl key create shop-$scope --user shop --scope $scope | keep shop-$scope; done
for mode in undoable propose; do acpctl key create shop-$mode --user shop --scope write --mode $mode | keep shop-$mode; done
run on n1 python3 "$journeys/reach/sweep.py" "$work/shop.key" "$work/pairs"
sed --quiet '1p; $p' pairs >few-pairs
for key in shop-{read,operate,exec,undoable,propose}; do run on n1 python3 "$journeys/reach/sweep.py" "$work/$key.key" "$work/few-pairs"; done
run diff foreign.before <(foreign)
lists_are_clean

step "A guest finds neither the names nor the addresses of the other project, nor a port of a node"
address=$(acpctl -o json system show mark-db.rival | jq --raw-output '.spec.nics[].address')
run prints MARK-disk as rival exec mark-db -- wget -qO- "http://$address/file"
run not as shop exec web -- timeout 3 wget -qO- "http://$address/file"
run prints "^Address: $address" as rival exec mark-db -- nslookup mark-db.rival.acp.internal
run prints '^Address: 10.80.0' as shop exec web -- nslookup web
run not prints "^Address: $address" as shop exec web -- nslookup mark-db.rival.acp.internal
gateway=$(as shop exec web -- ip route | awk '/^default/ { print $3 }')
as shop exec web -- sh -c 'sleep 4711 >/dev/null 2>&1 &'
guest=/proc/$(pgrep --newest --full '^sleep 4711$')/ns/net
# only_dns PORTS: scans the gateway, the guest's node and another one.
only_dns() {
    nsenter --net="$guest" nmap -n -Pn --max-retries 0 --min-rate 20000 --open -p "$1" "$gateway" 10.200.1.{1,2} -oG nmap.log >/dev/null
    test "$(grep --only-matching '[0-9]*/open' nmap.log | sort --unique | xargs)" = 53/open
}
run only_dns 1-65535
run as shop exec web -- ping -c1 -W3 10.200.1.2
run as shop firewall create shut --rule none,direction=out,action=drop
run as shop set web --nic default,firewall=shut
eventually not as shop exec web -- ping -c1 -W1 10.200.1.2
run only_dns 53,9932,9943
run prints '^Address: 10.80.0' as shop exec web -- nslookup web

step "A grant on one system shows only that one, and its end closes a shell within 5 s"
run acpctl user create support --service
run acpctl grant create support --users support --may exec --systems web.shop
acpctl key create support --user support --scope exec | keep support
run as shop system create second
run test "$(as support -o json list | jq --raw-output '.[].name')" = web.shop
run prints 'no system named' as support stop second.shop
# ends_shell KEY COMMAND...: the command ends an open shell of this key in time, and the shell says why.
ends_shell() {
    as "$1" exec web.shop -- sh -c 'echo open; sleep 60' >shell.log 2>&1 &
    local shell=$! began
    eventually grep open shell.log
    run acpctl "${@:2}"
    began=$SECONDS
    not wait $shell
    run test $((SECONDS - began)) -le 5
    run grep 'access has ended' shell.log
}
ends_shell support --yes grant delete support
ends_shell shop-exec --yes key revoke shop-exec

step "Of 30 simultaneous creations on three nodes with room for 5, exactly 5 succeed"
run acpctl project create tight --systems 20 --memory 640MiB
run acpctl grant create tight --users ci --may write --projects tight
acpctl key create tight --user ci --scope write --projects tight | keep tight
creations=()
for number in $(seq 30); do
    on n$((number % 3 + 1)) acpctl --key-file "$work/tight.key" system create "s$number" --memory 128MiB >"creation-$number.log" 2>&1 &
    creations+=($!)
done
wait "${creations[@]}" || :
run test "$(as tight -o json list | jq length)" = 5
run test "$(grep --files-with-matches 'it needs 128 \?MiB of memory, and project tight uses 640 \?MiB of 640' creation-*.log | wc --lines)" = 25
run exits 5 as tight system create more --memory 128MiB
# ask KEY PATH [BODY]
ask() {
    echo "Authorization: Bearer $(cat "$1.key")" >header
    on n1 curl --silent --header "@$work/header" ${3:+--json "$3"} "http://127.0.0.1:9933/$2"
}
eventually prints '^acp_project_quota_used.*project="tight",resource="systems"} 5$' ask tight metrics
run prints '^acp_system_running.*project="shop",system="web.shop"} 1$' ask shop metrics
run not grep 'mark-\|tight' <(ask shop metrics)
run acpctl project set tight --disk 10MiB
run acpctl project set tight --uses image/box --memory 1GiB
run prints 'a container needs one for its own files' \
    ask admin v1/systems '{"name": "wild.tight", "spec": {"type": "container", "disks": {"root": {"image": "box"}}}}'
run as tight volume create default/one --size 8MiB
run prints 'project tight uses 8' as tight volume create default/two --size 8MiB
run as tight --yes volume delete default/one
run as tight volume create default/two --size 8MiB
run prints 'project tight uses 8' as tight undelete default/one
