#!/bin/bash
# Compares the answers of a cluster of three nodes with 100, 1,000 and 10,000 stopped systems, each with those at a tenth of the size.
# packages: jq
# programs: release
. "$(dirname "$0")/lib.sh"

run lab up --nodes 3 --bin-dir "$bin"
use_key bench admin
acpctl() { ACP_RUN_DIR=$work/lab/n1/run "$bin/acpctl" "$@" </dev/null; }
get() { curl --fail --silent --show-error --header @header --unix-socket lab/n1/run/http.sock "http://localhost/$1"; }

list() { acpctl list; }
health() { acpctl health || :; }
scrape() { get metrics; }
drain_plan() { acpctl node drain n2 --plan --timeout 5m; }
# All systems through REST.
pages() { get 'v1/systems?limit=1000' >page && while next=$(jq --exit-status --raw-output .next page); do get "v1/systems?limit=1000&after=$next" >page; done; }

# grow FROM TO: creates the systems with these numbers.
grow() {
    seq "$1" "$2" | awk -v work="$work" '{
        printf "next\nfail\nsilent\nshow-error\noutput /dev/null\nheader @header\nunix-socket %s/lab/n%d/run/http.sock\nurl http://localhost/v1/systems\n", work, $1 % 3 + 1
        printf "json {\"name\":\"s%d\",\"spec\":{\"node\":\"n%d\",\"memory_bytes\":33554432}}\n", $1, $1 % 3 + 1
    }' | tail -n +2 >requests
    run curl --parallel --parallel-max 24 --no-progress-meter --config requests
}
has_stopped() { test "$(acpctl list | grep --count ' stopped ')" -ge "$1"; }

count=0
for size in 100 1000 10000; do
    step "$size systems"
    timed create.$size grow $((count + 1)) $size
    eventually has_stopped $size
    for task in create list health scrape drain_plan pages; do
        [ $task = create ] || for _ in 1 2 3; do timed "$task.$size" $task >answer; done
        ((count > 0)) || continue
        cp "$task.$size" ours && cp "$task.$count" peer
        growth_figure "${task/_/ } with $size systems, beside $count" ms 12
    done
    count=$size
done
end_report
