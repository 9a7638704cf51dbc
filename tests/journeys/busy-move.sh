#!/bin/bash
# A busy PostgreSQL server is migrated over a link that is slower than its writes. The pause is predicted, and no commit is lost.
# packages: jq openssh-client e2fsprogs umoci iputils-ping genisoimage socat
# runs: alone
# fixtures: cloud-disk postgres-17
. "$(dirname "$0")/lib.sh"

db=198.18.8.60
cat >ssh_config <<END
User debian
IdentityFile $work/key
UserKnownHostsFile $work/known_hosts
BatchMode yes
StrictHostKeyChecking accept-new
ConnectTimeout 60
END
ssh() { at client timeout --foreground $limit_s ssh -F ssh_config $db "$@"; }
as_postgres() { ssh -n "sudo chroot --userspec 999:999 /mnt env LANG=C PATH=/usr/lib/postgresql/17/bin:/bin $*"; }
link() { run on n1 tc qdisc replace dev lab0 root tbf rate "$1" burst 256k latency 50ms; }
start_database() {
    run ssh -n 'sudo mount /dev/disk/by-id/virtio-data /mnt && sudo mount --rbind /dev /mnt/dev'
    run as_postgres pg_ctl --pgdata /var/lib/postgresql/data --log /var/lib/postgresql/data/log --timeout 600 start
}
cat >load.py <<'END'
import mmap, os, time
memory, pages, turn = mmap.mmap(-1, 64 << 20), 64 << 8, 0
while not os.path.exists("/mnt/stop"):
    assert memory[::4096] == bytes([turn % 256]) * pages, "a write was lost"
    turn += 1
    memory[::4096] = bytes([turn % 256]) * pages
    time.sleep(0.05)
print("the memory is intact")
END
start_load() {
    ssh 'cat >load.py' <load.py
    ssh -n python3 load.py >load.log 2>&1 &
    load=$!
    as_postgres "sh -ec 'until test -e /stop; do pgbench --no-vacuum --transactions 20 postgres >/dev/null; echo 20; done'" >commits.log &
    bench=$!
    servers+=($load $bench)
    eventually test -s commits.log
}
longest_gap_ms() {
    awk -F '[][]' '/bytes from/ { if (last && $2 - last > gap) gap = $2 - last; last = $2 } END { printf "%d", gap * 1000 }' ping.log
}

step "Two nodes, and a server whose database is on a volume that existed before"
start_site
start_nodes 2 --qemu 10
mkdir oci
tar --extract --file "$fixtures/postgres-17/postgres.tar" --directory oci
umoci raw unpack --image oci:1 tree
echo 127.0.0.1 localhost >tree/etc/hosts
# Under emulation, this would take minutes.
unshare --mount sh -ec 'mount --rbind /dev tree/dev
    LANG=C chroot --userspec 999:999 tree /usr/lib/postgresql/17/bin/initdb --auth trust /var/lib/postgresql/data' >initdb.log
mkfs.ext4 -q -d tree data.img 1G
qemu-img convert -O qcow2 data.img data.qcow2
run acpctl volume upload "$work/data.qcow2" default/data
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24
run acpctl system create db --on n1 --image debian --memory 512M --key key.pub --nic wire,address=$db --disk data,volume=data,iops=5000 --start
eventually ssh -n true
start_database
run as_postgres pgbench --initialize --quiet postgres

step "pgbench runs, and a program rewrites 64 MiB of memory all the time"
start_load

step "The link fails during the copy: the server stays"
link 200mbit
start_job() { job=$(run acpctl -o json move db n2 --no-wait "$@" | jq --raw-output .job); }
start_job
eventually prints 'copying disks' acpctl job list
run on n1 ip link set lab0 down
run not acpctl job watch "$job"
run on n1 ip link set lab0 up
eventually prints 'can go to n2' acpctl move db n2 --plan

step "A guest that writes faster than the link is slowed, until the migration is cancelled"
ssh -n 'until test -e enough; do sudo dd if=/dev/vda of=large bs=4M count=64 oflag=direct status=none conv=notrunc; done' &
writer=$!
servers+=($writer)
eventually ssh -n test -s large
link 100mbit
start_job
eventually prints 'copying disks to n2, writes slowed' acpctl job list
run acpctl job cancel "$job"
link 200mbit
run ssh -n touch enough
limit_s=60 eventually not kill -0 $writer
run ssh -n 'rm large && sudo fstrim /'

step "A pause that is too short fails early, and names one that works"
run prints 'needs a longer pause than 300 ms; to allow it: --pause-max [0-9]+s; db still runs on n1' acpctl move db n2 --pause-max 300ms

step "The plan predicts the pause, and the migration ends"
eventually prints 'paused for about' acpctl move db n2 --plan
planned_ms=$(acpctl -o json move db n2 --plan | jq '[.. | .pause_ms? | numbers][0]')
serve client ping -D -i 0.1 $db
ping=${servers[-1]}
run acpctl -o json move db n2 >moved.json &
move=$!
eventually prints 'copying memory to n2, pass [0-9]+ at .*guest slowed by [0-9]+%, pause about' acpctl job list
run wait $move
run ssh -n 'sudo touch /mnt/stop'
gap_ms=$(longest_gap_ms)
kill "$ping"
reported_ms=$(jq '[.. | .pause_ms? | numbers][0]' moved.json)
step "Pause: $planned_ms ms in the plan, $reported_ms ms in the result, $gap_ms ms by ping"
run test $((gap_ms < 2 * planned_ms && planned_ms < 2 * gap_ms && reported_ms < gap_ms + 500)) = 1
run wait $load
run wait $bench
run grep 'the memory is intact' load.log

step "After a power cut on the new node, the database has every commit"
run acpctl stop db --force
run acpctl start db
eventually ssh -n true
start_database
run prints "^$(($(wc -l <commits.log) * 20))\|t$" as_postgres "psql --no-align --tuples-only --command \
    'SELECT count(*), sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts) FROM pgbench_history' postgres"

step "The volume has moved, and still outlives its system"
run acpctl --yes delete db --force --purge
eventually prints '^\["n2"\]$' sh -c "'$xtask' lab --dir '$work/lab' exec n1 -- acpctl -o json volume list |
    jq --compact-output '[.[] | select(.name == \"default/data\") | .node]'"

limit_ms=$(sed -n 's/.*allowed a longer pause.*allowed_ms[^0-9]*\([0-9]*\).*/\1/p' lab/n1/log/hypervisor.log | tail -n 1)
step "QEMU alone migrates the same server over an equal link, with ACP's last limit of $limit_ms ms"
qemu-img create -q -f qcow2 -F qcow2 -b "$fixtures/cloud-disk/disk.qcow2" root.qcow2
printf '#cloud-config\nssh_authorized_keys: [%s]\n' "$(cat key.pub)" >user-data
echo 'instance-id: peer' >meta-data
echo "{version: 2, ethernets: {eth0: {addresses: [$db/24]}}}" >network-config
genisoimage -quiet -V cidata -rock -o seed.iso user-data meta-data network-config
rm known_hosts commits.log
at client ip neighbour flush all
at router tc qdisc add dev lo root tbf rate 200mbit burst 256k latency 50ms
# start_qemu NAME [OPTION...]: starts the nodes' QEMU on the router.
start_qemu() {
    at router ip tuntap add "$1" mode tap
    at router ip link set "$1" master switch up
    serve router unshare --mount sh -ec '[ ! -e "$0" ] || mount -t overlay none -o "lowerdir=$(realpath "$0")/usr:/usr" /usr; exec "$@"' \
        lab/n1/packages qemu-system-x86_64 -nodefaults -display none -machine q35 -cpu max -m 512 -serial "file:$1.log" \
        -monitor "unix:$1.sock,server,wait=off" -nic "tap,ifname=$1,script=no,downscript=no,model=virtio-net-pci" \
        -drive file=root.qcow2,if=none,id=root -drive file=data.qcow2,if=none,id=data -drive file=seed.iso,if=none,id=seed,readonly=on \
        -device virtio-blk-pci,drive=root -device virtio-blk-pci,drive=data,serial=data -device virtio-blk-pci,drive=seed "${@:2}"
}
monitor() { printf '%s\n' "$@" | socat -t 1 - UNIX-CONNECT:source.sock,shut-none; }
start_qemu source
eventually ssh -n true
start_database
run as_postgres pgbench --initialize --quiet postgres
start_load
start_qemu target -incoming tcp:127.0.0.1:4444
eventually prints :4444 at router ss --listening --tcp --numeric
serve client ping -D -i 0.1 $db
monitor "migrate_set_parameter downtime-limit $limit_ms" 'migrate -d tcp:127.0.0.1:4444' >/dev/null
eventually prints 'status: completed' monitor 'info migrate'
eventually ssh -n 'sudo touch /mnt/stop'
peer_ms=$(longest_gap_ms)
step "Pause by ping: $gap_ms ms with ACP, $peer_ms ms with QEMU alone"
run test $((4 * gap_ms <= 5 * peer_ms)) = 1
