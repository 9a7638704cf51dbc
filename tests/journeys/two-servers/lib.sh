# Functions for the journeys of mirrors. The servers n1 and n2 are virtual machines, because DRBD needs Debian's kernel. The client runs
# beside the witness n3.
declare -A ports=()
desk=n3
acpctl() { on $desk acpctl "$@"; }

# start_servers [OPTION...]: starts the lab. A server that is asked to reboot creates a file, for `power_cycle`.
start_servers() {
    mkdir bin && find "$bin" -maxdepth 1 \( -name 'acp*' -o -name docker-compose \) ! -name '*.d' -exec cp --archive {} bin \;
    printf '%s\n' '#!/bin/sh' 'case $1 in boot-id) cat /proc/sys/kernel/random/boot_id ;; reboot) touch $ACP_RUN_DIR/reboot ;; version) echo 1 ;; esac' >bin/host
    chmod +x bin/host
    run lab up --vm --witness --bin-dir "$work/bin" "$@"
}

# sql SYSTEM ARGUMENT...: runs psql against the server that has the system.
sql() {
    on n3 timeout "${session_s:-120}" psql --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 \
        "host=${at:-10.200.1.1,10.200.1.2} port=${ports[$1]} user=postgres sslmode=disable gssencmode=disable connect_timeout=20
         tcp_user_timeout=8000 keepalives_idle=4 keepalives_interval=1 keepalives_count=4" "${@:2}"
}
ask() { sql "$1" --command "$2"; }

# inside SYSTEM LINE: runs a line of shell in the guest.
inside() { ask "$1" "create temp table output (line text); copy output from program \$\$$2\$\$; table output"; }

# create_database SYSTEM OPTION...: starts PostgreSQL, and a client that adds a row every two seconds. It records those that were committed.
create_database() {
    ports[$1]=$((5432 + ${#ports[@]}))
    run acpctl system create "$1" --port "${ports[$1]}:5432" --start "${@:2}"
    touch "$1.committed"
    echo 'insert into rows default values returning id \watch 2' >insert.sql
    write "$1" &
    servers+=($!)
}
write() {
    local round
    for ((round = 0; round < 100000; round++)); do
        [ ! -e stop ] || break
        [ -e "$1.paused" ] || session_s=60 sql "$1" --file "$work/insert.sql" 2>/dev/null | grep --line-buffered -E '^[-0-9a-f]{36}$' >>"$1.committed" || :
        sleep 1
    done
}
has_committed_more_than() { test "$(wc -l <"$1.committed")" -gt "$2"; }

# commits SYSTEM...: waits until each has committed a new row.
commits() {
    local system
    for system; do eventually has_committed_more_than "$system" "$(wc -l <"$system.committed")"; done
}

# has_every_row SYSTEM...: fails unless each has all rows that its client saw committed.
has_every_row() {
    local system
    for system; do
        sort "$system.committed" >expected
        eventually ask "$system" 'table rows' | sort >found
        run test -z "$(comm -23 expected found)"
        echo "$system has all $(wc -l <expected) rows"
    done
}
started_at() { ask "$1" 'select pg_postmaster_start_time()'; }
mirror() { acpctl -o json mirror list | jq --raw-output ".[] | select(.system == \"$1\").$2"; }
is() { prints "^$1 .* $2" acpctl mirror list; }
are_protected() {
    acpctl mirror list | tee mirrors.txt
    test "$(grep --count ' protected' mirrors.txt)" = ${#ports[@]}
}

# mirror_field SYSTEM FIELD: prints a field of its mirror in the log, such as `uid` or `number`.
mirror_field() { acpctl -o json show "$1" | jq --raw-output ".runtime.mirror.$2"; }

# block NODE: interrupts only the replication.
block() { run on "$1" nft 'add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input udp dport 4790 drop'; }
unblock() { run on "$1" nft delete table inet cut; }
