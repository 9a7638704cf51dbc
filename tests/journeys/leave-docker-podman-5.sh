#!/bin/bash
# The journey leave-docker with Debian 13's Podman.
# packages: docker.io docker-compose docker-registry openssl nmap
# fixtures: oci-images nginx-image redis-image
# fixtures: podman-5
. "$(dirname "$0")/podman-5/run.sh"
