#!/bin/sh
# Tests a pool on a LUN with sectors of 4 KiB, on two nodes in virtual machines. n1 also runs the iSCSI target of Linux.
# n2 has two paths to it.
. "${0%/*}/steps.sh"
target=iqn.2026-01.test.acp:san
log_in() {
    on "$1" "iscsiadm --mode node --targetname $target --portal 10.200.1.1:$2 --op new --name node.session.timeo.replacement_timeout --value 5
        iscsiadm --mode node --targetname $target --portal 10.200.1.1:$2 --login; udevadm settle"
}
has_keys() { on n1 "sg_persist --read-keys /dev/disk/by-id/$lun" | grep -q "$1 registered"; }
rescan() { on "$1" 'iscsiadm --mode session --rescan'; }
has_volumes() { [ "$(on n1 'lvs --foreign --noheadings' | wc -l)" -le "$1" ]; }

prepare_machines
on n1 "modprobe --all target_core_iblock iscsi_target_mod; mount -t configfs configfs /sys/kernel/config
    truncate --size 1G /run/disk/lun; mkfs.ext4 -q -b 4096 /run/disk/lun; losetup --sector-size 4096 /dev/loop7 /run/disk/lun
    disk=/sys/kernel/config/target/core/iblock_0/lun group=/sys/kernel/config/target/iscsi/$target/tpgt_1"'
    mkdir -p /etc/target/pr /var/target/pr $disk $group/lun/lun_0 $group/np/10.200.1.1:3260 $group/np/10.200.1.1:3261
    echo udev_path=/dev/loop7 >$disk/control; echo 1 >$disk/enable
    echo 1 | tee $disk/attrib/emulate_tpu $disk/attrib/emulate_tpws
    echo 5a5a >$disk/wwn/vpd_unit_serial
    ln -s $disk $group/lun/lun_0/disk; cd $group/attrib
    echo 0 | tee authentication demo_mode_write_protect; echo 1 | tee generate_node_acls cache_dynamic_acls ../enable'
# LVM would find the volume group a second time, below the target.
echo 'devices { global_filter = ["r|/dev/loop|"] }' | put /etc/lvm/lvm.conf
echo 'defaults {
    find_multipaths greedy
}
blacklist {
    devnode "!^sd"
}
overrides {
    no_path_retry fail
    path_grouping_policy multibus
}' | put /etc/multipath.conf
both "echo 'growth_bytes = 33554432' >$lab/\$(hostname)/etc/block-pool.toml"'
    echo "InitiatorName=iqn.2026-01.test.acp:$(hostname)" >/etc/iscsi/initiatorname.iscsi
    modprobe --all iscsi_tcp sd_mod dm_multipath dm_service_time; iscsid >/dev/null 2>&1'
on n2 'multipathd >/dev/null 2>&1'
log_in n1 3260
# With real-time priority, it can keep the only processor until a lease has ended.
on n2 'chrt --all-tasks --other --pid 0 $(pgrep --newest multipathd)'
wait_for on n1 'ls /dev/disk/by-id/wwn-*'
lun=$(on n1 'cd /dev/disk/by-id; echo wwn-*')

step "the pool waits for an empty LUN on each node"
a pool create san --driver lvm --source "$lun" --nodes n1,n2 --reserve 32MiB --no-wait
pool_says san 'is not empty (ext4)'
pool_says san 'connect this node'
log_in n2 3260
wait_for on n2 'multipath -l | grep sd'
# Only programs with failpoints are killed.
both 'install -d -m 777 $ACP_RUN_DIR/failpoints; echo kill >$ACP_RUN_DIR/failpoints/block-pool.create.zeroed'
on n1 "wipefs --all /dev/disk/by-id/$lun"
wait_for is_ready san
both 'ls $ACP_RUN_DIR/failpoints; rm -r $ACP_RUN_DIR/failpoints'

step "both nodes create volumes at the same time"
both 'for number in 1 2 3; do acpctl volume create san/$(hostname)-$number --size 8MiB; done'
start_scribe
snapshots_and_migration

step "a new path gets the key, and replaces the first one"
log_in n2 3261
wait_for has_keys 3
wait_for prints "^$lun *n2 .* 2 .*san" device list --where class=lun
on n2 'iscsiadm --mode node --portal 10.200.1.1:3260 --logout'
writes_on

step "a guest waits while no node has a path"
boots=$(a system log scribe | grep -c found || :)
both 'echo offline | tee /sys/block/sd*/device/state'
wait_for prints paused system list
both 'echo running | tee /sys/block/sd*/device/state'
writes_on
[ "$(a system log scribe | grep -c found)" = "$boots" ] || fail "the guest has restarted"

step "the pool grows when all nodes see the larger LUN"
on n1 'truncate --size 3G /run/disk/lun; losetup --set-capacity /dev/loop7'
rescan n1
pool_says san 'node n2 does not see'
rescan n2
on n2 'multipathd resize map $(multipath -l -v 1)'
wait_for prints '^n1 *ready *2.8GiB' pool show san

failover '/dev/dm-[1-9]*'
rescue 'group=$(vgs --foreign --noheadings -o vg_name | tr -d " ")
    change() { lvchange --config "global/system_id_source=\"lvmlocal\" local/system_id=\"acp\"" --activate $1 $group/$volume; }
    change y; cp /dev/$group/$volume $path; change n'

step "a deleted system comes back with all its data"
a system delete scribe
a undelete scribe
wait_for a system start scribe
has_lost_nothing
a system delete --force scribe
a trash purge scribe
host_ignores_guest_data
wait_for has_volumes 10
takeover --driver lvm --source "$lun" --nodes n1,n2

step "a LUN that is mapped after the login is listed after a rescan"
on n1 "truncate --size 64M /run/disk/late; losetup /dev/loop6 /run/disk/late; cd /sys/kernel/config/target
    disk=\$PWD/core/iblock_0/late slot=iscsi/$target/tpgt_1/lun/lun_1"'
    mkdir $disk $slot; echo udev_path=/dev/loop6 >$disk/control; echo 1 >$disk/enable
    echo 6b6b >$disk/wwn/vpd_unit_serial; ln -s $disk $slot/disk'
rescan n2
wait_for prints '^wwn-.*6b6b.* n2 ' device list --where class=lun
step "done"
