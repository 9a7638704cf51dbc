# Gives a program its input through the guest agent, which has no stream for it. The client writes all input to a directory.
# shellcheck shell=sh
step=$1 stage=$2
case $step in
begin)
    stage=$(mktemp -d /var/tmp/.acp-exec.XXXXXX 2>/dev/null || mktemp -d) || exit
    : >"$stage/data" && mkfifo "$stage/pipe" && echo "$stage" && exit
    rm -rf "$stage"
    exit 1
    ;;
run)
    shift 2
    # The program starts at once, because the client's input may never end. If it reads, it waits for all of its input.
    ( (
        checks=0
        while [ ! -e "$stage/ready" ] && kill -0 $$; do
            if [ ! -d "$stage" ]; then
                # The end of the pipe would look like an empty input.
                kill -9 $$
                exit
            fi
            if [ $((checks += 1)) -gt 20 ] || ! sleep 0.1; then sleep 1; fi
        done
        [ ! -e "$stage/ready" ] || cat "$stage/data"
        rm -rf "$stage"
    ) 2>/dev/null >"$stage/pipe" & )
    exec "$@" <"$stage/pipe"
    ;;
ready) [ ! -d "$stage" ] || : >"$stage/ready" ;;
# Fails if the program has ended without its input.
abort) [ -d "$stage" ] && rm -rf "$stage" ;;
esac
