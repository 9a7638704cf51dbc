#!/bin/bash
# Two empty servers without internet become a cluster from the installer image: one with BIOS, one with Secure Boot and RAID 1.
# packages: jq xorriso ovmf openssh-client e2fsprogs
# programs: release
. "$(dirname "$0")/lib.sh"

n1=198.18.8.11 n2=198.18.8.12
limit_s=2400
declare -A machines
on() {
    at client timeout $limit_s ssh -F /dev/null -i "$work/id" -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile="$work/known_hosts" \
        -o LogLevel=ERROR -o BatchMode=yes -o ConnectTimeout=60 -n "root@${!1}" "${@:2}"
}
installer() { run "$bin/acpctl" installer site/acp_*.iso "$@" --key id.pub; }
# Each look takes processor time from the machines.
is_usable() { on "$1" test -e /var/lib/acp/has-defaults || { sleep 15; return 1; }; }
says() { eventually grep --text --extended-regexp "$2" "$1.log"; }
is_installed() { says "$1" 'ACP is installed|To start again' | grep 'is installed'; }

# power_on NODE IMAGE DISK...: n1 has BIOS and a CD drive, n2 has Secure Boot and a USB stick. Both boot from the image first.
power_on() {
    local disk kind options=(-nodefaults -display none -accel tcg -cpu max,-erms,-fsrm -m 2048 -device VGA -device virtio-rng-pci -serial "file:$1.log"
        -netdev "tap,id=lan,ifname=$1,script=no,downscript=no" -device "virtio-net-pci,netdev=lan,mac=02:00:00:00:08:1${1#n}"
        -drive "file=$2,format=raw,if=none,id=medium,readonly=on")
    case $1 in
    n1) options+=(-machine q35 -device ide-cd,drive=medium,bootindex=0) ;;
    n2) options+=(-machine q35,smm=on -global driver=cfi.pflash01,property=secure,value=on
        -drive if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_4M.ms.fd -drive if=pflash,format=raw,file=variables.fd
        -device qemu-xhci -device "usb-storage,drive=medium${boots_medium-,bootindex=0}") ;;
    esac
    for disk in "${@:3}"; do
        [[ $disk == @(left|right) ]] && kind=nvme,logical_block_size=4096,physical_block_size=4096 || kind=virtio-blk-pci
        options+=(-drive "file=$disk.disk,format=raw,if=none,id=$disk,cache=unsafe,discard=unmap" -device "$kind,drive=$disk,serial=$disk")
    done
    : >"$1.log"
    show power_on "$@"
    serve router qemu-system-x86_64 "${options[@]}"
    machines[$1]=${servers[-1]}
}
power_off() { kill "${machines[$1]}"; wait "${machines[$1]}" || :; }

step "The image is at most 1.5 times the size of Debian 13's netinst image, which has 783 MB"
(cd "$journeys/../.." && run "$xtask" release --no-tag --out "$work/site" --keys "$work/keys" --new-keys)
run test "$(stat --format %s site/acp_*.iso)" -le $((783000000 * 3 / 2))
ssh-keygen -q -t ed25519 -N '' -f id
run prints 'not a public SSH key' "$bin/acpctl" installer site/acp_*.iso n1.iso --hostname n1 --key id
start_site --dhcp-host=02:00:00:00:08:11,$n1
for node in n1 n2; do
    at router ip tuntap add $node mode tap
    at router ip link set $node master switch up
done
truncate --size 20G system.disk left.disk right.disk data.disk
mkfs.ext4 -q data.disk
# A write anywhere would change the time of the file.
checksums() { for disk; do head -c 64M "$disk.disk" | cksum; stat --format %y "$disk.disk"; done; }
empty=$(checksums system) data=$(checksums data)

step "The installer writes nothing to a disk with data, or if it has to guess the disk"
installer used.iso --hostname n1 --disk serial=data
power_on n1 used.iso system data
says n1 'is not empty \(ext4\).*--wipe'
power_off n1
installer vague.iso --hostname n1
power_on n1 vague.iso system data
says n1 'choose a disk with --disk'
power_off n1
run test "$(checksums system data)" = "$empty"$'\n'"$data"
rm used.iso vague.iso

step "BIOS, a CD and DHCP. The CD stays in its drive"
installer n1.iso --hostname n1 --disk serial=system
power_on n1 n1.iso system data
is_installed n1
eventually is_usable n1
says n1 "https://$n1:9943 and enter the setup code"
says n1 "fingerprint $(acpctl -o json web | jq --exit-status --raw-output .fingerprint)"
run test "$(grep --text --count 'ACP is installed' n1.log)" = 1
run prints xfs on n1 findmnt /var/lib/acp/storage
run prints '^root (L|\*)' on n1 passwd --status root

step "Secure Boot, a USB stick, a fixed address, and RAID 1 on used NVMe disks with sectors of 4 KiB, beside another array. The host joins the cluster"
run prints 'wipe needs disks with serial=' installer n2.iso --hostname n2 --disk name=sda --wipe
# Disks of an earlier array: one is erased, and one stays. n1 makes them, because this kernel may have no RAID.
run on n1 'cd /var/tmp; truncate --size 64M 0 1; mdadm --create /dev/md9 --run --level 1 --raid-devices 2 --assume-clean \
    $(losetup --find --show 0) $(losetup --find --show 1) && mdadm --stop /dev/md9 && losetup --detach-all'
on n1 cat /var/tmp/0 >old.disk
on n1 cat /var/tmp/1 | dd of=left.disk conv=notrunc status=none
run acpctl cluster init site
install -m 600 <(acpctl -o json node token create | jq --exit-status --raw-output .join_code) token
installer n2.iso --hostname n2 --disk serial=left --disk serial=right --wipe --address $n2/24 --gateway $router --dns 192.0.2.53 --join token
cp /usr/share/OVMF/OVMF_VARS_4M.ms.fd variables.fd
old=$(checksums old)
power_on n2 n2.iso old left right
is_installed n2
run test "$(checksums old)" = "$old"
eventually is_usable n2
eventually on n2 test ! -e /etc/acp/join-token
run prints 'ecure boot enabled' on n2 dmesg
run test "$(on n2 cat /proc/mdstat | grep -c '\[UU\]')" = 3

step "The hosts share no key, and pass the selftest"
keys() { on "$1" 'cat /etc/machine-id /etc/ssh/ssh_host_*.pub; acpctl -o json web | grep -o "fingerprint.*"' | cut -d ' ' -f -2; }
run test "$({ keys n1; keys n2; } | sort --unique | wc -l)" = 10
run acpctl selftest | tee selftest.log
run test "$(grep --count --extended-regexp '^(pass|warn)  n[12]  (boot|network|container|snapshot|migration) ' selftest.log)" = 10
run test "$(checksums data)" = "$data"

step "The host boots without its first disk"
run on n2 sync
power_off n2
cp /usr/share/OVMF/OVMF_VARS_4M.ms.fd variables.fd
boots_medium= power_on n2 n2.iso right
eventually is_usable n2
run prints '\[2/1\]' on n2 cat /proc/mdstat
eventually prints '^n2 +ready' acpctl pool show default
eventually prints 'md1 on n2.*1 of its disks are missing' acpctl health
