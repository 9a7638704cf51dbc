#!/bin/sh
# Tests a USB disk of n2 with guests on both nodes of `cargo xtask lab up --vm --devices --nodes 2`.
. "${0%/*}/../fixtures/lab.sh"
count=0
is_plugged_in() { count=$((count + 1)); wait_for prints "guest: connection $count\." system log cad; }
says() { wait_for prints "$2" -o json system show "$1"; }
kill_unit() { on "$1" "kill -9 \$(cat /sys/fs/cgroup/*/$2/cgroup.procs)"; }

stop_optional_daemons
on n2 'modprobe --all xhci-pci usb-storage sd_mod'
# The guest counts the connections on the disk itself.
put "$lab/script" <<'SCRIPT'
#!/bin/sh
while sleep 2; do
    disk=$(ls /sys/block | grep sd) && now=$(cat /sys/block/$disk/diskseq) && [ "$now" != "$seen" ] || continue
    head -c 9 /dev/$disk >/count || continue
    count=$(($(tr -d '\0' </count) + 1))
    printf %9d $count | dd of=/dev/$disk conv=fsync 2>/dev/null && seen=$now && echo "guest: connection $count."
done
SCRIPT

step "a guest gets a device of another node"
wait_for a mapping create stick --device n2=usb-46f4:0001-STICK
a system create cad --on n1 --image demo --memory 128MiB --user-data "$lab/script" --start
prints '--remote' system set cad --device stick || fail "a local mapping must name the remedy"
a mapping set stick --remote
a system set cad --device stick
is_plugged_in

step "no second guest gets it, and snapshots and renames do not disturb it"
a system create other --on n2 --memory 64MiB --device stick --start
says other 'another system uses it'
a system delete --purge --force other
server=$(on n2 'cat /sys/fs/cgroup/*/usb-server@*/cgroup.procs')
a mapping rename stick other
a snapshot create cad first
a mapping rename other stick
a snapshot delete cad/first
[ "$(on n2 'cat /sys/fs/cgroup/*/usb-server@*/cgroup.procs')" = "$server" ] || fail "the device was unplugged"

step "it returns after each process on its way was killed"
for unit in 'n2 usb-server@*' 'n2 hypervisor' 'n1 hypervisor'; do kill_unit "${unit% *}" "${unit#* }"; is_plugged_in; done

step "it returns after it was unplugged, and after its node was cut off"
on n2 'echo 0000:00:14.0 >/sys/bus/pci/drivers/xhci_hcd/unbind'
says cad 'runs without its device stick: on n2: .*missing'
a system set cad --autostart || fail "a missing device has made another change fail"
on n2 'echo 0000:00:14.0 >/sys/bus/pci/drivers/xhci_hcd/bind'
is_plugged_in
lab cut 'n1|n2'
says cad 'runs without its device stick'
lab heal
is_plugged_in

step "it follows live migrations"
for node in n2 n1; do a system move cad $node; is_plugged_in; done

step "the guest loses a device that leaves its mapping"
a mapping set stick --device n2=usb-0627:0001-KEYS
wait_for on n2 "[ \$(head -c 9 /dev/sd?) = $count ]"
a system delete --purge --force cad
wait_for on n2 '! ls -d /sys/fs/cgroup/*/usb-server@*'
step "done"
