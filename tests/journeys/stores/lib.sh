# The suite that every driver of shared pools passes, on the nodes n1 and n2. The pool is named `store`.
desk=n1
# A witness has no storage service.
acpctl() { case $1 in volume | image | undelete) on n1 acpctl --yes "$@" ;; *) on $desk acpctl --yes "$@" ;; esac; }
is_ready() { test "$(acpctl pool show "$1" | tee /dev/stderr | grep -v stale | grep -cE '^n[12] +ready')" = 2; }
pool_says() { eventually prints "$1" acpctl -o json pool show store; }
last() { acpctl logs scribe | sed -n "s/^scribe: $1 \([0-9]*\).*/\1/p" | tail -n 1; }
is_at_least() { [ "$(last "$1")" -ge "$2" ] 2>/dev/null; }
writes_on() { eventually is_at_least wrote 1; eventually is_at_least wrote $(($(last wrote) + 2)); }
runs_on() { prints "^scribe .*($1 .*running|running .*$1)" acpctl system list; }
inside() { acpctl exec box -- sh -ec "$1"; }
pattern() { fio --name=pattern --filename="$1" --offset=64k --size=4M --bs=64k --rw=write --verify=crc32c --verify_state_save=0 --minimal "${@:2}" >/dev/null; }

# The single emulated processor of a machine is always busy, and a command of LVM takes seconds there instead of milliseconds.
start_machines() {
    local node
    run lab up --vm --witness --bin-dir "$bin"
    desk=n3
    network=$(find /run -maxdepth 1 -name 'acp-*.net' -exec stat --format '%i %n' {} + | sed -n "s/^$(on n3 stat -L -c %i /proc/self/ns/net) //p")
    for node in n1 n2; do prepare_machine $node & done
    wait $!
}
prepare_machine() {
    install -m 644 "$journeys/../../deploy/udev/59-acp.rules" "$1.rules"
    on "$1" sh -ec "mkdir -p /etc/udev/rules.d; cp $work/$1.rules /etc/udev/rules.d/59-acp.rules
        /lib/systemd/systemd-udevd --daemon >/dev/null 2>&1
        for unit in monitor telemetry dns ingress webapi; do acpctl --yes service stop \$unit; done"
}

# Servers of storage, which ignore SIGTERM. They end after the nodes, whose processes could wait for them.
daemons=()
stop_nodes() { [ ! -e lab ] || lab down --purge; local status=$?; kill -9 "${daemons[@]}" 2>/dev/null; return $status; }

# in_lab COMMAND...: runs a server's command in the network of the witness, whose address is 10.200.1.3.
in_lab() { nsenter --net="$network" "$@"; }

# The guest fills one block after the other with its number, and checks all of them when it boots.
start_scribe() {
    cat >script <<SCRIPT
#!/bin/sh
disk=/dev/\$(grep -l ^data /sys/block/vd*/serial | cut -d / -f 4)
count=\$((\$(head -c 9 \$disk | tr -d '\0') + 0))
found=\$(dd if=\$disk bs=4k skip=1 count=\$count 2>/dev/null | tr -d '\0')
[ \$count = 0 ] || [ "\$found" = "\$(printf %9d \$(seq \$count))" ] || { echo "scribe: lost some of \$count"; exit; }
echo "scribe: found \$count"
write() { printf %9d \$count | dd of=\$disk bs=\$1 seek=\$2 conv=sync,fsync 2>/dev/null; }
while count=\$((count + 1)); write 4k \$count && write 4k 0; do echo "scribe: wrote \$count of \$(cat /sys/block/\${disk##*/}/size)"; sleep ${1:-1}; done
SCRIPT
    run acpctl system create scribe --on n1 --floating --memory 128MiB --user-data "$work/script" --start \
        --disk root,image=demo,pool=store --disk data,size=256MiB,pool=store "${@:2}"
    writes_on
}

# has_lost_nothing COMMAND...: runs a command after which the guest boots, and checks that it finds all it has written.
has_lost_nothing() {
    local written
    writes_on
    written=$(last wrote) since=$SECONDS fault_at=$EPOCHSECONDS
    "$@"
    eventually is_at_least found "$written"
    writes_on
}
# Prints the time from the fault until the new QEMU ran.
failover_s() { echo $(($(acpctl -o json show scribe | jq .status.since_ms) / 1000 - fault_at)); }
failover_within() { echo "Failover: $(failover_s) s, and $((SECONDS - since)) s until the guest has booted and written"; run test "$(failover_s)" -le "$1"; }
restart() { run acpctl system stop --force scribe; run acpctl system start scribe; }

volumes() {
    step "Volumes keep their content and their exact size"
    truncate --size 4160K uploaded && pattern uploaded --do_verify=0
    truncate --size +4K uploaded && printf "\x55\xaa" | dd of=uploaded bs=1 seek=510 conv=notrunc status=none
    run on n1 acpctl volume upload "$work/uploaded" store/raw
    run on n2 acpctl volume clone store/raw store/copy
    run acpctl volume expand store/copy --size 6MiB
    run on n2 sh -ec "acpctl volume download store/raw /run/raw; cmp /run/raw $work/uploaded
        acpctl volume download store/copy /run/copy; truncate --size 6M /run/raw; cmp /run/raw /run/copy; rm /run/raw /run/copy"
    run acpctl volume delete store/copy
    run acpctl undelete store/copy
    run acpctl volume delete --purge store/copy
}

snapshots() {
    step "Snapshots, a merge and a larger disk, while the guest runs"
    for name in one two; do run acpctl snapshot create scribe $name; done
    run acpctl snapshot delete scribe/one
    run acpctl system set scribe --disk data,size=300MiB
    eventually prints ' of 614400' acpctl logs scribe
    step "A live migration"
    run acpctl system move scribe n2
    writes_on
}

backups() {
    step "A backup and its restore"
    run on n2 install -d -m 777 "$1"
    run acpctl repository create nas --location "$1" --nodes n2 --no-wait >/dev/null
    eventually prints "^nas .*ready" acpctl repository list
    run acpctl backup create nas/scribe
    run acpctl backup restore nas/scribe --as restored --on n2 --start
    eventually prints 'scribe: found [1-9]' acpctl logs restored
    run acpctl system delete --force --purge restored
}

containers() {
    step "A container with its image and its disk in the pool"
    mkdir -p root/bin && cp /bin/busybox root/bin && ln -sf busybox root/bin/sh
    for file in $(ldd /bin/busybox | grep -o '/[^ ]*'); do cp --dereference --parents "$file" root; done
    tar --create --directory root --file box.tar .
    run on n1 acpctl image import box "$work/box.tar" --pool store
    run acpctl system create box --on n1 --image box --command '/bin/busybox sleep 3600' --network none \
        --disk own,size=64MiB,mount=/,pool=store --start
    inside 'echo first >/word'
    run acpctl snapshot create box first
    inside 'echo second >/word'
    run acpctl system stop --force box
    run acpctl snapshot restore box first
    run acpctl system start box
    run prints first inside 'busybox cat /word'
    run acpctl system delete --force --purge box
    run acpctl image delete box
}

firmware() {
    step "UEFI variables, a TPM and a disc"
    run on n1 sh -ec 'head -c 1M /dev/zero >/run/disc.iso; printf "\1CD001" | dd of=/run/disc.iso bs=32k seek=1 conv=notrunc status=none
        acpctl image import disc /run/disc.iso --pool store; rm /run/disc.iso'
    run acpctl system create windows --on n1 --floating --cpus 1 --memory 128MiB --firmware uefi --tpm --cd disc --disk root,size=8MiB,pool=store --start
    # Under two levels of emulation, the firmware would take so much time that its node could lose the lease.
    run acpctl system set windows --cpu-max 30%
    run acpctl system move windows n2
    run acpctl system stop --force windows
    run acpctl system start windows
    run prints '^windows .*running' acpctl system list
    run not prints 'has failed' acpctl system show windows
    run acpctl system delete --force --purge windows
}

# QEMU 7.2 crashes when a guest of its guest runs OVMF with KVM.
firmware_in_machines() {
    use_accelerator tcg
    firmware
    use_accelerator kvm
}
use_accelerator() {
    for node in n1 n2; do
        run on $node sh -ec "echo 'accelerator = \"$1\"' >$work/lab/$node/etc/hypervisor.toml; acpctl --yes service restart hypervisor"
        eventually prints "^$node .* $1 " acpctl object list node
    done
}

# rescue HEADING SOURCE: runs the commands of the manual on n1, after ACP has stopped there. Other programs judge the disks.
rescue() {
    step "Without ACP, the commands of the manual get the disks back"
    local written=$(last wrote)
    run acpctl system stop --force scribe
    sed -n "/^### $1/,/^##/p" "$journeys/../../docs/how-to/san.md" | sed -n '/^```sh/,/^```$/{//!p}' | sed "s/db-root/scribe-data/g; 1s|=.*|=$2|" >rescue.sh
    for node in n1 n2; do run on $node acpctl --yes service stop storage storage-worker@store block-store@store; done
    run on n1 sh -ec "mkdir /run/disk/rescue; cd /run/disk/rescue; . $work/rescue.sh
        for layer in volumes/*.qcow2; do qemu-img check \$layer; done
        test \$(head -c 9 scribe-data.raw) -ge $written
        fio --name=pattern --filename=volumes/raw.raw --offset=64k --size=4M --bs=64k --rw=write --verify=crc32c --verify_only --verify_state_save=0 --minimal"
}
