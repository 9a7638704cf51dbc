#!/bin/bash
# Files of a repository rot, are cut off and vanish. ACP names the damage, restores what is left, and repairs the repository.
# packages: restic
# fixtures: nginx-image
. "$(dirname "$0")/lib.sh"

restic() { command restic --repo backups --password-file key --no-cache --no-lock "$@"; }
largest() { find "backups/$1" -type f ! -name '*-*' -printf '%s %p\n' | sort --numeric-sort | tail --lines 1 | cut -d ' ' -f 2; }
rot() { show rot "$1"; printf 'rottenXX' | dd of="$1" bs=1 seek=$(($(stat --format %s "$1") / 2)) conv=notrunc status=none; }
checksum() { acpctl system exec "$1" -- sha256sum /data/report; }
# Requires that restic finds no damage after the next run of the schedule.
heals() {

    eventually acpctl schedule run nightly
    eventually acpctl repository verify far
    run restic check --read-data
}

step "A container with 64 MiB of data has a backup"
start_site
start_nodes 1
make_backup_directory
run acpctl repository create far --location "$work/backups"
acpctl repository key far >key
run acpctl image import app "$fixtures/nginx-image/nginx.tar"
run acpctl system create app --image app --disk data,size=512MiB,mount=/data --start
run acpctl system exec app -- sh -c 'head -c 64m /dev/urandom >/data/report; sync'
checksum app >before
run acpctl schedule create nightly --systems app --backup far
run acpctl schedule run nightly --test
run not prints '^test-' acpctl list
run prints '^app +far +[0-9a-z]+ +[-0-9a-z]+ +[0-9]' acpctl backup coverage
time run acpctl repository verify far
time run restic check --read-data

step "Eight bytes rot. The restore names the file"
pack=$(largest data)
rot "$pack"
run prints "$(basename "$pack" | head --bytes 8)" acpctl backup restore far/app --as broken
run not prints '^broken ' acpctl list

step "ACP stores the lost data again without a command"
eventually restic check --read-data
eventually acpctl repository verify far
run acpctl backup restore far/app --as healed
run acpctl start healed
run checksum healed | cmp before -

step "A pack is cut off"
pack=$(largest data)
run truncate --size 1000 "$pack"
run not acpctl repository verify far
heals
step "A pack vanishes"
run rm "$(largest data)"
run not acpctl repository verify far
heals
for kind in index snapshots; do
    step "A file in $kind rots"
    file=$(largest $kind)
    rot "$file"
    run prints "${file##*/}" acpctl repository verify far
    heals
done

step "The repository moves. Another one cannot take its place, and a wrong key is refused"
run install -d -o "$(stat --format %u backups)" other
run not acpctl repository set far --location "$work/other"
run not acpctl repository set far --key @/etc/os-release
run cp --archive backups/. other
run acpctl repository set far --location "$work/other"
run acpctl repository verify far
run acpctl repository set far --location "$work/backups"

step "The original is gone, so nothing can heal. --salvage returns the rest, and lists the lost ranges"
run acpctl --yes system delete app --force
rot "$(largest data)"
run not acpctl backup restore far/app --as broken
eventually prints 'backups? (is|are) damaged' acpctl health
run prints 'zeros' acpctl backup restore far/app --as rest --salvage
