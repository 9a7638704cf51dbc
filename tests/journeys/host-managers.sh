#!/bin/bash
# The first step of the journey host-network, with the other combinations of network manager, DHCP and release of Debian.
# packages: systemd-container openssh-client iputils-ping
# fixtures: host-tree host-tree-13
SETUPS=$(echo {ifupdown,netplan}:dhcp:13 {NetworkManager,netplan}:dhcp:12 {NetworkManager,ifupdown}:static:12)
export SETUPS
# shellcheck source=/dev/null
. "$(dirname "$0")/host-network.sh"
