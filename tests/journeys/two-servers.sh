#!/bin/bash
# Two servers with local disks run PostgreSQL in a virtual machine and in a container. Each server dies, and a client finds every row.
# packages: jq postgresql-client tcpdump drbd-utils xfsprogs wireguard-tools
# fixtures: small-postgres
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/two-servers/lib.sh"

# Commands of TPM 2.0 for one byte at the index 0x1500016.
define=80020000002d0000012a40000001000000094000000900000000000000000e01500016000b0002000200000001
store=800200000024000001374000000101500016000000094000000900000000000001
load=8002000000230000014e40000001015000160000000940000009000000000000010000
remember() { run prints '^80020000001300000000' inside db "tpm ${store}0${1}0000"; }
remembers() { run prints "^8002.{8}00000000.{8}00010$1" inside db "tpm $load"; }
both_go_on() {
    commits ledger
    step "The container commits again after $((SECONDS - begun)) s"
    commits db
    has_every_row db ledger
}

# It has no UEFI: the emulator of the server aborts when OVMF writes the register CR8 under KVM.
step "A virtual machine with a TPM runs on n1, and a container on n2. A client writes to both"
start_servers
run on n1 acpctl image import debian "$fixtures/small-postgres/disk.qcow2"
run on n2 acpctl image import postgres "$fixtures/small-postgres/postgres.tar"
create_database db --image debian --on n1 --cpus 1 --memory 256MiB --size 2GiB --tpm
create_database ledger --image postgres --on n2 --size 256MiB --memory 128MiB
commits db ledger
run inside db "tpm $define"
remember 1
booted=$(started_at db)

step "Bad input is refused"
run not acpctl set db --copies 3
run prints 'n3 is a witness' acpctl set db --copies 2 --partner n3
run prints 'its own node' acpctl set db --copies 2 --partner n1

step "One command protects each, and the virtual machine keeps running"
run acpctl set ledger --copies 2
run acpctl set db --copies 2
eventually are_protected
run prints 'leave out --floating' acpctl set db --floating=no
run prints 'cannot have replicas' acpctl schedule create copies --systems db --replicate n2 --every 1h
commits db ledger
remembers 1
remember 2

step "Only the inside of the tunnel has plain text"
for link in lab0 acpw0; do
    on n1 tcpdump --interface $link --immediate-mode --packet-buffered -w - '(host 10.200.1.1 and host 10.200.1.2) or ip6' >$link.pcap 2>$link.log &
    eventually grep --quiet listening $link.log
done
run ask ledger "select pg_logical_emit_message(true, '', repeat('PLAIN' || 'TEXT', 50))"
eventually grep --count PLAINTEXT acpw0.pcap
run on n1 sh -c 'kill $(pidof tcpdump)'
eventually grep --quiet captured lab0.log
run test "$(stat --format %s lab0.pcap)" -gt 4096
run not grep --count PLAINTEXT lab0.pcap

step "A snapshot, and a live migration that copies no disk"
run acpctl snapshot create db early
run acpctl system move db n2
commits db
run test "$(started_at db)" = "$booted"
remembers 2
remember 3
eventually are_protected

step "n2 dies with both systems"
run lab kill n2
begun=$SECONDS
both_go_on
remembers 3
run prints 'no write was lost' acpctl why db
run is db degraded
eventually prints 'db has one copy' acpctl health
run lab start n2
eventually are_protected

step "n1 dies with both systems, and is replaced by a new server"
run lab kill n1
begun=$SECONDS
both_go_on
run acpctl --yes node remove n1
rm lab/n1/disk
run lab start n1
acpctl node token create >token
run on n1 acpctl node join 10.200.1.2 --token-file "$work/token"
eventually are_protected

step "Both servers reboot, and the virtual machine keeps running"
commits db ledger
booted=$(started_at db)
run acpctl --yes node reboot n1 n2 --no-wait
for node in n1 n2; do
    eventually on $node test -e "$work/lab/$node/run/reboot"
    # As systemd does. A leader hands over then, so the other server needs no election.
    run on $node sh -c 'kill $(pgrep --oldest acp-shim)'
    eventually not on $node pidof acp-hub
    on $node sync
    run lab kill $node
    run lab start $node
done
eventually prints 'done' acpctl upgrade show
eventually are_protected
commits db ledger
run test "$(started_at db)" = "$booted"
has_every_row db ledger

step "A backup, and a revert to the snapshot"
touch stop
for system in db ledger; do run ask $system "select bt_index_check('rows_pkey', true)"; done
home=$(mirror ledger node)
run on "$home" install -d -o "$(on "$home" stat --format %u "$work/lab/$home/state/backup")" "$work/lab/$home/state/backups"
# Deriving its key takes an emulated server longer than the command waits.
acpctl repository create nas --location "$work/lab/$home/state/backups" --nodes "$home" || :
eventually acpctl backup create nas/ledger
ports[restored]=5440
run acpctl --yes backup restore nas/ledger --as restored --on "$home"
run acpctl set restored --port 5440:5432
run acpctl system start restored
eventually ask restored 'table rows' | sort >found
run test "$(wc -l <found)" -gt 1
unset 'ports[restored]'
run acpctl --yes snapshot restore db early
eventually ask db 'select count(*) from rows'
remembers 2

step "The copies are equal, and can be read without ACP"
run acpctl system stop --force db ledger restored
run acpctl mirror verify ledger
for system in db ledger; do
    mirror_field $system uid >$system.uid
    run on "$(mirror $system node)" fsfreeze --freeze "/run/acp-mirror/$(mirror_field $system number)"
done
for node in n1 n2; do on $node sync; done
for node in n1 n2; do lab kill $node; done
for system in db ledger; do
    for node in n1 n2; do
        mkdir -p mounted
        unshare --mount sh -ec "mount lab/$node/disk mounted; cp --sparse=always \$(find mounted -name $(cat $system.uid).data) $node.data"
    done
    run cmp n1.data n2.data
    run unshare --mount sh -ec 'mount -o loop n1.data mounted; find mounted/acp/volumes -name "*.qcow2" | xargs -r -n 1 qemu-img check; umount mounted'
    run xfs_repair -n n1.data 2>&1 | tail -n 1
done
