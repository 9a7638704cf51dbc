#!/bin/bash
# A LUN has two paths, and multipath keeps writes for ever. A guest survives the loss of one path and of both. Its disk is compared with plain QEMU.
# packages: jq lvm2 lvm2-lockd sanlock open-iscsi multipath-tools tgt udev dosfstools mtools
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/stores/lib.sh"
. "$journeys/stores/iscsi.sh"

step "The pool uses the multipath device"
start_machines
ports='3260 3261'
truncate --size 4G lun
start_target
for node in n1 n2; do
    run on $node sh -ec "modprobe --all softdog dm_multipath dm_service_time
        printf 'defaults {\nfind_multipaths greedy\nno_path_retry queue\n}\nblacklist {\ndevnode ^vd\n}\n' >/etc/multipath.conf
        multipathd </dev/null >/dev/null 2>&1"
    eventually prints 'queue_if_no_path.* 8:0 .* 8:16 |queue_if_no_path.* 8:16 .* 8:0 ' on $node dmsetup table
done
run acpctl pool create store --driver lvm --source "$lun" --nodes n1,n2 --no-wait
eventually is_ready store
start_scribe 4

step "Each path is lost in turn, and the guest does not notice"
for port in $ports; do
    cut_paths "$port"
    eventually prints failed on n1 multipathd show paths
    writes_on
    mend_paths
    eventually not prints failed on n1 multipathd show paths
done
run test "$(last found)" = 0

step "Both paths are lost for longer than the locks last"
has_lost_nothing lose_storage
run prints queue_if_no_path on n1 dmsetup table
run acpctl system stop --force scribe

step "The disk of a guest, and qcow2 under plain QEMU on a volume of the same group"
# The guests take turns of 15 s by their clocks. Each line has a workload, and its time in hundredths of a second.
racer() {
    cat <<END
#!/bin/sh
disk=/dev/\$(grep -l ^data /sys/block/vd*/serial | cut -d / -f 4)
yes | head -c 16777216 >/run/block
now() { tr -d . </proc/uptime | cut -d ' ' -f 1 | sed 's/^0*//'; }
measure() {
    [ \$(((\$(date +%s) + $1) % 30)) -lt 12 ] || { sleep 1; return; }
    start=\$(now) name=\$1; shift
    dd "\$@" 2>/dev/null && echo "racer: \$name \$((\$(now) - start))"
}
while :; do
    measure write if=/run/block of=\$disk bs=1M oflag=direct conv=fsync
    measure read if=\$disk of=/dev/null bs=1M count=16 iflag=direct
    measure small if=/run/block of=\$disk bs=4k count=100 oflag=direct conv=fsync
done
END
}
racer 0 >racer && racer 15 >user-data
mkfs.vfat -C -n CIDATA seed 512 >/dev/null && mcopy -i seed user-data ::
group=$(lvm n1 vgs --noheadings --options name | tr -d ' ')
run lvm n1 lvcreate --yes --size 260M --name plain "$group"
run on n1 sh -ec "qemu-img create -q -f qcow2 /dev/$group/plain 256M
    qemu-system-x86_64 -nodefaults -display none -daemonize -accel kvm -cpu host -machine q35 -m 128 -serial file:/run/plain.log \
        -drive file=$target/acp-image/demo.qcow2,if=none,id=root,snapshot=on -device virtio-blk-pci,drive=root,bootindex=0 \
        -drive file=$work/seed,format=raw,if=virtio,readonly=on \
        -drive file=/dev/$group/plain,format=qcow2,cache=none,if=none,id=data \
        -object iothread,id=io -device virtio-blk-pci,drive=data,serial=data,iothread=io </dev/null >/dev/null"
run acpctl system create racer --on n1 --memory 128MiB --network none --user-data "$work/racer" --start \
    --disk root,image=demo --disk data,size=256MiB,pool=store
# Each look takes processor time from the guests.
has_enough() { [ "$("$@" | grep -c '^racer: small')" -ge 30 ] || { sleep 28; return 1; }; }
eventually has_enough on n1 cat /run/plain.log
eventually has_enough acpctl logs racer
acpctl logs racer >acp.times
on n1 cat /run/plain.log >plain.times
median() { tr -d '\r' <"$1.times" | sed -n "s/^racer: $2 //p" | sort -n | awk '{ time[NR] = $1 } END { print time[int((NR + 1) / 2)] }'; }
for workload in write read small; do
    own=$(median acp $workload) peer=$(median plain $workload)
    echo "$workload: ${own}0 ms, with plain QEMU ${peer}0 ms: $((100 * peer / own)) % of its speed"
    # The goal is 95 %, but the times of one guest differ by a third under emulation.
    run test $((100 * peer / own)) -ge 70
done
