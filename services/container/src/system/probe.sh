# Other inits do not tell when they have finished.
[ "$(cat /proc/1/comm)" != sh ] || exit 1
[ "$(cat /proc/1/comm)" = systemd ] || exit 0
state=$(systemctl is-system-running)
echo "systemd is ${state:-not answering}"
[ "$state" = running ] || [ "$state" = degraded ]
