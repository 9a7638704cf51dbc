# An iSCSI target on the witness, and the nodes that use it.
iqn=iqn.2027-01.test.acp:san
# Each port is a path to the LUN.
ports=3260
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
        for port in $ports; do iscsiadm --mode node --targetname $iqn --portal 10.200.1.3:\$port --op new; done
        iscsiadm --mode node --login; udevadm settle"
}
power_on() { run lab start "$1" --no-wait; prepare_machine "$1"; connect "$1"; on "$1" modprobe softdog; }

# Exports the file `lun`, connects both nodes, and stores the name of their device in `$lun`.
start_target() {
    nsenter --net="$network" env TGT_IPC_SOCKET="$work/tgt" tgtd --foreground --iscsi portal=10.200.1.3:3260,portal=10.200.1.3:3261 >tgtd.log 2>&1 &
    daemons+=($!)
    eventually tgtadm --op new --mode target --tid 1 --targetname $iqn
    tgtadm --op new --mode logicalunit --tid 1 --lun 1 --backing-store "$work/lun"
    # With physical sectors of 4 KiB, sanlock reads eight times as much, which takes an emulated machine seconds for each lock.
    tgtadm --op update --mode logicalunit --tid 1 --lun 1 --params thin_provisioning=1,lbppbe=0
    tgtadm --op update --mode target --tid 1 --name MaxRecvDataSegmentLength --value 262144
    tgtadm --op bind --mode target --tid 1 --initiator-address ALL
    connect n1 & connect n2; wait $!
    lun=$(on n1 sh -c 'cd /dev/disk/by-id; echo wwn-*')
}

# cut_paths PORTS: drops everything that n1 receives on these paths, until `mend_paths`.
cut_paths() { run on n1 nft "add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input tcp sport { $1 } drop"; }
mend_paths() { run on n1 nft delete table inet cut; }

has_passed() { ((SECONDS >= $1)); }

# n1 loses the LUN for longer than its locks last. Its devices are disabled in time, so the watchdog does not reset it.
lose_storage() {
    local boot=$(on n1 cat /proc/sys/kernel/random/boot_id)
    cut_paths '3260, 3261'
    eventually prints 'may hang|paused' acpctl system show scribe
    eventually not on n1 sh -c 'dmsetup table | grep "^acp[.].* linear"'
    # The watchdog would have fired by then.
    eventually has_passed $((since + 160))
    mend_paths
    eventually prints 'killed, because its node had lost access' acpctl event list
    run test "$(on n1 cat /proc/sys/kernel/random/boot_id)" = "$boot"
}
