#!/bin/bash
# On a phone, an admin sets up backups and mail on n2. That node dies, the mail leads to its page, and PostgreSQL comes back with its rows.
# packages: chromium python3-aiosmtpd postgresql-client restic
# fixtures: small-postgres
# programs: playwright
. "$(dirname "$0")/lib.sh"
. "$journeys/web/lib.sh"

# All nodes of the lab see this directory, like a mounted share. It does not exist yet.
export BACKUPS=/srv/${work##*/}
stop_nodes() { lab down --purge && rm -rf "$BACKUPS"; }

step "n2 has a database and three more systems. A mail server refuses n1"
run lab up --nodes 3 --bin-dir "$bin"
run on n2 acpctl image import postgres "$fixtures/small-postgres/postgres.tar"
run acpctl system create db --on n2 --image postgres --disk own,size=256MiB,mount=/ --port 5432:5432 --start
for system in erp git files; do run acpctl system create $system --on n2 --memory 64MiB --disk root,size=8MiB; done
eventually on n3 psql --host 10.200.1.2 --username postgres --command 'insert into rows select from generate_series(1, 1000)'
echo 10.200.1.1 >refused
on n3 env --chdir "$work" PYTHONPATH="$journeys/web" /usr/bin/python3 -B -m aiosmtpd --nosetuid --listen 10.200.1.3:587 \
    --class mail_server.Handler mail >mail.log 2>&1 &
servers+=($!)
eventually on n3 curl --silent --show-error smtp://10.200.1.3:587
browse dead_node

step "The command tests the same pipeline"
run prints '^n1: accepted' acpctl pipeline test mail
