#!/bin/bash
# Two servers without a witness run PostgreSQL with two copies. One command takes over, and a mistaken takeover destroys nothing.
# packages: jq postgresql-client drbd-utils xfsprogs wireguard-tools
# fixtures: small-postgres
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/two-servers/lib.sh"

files_on() { on "$1" sh -c "find $work/lab/$1/state/storage/pools -path '*/mirrors/$2'"; }

step "A virtual machine and a container are created with two copies"
start_servers
run acpctl --yes node leave
desk=n1
run acpctl image import debian "$fixtures/small-postgres/disk.qcow2"
run acpctl image import postgres "$fixtures/small-postgres/postgres.tar"
create_database db --image debian --on n1 --cpus 1 --memory 256MiB --size 2GiB --copies 2
create_database ledger --image postgres --on n1 --size 256MiB --memory 128MiB --copies 2
eventually are_protected
commits db ledger
eventually prints 'without a witness' acpctl health
run prints 'by command' acpctl what-if lose n1

step "A system is not protected while its partner could not start it"
run acpctl node drain n2
eventually is ledger 'degraded .*cannot fail over: n2 is drained'
run acpctl node undrain n2
eventually are_protected

step "A takeover is refused while only DRBD answers"
run on n1 nft 'add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input th dport 9932 drop
    add rule inet cut input th sport 9932 drop'
desk=n2
eventually prints 'n1 still answers through the mirror' acpctl --yes recover node n1
unblock n1
eventually are_protected
commits db ledger

step "The voter n1 dies. Nothing starts by itself, and one command takes over"
desk=n2
run lab kill n1
eventually prints 'recover node' acpctl set ledger --on n2
eventually prints 'db continues from its copy on n2' acpctl recover node n1 --plan
run acpctl --yes recover node n1
commits db ledger
has_every_row db ledger
run lab start n1
eventually are_protected

step "n2 is only cut off from n1 and goes on, but the operator takes over on n1"
run lab cut 'n1|n2'
eventually is ledger degraded
commits db ledger
touch db.paused ledger.paused
has_every_row db ledger
at=10.200.1.2 run ask ledger "select pg_logical_emit_message(true, '', 'WRITTEN' || 'ON N2')"
desk=n1
eventually acpctl --yes recover node n2
at=10.200.1.1 eventually ask ledger 'select count(*) from rows'
run lab heal
eventually are_protected
eventually prints 'superseded' acpctl health

step "The rows that only n2 had are in its superseded copy"
kept=$(files_on n2 "$(mirror_field ledger uid).superseded-*")
run on n2 sh -ec "mount -o loop,nouuid $kept /mnt; grep --recursive --files-with-matches 'WRITTENON N2' /mnt; umount /mnt"
run on n2 rm $(files_on n2 '*.superseded-*')
eventually not prints 'superseded' acpctl health

step "A disk grows, and its mirror with it"
before=$(on n2 stat --format %s "$(files_on n2 "$(mirror_field db uid).data")")
run acpctl set db --disk root,size=3GiB
has_grown() { test "$(on n1 df --output=size --block-size 1 "/run/acp-mirror/$(mirror_field db number)" | tail -n 1)" -gt "$before"; }
eventually has_grown
eventually are_protected

step "One system returns to one copy, and the other is deleted. No copy remains"
touch stop
eventually ask db 'table rows' >db.committed
run acpctl set db --copies 1
has_every_row db
run acpctl --yes system delete ledger --force --purge
for node in n1 n2; do eventually not prints . files_on $node '*'; done
run acpctl system stop --force db

# The emulator of a server aborts when OVMF writes the register CR8 under KVM. So this guest is emulated too.
step "A virtual machine with UEFI and a TPM migrates, and keeps the variables that it sets on each server"
for node in n1 n2; do
    run on $node sed -i s/kvm/tcg/ "$work/lab/$node/etc/hypervisor.toml"
    run lab kill $node --unit hypervisor
done
# uefi_shell COMMAND: types a command, and prints the screen.
uefi_shell() { on n1 sh -c 'printf "%s\r" "$0" | acpctl console uefi >/dev/null; acpctl console uefi --screen' "$1"; }
variable() { uefi_shell "setvar $1 -guid 01234567-89ab-cdef-0123-456789abcdef ${2:+-nv -bs =$2}"; }
set_variable() {
    run variable "$1" "$2" >/dev/null
    eventually prints "^$2 " variable "$1"
}
eventually acpctl node show n2 >/dev/null
run acpctl system create uefi --firmware uefi --tpm --on n1 --cpus 1 --memory 128MiB --disk root,size=64MiB --nic none --copies 2 --start
eventually prints 'Shell>' acpctl console uefi --screen
set_variable First A1
eventually is uefi protected
run acpctl system move uefi n2
set_variable Second B2
run acpctl system stop --force uefi
run acpctl system move uefi n1
run acpctl system start uefi
eventually prints '^A1 ' variable First
eventually prints '^B2 ' variable Second
run acpctl system stop --force uefi
