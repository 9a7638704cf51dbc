#!/bin/bash
# A site of three nodes burns. One command of the manual brings it back on two other hosts, after a drill beside the living site.
# packages: openssh-client rsync nmap acl attr restic
# fixtures: cloud-disk postgres-17
. "$(dirname "$0")/lib.sh"

web=198.18.8.60 main=n1
acpctl() { on $main acpctl "$@"; }
# The client accepts only the first host key that it sees.
ssh() { at client timeout --foreground $limit_s ssh -i key -o BatchMode=yes -o ConnectTimeout=20 \
    -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=known_hosts debian@$web "$@"; }
database() { acpctl system exec db -- "$1" --username postgres "${@:2}"; }
dump() { database pg_dump | grep --invert-match '^.\(un\)\?restrict '; }
# manual NODE PATTERN: runs the first command of the manual's page that matches.
manual() {
    local line
    line=$(grep --max-count 1 --extended-regexp "^acpctl $2" "$journeys/../../docs/how-to/disaster.md")
    show "$line"
    on "$1" sh -c "cd $work && ${line/acpctl/acpctl --yes}"
}
share() { dirname "$(find "lab/$1/state" -name marker-of-the-share)"; }
kinds=(firewall network share user grant schedule ingress repository system)
specs() {
    local kind
    for kind in "${kinds[@]}"; do
        acpctl --secrets "$kind" list --output json | jq --sort-keys '.[] | {name, uid, spec} |
            # A restored disk is based on its backup, and no longer on an image.
            .spec |= (del(.node, .disks[]?.image, .disks[]?.snapshot) | del(.vm.cloud_init | select(. == {})))'
    done
}

step "A site with a Debian server, PostgreSQL from a local image, a share, users and keys. n4 is a spare host"
start_site
start_nodes 4
run acpctl --yes node remove n4
reinstall n4
run acpctl firewall create base --rule ssh,protocol=tcp,port=22
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24 --gateway $router
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
printf '#cloud-config\nruncmd: ["echo ran >>/runs"]\n' >user-data
run acpctl system create web --on n2 --image debian --key key.pub --user-data user-data --nic wire,address=$web --start
run acpctl pool create fast
run acpctl share create media
run acpctl image import postgres "$fixtures/postgres-17/postgres.tar"
run acpctl system create db --on n1 --image postgres --disk own,size=2GiB,mount=/,pool=fast --share media,mount=/media --nic default,firewall=base \
    --env POSTGRES_PASSWORD=hunter2 --check 'pg_isready -h 127.0.0.1' --check-interval 1s --check-grace 10m --start
run database psql --command 'create table orders as select id, md5(id::text) from generate_series(1, 10000) id'
dump >before.sql
run acpctl system exec db -- sh -c 'cd /media; touch marker-of-the-share; cp -a /usr/share/postgresql docs; echo a >one; ln one two
    chown 33:44 one; chmod 4750 one; ln -s /etc/shadow link; mkfifo pipe; truncate -s 1G holes'
run setfattr --name user.colour --value blue "$(share n1)/one"
run setfacl --modify "user:$(stat --format %u "$(share n1)/one"):r" "$(share n1)/holes"
run rsync -aHAXS --numeric-ids "$(share n1)/" share-before
run acpctl system create deleted --on n3 --memory 64MiB --disk root,size=8MiB
run acpctl system create off --on n3 --memory 64MiB --disk root,size=8MiB
run acpctl user create admin2 --may admin
run acpctl grant create staff --groups staff --may operate
run acpctl ingress create shop --host shop.example.org --systems web
use_key ci
eventually ssh -n 'cat /runs && sync'

step "The schedule stores all of it, and a drill proves that"
make_backup_directory
run acpctl repository create far --location "$work/backups"
manual n1 'repository kit'
manual n1 'schedule create'
manual n1 'schedule run'
run acpctl --yes system delete deleted
manual n1 'schedule run'
manual n1 'backup coverage' | tee coverage
run test "$(grep --count --extended-regexp '^(web|db|off|share/media|image/postgres|cluster/config) +far +[0-9]' coverage)" = 6
manual n1 'repository verify'
specs >specs-before
find backups -type f ! -path '*/locks/*' | sort >files-before
manual n4 'recover site .*--drill'
main=n4 eventually dump >/dev/null
main=n4 run dump | cmp before.sql -
find backups -type f ! -path '*/locks/*' | sort | diff files-before -

step "The site burns. A damaged kit changes nothing"
run lab kill n2
run lab kill n3
reinstall n1
reinstall n4
main=n4
head --bytes 300 far.kit >cut.kit
run not acpctl --yes recover site --kit cut.kit
manual n4 'recover site .*--plan'

step "One command brings the site back on n4 and a new n1, although its job is killed"
install -d -m 777 lab/n4/run/failpoints
echo 'kill 3' >lab/n4/run/failpoints/jobs.step.ran
begun=$SECONDS
manual n4 'recover site .*--hosts 2' >recovery.log 2>&1 &
recovery=$!
eventually grep 'acpctl node join' recovery.log
grep --after-context 1 'acpctl node join' recovery.log | tail --lines 1 >token
run on n1 $(grep --only-matching 'acpctl node join [^ ]*' recovery.log) --token-file "$work/token"
wait $recovery || { cat recovery.log; false; }
cat recovery.log
took=$((SECONDS - begun))
run test -e lab/n4/run/failpoints/jobs.step.ran.fired

step "It is the same site"
specs | diff specs-before -
run not prints 'n2|n3|lost' acpctl node list
run prints '^off +stopped' acpctl list
eventually dump >/dev/null
run dump | cmp before.sql -
# The top directory belongs to the host, and gets a new time.
run test -z "$(rsync -naHAXc --numeric-ids --delete --itemize-changes share-before/ "$(share n1)" |
    grep --invert-match --line-regexp --fixed-strings '.d..t...... ./' | tee --append /dev/stderr)"
run test "$(du --summarize --block-size 1M "$(share n1)" | cut -f 1)" -lt 100
run rest GET systems/web >/dev/null
eventually ssh -n 'sudo cloud-init status --wait'
run test "$(ssh -n cat /runs)" = ran
run prints "^22/tcp open" at client nmap -n -Pn -p 22 $web
manual n4 'schedule run'

begun=$SECONDS
acpctl repository key far >key-of-repository
for id in $(restic -r backups -p key-of-repository --no-cache snapshots --latest 1 --json | jq --raw-output '.[].id'); do
    restic -r backups -p key-of-repository --no-cache --quiet restore "$id" --target restored && rm -rf restored
done
step "The recovery took $took s; restic restores the same files in $((SECONDS - begun)) s"
