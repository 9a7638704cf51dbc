#!/bin/bash
# Two running machines leave an ESXi host, which is govmomi's simulator. One is a Debian router with four cards and without virtio.
# packages: golang-go golang-github-vmware-govmomi-dev python3-pyvmomi nbdkit guestfish virt-v2v linux-image-amd64
# fixtures: foreign-disk
. "$(dirname "$0")/lib.sh"

esx=vsphere://root@$router:8443 disk='disk #1 &b'
import() { acpctl system import "$@" --login "@$work/password" --fingerprint "$fingerprint"; }
# describe VMX NUMBER SLOT...: writes a description with a card in each slot, and the descriptor of its disk.
describe() {
    local slot card=0 directory=${1%/*}
    printf '%s\n' 'config.version = "8"' 'memSize = "256"' "uuid.bios = \"56 4d 00 00 00 00 00 00-00 00 00 00 00 00 00 0$2\"" \
        'scsi0.present = "TRUE"' 'scsi0:0.present = "TRUE"' "scsi0:0.fileName = \"$disk.vmdk\"" >"$1"
    for slot in "${@:3}"; do
        printf "ethernet$card.%s\n" 'present = "TRUE"' "networkName = \"lan$card\"" "pciSlotNumber = \"$slot\"" \
            "generatedAddress = \"00:50:56:80:00:0$card\"" >>"$1"
        card=$((card + 1))
    done
    printf '%s\n' version=1 CID=fffffffe parentCID=ffffffff 'createType="vmfs"' \
        "RW $(($(stat --format %s "$directory/$disk-flat.vmdk") / 512)) VMFS \"$disk-flat.vmdk\"" >"$directory/$disk.vmdk"
}

step "The datastore of the simulator gets real files"
start_site
start_nodes 1
run on n1 ip address add 198.18.8.11/24 dev eth1
GO111MODULE=off GOPATH=/usr/share/gocode GOCACHE=$target/go-cache run go build -o esxi "$journeys/leave-vmware/server.go"
serve router env "TMPDIR=$work" ./esxi $router:8443
eventually grep VM1.vmx env.log
gateway=$(grep VM0.vmx env.log) data=$(grep VM1.vmx env.log)
run qemu-img convert -O raw "$fixtures/foreign-disk/disk.qcow2" "${gateway%/*}/$disk-flat.vmdk"
card=0
for name in ens192 ens224 ens256 ens161; do
    printf 'allow-hotplug %s\niface %s inet static\n\taddress 10.55.%s.17/24\n' $name $name $card
    run acpctl network create lan$card --address 10.55.$card.1/24 >&2
    card=$((card + 1))
done >interfaces
mkdir root
offset=$(sfdisk --json "${gateway%/*}/$disk-flat.vmdk" | jq '.partitiontable.partitions[1].start * 512')
unshare --mount sh -c "mount -o loop,offset=$offset '${gateway%/*}/$disk-flat.vmdk' root && cp interfaces root/etc/network &&
    echo '/dev/sdb /etc/second ext4 defaults 0 2' >>root/etc/fstab && umount root"
describe "$gateway" 0 192 224 256 1184
mkdir second && echo mounted >second/note
mke2fs -q -t ext4 -d second "${gateway%/*}/second-flat.vmdk" 16M
printf '%s\n' 'createType="vmfs"' 'RW 32768 VMFS "second-flat.vmdk"' >"${gateway%/*}/second.vmdk"
printf '%s\n' 'scsi0:1.present = "TRUE"' 'scsi0:1.fileName = "second.vmdk"' >>"$gateway"
head --bytes 32M /dev/urandom >"${data%/*}/$disk-flat.vmdk"
describe "$data" 1

step "An unknown certificate, a wrong password and a running machine are refused"
echo wrong >password
run prints '[-]-fingerprint [0-9A-F:]{95}' acpctl system import $esx --login "@$work/password"
fingerprint=$(at client openssl s_client -connect $router:8443 </dev/null 2>/dev/null | openssl x509 -fingerprint -sha256 -noout | cut -d = -f 2)
run prints '^error: .*[Ll]ogin' import $esx
echo secret >password
run prints 'old 1 +poweredOn' import $esx
run prints 'add --shutdown' import "$esx/ha-data/old 1"

step "The datastore fails, so the machine runs again at its source"
touch down
run prints 'the machine runs again on its server' import "$esx/ha-data/old 1" --shutdown
run prints 'old 1 +poweredOn' import $esx
rm down

step "One machine is imported, although a connection is cut"
touch cut
run import "$esx/ha-data/old 1" data --shutdown --keep-guest-unchanged
run test ! -e cut
run prints 'old 1 +poweredOff' import $esx
run acpctl volume download default/data-root "$work/copy.qcow2"
run qemu-img compare -F raw copy.qcow2 "${data%/*}/$disk-flat.vmdk"

step "The batch skips it. The router gets the virtio drivers, and responds at each of its old addresses"
run prints 'already imported, as system data' import "$esx/ha-*" --shutdown --start | tee batch.log
run grep 'the guest has the virtio drivers' batch.log
run not prints 'sata|e1000e' acpctl system show ha-host-vm0 --output json
for card in 0 1 2 3; do
    eventually on n1 curl --fail --silent --show-error --max-time 5 http://10.55.$card.17/
done
run prints mounted on n1 curl --silent --max-time 60 http://10.55.0.17/second/note
