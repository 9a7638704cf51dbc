#!/bin/bash
# Compares mirrors with DRBD that is set up by hand, and with floating systems on NFS. Both sides run in the same lab, alternately.
# packages: jq fio nfs-kernel-server drbd-utils xfsprogs wireguard-tools
# programs: release
. "$(dirname "$0")/lib.sh"
. "$journeys/two-servers/lib.sh"

step "Memory of a witness, beside a node that does not lead"
run lab up --witness --bin-dir "$bin"
run acpctl hub transfer n1
memory_mb() {
    local process namespace=$(on "$1" readlink /proc/self/ns/net)
    for process in /proc/[0-9]*; do
        [ "$(readlink "$process/ns/net")" != "$namespace" ] || cat "$process/smaps_rollup"
    done 2>/dev/null | awk '$1 == "Pss:" { sum += $2 } END { printf "%.1f\n", sum * 1024 / 1e6 }'
}
memory_mb n3 >ours
memory_mb n2 >peer
figure 'memory of a witness, beside an idle node' MB '<=' 0.7
run lab down --purge

step "One virtual machine has two copies, and one is on NFS. DRBD is set up by hand on a spare disk"
start_servers --devices
# An orderly end would wait for the NFS server.
stop_nodes() { lab kill n1; lab kill n2; lab down --purge; }
# A shared pool needs locks. Those of a dead node delay a failover, so the server gets the shortest lease.
# It grants no delegations, because their recall would add to the pause of a migration.
run on n2 sh -ec 'modprobe nfsd; sysctl -q fs.leases-enable=0; mkdir -p /var/lib/nfs; install -d -m 777 /run/disk/export; mount -t nfsd nfsd /proc/fs/nfsd; rpcbind
    exportfs -o rw,fsid=0,no_root_squash,no_subtree_check "*:/run/disk/export"; rpc.nfsd --lease-time 10 --grace-time 10; rpc.mountd'
for node in n1 n2; do run on $node sh -ec 'mkdir -p /srv/nas; mount -t nfs -o vers=4.2 10.200.1.2:/ /srv/nas'; done
run acpctl pool create nas --source /srv/nas --shared
# The guests have empty disks, so they take no processor time from the servers.
create() {
    run acpctl system create "ours-$1" --on n1 --cpus 1 --memory 32MiB --disk root,size=256MiB --copies 2
    run acpctl system create "peer-$1" --on n1 --cpus 1 --memory 32MiB --disk root,size=256MiB,pool=nas --floating
    ports[ours-$1]=
}
create 1
eventually are_protected

umask 077
for number in 1 2; do wg genkey | tee $number.key | wg pubkey >$number.public; done
umask 022
cat >hand.res <<END
resource hand {
    device minor 0; disk /dev/spare; meta-disk internal;
    floating 10.9.0.1:7788; floating 10.9.0.2:7788;
    net { protocol C; }
}
END
for number in 1 2; do
    run on n$number sh -ec "ip link add hand type wireguard; ip address add 10.9.0.$number/24 dev hand
        wg set hand listen-port 4800 private-key $work/$number.key \
            peer $(cat $((3 - number)).public) endpoint 10.200.1.$((3 - number)):4800 allowed-ips 10.9.0.0/24
        ip link set hand up; cp $work/hand.res /etc/drbd.d; sed -i 's/usage-count yes/usage-count no/' /etc/drbd.d/global_common.conf
        ln -s /dev/\$(lsblk --noheadings --output NAME,SERIAL | awk '\$2 == \"first\" { print \$1 }') /dev/spare
        drbdadm create-md --force hand; drbdadm up hand"
done
eventually prints Connected on n1 drbdadm cstate hand
run on n1 sh -ec 'drbdadm new-current-uuid --clear-bitmap hand; drbdadm primary hand'

step "Writes to allocated blocks"
directory=/run/acp-mirror/$(mirror_field ours-1 number)
# write_speed FIELD FILE OPTION...: prints a result of fio.
write_speed() {
    on n1 fio --name write --filename "$2" --size 24M --output-format json "${@:3}" | jq ".jobs[0].write.$1 | round"
}
# compare_writes ROUNDS FIELD OPTION...: layers in a mirror are written through the page cache, and a raw device directly.
compare_writes() {
    for _ in $(seq "$1"); do
        write_speed "$2" "$directory/fio" "${@:3}" >>ours
        write_speed "$2" /dev/drbd0 --direct 1 "${@:3}" >>peer
    done
}
for file in "$directory/fio" /dev/drbd0; do run on n1 dd if=/dev/zero of=$file bs=1M count=24 conv=fsync; done
# The speed of an emulated server varies by half within seconds, so there are many short rounds.
compare_writes 15 iops --rw randwrite --bs 4k --fdatasync 1 --time_based --runtime 2
figure 'writes of 4 KiB with fdatasync, beside DRBD by hand' 'per second' '>=' 0.6
compare_writes 3 bw --rw write --bs 1M --end_fsync 1
figure 'sequential writes of 1 MiB, beside DRBD by hand' KiB/s '>=' 0.8

step "Resync after 100 MiB of changes"
block n1
eventually is ours-1 degraded
run on n1 dd if=/dev/urandom of="$directory/fio" bs=1M count=100 conv=fsync,notrunc
unblock n1
eventually are_protected
echo $(($(mirror ours-1 last_resync_bytes) >> 20)) >ours
echo 100 >peer
figure 'resync, beside the changed bytes' MiB '<=' 1.5
run on n1 rm "$directory/fio"

step "Pause of a live migration"
# duration_ms NODE LINE: prints how long a line of shell takes.
duration_ms() { on "$1" bash -ec "TIMEFORMAT=%R; time { $2; }" 2>&1 | awk 'END { print $1 * 1000 }'; }
pause_ms() { acpctl -o json system move "$1" "$2" | jq --exit-status .result.pause_ms; }
# The same file system as in a mirror. Without the option, it needs a larger device.
run on n1 sh -ec 'mkfs.xfs -q -f -K --unsupported /dev/drbd0; mount /dev/drbd0 /mnt'
for system in ours-1 peer-1; do eventually acpctl system start $system; done
for way in n1:n2 n2:n1 n1:n2 n2:n1 n1:n2 n2:n1; do
    from=${way%:*} to=${way#*:}
    pause_ms ours-1 "$to" >>ours
    plain=$(pause_ms peer-1 "$to")
    release=$(duration_ms "$from" 'umount /mnt; drbdadm secondary hand')
    echo $((plain + release + $(duration_ms "$to" 'drbdadm primary hand; mount /dev/drbd0 /mnt'))) >>peer
    eventually are_protected
done
figure 'pause of a migration, beside one on NFS plus a handover by hand' ms '<=' 1.3
run on n1 sh -ec 'umount /mnt; drbdadm down hand'
run acpctl system stop --force ours-1 peer-1

# fail_over SYSTEM...: adds the time from the silence of n1 until all run on n2 to the file `ours` or `peer`.
fail_over() {
    local begun system
    # After the silence of the previous round, the NFS client takes some seconds to reach its server again.
    eventually acpctl system start "$@"
    eventually are_protected
    run acpctl hub transfer n2
    run lab silence n1
    begun=$(now_ms)
    # Each list loads the emulated server, so a longer failover is checked less often.
    until run_on_n2 $#; do (($(now_ms) - begun < limit_s * 1000)) && sleep $(($# * 5))e-1; done
    echo $(($(now_ms) - begun)) >>"${1%-*}"
    run lab heal
    eventually are_protected
    run acpctl system stop --force "$@"
    for system; do eventually acpctl system move "$system" n1; done
}
run_on_n2() {
    acpctl -o json system list | jq --exit-status "map(select(.status | .state == \"running\" and .node == \"n2\")) | length == $1" >/dev/null
}

step "Failover of one system"
# The later rounds also show that a node gets its locks on NFS back.
for _ in 1 2 3; do fail_over ours-1; fail_over peer-1; done
figure 'failover, beside a system on NFS' ms '<=' 1.3

step "Failover of ten systems"
run acpctl node set n1 n2 --overcommit 250%
# The first two systems have used up their three failovers in ten minutes, and would wait.
for number in {2..11}; do create $number; done
fail_over ours-{2..11}
fail_over peer-{2..11}
figure 'failover of ten systems, beside ten on NFS' ms '<=' 1.5

end_report
