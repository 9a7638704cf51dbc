#!/bin/sh
# Tests passthrough and vhost-net on a node of `cargo xtask lab up --vm --devices`. The arguments select steps; default: all.
set -eu

fail() { { echo "FAILED: $*"; cat /run/output; a mapping list; a system list; } >&2; exit 1; }
a() { acpctl --yes --timeout 10m "$@" </dev/null; }
# Repeats a command for up to ten minutes, until it succeeds.
wait_for() {
    until=$(($(date +%s) + 600))
    until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt "$until" ] || fail "waiting for $*"; sleep 5; done
}
prints() { text=$1; shift; a "$@" >/run/output 2>&1 || :; grep -q -- "$text" /run/output; }
rejects() { text=$1; shift; ! a "$@" >/run/output 2>&1 && grep -q -- "$text" /run/output || fail "$* must say: $text"; }
guest_says() { grep -aq "guest: $1" "$ACP_RUN_DIR"/../state/vmm/*/console.log; }
has_driver() { [ "$(basename "$(readlink /sys/bus/pci/devices/0000:00:"$1".0/0000:??:00.0/driver)")" = "$2" ]; }
disk() { echo "/dev/$(grep -l "^$1" /sys/block/nvme*/device/serial | cut -d / -f 4)"; }
kill_unit() { kill -9 $(cat /sys/fs/cgroup/*/$1/cgroup.procs); }
first=pci-1b36:0010@00:10.0-00.0 second=pci-1b36:0010@00:11.0-00.0 card=pci-8086:10d3@00:12.0-00.0
shared=pci-10ec:8139@00:13.0-01.0 controller=pci-1b36:000d@00:14.0 stick=usb-46f4:0001-STICK

prepare() {
    # The single emulated processor is always busy.
    for unit in monitor telemetry dns ingress webapi api; do a service stop $unit; done
    echo 3 | tee /sys/fs/cgroup/*/hub/cpu.weight /sys/fs/cgroup/*/cluster/cpu.weight
    modprobe --all e1000e xhci-pci usb-storage sd_mod btrfs
    # The guest adds a letter to each disk that appears, and reports what it has found.
    cat >/run/script <<'SCRIPT'
#!/bin/sh
cd /sys/bus/pci/devices
echo "guest: $(cat */device | grep -c 0x10d3) ports, virtio at $(grep -l 0x1000 */device | cut -c 6-12)"
for disk in nvme0n1 sda; do
    while :; do
        until [ -b /dev/$disk ]; do sleep 3; done
        found=$(head -c 8 /dev/$disk | tr -d '\0')
        printf "${found}x" | dd of=/dev/$disk conv=fsync 2>&- && echo "guest: $disk had <$found>"
        while [ -b /dev/$disk ]; do sleep 3; done
        echo "guest: $disk has left with <${found}x>"
    done &
done
SCRIPT
}

devices_of_the_host_are_rejected() {
    a pool create fast --driver btrfs --source "$(disk second)" --nodes n1 --reserve 16MiB
    ip link set eth1 up
    wait_for prints unavailable device show $card
    rejects 'uses its network interface eth1' mapping create wrong --device n1=$card
    ip link set eth1 down
    rejects 'uses its disk' mapping create wrong --device n1=$second
    rejects 'shares IOMMU group' mapping create wrong --device n1=$shared
    rejects 'has no device' mapping create wrong --device n1=pci-1234
    # Another model in the same slot is another device.
    rejects 'has no device' mapping create wrong --device n1=pci-8086:10d3@00:10.0-00.0
    # Only an exclusive open finds this user.
    mkfifo /run/opened
    perl -MFcntl -e 'sysopen(D, $ARGV[0], O_EXCL) or die; close STDOUT; sleep 600' "$(disk first)" >/run/opened &
    cat /run/opened
    rejects 'uses its disk' mapping create ssd --device n1=$first
    has_driver 10 nvme || fail "a disk in use was taken"
    kill $!
    wait_for has_driver 10 vfio-pci
    has_driver 11 nvme || fail "another disk of the same model was taken"
    wait_for sh -c 'acpctl device list --where state=healthy --fields name,pools | grep -q "^disk-of-n1 *default"'
}

a_guest_uses_its_devices() {
    wait_for a mapping create card --device n1=$card
    a mapping create stick --device n1=$stick
    a system create one --image demo --network default --nic-queues 2 --device ssd --device card --device stick \
        --user-data /run/script
    a system start one
    for text in '2 ports, virtio at 02:01.0' 'nvme0n1 had <>' 'sda had <>'; do wait_for guest_says "$text"; done
    pgrep '^vhost-' || fail "vhost-net is not used"
    wait_for prints 'is up at' system log one
    rejects 'leave out --memory' snapshot create one now --memory
    wait_for prints unavailable device show $controller
}

usb_is_plugged_in_again() {
    kill_unit hypervisor
    kill_unit 'vmm@*'
    echo 0000:00:14.0 >/sys/bus/pci/drivers/xhci_hcd/unbind
    wait_for guest_says 'sda has left with <x>'
    wait_for prints 'runs without its device stick' -o json system show one
    echo 0000:00:14.0 >/sys/bus/pci/drivers/xhci_hcd/bind
    wait_for guest_says 'sda had <x>'
    a system set one --unset device.stick
    wait_for guest_says 'sda has left with <xx>'
    a system set one --device stick
    wait_for guest_says 'sda had <xx>'
}

one_guest_at_a_time() {
    a mapping rename ssd disk
    ! prints 'next start' system set one --description renamed || fail "a rename needs a restart"
    a system create two --on n1 --memory 64MiB --device disk
    rejects 'system one uses it' system start two
    a system set two --unset device.disk --device stick
    a system start two
    wait_for prints 'another system uses it' -o json system show two
    a system delete --purge --force two
    kill_unit 'qemu@*'
    wait_for guest_says 'nvme0n1 had <x>'
}

devices_are_missing_and_return() {
    a system stop --force one
    [ -z "$(find /dev/vfio ! -user root)" ] || fail "a system has kept its access"
    echo 1 | tee /sys/bus/pci/devices/0000:00:10.0/0000:??:00.0/remove
    rejects 'it is missing' system start one
    # As after a boot, the host's driver gets the device first.
    echo 1 >/sys/bus/pci/rescan
    a system start one
    a system set one --unset device.ssd
    a mapping delete disk
    has_driver 10 vfio-pci || fail "a running guest has lost its device"
    a system delete --purge --force one
    a mapping delete card stick
    wait_for has_driver 10 nvme
    wait_for has_driver 12 e1000e
    wait_for sh -c 'grep -q ^first /sys/block/nvme*/device/serial'
    [ "$(head -c 2 "$(disk first)")" = xx ] || fail "the host does not find what the guest has written"
}

[ $# -gt 0 ] || set -- prepare devices_of_the_host_are_rejected a_guest_uses_its_devices usb_is_plugged_in_again \
    one_guest_at_a_time devices_are_missing_and_return
for step; do echo "$(date +%T) $step"; $step; done
echo "$(date +%T) done"
