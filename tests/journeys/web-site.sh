#!/bin/bash
# In a browser, an admin creates a Debian server, deploys and edits a web application with PostgreSQL, and opens a range of ports in a firewall.
# packages: chromium docker-registry openssl postgresql-client nmap openssh-client
# fixtures: oci-images cloud-disk
# programs: playwright
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

step "Three nodes on a LAN that has a private registry"
start_site
start_nodes 3
for node in 1 2 3; do run on n$node ip address add 198.18.8.1$node/24 dev eth1; done
start_registry
for image in postgres web; do
    run at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "oci-archive:$fixtures/oci-images/$image.tar" "docker://$registry/$image:1"
done
run acpctl registry create site --host "$registry" --ca @trust/ca.crt
run acpctl system create plain --on n1 --image "$registry/web:1" --port 8092:8080 --start
run acpctl image import debian "$fixtures/cloud-disk/disk.qcow2"
run ssh-keygen -q -t ed25519 -N '' -f key
REGISTRY=$registry CLIENT=/run/netns/${work##*/}-client browse site_jobs
