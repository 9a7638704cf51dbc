#!/bin/bash
# The journey system-container with Debian 13's Podman.
# packages: busybox jq openssh-client zstd
# fixtures: system-rootfs
# fixtures: podman-5
. "$(dirname "$0")/podman-5/run.sh"
