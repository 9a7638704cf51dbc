#!/bin/sh
# Runs a Ceph cluster with one daemon of each kind, and the file system `cephfs`. The data is in memory.
# Arguments: a new directory, the address. The daemons write their process IDs to files in the directory.
set -eu
mkdir "$1" "$1/mon" "$1/osd" "$1/mds" "$1/mgr"
cd "$1"
cluster=$(cat /proc/sys/kernel/random/uuid)
export CEPH_CONF="$PWD/server.conf"
cat >"$CEPH_CONF" <<CONF
[global]
fsid = $cluster
mon host = [v2:$2:3300,v1:$2:6789]
public network = $2/32
keyring = $PWD/keyring
run dir = $PWD
crash dir = $PWD
pid file = $PWD/\$type.pid
log file = $PWD/\$type.log
mon cluster log file = $PWD/cluster.log
mon data = $PWD/mon
osd data = $PWD/osd
mds data = $PWD/mds
mgr data = $PWD/mgr
mon data avail crit = 0
osd objectstore = memstore
memstore device bytes = 4294967296
osd pool default size = 1
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
mgr initial modules =
CONF
ceph-authtool --create-keyring keyring --gen-key --name mon. --cap mon 'allow *'
for name in client.admin osd.0 mds.a mgr.a; do
    ceph-authtool keyring --gen-key --name $name --cap mon 'allow *' --cap osd 'allow *' --cap mds 'allow *' --cap mgr 'allow *'
done
monmaptool --create --fsid "$cluster" --addv a "[v2:$2:3300,v1:$2:6789]" monmap
ceph-mon --mkfs --id a --monmap monmap
ceph-mon --id a
ceph osd create
ceph-osd --mkfs --id 0
ceph-osd --id 0
ceph-mgr --id a
for pool in metadata data; do ceph osd pool create $pool 4; done
ceph fs new cephfs metadata data
ceph-mds --id a
ceph config generate-minimal-conf >ceph.conf
ceph fs authorize cephfs client.acp / rw >ceph.client.acp.keyring
