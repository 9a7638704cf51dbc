#!/bin/bash
# Twenty daily tasks take no more words than with Incus. Prints their times, and those of list, Tab, cp and export.
# packages: busybox jq openssh-client umoci
# fixtures: cloud-disk incus
. "$(dirname "$0")/lib.sh"

# Sizes for the figures, which never fail the journey. To judge them, use release programs, KVM, SYSTEMS=200 and COPY_MIB=1024.
systems=${SYSTEMS:-20} copy_mib=${COPY_MIB:-4}
node=198.18.8.11

# Both clients start directly and use a Unix socket, so that their times can be compared.
mkdir home incus
export HOME=$work/home ACP_RUN_DIR=$work/lab/n1/run INCUS_DIR=$work/incus
acpctl() { timeout --foreground $limit_s "$bin/acpctl" "$@" </dev/null; }
incus() { timeout --foreground $limit_s "$fixtures/incus/usr/bin/incus" --quiet "$@" </dev/null; }

curl() { at router curl --fail --silent --show-error --max-time 60 "$@"; }
field() { acpctl -o json show "$1" | jq --exit-status --raw-output "$2"; }
said() { grep --quiet --extended-regexp -- "$2" "$1.log"; }

# measure COMMAND...: stores the duration of a command in `$ms`.
measure() {
    local start=${EPOCHREALTIME/[.,]/}
    "$@" || return
    ms=$(((${EPOCHREALTIME/[.,]/} - start) / 1000))
}

# is_in_help WORD...: succeeds if the first screen lists the command, and the second its subcommand or options.
is_in_help() {
    local word
    acpctl --help >first.log
    acpctl "$1" -h >second.log
    (($(wc -l <first.log) <= 30 && $(wc -l <second.log) <= 30)) || { echo "A help screen for $1 has over 30 lines"; return 1; }
    said first "^  ([a-z-]+, )*$1[, ]" || { echo "acpctl --help does not list $1"; return 1; }
    if said second '^Commands:'; then
        said second "^  $2[, ]" || { echo "acpctl $1 -h does not list $2"; return 1; }
        return
    fi
    for word; do
        [[ $word != --?* ]] || said second " $word " || { echo "acpctl $1 -h does not list $word"; return 1; }
    done
}

# task 'WORDS' 'INCUS WORDS' [untimed]: does a task with both programs. Their output is in acp.log and incus.log.
rows=()
task() {
    local ours=($1) theirs=($2) our_ms their_ms=-
    step "Task $((${#rows[@]} + 1)): $1"
    is_in_help "${ours[@]}"
    measure run acpctl "${ours[@]}" >acp.log
    our_ms=$ms
    cat acp.log
    if [[ $2 && $# == 2 ]]; then
        measure run incus "${theirs[@]}" >incus.log
        their_ms=$ms
    fi
    [[ ! $2 ]] || ((${#ours[@]} <= ${#theirs[@]})) || { echo "Incus needs fewer words: $2"; return 1; }
    prints 'All is well' acpctl health >health.log || { cat health.log; return 1; }
    rows+=("$(printf '%-32s %5s %5s %8s %8s' "$1" ${#ours[@]} "$([[ $2 ]] && echo ${#theirs[@]} || echo none)" $our_ms $their_ms)")
}

# both COMMAND...: runs a command for each program, whose name replaces the word PROGRAM.
both() { "${@/#PROGRAM/acpctl}"; "${@/#PROGRAM/incus}"; }

step "One node of ACP, and one of Incus"
start_site
start_nodes 1
run on n1 ip address add $node/24 dev eth1
serve client unshare --mount --pid --kill-child --mount-proc bash "$journeys/twenty-tasks/incusd.sh" "$fixtures/incus"
# unshare ignores SIGTERM. Its end also ends Incus and the containers, which should first remove their cgroups.
unshare=$!
trap 'status=$?; set +e; limit_s=60 incus admin shutdown --timeout 30 || kill -KILL $unshare; (exit $status); finish' EXIT
run incus admin waitready --timeout 300
run incus admin init --minimal

step "The same container for both, because Incus has no virtual machines without KVM"
mkdir -p box/rootfs/{bin,sbin,etc,proc,sys,dev,tmp,srv}
cp /bin/busybox box/rootfs/bin
ldd /bin/busybox | grep -o '/[^ ]*' | xargs cp --parents --dereference --target-directory box/rootfs || :
busybox --list | grep -vx busybox | xargs -I NAME ln -s busybox box/rootfs/bin/NAME
echo first >box/rootfs/srv/index.html
umoci init --layout oci
umoci new --image oci:1
umoci insert --image oci:1 box/rootfs /
umoci config --image oci:1 --config.env PATH=/bin --config.cmd={sh,-c,'httpd -h /srv; trap "exit 0" TERM; sleep 1d & wait'}
tar --directory oci --create --file box.tar .
ln -s /bin/busybox box/rootfs/sbin/init
echo '::respawn:/bin/httpd -f -h /srv' >box/rootfs/etc/inittab
printf 'architecture: %s\ncreation_date: 1\n' "$(uname -m)" >box/metadata.yaml
tar --directory box --create --file incus-box.tar .

# Incus would ask its image server on the internet.
task 'image search debian' 'image list images:debian' untimed
run said acp '^debian-13 '

task 'image import box box.tar' 'image import incus-box.tar --alias box'
both run prints '\<box\>' PROGRAM image list

task 'run box web' 'launch box web'
eventually prints '^first$' on n1 curl --silent --max-time 10 "http://$(field web .spec.nics.default.address)/"

task list list
run said acp '^web +(running|ready)'
run said incus 'web +\| RUNNING'

task 'show web' 'info web'
run said acp '^web: (running|ready)'
run said incus '^Status: RUNNING'

task 'exec web -- hostname' 'exec web -- hostname'
run said acp '^web$'
run said incus '^web$'

head --bytes 1M /dev/urandom >report
task 'cp report web:/tmp/' 'file push report web/tmp/'
both run PROGRAM exec web -- cat /tmp/report | cmp - <(cat report report)

pid=$(field web .status.pid)
run test "$(field web .spec.memory_bytes)" -lt $((400 << 20))
task 'set web --memory 512M' 'config set web limits.memory=512MiB'
both run PROGRAM exec web -- dd if=/dev/zero of=/dev/null bs=400M count=1
run test "$(field web .status.pid)" = "$pid"
run prints '^512MiB$' incus config get web limits.memory

# Only the disk of a virtual machine grows without a restart. This guest prints the size that it sees.
printf '#!/bin/sh\nwhile sleep 1; do echo "sectors: $(cat /sys/block/vda/size)"; done\n' >size.sh
run acpctl run demo vm --user-data size.sh
eventually prints sectors: acpctl logs vm >/dev/null
task 'set vm --size 30G' 'config device override web root size=30GiB'
run prints '^30GiB$' incus config device get web root size
eventually prints "sectors: $((30 << 21))" acpctl logs vm >/dev/null
run acpctl stop vm --force

task 'set web --port 8080:80' 'config device add web http proxy listen=tcp:0.0.0.0:8080 connect=tcp:127.0.0.1:80'
# serves TEXT: waits until a client on the LAN gets this page from both containers.
serves() {
    eventually prints "^$1$" curl http://$node:8080/
    eventually prints "^$1$" curl http://$client:8080/
}
serves first

task 'snapshot create web' 'snapshot create web'
both run PROGRAM exec web -- sh -c 'echo second >/srv/index.html'
serves second

task 'snapshot list web' 'snapshot list web'
run said acp snap1
run said incus snap0

task 'snapshot restore web snap1' 'snapshot restore web snap0'
serves first

both run PROGRAM exec web -- sh -c 'echo third >/srv/index.html'
task 'clone web web2' 'copy web web2'
# The copy in Incus would listen on the same port.
run incus config device remove web2 http
both run PROGRAM start web2
both run prints '^third$' PROGRAM exec web2 -- cat /srv/index.html
both run PROGRAM stop web2

task 'network create net2' 'network create net2'
run prints " $(acpctl -o json network show net2 | jq --exit-status --raw-output .spec.address) " on n1 ip -4 -brief address
run prints '^net2 .*/24' at client ip -4 -brief address

task 'stop web' 'stop web'
run not curl http://$node:8080/
run not curl http://$client:8080/

task 'export web web.tar' 'export web incus-web.tar.gz'
mkdir exported
run tar --extract --file web.tar --directory exported
run env --chdir exported sha256sum --check SHA256SUMS
run acpctl import web.tar web3 --trust
run acpctl start web3
run prints '^third$' acpctl exec web3 -- cat /srv/index.html
run acpctl delete web3 --force
run prints '^third$' tar --extract --to-stdout --file incus-web.tar.gz backup/container/rootfs/srv/index.html

task 'protect web' 'config set web security.protection.delete=true'
both run prints 'is protected' PROGRAM delete web --force
both run prints '\<web\>' PROGRAM list

task 'user create tom --may operate' ''
run prints '^tom .*operate' acpctl user list

task health 'warning list'
run said acp 'All is well'
run said incus SEVERITY
run test ${#rows[@]} = 20

table() {
    printf '%-32s %5s %5s %8s %8s\n' '' words '' ms '' acpctl ACP Incus ACP Incus
    printf '%s\n' "${rows[@]}"
}
step "Words and times"
table

# median RUNS COMMAND...: prints the median duration in ms. The last output is in measured.log.
median() {
    local _
    for _ in $(seq "$1"); do
        measure "${@:2}" >measured.log 2>&1 || { cat measured.log >&$transcript; exit 1; }
        echo $ms
    done | sort --numeric-sort | sed -n "$((($1 + 1) / 2))p"
}

# figure SUBJECT MS PEER PEER_MS GOAL
figures=()
figure() {
    figures+=("$(awk 'BEGIN { printf "%-28s %6d ms   %-28s %6d ms   ratio %5.2f (goal: at most %s)",
        ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[2] / ARGV[4], ARGV[5] }' "$@")")
    echo "${figures[-1]}"
}

step "Create $systems systems in each, while a Debian server boots"
run ssh-keygen -q -t ed25519 -N '' -f key
install -D -m 600 -t home/.ssh key key.pub
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
run acpctl run debian server
for number in $(seq "$systems"); do
    acpctl system create "s$number" --image demo >/dev/null
    incus create box "s$number"
done
eventually prints 'Cloud-init .* finished' acpctl logs server >/dev/null

step "list and Tab"
# Each program lists all systems, or the measurement is void.
lists_all() { test "$(grep --count --extended-regexp '\<s[0-9]+\>' measured.log)" = "$systems"; }
ours=$(median 9 acpctl list)
run lists_all
theirs=$(median 9 incus list)
run lists_all
figure "list, $systems systems" "$ours" 'incus list' "$theirs" 1.0
# These are the commands that the programs' completion scripts run.
ours=$(ACP_COMPLETE=bash _CLAP_COMPLETE_INDEX=2 median 9 acpctl -- acpctl start s)
run lists_all
theirs=$(median 9 incus __complete start s)
run lists_all
figure "Tab, $systems systems" "$ours" 'Incus' "$theirs" 1.0

step "cp over SSH, which it uses if the guest has no agent"
run prints '^server$' acpctl exec server -- hostname
run acpctl ssh server -- sudo systemctl mask --now qemu-guest-agent
head --bytes "${copy_mib}M" /dev/urandom >large
scp() { on n1 scp -B -i key -o UserKnownHostsFile="$work/known_hosts" -o StrictHostKeyChecking=accept-new "$@"; }
address=$(field server .spec.nics.default.address)
ours=$(median 3 run acpctl cp large server:/var/tmp/by-cp)
theirs=$(median 3 run scp large "debian@$address:/var/tmp/by-scp")
run prints "^$(sha256sum <large | cut -d ' ' -f 1) " acpctl exec server -- sha256sum /var/tmp/by-cp
figure "cp, $copy_mib MiB" "$ours" scp "$theirs" 1.5

step "export"
run acpctl stop server
measure run acpctl export server server.tar
ours=$ms
tar --extract --file server.tar disks/root.qcow2
convert() { qemu-img convert -O qcow2 disks/root.qcow2 converted.qcow2 && sha256sum converted.qcow2; }
measure run convert
figure "export, $(($(stat --format %s server.tar) >> 20)) MiB" "$ours" 'qemu-img convert + sha256sum' $ms 1.5
run prints 'All is well' acpctl health

step "Results"
table
printf '%s\n' '' "${figures[@]}"
