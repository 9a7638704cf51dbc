#!/bin/bash
# Two servers share an iSCSI LUN with lvmlockd and sanlock. A guest keeps every write through a power cut, a frozen host and lost storage.
# packages: jq fio lvm2 lvm2-lockd sanlock open-iscsi tgt udev
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/stores/lib.sh"

iqn=iqn.2027-01.test.acp:san
tgtadm() { in_lab env TGT_IPC_SOCKET="$work/tgt" tgtadm --lld iscsi "$@"; }
lvm() { on "$1" lvm "${@:2}" --config global/use_lvmlockd=1; }

# The machines have no systemd. This replacement runs the commands of Debian's units.
cat >systemctl <<'END'
#!/bin/sh
. /etc/default/sanlock
exec </dev/null >/dev/null 2>&1
[ -e /run/lock-daemons ] || { touch /run/lock-daemons; echo "wdmd; sanlock daemon $sanlock_opts; lvmlockd" >/run/init; }
for _ in $(seq 300); do [ -S /run/lvm/lvmlockd.socket ] && sanlock client status && exit; sleep 0.2; done
exit 1
END
connect() {
    on "$1" sh -ec "install $work/systemctl /usr/bin; mkdir -p /run/lvm; mkfifo /run/init; setsid sh /run/init </dev/null >/run/init.log 2>&1 &
        echo InitiatorName=iqn.2027-01.test.acp:$1 >/etc/iscsi/initiatorname.iscsi
        modprobe --all iscsi_tcp sd_mod; iscsid >/dev/null 2>&1
        iscsiadm --mode node --targetname $iqn --portal 10.200.1.3 --op new
        iscsiadm --mode node --login; udevadm settle"
}
power_on() { run lab start "$1" --no-wait; prepare_machine "$1"; connect "$1"; on "$1" modprobe softdog; }

step "The pool refuses a host without a watchdog, and a LUN with data"
start_machines
truncate --size 4G lun && mkfs.ext4 -q lun && before=$(head -c 8M lun | cksum)
nsenter --net="$network" env TGT_IPC_SOCKET="$work/tgt" tgtd --foreground --iscsi portal=10.200.1.3:3260 >tgtd.log 2>&1 &
daemons+=($!)
eventually tgtadm --op new --mode target --tid 1 --targetname $iqn
tgtadm --op new --mode logicalunit --tid 1 --lun 1 --backing-store "$work/lun"
tgtadm --op update --mode logicalunit --tid 1 --lun 1 --params thin_provisioning=1
tgtadm --op bind --mode target --tid 1 --initiator-address ALL
connect n1 & connect n2; wait $!
lun=$(on n1 sh -c 'cd /dev/disk/by-id; echo wwn-*')
run prints 'thick.*sanlock' acpctl pool create store --driver lvm --source "$lun" --nodes n1,n2 --no-wait
pool_says 'has no watchdog.*modprobe softdog'
for node in n1 n2; do run on $node modprobe softdog; done
pool_says 'is not empty \(ext4\)'
run test "$(head -c 8M lun | cksum)" = "$before"
run on n1 wipefs --all "/dev/disk/by-id/$lun"
eventually is_ready store
run prints 'too little space.*enlarge the LUN' acpctl volume create store/huge --size 8GiB

volumes
start_scribe 4
snapshots
backups /run/disk/backups
containers
firmware

step "A frozen host loses its guest, and its watchdog resets it when it wakes up"
# A process that ACP does not know keeps writing to the LUN from n2.
run on n2 sh -ec "lvm lvcreate --config global/use_lvmlockd=1 --yes --size 4M --name probe \$(vgs --shared --noheadings --options name)
    setsid sh -c 'while date +probe-%s%N | dd of=\$0 bs=4k conv=sync oflag=direct status=none; do sleep 1; done' /dev/acp*/probe </dev/null >/dev/null 2>&1 &"
probe() { LC_ALL=C grep --text --only-matching --max-count 1 'probe-[0-9]\{19\}' lun; }
eventually probe
has_lost_nothing lab freeze n2
before=$(probe)
echo "Failover: $(failover_s) s, and $((SECONDS - since)) s until the guest has booted and written"
run lab thaw n2
eventually not on n2 true
run test "$(probe)" = "$before"
power_on n2
eventually is_ready store

step "A node loses the LUN for longer than its locks last"
lose_storage() {
    local boot=$(on n1 cat /proc/sys/kernel/random/boot_id)
    run on n1 nft 'add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input tcp sport 3260 drop'
    eventually prints 'may hang|paused' acpctl system show scribe
    eventually not on n1 sh -c 'dmsetup table | grep "^acp[.].* linear"'
    run on n1 nft delete table inet cut
    eventually prints 'killed, because its node had lost access' acpctl event list
    run test "$(on n1 cat /proc/sys/kernel/random/boot_id)" = "$boot"
}
has_lost_nothing lose_storage

step "A power cut"
has_lost_nothing lab kill n1
echo "Failover: $(failover_s) s, and $((SECONDS - since)) s until the guest has booted and written"
power_on n1
eventually is_ready store

run lvm n1 vgck
rescue 'From a SAN' "$(lvm n1 vgs --noheadings --options name | tr -d ' ')"
