identity=$1 keys=$2
shift 2
# A new container and a clone get their own IDs and keys. The mark comes last, so that an interrupted attempt is repeated.
if [ "$(cat /etc/acp-identity 2>/dev/null)" != "$identity" ]; then
    # One that comes from Proxmox VE with its MAC address is still the same host.
    if [ -e /etc/acp-identity ] || ! grep -qis "hwaddr=$(cat /sys/class/net/eth0/address 2>/dev/null || echo none)" /etc/vzdump/pct.conf; then
        rm -f /etc/machine-id /var/lib/dbus/machine-id /var/lib/systemd/random-seed /etc/ssh/ssh_host_*
        echo "$identity" >/etc/machine-id
    fi
    [ ! -d /etc/ssh ] || ! command -v ssh-keygen >/dev/null || ssh-keygen -A
    echo "$keys" | while read -r key; do
        [ -z "$key" ] || grep -qsxF -- "$key" /root/.ssh/authorized_keys ||
            (umask 077 && mkdir -p /root/.ssh && printf '%s\n' "$key" >>/root/.ssh/authorized_keys)
    done
    # ACP sets up the network, so the template must not.
    if [ ! -e /etc/acp-identity ]; then
        [ ! -f /etc/network/interfaces ] || printf 'auto lo\niface lo inet loopback\n' >/etc/network/interfaces
        [ ! -d /etc/systemd/system ] || for unit in systemd-networkd.service systemd-networkd.socket \
            systemd-networkd-wait-online.service NetworkManager.service NetworkManager-wait-online.service dhcpcd.service \
            sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount dev-hugepages.mount; do
            ln -sf /dev/null "/etc/systemd/system/$unit"
        done
    fi
    sync -f /etc 2>/dev/null
    echo "$identity" >/etc/acp-identity
fi
exec "$@"
