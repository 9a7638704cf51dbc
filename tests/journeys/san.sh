#!/bin/bash
# Two servers share an iSCSI LUN with lvmlockd and sanlock. A guest keeps every write through a power cut, a frozen host and lost storage.
# packages: jq fio lvm2 lvm2-lockd sanlock open-iscsi tgt udev
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/stores/lib.sh"
. "$journeys/stores/iscsi.sh"

step "The pool refuses a host without a watchdog, and a LUN with data"
start_machines
truncate --size 4G lun && mkfs.ext4 -q lun && before=$(head -c 8M lun | cksum)
start_target
run prints 'thick.*sanlock' acpctl pool create store --driver lvm --source "$lun" --nodes n1,n2 --no-wait
pool_says 'has no watchdog.*modprobe softdog'
for node in n1 n2; do run on $node modprobe softdog; done
pool_says '(is not empty|other data than the pool) \(ext4\)'
run test "$(head -c 8M lun | cksum)" = "$before"
run on n1 wipefs --all "/dev/disk/by-id/$lun"
eventually is_ready store
run prints 'too little space.*enlarge the LUN' acpctl volume create store/huge --size 8GiB

firmware_in_machines
volumes
start_scribe 4
snapshots
backups /run/disk/backups
containers

step "A frozen host loses its guest, and its watchdog resets it when it wakes up"
# A process that ACP does not know keeps writing to the LUN from n2.
run on n2 sh -ec "lvm lvcreate --config global/use_lvmlockd=1 --yes --size 4M --name probe \$(vgs --shared --noheadings --options name)
    setsid sh -c 'while date +probe-%s%N | dd of=\$0 bs=4k conv=sync oflag=direct status=none; do sleep 1; done' /dev/acp*/probe </dev/null >/dev/null 2>&1 &"
probe() { LC_ALL=C grep --text --only-matching --max-count 1 'probe-[0-9]\{19\}' lun; }
eventually probe
has_lost_nothing lab freeze n2
before=$(probe)
failover_within 180
run lab thaw n2
eventually not on n2 true
run test "$(probe)" = "$before"
power_on n2
eventually is_ready store

step "A node loses the LUN for longer than its locks last"
has_lost_nothing lose_storage

step "A power cut"
has_lost_nothing lab kill n1
failover_within 180
power_on n1
eventually is_ready store

run lvm n1 vgck
rescue 'From a SAN' "$(lvm n1 vgs --noheadings --options name | tr -d ' ')"
