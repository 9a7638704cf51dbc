# Runs the journey NAME for NAME-podman-5.sh, in a mount namespace whose /usr has Debian 13's Podman. The nodes inherit it.
set -eu
original=${0%-podman-5.sh}.sh
usr=$(realpath "$(dirname "$0")/../../target/fixtures/podman-5/usr")
if grep -E '^# (packages|fixtures):' "$original" | grep --invert-match --line-regexp --fixed-strings --file "$0"; then
    echo "Add these lines of $original to $0"
    exit 1
fi
exec unshare --mount bash -ec '
    mount -t overlay overlay -o "lowerdir=$1:/usr" /usr
    /usr/bin/podman --version | grep "^podman version 5\." || { echo "This is not Podman 5"; exit 1; }
    original=$2 && shift 2 && . "$original"' "$0" "$usr" "$original" "$@"
