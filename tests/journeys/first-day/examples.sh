# Runs the `console` blocks of a document, and compares their output with the document's.
#
# - Commands run on n1. The line `<!-- on HOST -->` before a block selects another host. With `<!-- on HOST, pasting -->`, the
#   commands also get the last output of the previous block as their input.
# - After the line `<!-- after a moment -->`, the commands of a block are repeated until they have the document's output.
# - A command must fail if, and only if, the document shows a line that begins with `error:`.
# - `...` in the document stands for any text, also of several lines. See `normalise` for the values that are not compared.

# Replaces the values that differ from run to run, and the padding of tables. Sizes in whole GiB are settings, and stay.
# A percentage is `-` until it has been measured.
normalise() {
    sed --regexp-extended '
        s/[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:]+Z?/TIME/g
        s/\b([0-9]+(\.[0-9]+)? ?(ms|s|min|m|h))+\b/DURATION/g
        s/\b[0-9]+d([0-9]+h)?\b/DURATION/g
        s/\b[0-9]+(\.[0-9]+ ?[KMG]i| ?[KM]i| ?)B\b/SIZE/g
        s/\b[0-9.]+%/-/g
        s/\b[0-9a-f]{8,}(-[0-9a-f]{4,})*\b/ID/g
        s/ +/ /g
        s/ $//'
}

# example HOST INPUT COMMAND OUTPUT: runs one command of a document.
example() {
    local actual status=0 pattern
    echo "$1\$ $3" >&$transcript
    enter "$1" bash -c "$3" <<<"$2" >example.out 2>&1 || status=$?
    actual=$(sed "s|$work/$1/home|/root|" example.out)
    [ -z "$actual" ] || echo "$actual" >&$transcript
    pattern=$(normalise <<<"$4" | sed --regexp-extended 's/[][\\*?()]/\\&/g; s/\.\.\./*/g')
    # shellcheck disable=SC2053 # The right side is a pattern.
    if [[ $(normalise <<<"$actual") != $pattern ]]; then
        printf 'But the document shows:\n%s\n' "$4" >&$transcript
        return 1
    fi
    if grep --quiet '^error:' <<<"$4"; then ((status != 0)); else ((status == 0)); fi ||
        { echo "Unexpected exit status $status" >&$transcript; return 1; }
}

# run_examples DOCUMENT: runs all blocks, and calls `is_healthy` after each.
run_examples() {
    local line lines host=n1 input='' command='' output='' is_in_block=false count=0 repeat=()
    mapfile -t lines <"$checkout/$1"
    for line in "${lines[@]}"; do
        if ! $is_in_block; then
            case $line in
                '```console') is_in_block=true ;;
                '<!-- after a moment -->') repeat=(eventually) ;;
                '<!-- on '*', pasting -->') host=${line:8:-13} input=$(<example.out) ;;
                '<!-- on '*' -->') host=${line:8:-4} ;;
            esac
        elif [[ $line == '$ '* || $line == '```' ]]; then
            [ -z "$command" ] || "${repeat[@]}" example "$host" "$input" "$command" "${output%$'\n'}"
            command=${line:2} output=''
            if [ "$line" = '```' ]; then
                is_in_block=false host=n1 input='' command='' count=$((count + 1)) repeat=()
                is_healthy
            fi
        else
            output+=$line$'\n'
        fi
    done
    ((count > 0)) || { echo "$1 has no console block" >&$transcript; return 1; }
}
