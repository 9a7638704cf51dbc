#!/bin/bash
# On a phone, an admin sets up backups and mail on n2. That node dies, the mail leads to its page, and PostgreSQL comes back with its rows.
# Then the whole site is lost, and comes back from the kit.
# packages: chromium docker-registry openssl python3-aiosmtpd postgresql-client restic
# fixtures: oci-images
# programs: playwright
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

step "Three new hosts, and a mail server that refuses n1"
start_hosts 3
publish "$fixtures/oci-images/postgres.tar"
echo 198.18.8.11 >refused
serve router env PYTHONPATH="$journeys/web" /usr/bin/python3 -B -m aiosmtpd --nosetuid --listen $router:587 --class mail_server.Handler mail
eventually at client curl --silent --show-error smtp://$router:587
browse dead_node

step "All hosts are lost. n1 is installed again"
for node in n2 n3; do run lab kill $node; done
reinstall n1
browse lost_site
