#!/bin/bash
# With curl alone, a Debian server is created, cloned, published, rebuilt, tested from its backup, and imported.
# packages: jq openssh-client
# fixtures: cloud-disk
. "$(dirname "$0")/lib.sh"

cat >ssh_config <<END
User debian
IdentityFile $work/key
UserKnownHostsFile /dev/null
StrictHostKeyChecking no
LogLevel error
BatchMode yes
ConnectTimeout 20
END
# ssh SYSTEM COMMAND: finds the address in the leases of the site's router.
ssh() { at client timeout --foreground $limit_s ssh -n -F ssh_config "$(awk -v name="$1" '$4 == name { print $3 }' leases)" "$2"; }
procedure() { start_job "$@" && finish_job succeeded; }

# upload PATH FILE: sends a file in parts of 1 MiB. The upload of an image names its job in each later part.
upload() {
    show upload "$@"
    job=$(on n1 bash -c '
        set -euo pipefail
        bytes=$(stat --format %s "$2") query=
        for ((part = 0; part << 20 < bytes; part++)); do
            reply=$(dd if="$2" bs=1M skip=$part count=1 status=none | curl --fail-with-body --silent --show-error --header "@$3" \
                --header "Content-Type: application/octet-stream" --data-binary @- \
                "http://127.0.0.1:9933/v1/$1/parts?offset=$((part << 20))&file_bytes=$bytes$query")
            [[ $reply =~ \"job\":\"([^\"]+) ]] && query="&job=${BASH_REMATCH[1]}"
        done
        echo "${query#&job=}"' - "$@" "$work/header")
}

step "A node on a LAN that has its own DHCP server"
start_site
start_nodes 1
make_backup_directory
use_key ops admin
run rest POST networks '{"name": "lan", "spec": {"uplink": "eth1"}}'
run rest POST repositories "{\"name\": \"nas\", \"spec\": {\"location\": \"$work/backups\"}}" >/dev/null
disk=$fixtures/cloud-disk/disk.qcow2
upload images/debian "$disk"
finish_job succeeded

step "Create and start a server"
run ssh-keygen -q -t ed25519 -N '' -f key
procedure systems "$(jq --null-input --compact-output --rawfile key key.pub '{name: "web", start: true, spec: {
    disks: {root: {image: "debian"}}, nics: {lan: {}}, vm: {cloud_init: {keys: [$key | rtrimstr("\n")]}}}}')"
eventually ssh web 'echo first >note && sync'

step "Clone it. A name that is taken fails the plan like the request"
run prints AlreadyExists rest POST 'systems/web/clone?plan=true' '{"to": "web"}'
run prints AlreadyExists rest POST systems/web/clone '{"to": "web"}'
procedure systems/web/clone '{"to": "twin"}'
procedure systems/web/shutdown
procedure systems/twin/start
eventually prints '^first$' ssh twin 'cat note'
run ssh twin 'echo second >note && sync'
procedure systems/twin/shutdown

step "Publish the clone, and rebuild the server from that image"
procedure systems/twin/publish '{"image": "golden"}'
procedure systems/web/rebuild '{"image": "golden"}'
procedure systems/web/start
eventually prints '^second$' ssh web 'cat note'
procedure systems/web/shutdown

step "Test a backup"
procedure backups/nas/web/create
procedure backups/nas/web/test
run not rest GET systems/web-test

step "Import the disk of another platform"
upload imports/old "$disk"
procedure imports/old/start "{\"file_name\": \"old.qcow2\", \"file_bytes\": $(stat --format %s "$disk"),
    \"options\": {\"as\": \"old\", \"keep_guest_unchanged\": true}}"
run acpctl volume download default/old-root "$work/imported.qcow2"
run qemu-img compare "$disk" imported.qcow2
