#!/bin/sh
# Tests the features of disks on block storage, on three nodes whose `acp-block-pool` is the example `loop_pool`.
. "${0%/*}/steps.sh"
pause=1
has_volumes() { [ "$(ls "$lab/lun-$(uid san)"/volume-* | wc -l)" -le "$1" ]; }
has_size() { [ -n "$(find "$lab"/lun-* -name 'volume-*' -size "$1")" ]; }
has_no_size() { ! has_size "$1"; }
is_below() { [ "$(last "$1")" -lt "$2" ]; }
inside() { a system exec box -- sh -c "$1"; }

# The node that joins first removes deleted volumes.
a pool create san --driver lvm --source wwn-0x1 --nodes n1
a pool set san --nodes n1,n2,n3
start_scribe --tpm --floating
step "snapshots with memory, merges, a larger disk and new disks, while the guest runs"
a system snapshot scribe first --memory
for name in two three four; do a system snapshot scribe $name; done
for name in two three; do a snapshot delete scribe/$name; done
a system set scribe --disk data,size=3GiB --disk more,pool=san,size=8MiB
a pool set san --reserve 64MiB
wait_for a system snapshot scribe five
writes_on

step "live migrations, and live moves of a disk"
for node in n2 n3 n1; do a system move scribe $node; done
a pool create other --driver lvm --source wwn-0x2 --nodes n1,n2,n3
for pool in other san; do a system move-disk scribe data $pool; done
wait_for a pool delete other
has_lost_nothing

step "backups, a clone and a revert"
install -d -m 777 "$lab/backups"
a repository create nas --location "$lab/backups" >/dev/null
for _ in 1 2; do a backup create nas/scribe; done
a backup restore nas/scribe --as restored --on n2 --start
a system clone scribe twin
a system start twin
for name in restored twin; do wait_for prints 'scribe: found [1-9]' system log $name; a system stop --force $name; a system delete --purge $name; done
written=$(last wrote)
a system stop --force scribe
a system revert scribe five
a system start scribe
wait_for is_below wrote "$written"
writes_on

step "the server of the first node is killed at each step of a change"
a system move scribe n2
install -d -m 777 "$lab/n1/run/failpoints"
for point in log.written reserve.allocated remove.removed; do
    echo kill >"$lab/n1/run/failpoints/block-pool.$point"
    wait_for a volume create san/short --size 1MiB
    wait_for a volume delete --purge san/short
    wait_for test -e "$lab/n1/run/failpoints/block-pool.$point.fired"
done

step "failovers; the first server that fences is killed"
install -d -m 777 "$lab/n3/run/failpoints"
echo kill | tee "$lab/n1/run/failpoints/block-pool.evict.fenced" >"$lab/n3/run/failpoints/block-pool.evict.fenced"
for fault in 'kill start' 'freeze thaw'; do
    writes_on
    written=$(last wrote) since=$(date +%s)
    lab "${fault% *}" n2
    wait_for prints '^scribe .*\(n[13] .*running\|running .*n[13]\)' system list
    step "${fault% *}: the guest runs elsewhere after $(($(date +%s) - since)) s"
    wait_for is_at_least found "$written"
    ls "$lab"/n?/run/failpoints/block-pool.evict.fenced.fired
    rm -f "$lab"/n?/run/failpoints/block-pool.evict.fenced
    lab "${fault#* }" n2
    wait_for a system move scribe n2
done
has_lost_nothing

step "a pinned guest's disk grows without a quorum"
a system stop --force scribe
a system move scribe n1
wait_for a system set scribe --unset floating
a system start scribe
writes_on
lab cut 'n1|n2,n3'
wait_for is_at_least wrote $(($(last wrote) + 40))
lab heal

step "a full pool pauses the guest until there is space"
wait_for a pool set san --reserve 100GiB --no-wait
wait_for prints 'pool san is full' -o json system show scribe
a pool set san --reserve 64MiB
has_lost_nothing

step "a container"
cp "$lab/../box.tar" "$lab"
a image import box "$lab/box.tar" --pool san
prints 'omit --layered-disks' system create box --image box --layered-disks --disk a,size=64MiB,mount=/a,pool=san || fail "layers"
a system create box --on n1 --image box --command 'busybox sleep 3600' --disk a,size=64MiB,mount=/a,pool=san --start
inside 'echo first >/a/word'
a system snapshot box first
inside 'echo second >/a/word'
a system stop --force box
a system revert box first
a system start box
[ "$(inside 'busybox cat /a/word')" = first ] || fail "the container has lost its file"

step "after a restart of the server, containers restart, and a guest with a TPM is reported"
a system create bare --on n1 --image box --command 'busybox sleep 3600' --start
if prints 'has restarted' -o json system list; then fail "an earlier restart is reported"; fi
lab kill n1 --unit "block-pool@$(uid san | tr -d -)"
wait_for prints 'cannot save its TPM state' -o json health
wait_for prints 'killed, because the server of pool san' -o json event list
wait_for inside 'busybox dd if=/a/word of=/a/copy conv=fsync'
a system restart scribe
if prints 'has restarted' -o json system show scribe; then fail "the warning has stayed"; fi
if prints 'bare.*killed' event list; then fail "a container without a disk in the pool was killed"; fi
a system delete --purge bare --force

step "a reserved disk has its space, and all space returns"
a system create thick --on n1 --firmware uefi --disk root,size=700MiB,pool=san,reserve=yes --start
has_size +699M || fail "no space is reserved"
a system set thick --disk root,reserve=no
a system snapshot thick first --memory
wait_for has_no_size +699M
for name in thick box scribe; do a system stop --force $name; a system delete --purge $name; done
a image delete box
wait_for has_volumes 2
a pool delete san
step "done"
