#!/bin/bash
# In a browser, an admin makes a cluster of three new hosts, and does the everyday jobs of a small site.
# packages: iputils-ping chromium docker-registry openssl postgresql-client nmap openssh-client restic tesseract-ocr guestfish linux-image-amd64
# fixtures: oci-images nginx-image cloud-disk debian-installer
# programs: playwright
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

step "Three new hosts on a LAN that has a private registry and a list of templates"
start_hosts 3
publish "$fixtures"/oci-images/*.tar "$fixtures/nginx-image/nginx.tar"
run ssh-keygen -q -t ed25519 -N '' -C admin -f key
mkdir templates
serve router python3 -m http.server --directory templates 8000
browse site_jobs

step "Root of a host that has joined in the browser has rights on the others"
run on n3 acpctl --node n1 service list
