#!/bin/bash
# A Debian server with 8 TiB on SCSI, three CDs and many snapshots is reverted and migrated, and stops slowly.
# packages: jq openssh-client genisoimage
# fixtures: server-disk
. "$(dirname "$0")/lib.sh"

guest=198.18.8.60
ssh() { at client timeout --foreground $limit_s ssh -n -i key -o BatchMode=yes -o ConnectTimeout=60 -o LogLevel=error \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null debian@$guest "$@"; }
reseeds() { ssh sudo dmesg | grep -c 'reseeded due to virtual machine fork' || :; }
reseeded() { [ "$(reseeds)" = "$1" ]; }

step "The guest sees its hardware"
start_site
start_nodes 2
run ssh-keygen -q -t ed25519 -N '' -f key
run acpctl image import debian "$fixtures/server-disk/disk.qcow2"
for disc in first second third; do
    genisoimage -quiet -V $disc -o $disc.iso key.pub
    run acpctl image import $disc "$work/$disc.iso"
done
run acpctl network create wire --uplink eth1 --subnet 198.18.8.0/24 --gateway $router
run acpctl system create db --on n1 --image debian --key key.pub --memory 512MiB --nic wire,address=$guest \
    --disk data,size=8TiB,bus=scsi --cd first --cd second --cd third --cpu-features aes --start
eventually ssh true
run prints '^sda +8T +0$' ssh lsblk --nodeps --output name,size,rota
run prints '^first second third$' ssh 'sudo blkid --match-tag LABEL --output value /dev/sr? | xargs'
run ssh "lscpu | grep --only-matching --word-regexp aes"
run acpctl set db --disk more,size=1GiB,bus=scsi,ssd=no
eventually prints '^sdb +1G +1$' ssh lsblk --nodeps --output name,size,rota

step "Scattered data in almost as many layers as a disk can have"
for layer in $(seq 12); do
    write_layer="for n in \$(seq 16); do echo $layer | dd of=/dev/sda bs=4k seek=\$((n * 120000000 + $layer * 7000000)) conv=fsync status=none; done"
    ssh "sudo sh -ec '$write_layer'"
    run acpctl snapshot create db layer-$layer
done
# This fills the memory of the guest with its page cache.
run ssh 'sudo dd if=/dev/sda of=/dev/null bs=1M count=600 status=none'
read_layers="for layer in \$(seq 12); do dd if=/dev/sda bs=4k skip=\$((1920000000 + layer * 7000000)) count=1 iflag=direct status=none | head -n 1; done"
has_data() { [ "$(ssh "sudo sh -c '$read_layers'")" = "$(seq 12)" ]; }
run has_data

step "A migration keeps the generation ID and takes a snapshot with memory along. A revert changes the ID"
run acpctl snapshot create db running --memory
run acpctl system move db n2
run has_data
run test "$(du --summarize --block-size 1M lab/n2/state | cut -f 1)" -lt 2500
run reseeded 0
run acpctl snapshot restore db running --yes
eventually reseeded 1
run has_data

step "A slow guest gets its time to stop"
# Without a stop time of the system, `acpctl stop` gives up after 60 s.
run ssh sudo systemd-run --quiet --property=ExecStop='"sleep 70"' --property=TimeoutStopSec=300 --remain-after-exit true
run acpctl set db --stop-timeout 10m
begun=$SECONDS
run acpctl stop db
run test $((SECONDS - begun)) -ge 70
acpctl logs db >console.log
run grep 'Power down' console.log
run acpctl start db
eventually has_data
run not prints 'recovery|orphan' ssh "sudo dmesg | grep EXT4"
run not prints 'db.*killed' acpctl health

step "health reports a panic"
ssh 'sudo systemd-run --quiet --on-active=1 sh -c "echo c >/proc/sysrq-trigger"'
eventually prints 'db.*panic' acpctl health
run acpctl stop db --force
