#!/bin/bash
# The journey docker-contract with Debian 13's Podman.
# packages: docker.io docker-registry openssl libcap2-bin busybox zstd socat
# fixtures: podman-5
. "$(dirname "$0")/podman-5/run.sh"
