#!/bin/sh
# Entry point of the test image. It has the steps that users know from PostgreSQL's official image.
set -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
    chown -R postgres:postgres "$PGDATA"
    chmod 700 "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ -s "$PGDATA/PG_VERSION" ]; then
    echo 'The database exists. Skipping initialization'
    exec "$@"
fi
printf '%s\n' "${POSTGRES_PASSWORD:?}" >/tmp/password
initdb --auth-local trust --auth-host scram-sha-256 --pwfile /tmp/password
rm /tmp/password
echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
# The temporary server listens only on its socket, so that no client sees an incomplete database.
pg_ctl --wait --options "-c listen_addresses=''" start
for script in /docker-entrypoint-initdb.d/*.sql; do
    [ ! -e "$script" ] || psql --no-psqlrc --pset pager=off --set ON_ERROR_STOP=1 --file "$script"
done
pg_ctl --wait --mode fast stop
exec "$@"
