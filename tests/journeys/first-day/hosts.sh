# Hosts as the documents describe them. Unlike the nodes of a lab, they are in no cluster, and each has its own /etc, /srv and home.
checkout=$(realpath "$journeys/../..")
declare -A holder_of=()

# start_host NAME OPTION...: starts a node with these options of `cargo xtask up`. Its directory is lab/NAME.
start_host() {
    local pid
    mkdir -p "$1"/{home,{changes,overlay}/{etc,srv}}
    # This process keeps the namespaces, also after Ctrl-C. The user acp-backup would come with the Debian package.
    read -r pid < <(exec setsid unshare --mount --uts --propagation slave sh -ec '
        for dir in etc srv; do
            mount -t overlay -o "lowerdir=/$dir,upperdir=$PWD/$0/changes/$dir,workdir=$PWD/$0/overlay/$dir" overlay /$dir
        done
        hostname "$0"
        getent passwd acp-backup >/dev/null || useradd --system acp-backup
        echo $$
        exec sleep infinity' "$1")
    servers+=("$pid")
    holder_of[$1]=$pid
    show cargo xtask up "${@:2}"
    xtask_on "$1" up --bin-dir "$bin" "${@:2}"
}

xtask_on() { nsenter --target "${holder_of[$1]-}" --mount --uts "$xtask" "${@:2}" --dir "$work/lab/$1"; }

# stop_host NAME: stops a node, and removes its files.
stop_host() { xtask_on "$1" down --purge && unset "holder_of[$1]" && rm -rf "${work:?}"/{,lab/}"$1"; }

# enter HOST COMMAND...: runs a command as a user who has just logged in: on a node in the checkout, or on the `client`.
enter() {
    local command=(env --ignore-environment LANG=C.UTF-8 PATH="$bin:/usr/sbin:/usr/bin:/sbin:/bin" HOME="$work/$1/home")
    local limited=(timeout --foreground "$limit_s" "${@:2}")
    if [ "$1" = client ]; then
        at client "${command[@]}" "${limited[@]}"
    else
        nsenter --target "${holder_of[$1]-}" --mount --uts --net="/proc/$(jq .guard.pid "$work/lab/$1/node.json")/ns/net" \
            --wd="$checkout" "${command[@]}" ACP_RUN_DIR="$work/lab/$1/run" "${limited[@]}"
    fi
}

# The rest replaces the functions of lib.sh that need a lab.

on() { enter "$@" </dev/null; }

stop_nodes() {
    local host
    for host in "${!holder_of[@]}"; do
        stop_host "$host"
    done
    [ ! -e lab ] || rmdir lab
}
