#!/bin/bash
# With curl alone, a server is created, cloned, published, rebuilt, tested from its backup, and imported.
# packages: jq
. "$(dirname "$0")/lib.sh"

# At each boot, the guest adds its host name to a file on its root disk, and serves that file.
cat >user-data <<'END'
#!/bin/sh
mkdir /disk && mount -t vfat "$(findfs LABEL=ACP)" /disk
sed 's/.*"local-hostname":"\([^"]*\)".*/\1 /' /seed/meta-data | tr -d '\n' >>/disk/boots
cp /disk/boots /tmp && umount /disk && mv /tmp/boots /www
END
# boots SYSTEM: prints that file. The address is in the leases of the site's router.
boots() {
    local mac address
    mac=$(rest GET "systems/$1" | jq --exit-status --raw-output .spec.nics.lan.mac) || return
    address=$(grep " $mac " leases | cut -d ' ' -f 3) || return
    at client curl --fail --silent --show-error --max-time 5 "http://$address/boots"
}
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
disk=$bin/demo.qcow2
upload images/base "$disk"
finish_job succeeded

step "Create and start a server"
procedure systems "$(jq --null-input --compact-output --rawfile user_data user-data '{name: "web", start: true, spec: {
    disks: {root: {image: "base"}}, nics: {lan: {}}, vm: {cloud_init: {$user_data}}}}')"
eventually prints '^web $' boots web

step "Clone it. A name that is taken fails the plan like the request"
run prints AlreadyExists rest POST 'systems/web/clone?plan=true' '{"to": "web"}'
run prints AlreadyExists rest POST systems/web/clone '{"to": "web"}'
procedure systems/web/clone '{"to": "twin"}'
procedure systems/web/shutdown
procedure systems/twin/start
eventually prints '^web twin $' boots twin
procedure systems/twin/shutdown

step "Publish the clone, and rebuild the server from that image"
procedure systems/twin/publish '{"image": "golden"}'
procedure systems/web/rebuild '{"image": "golden"}'
procedure systems/web/start
eventually prints '^web twin web $' boots web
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
