# Functions for journeys. A journey's arguments are the directory with ACP's programs [default: target/debug] and the
# program xtask [default: the one in that directory].
set -euo pipefail
umask 022
journeys=$(realpath "$(dirname "${BASH_SOURCE[0]}")") journey=$(basename "$0" .sh)
target=$(realpath "$journeys/../../target")
fixtures=$target/fixtures logs=$target/journeys/$journey
bin=$(realpath "${1:-$target/debug}")
xtask=$(realpath "${2:-$bin/xtask}")

# Time limit of a command or a wait. Debian boots in a minute under emulation, and takes far longer during a build.
limit_s=1200
# Addresses of the site. Node nN is 198.18.8.1N, if it has an address there.
router=198.18.8.1 client=198.18.8.2

# The daemons have users of their own, which cannot enter a checkout in a home directory.
work=$(mktemp -d /var/tmp/acp-journey.XXXXXX)
chmod 755 "$work"
cd "$work"
rm -rf "$logs"
namespaces=() servers=()
# The transcript has its own descriptor, so that it is complete even if the output of a command is redirected.
exec {transcript}>&1
trap finish EXIT
trap 'exit 130' INT TERM HUP

### The transcript

step() { printf '\n## %s (at %s s)\n' "$*" $SECONDS >&$transcript; }

# show WORD...: prints a command line, with quotes where they are needed.
show() {
    local word line=\$
    for word; do
        [[ $word =~ ^[[:alnum:]@=:,./_-]+$ ]] && line+=" $word" || line+=" ${word@Q}"
    done
    echo "$line" >&$transcript
}

# run COMMAND...: prints a command and runs it. The journey fails if the command does.
run() { show "$@"; "$@"; }

not() { ! "$@"; }

# prints PATTERN COMMAND...: succeeds if a line of the command's output matches, whatever its exit status.
prints() {
    local text
    text=$("${@:2}" 2>&1) || :
    echo "$text"
    grep --quiet --extended-regexp -- "$1" <<<"$text"
}

# eventually COMMAND...: repeats a command until it succeeds, and prints its last output.
eventually() {
    local started=$SECONDS deadline=$((SECONDS + limit_s))
    show eventually "$@"
    until "$@" >attempt.log 2>&1; do
        ((SECONDS < deadline)) || { cat attempt.log; echo "No success within $limit_s s"; return 1; }
        # Most waits are short. In a long one, the attempts would take processor time from a guest.
        if ((SECONDS - started < 5)); then sleep 0.3; else sleep 1; fi
    done
    cat attempt.log
}

### The nodes

lab() { "$xtask" lab --dir "$work/lab" "$@"; }

# on NODE COMMAND...: runs a command on a node.
on() { lab exec "$1" -- timeout --foreground $limit_s "${@:2}" </dev/null; }

acpctl() { on n1 acpctl "$@"; }

# start_nodes COUNT [OPTION...]: starts a cluster with these options of `lab up`. The card eth1 of each node is plugged into the switch of the site.
start_nodes() {
    local number
    run lab up --nodes "$1" --bin-dir "$bin" "${@:2}"
    for number in $(seq "$1"); do
        plug "n$number" on "n$number"
    done
}

# Creates the directory `backups` for a repository. Without the Debian package, the user acp-backup has only a number.
make_backup_directory() { run install -d -o "$(stat --format %u lab/n1/state/backup)" backups; }

# Destroys the disks of a node, and starts it as a newly installed host, in no cluster.
reinstall() {
    lab kill "$1" >/dev/null
    rm -rf "lab/$1/state"
    run lab start "$1"
}

### REST

# use_key NAME: creates an API key for `rest`, in a file that curl reads.
use_key() {
    install -m 600 /dev/null header
    echo "Authorization: Bearer $(acpctl key create "$1" --scope "${2:-write}")" >header
}

# rest METHOD PATH [BODY]: sends a request to the API of n1, and prints the response. An error status is a failure.
rest() {
    on n1 curl --fail-with-body --silent --show-error --header "@$work/header" --request "$1" ${3:+--json "$3"} \
        --write-out '\n' "http://127.0.0.1:9933/v1/$2"
}

# start_job PATH [BODY]: starts a job without waiting for it, and stores its ID in `$job`.
start_job() {
    show rest POST "$@"
    job=$(rest POST "$1?wait=false" "${2:-}" | tee /dev/stderr | jq --exit-status --raw-output .job)
}

# job_is STATE: succeeds if the job `$job` has this state.
job_is() { rest GET "jobs/$job" | jq --exit-status --arg state "$1" 'select(.state == $state) | del(.result.screenshot)'; }

# finish_job STATE: waits until the job `$job` no longer runs, and fails unless it has this state.
finish_job() {
    eventually job_has_halted
    job_is "$1" >/dev/null
}

job_has_halted() { rest GET "jobs/$job" | jq --exit-status --compact-output 'select(.state != "running") | {state, error, steps}'; }

### The site

# at HOST COMMAND...: runs a command on the `router` or the `client`.
at() { nsenter --net="/run/netns/${work##*/}-$1" "${@:2}"; }

# serve HOST COMMAND...: runs a command in the background until the journey ends. Its output goes to COMMAND.log.
serve() {
    nsenter --net="/run/netns/${work##*/}-$1" "${@:2}" <&0 >"$2.log" 2>&1 &
    servers+=($!)
}

# plug PORT PREFIX...: connects a new card eth1 with the switch. The prefix runs a command on the card's host.
plug() {
    "${@:2}" ip link add eth1 up type veth peer name "$1" netns "${work##*/}-router"
    at router ip link set "$1" master switch up
}

# Starts a LAN with a router, which is also its switch and DHCP server, and a client. It has no way out. Arguments go to dnsmasq.
start_site() {
    local host
    for host in router client; do
        ip netns add "${work##*/}-$host"
        namespaces+=("${work##*/}-$host")
        at $host ip link set lo up
    done
    at router ip link add switch address 02:00:00:00:08:01 up type bridge
    at router ip address add $router/24 dev switch
    plug client at client
    at client ip address add $client/24 dev eth1
    serve router dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --interface=switch \
        --dhcp-range=198.18.8.100,198.18.8.199,12h --dhcp-leasefile="$work/leases" "$@"
}

# Starts an empty registry on the router, at `$registry`. Its certificate is trust/ca.crt.
start_registry() {
    registry=$router:5000
    mkdir trust
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry \
        -addext subjectAltName=IP:$router -keyout registry.key -out trust/ca.crt 2>openssl.log
    cat >registry.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: registry}}
http: {addr: "$registry", tls: {certificate: trust/ca.crt, key: registry.key}}
END
    serve router docker-registry serve registry.yml
    eventually at client curl --fail --silent --show-error --output /dev/null --cacert trust/ca.crt "https://$registry/"
}

### The end

keep_logs() {
    local query system
    mkdir -p "$logs"
    for query in health 'node list' 'system list' 'job list' 'event list' 'service log hub'; do
        limit_s=30 run acpctl $query
    done
    for system in $(limit_s=30 acpctl system list | awk 'NR > 1 && NR <= 51 { print $1 }'); do
        limit_s=30 acpctl logs "$system" >"system-$system.log" 2>&1
    done
    cp -r --parents ./*.log lab/n*/log "$logs"
    echo "The logs are in $logs"
}

# A journey that starts its nodes in another way replaces this function.
stop_nodes() { [ ! -e lab ] || lab down --purge; }

# Removes everything that the journey has created. A lab that cannot be taken down fails the journey.
finish() {
    local status=$? last=$BASH_COMMAND namespace
    # acpctl also ends with 77, if a permission is missing.
    [[ $status != 77 || $last == 'exit 77' ]] || status=1
    set +e
    trap '' INT TERM HUP
    exec >&$transcript
    ((status == 0 || status == 77)) || { step "Failure: state of the cluster"; keep_logs; }
    step "Clean up"
    stop_nodes || status=1
    kill "${servers[@]}" 2>/dev/null
    wait
    for namespace in "${namespaces[@]}"; do
        ip netns delete "$namespace"
    done
    [ -e lab ] || rm -rf "$work"
    step "$journey has $(case $status in 0) echo passed ;; 77) echo 'not run completely' ;; *) echo FAILED ;; esac)"
    exit $status
}
