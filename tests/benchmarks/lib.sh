# Functions for benchmarks that are scripts. Their output is the report, so the transcript goes to standard error.
exec {report}>&1 >&2
. "$(dirname "$0")/../journeys/lib.sh"

now_ms() { date +%s%3N; }
median() { sort --numeric-sort "$1" | awk '{ values[NR] = $1 } END { print (values[int((NR + 1) / 2)] + values[int(NR / 2) + 1]) / 2 }'; }

# Prints the factor between the largest and the smallest ratio of the samples in the files `ours` and `peer`, which alternate.
noise() { paste ours peer | jq --raw-input --slurp '[splits("\n") | split("\t") | map(tonumber?) | select(length == 2 and all(. > 0)) | .[0] / .[1]] | (max // 1) / (min // 1)'; }

# timed FILE COMMAND...: adds the milliseconds that a command takes to a file.
timed() {
    local begun=$(now_ms)
    "${@:2}"
    echo $(($(now_ms) - begun)) >>"$1"
}

# figure NAME UNIT [OPERATOR LIMIT]: records the ratio of the medians of the files `ours` and `peer`, and deletes them.
figure() {
    echo "$1: $(xargs <ours) against $(xargs <peer) $2"
    jq --null-input --compact-output --arg name "$1" --arg unit "$2" --argjson limit "${4:-null}" --argjson ours "$(median ours)" \
        --argjson peer "$(median peer)" --argjson noise "$(noise)" \
        "(\$ours / \$peer) as \$ratio | {\$name, \$ours, \$peer, ratio: ((\$ratio * 100 | round) / 100), \$limit, \$unit, \$noise, is_growth: ${is_growth:-false}, holds: (${checked:-\$ratio} ${3:->} \$limit)}" |
        tee --append figures
    rm ours peer
}

# own_figure NAME UNIT LIMIT: the same with a maximum for our own value.
own_figure() { checked='$ours' figure "$1" "$2" '<=' "$3"; }

# growth_figure NAME UNIT LIMIT: the same if `peer` has the samples of ACP with a smaller input. The limit is that of linear growth.
growth_figure() { is_growth=true figure "$1" "$2" '<=' "$3"; }

# Prints the report. `cargo xtask bench` compares it with the floors.
end_report() { jq --slurp --compact-output --arg bench "$journey" '{$bench, figures: .}' figures >&$report; }

# Prints the time in which the processors of this machine were busy, in milliseconds.
busy_ms() { awk '$1 == "cpu" { print ($2 + $3 + $4 + $7 + $8) * 10 }' /proc/stat; }

# costed SIDE COMMAND...: adds the milliseconds of a command to the file SIDE, and those of all processors to SIDE.cpu.
costed() {
    local before=$(busy_ms)
    timed "$@"
    echo $(($(busy_ms) - before)) >>"$1.cpu"
}

# cost_figures NAME LIMIT [LIMIT OF PROCESSOR TIME]: records both results of `costed`.
cost_figures() {
    figure "$1" ms '<=' "$2"
    mv ours.cpu ours && mv peer.cpu peer
    figure "$1, processor time" ms ${3:+'<=' "$3"}
}

# Starts one node. `acpctl` then runs directly, like the clients of the peers.
start_node() {
    run lab up --nodes 1 --bin-dir "$bin"
    acpctl() { ACP_RUN_DIR=$work/lab/n1/run "$bin/acpctl" "$@" </dev/null; }
}
