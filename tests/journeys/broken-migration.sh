#!/bin/bash
# The connections of a live migration break while they carry memory, with QEMU 7.2 and 10. The guest goes on each time.
# packages: jq
. "$(dirname "$0")/lib.sh"

limit_s=120
field() { acpctl -o json show web | jq --raw-output ".$1"; }
sent_mib() { echo $(($(on "$from" ip -json -statistics link show lab0 | jq '.[0].stats64.tx.bytes') >> 20)); }
answers() { on "$(field status.node)" ping -c 1 -W 1 "$(acpctl list | awk '$1 == "web"' | grep -oE '10\.[0-9.]+')"; }
other() { [ "$1" = n1 ] && echo n2 || echo n1; }
can_move() { prints 'can go to' acpctl move web "$(other "$(field status.node)")" --plan; }

target_agent_dies() { run lab kill "$(other "$from")" --unit agent; }
source_hypervisor_dies() { run lab kill "$from" --unit hypervisor; }
job_is_cancelled() { acpctl job cancel "$job" || :; }

# suffer FAULT PERCENT: the fault happens when this much of the memory was sent.
suffer() {
    step "${1//_/ } at $2 %"
    from=$(field status.node)
    local goal=$(($(sent_mib) + whole_mib * $2 / 100)) deadline=$((SECONDS + limit_s))
    job=$(acpctl -o json move web "$(other "$from")" --no-wait | jq --exit-status --raw-output .job)
    until (($(sent_mib) >= goal)) || [ "$(field status.node)" != "$from" ]; do ((SECONDS < deadline)); done
    "$1"
    eventually can_move
    eventually answers
}

for version in '' 10; do
    step "Two nodes with QEMU ${version:-of the host}, and a slow link"
    run lab up --nodes 2 --bin-dir "$bin" ${version:+--qemu $version}
    run acpctl system create web --image demo --on n1 --network default --start
    eventually answers
    [ -z "$version" ] || run prints 'use an I/O thread' acpctl show web
    run acpctl node set n1 n2 --migration-rate 16MiB
    from=n1
    before=$(sent_mib)
    run acpctl move web n2
    whole_mib=$(($(sent_mib) - before))
    for percent in 50 90 97; do
        for fault in target_agent_dies source_hypervisor_dies job_is_cancelled; do suffer $fault $percent; done
    done
    step "It still migrates, and has never booted again"
    run acpctl move web "$(other "$(field status.node)")"
    eventually answers
    run not prints 'boots here|crashed' acpctl event list
    run lab down --purge
done
