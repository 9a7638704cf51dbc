#!/bin/bash
# Two servers with local disks run a container with two copies. Servers die, with a witness and without, and a client finds every row
# that was confirmed to it. The servers are virtual machines, because DRBD needs Debian's kernel. Under emulation, they would need ten
# minutes each to unpack PostgreSQL, so the container only appends rows to a file, and confirms each after fsync.
# packages: busybox jq socat drbd-utils xfsprogs wireguard-tools
# programs: release
. "$(dirname "$0")/lib.sh"

podman() { command podman --root "$work/podman" --runroot "$work/podman-run" --runtime runc --cgroup-manager cgroupfs "$@"; }
# The client runs beside the witness n3, and tries both servers. The last line of an answer is `done`.
ask() {
    local server
    for server in 10.200.1.1 10.200.1.2; do
        on n3 sh -c "echo $1 | timeout 30 socat -t 30 - tcp:$server:7000,connect-timeout=2" >"answer.$BASHPID" 2>/dev/null || :
        ! grep --quiet '^done$' "answer.$BASHPID" || { cat "answer.$BASHPID"; return 0; }
    done
    return 1
}
desk=n3
acpctl() { on $desk acpctl "$@"; }
mirror() { acpctl -o json mirror list | jq --raw-output ".[0].$1"; }
is() { prints "^db .* $1" acpctl mirror list; }
write() {
    local id
    for ((id = 1; id <= 100000; id++)); do
        [ ! -e stop ] || break
        ! ask $id >/dev/null || echo $id >>committed
        # An emulated server must have time for its daemons too.
        sleep 1
    done
}
has_committed_more_than() { test "$(wc -l <committed)" -gt "$1"; }
commits() { eventually has_committed_more_than $(($(wc -l <committed) + 1)); }
has_every_row() {
    sort committed >expected
    eventually ask all | sort >found
    run test -z "$(comm -23 expected found)"
}

step "A container runs on n1, and a client writes"
mkdir -p tree/bin
cp --parents $(ldd /bin/busybox | grep --only-matching '/[^ ]*' || :) /bin/busybox tree
for tool in sh cat dd nc; do ln -s busybox tree/bin/$tool; done
cat >tree/serve <<'END'
#!/bin/sh
read -r row
if [ "$row" = all ]; then cat /rows; else echo "$row" | dd of=/rows oflag=append conv=notrunc,fsync 2>/dev/null; fi && echo done
END
chmod +x tree/serve
printf '%s\n' 'FROM scratch' 'COPY tree /' 'CMD ["/bin/nc", "-ll", "-p", "7000", "-e", "/serve"]' >Dockerfile
podman build --quiet --format docker --tag rows . >/dev/null
podman save --quiet --output rows.tar rows
run lab up --vm --witness --bin-dir "$bin"
run on n1 acpctl image import rows "$work/rows.tar"
run acpctl system create db --image rows --on n1 --size 64MiB --memory 64MiB --port 7000:7000 --start
touch committed
write &
servers+=($!)
commits

step "Bad input is refused"
run not acpctl set db --copies 3
run prints 'n3 is a witness' acpctl set db --copies 2 --partner n3
run prints 'its own node' acpctl set db --copies 2 --partner n1

step "One command protects it"
run acpctl set db --copies 2
eventually is protected
commits

step "Its server dies"
victim=$(mirror node)
run lab kill "$victim"
begun=$SECONDS
commits
step "Two more rows are confirmed after $((SECONDS - begun)) s"
has_every_row
run is degraded
eventually prints 'db has one copy' acpctl health
run lab start "$victim"
eventually is protected

step "Only the replication is cut, so the container stays. Then its server dies, and the stale copy does not start"
home=$(mirror node) partner=$(mirror partner)
run on "$partner" nft 'add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input udp dport 4790 drop'
eventually is degraded
commits
run lab kill "$home"
run on "$partner" nft delete table inet cut
eventually is "blocked .* lacks all writes since"
run prints "only the copy on $home is current|has the lease" acpctl set db --on "$partner"
run lab start "$home"
eventually is protected
commits
has_every_row

step "The copies are equal"
run acpctl mirror verify db

step "Without a witness, one command takes over"
run acpctl --yes node leave
desk=$(mirror partner) victim=$(mirror node)
eventually is protected
run lab kill "$victim"
eventually prints "continues from its copy on $desk" acpctl recover node "$victim" --plan
run acpctl --yes recover node "$victim"
commits
has_every_row
run lab start "$victim"
eventually is protected

step "Back to one copy"
run acpctl set db --copies 1
commits
touch stop
has_every_row
for node in n1 n2; do
    eventually prints '^0$' on $node sh -c "find $work/lab/$node/state/storage/pools /run/acp-mirror -name '*.data' -o -name '*.json' -path '/run/*' | wc -l"
done
