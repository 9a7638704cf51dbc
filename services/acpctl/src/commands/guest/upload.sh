# Receives a file or a directory in a guest. Nothing appears under its final name before all of it has arrived.
# Arguments: STEP TARGET NAME MODE SIZE OWNERS [STAGE]. MODE is d for a tar archive, which has `files/NAME` and at last `end`.
# The step `begin` prints a private directory. The step `end` takes the data from there, the step `all` from standard input.
set -eu
step=$1 to=$2 name=$3 mode=$4 size=$5 owners=$6 stage=${7:-}
fail() { echo "$*" >&2; exit 1; }
case $to in /*) ;; *) to=/$to ;; esac
if [ -d "$to" ]; then
    parent=$to target=${to%/}/$name
else
    case $to in */) [ "$mode" = d ] || fail "$to is not a directory" ;; esac
    parent=$(dirname "$to") target=${to%/}
fi
[ -d "$parent" ] || fail "$parent is not a directory"
[ "$mode" != d ] || command -v tar >/dev/null || fail "the guest has no tar, so only single files can be copied"
[ "$mode" = d ] || [ ! -d "$target" ] || fail "$target is a directory"
[ -n "$stage" ] || stage=$(mktemp -d "$parent/.acp-copy.XXXXXX")
[ "$step" != begin ] || { echo "$stage"; exit; }
trap 'rm -rf "$stage"' EXIT
trap 'exit 1' HUP INT PIPE TERM
if [ "$mode" != d ]; then
    [ "$step" = end ] || cat >"$stage/data"
    [ "$(wc -c <"$stage/data")" -eq "$size" ] || fail "only a part of the file has arrived"
    [ "$owners" = root ] || chown "$owners" "$stage/data"
    chmod "$mode" "$stage/data"
    mv -f "$stage/data" "$target"
    exit
fi
[ "$step" != end ] || exec <"$stage/data"
if [ "$owners" = root ]; then tar -xof - -C "$stage"; else tar --numeric-owner -xf - -C "$stage"; fi
[ -e "$stage/end" ] || fail "only a part of the directory has arrived"
merge() (
    for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
        [ -e "$entry" ] || [ -L "$entry" ] || continue
        place "$entry" "$2/${entry##*/}"
    done
)
place() {
    if [ ! -d "$2" ]; then
        mv -f "$1" "$2"
    elif [ -d "$1" ] && [ ! -L "$1" ] && [ ! -L "$2" ]; then
        merge "$1" "$2"
    elif [ -L "$2" ] && [ -L "$1" ]; then
        rm "$2" && mv "$1" "$2"
    else
        fail "cannot replace $2, which is a directory or a link to one"
    fi
}
if [ "$name" = . ] && [ -d "$to" ]; then merge "$stage/files" "$to"; elif [ "$name" = . ]; then mv "$stage/files" "$target"; else place "$stage/files/$name" "$target"; fi
