# Debian servers with systemd as process 1, as containers of systemd-nspawn. ACP is installed as its package does it.
# A host has the cards eth1, in the site's switch, and eth2, which has no carrier until its port `NAME-2` is set up.
checkout=$journeys/../.. hosts=()

ssh-keygen -q -t ed25519 -N '' -f key
ssh() { at client timeout --foreground $limit_s ssh -n -i key -o BatchMode=yes -o ConnectTimeout=5 -o LogLevel=error \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -l root "$@"; }

# init_of HOST: prints the ID of its process 1.
init_of() { pgrep --parent "$(cat "$work/$1.pid")" --exact systemd; }

on() { nsenter --target "$(init_of "$1")" --all env -i PATH=/usr/sbin:/usr/bin timeout --foreground $limit_s "${@:2}" </dev/null; }

# Unpacks ACP's files once, for all hosts.
unpack_package() {
    local kind program
    install -d package/usr/{bin,lib/{acp,systemd/{system,resolved.conf.d},sysusers.d,tmpfiles.d}} package/etc/acp
    for program in acp acp-shim; do strip -o package/usr/lib/acp/$program "$bin/$program"; done
    strip -o package/usr/bin/acpctl "$bin/acpctl"
    package/usr/lib/acp/acp link >/dev/null
    install -t package/usr/lib/acp "$checkout"/deploy/{defaults,host,debian/prerm}
    cp "$checkout"/deploy/systemd/* package/usr/lib/systemd/system/
    for kind in sysusers.d tmpfiles.d; do cp "$checkout/deploy/$kind/acp.conf" package/usr/lib/$kind/; done
    cp "$checkout/deploy/resolved.conf.d/acp.conf" package/usr/lib/systemd/resolved.conf.d/
    install -D -m 644 -t package/usr/lib/NetworkManager/conf.d "$checkout/deploy/NetworkManager.conf.d/acp.conf"
    echo 'accelerator = "tcg"' >package/etc/acp/hypervisor.toml
}

# install_host HOST SERVICE...: creates its files in the directory HOST, with these services enabled. It gets the files
# in `package`, which are ACP's unless the journey has created that directory.
install_host() {
    [ -e package ] || unpack_package
    mkdir "$1" "$1.changes" "$1.work"
    mount -t overlay none -o "lowerdir=package:$fixtures/${fixture:-host-tree}/tree,upperdir=$1.changes,workdir=$1.work" "$1"
    hosts+=("$1")
    echo "$1" >"$1/etc/hostname"
    echo "127.0.0.1 localhost $1" >"$1/etc/hosts"
    tr -d - </proc/sys/kernel/random/uuid >"$1/etc/machine-id"
    install -D -m 600 key.pub "$1/root/.ssh/authorized_keys"
    # Without systemd-resolved, the managers write resolv.conf themselves.
    [[ $* = *resolved* ]] || rm "$1"/{usr/sbin/resolvconf,etc/network/if-*.d/resolved}
    systemd-sysusers --root "$work/$1" 2>/dev/null
    systemctl --quiet --root "$work/$1" enable "${@:2}" $([ ! -e package/usr/lib/acp ] || echo acp)
}

# groups_of HOST: prints its control groups in the hierarchies that systemd uses.
groups_of() { findmnt --noheadings --list --types cgroup,cgroup2 | awk -v name="${work##*/}-$1" '/cgroup2|name=systemd/ { print $1 "/" name }'; }

# power_on HOST [COMMAND]: boots it with new cards, and waits for ACP or until the command succeeds.
power_on() {
    local namespace=${work##*/}-$1 card
    ip netns add "$namespace"
    for card in 1 2; do
        at router ip link add "$1-$card" master switch type veth peer name eth$card address "02:00:00:00:0$card:1${1#n}" netns "$namespace"
    done
    at router ip link set "$1-1" up
    (
        # Hosts in one control group would end each other's services.
        for group in $(groups_of "$1"); do mkdir -p "$group" && echo $BASHPID >"$group/cgroup.procs"; done
        SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_SECCOMP=0 exec systemd-nspawn --boot --directory "$1" --register=no --keep-unit \
            --network-namespace-path="/run/netns/$namespace" --capability=all --resolv-conf=off --timezone=off --link-journal=no \
            --machine "${namespace//./-}" --console=pipe
    ) </dev/null >>"$1.log" 2>&1 &
    echo $! >"$1.pid"
    eventually on "$1" ${2:-acpctl node link list} >/dev/null
}

# cut_power HOST: ends all its processes at once. Its /run and its links are lost.
cut_power() {
    ! init_of "$1" >/dev/null || kill -KILL "$(init_of "$1")"
    wait "$(cat "$1.pid")" || :
    rm "$1.pid"
    find $(groups_of "$1") -depth -type d -delete
    at router sh -c "ip link delete $1-1; ip link delete $1-2"
    ip netns delete "${work##*/}-$1"
}

power_cycle() { cut_power "$1"; power_on "$1"; }

# The image `demo` and the pool for it.
import_demo() {
    "$xtask" image >/dev/null
    cp "$target/acp-image/demo.qcow2" "$1/var/tmp/"
    run on "$1" sh -c '/usr/lib/acp/defaults && acpctl image import demo /var/tmp/demo.qcow2'
}

keep_logs() {
    local host
    mkdir -p "$logs"
    for host in "${hosts[@]}"; do
        [ -e "$host.pid" ] || continue
        limit_s=30 on "$host" sh -xc 'acpctl health; acpctl job list; acpctl upgrade show; ip -brief address; ip route; networkctl; tail -n 99 /etc/systemd/network/* /run/systemd/network/*'
        limit_s=30 on "$host" sh -c 'journalctl --no-pager; tail -n 99 /var/log/acp/*network*; nft list ruleset' >"$host-journal.log"
    done
    cp ./*.log "$logs"
    echo "The logs are in $logs"
}

stop_nodes() {
    local host
    for host in "${hosts[@]}"; do
        [ ! -e "$host.pid" ] || cut_power "$host"
        umount "$host" || return
    done
}
