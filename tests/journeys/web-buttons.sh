#!/bin/bash
# On a site of 20 systems with five faults, an admin, a member of a project and a reader press every button that is enabled.
# packages: chromium docker-registry openssl
# fixtures: nginx-image
# programs: playwright
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

step "Three new hosts"
start_hosts 3
publish "$fixtures/nginx-image/nginx.tar"
browse buttons
