# Sends a file or a directory of a guest. The first line is the octal mode of a file, or d for a tar archive.
# Arguments: STEP PATH. With the step `all`, the data follows. With `begin`, the path of a file with the data follows;
# that of an archive is in a new directory.
set -eu
step=$1 from=$2
fail() { echo "$*" >&2; exit 1; }
case $from in /*) ;; *) from=/$from ;; esac
if [ -f "$from" ]; then
    stat -Lc %a "$from"
    if [ "$step" = all ]; then cat "$from"; else printf %s "$from"; fi
    exit
fi
[ -e "$from" ] || fail "$from does not exist"
[ -d "$from" ] || fail "$from is neither a file nor a directory"
command -v tar >/dev/null || fail "the guest has no tar, so only single files can be copied"
echo d
[ "$step" != all ] || exec tar -cf - -C "$from" .
stage=$(mktemp -d /var/tmp/.acp-copy.XXXXXX)
tar -cf "$stage/data" -C "$from" . || { rm -rf "$stage"; exit 1; }
printf %s "$stage/data"
