#!/bin/sh
# Runs in the demo guest. It reports on the console, and counts the seconds on its disk `data`.
say() { echo "selftest $* ."; }
centiseconds() { cut -d ' ' -f 1 /proc/uptime | tr -d . | sed 's/^0*//'; }
store() { printf %9d "$1" | dd of="$disk" bs=4k conv=sync,fsync 2>/dev/null; }
disk=/dev/$(grep -l ^data /sys/block/vd*/serial | cut -d / -f 4)
count=$(($(head -c 9 "$disk" | tr -d '\0') + 0))
say found $count

if [ $count = 0 ]; then
    dd if=/dev/urandom of=/tmp/written bs=1M count=2 2>/dev/null
    dd if=/tmp/written of="$disk" bs=1M seek=1 conv=fsync 2>/dev/null
    echo 3 >/proc/sys/vm/drop_caches
    start=$(centiseconds)
    for _ in 0 1 2 3 4 5 6 7 8 9; do store 0 || : >/tmp/written; done
    ms=$(($(centiseconds) - start))
    dd if="$disk" bs=1M skip=1 count=2 2>/dev/null | cmp -s - /tmp/written && say disk $ms || say disk bad
    address=$(ip -4 -o addr show eth0 | sed -n 's|.* inet \([0-9.]*\)/.*|\1|p')
    say address "${address:-none}"
    answer=no
    for _ in 1 2 3 4 5; do
        [ -n "$address" ] || break
        nslookup -type=a "$(hostname)" 2>&1 | grep -q "^Address: $address\$" && answer=yes && break
        sleep 1
    done
    say resolves $answer
fi
while count=$((count + 1)); store $count; do say wrote $count; sleep 1; done
