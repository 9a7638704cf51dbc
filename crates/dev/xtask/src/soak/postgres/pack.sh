# Turns the extracted packages in `tree` and `entrypoint.sh` into the OCI archive `image.tar`.
set -e
# Documents, translations, Perl and the just-in-time compiler would triple the size.
(cd tree && rm -rf usr/share/doc usr/share/man usr/share/locale usr/share/i18n usr/share/perl* usr/lib/*/perl* \
    usr/lib/*/libLLVM* usr/lib/*/libz3* usr/lib/postgresql/*/lib/bitcode usr/lib/postgresql/*/lib/llvmjit* var/cache/apt dev/*)
printf 'root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n' >tree/etc/passwd
printf 'root:x:0:\npostgres:x:999:\n' >tree/etc/group
mkdir -p tree/docker-entrypoint-initdb.d
rm -rf tree/var/run
ln -s /run tree/var/run
install -d -o 999 -g 999 tree/var/lib/postgresql/data tree/run/postgresql
install -m 755 entrypoint.sh tree/usr/bin/entrypoint
umoci init --layout image
umoci new --image image:1
umoci insert --image image:1 tree /
umoci config --image image:1 --config.entrypoint entrypoint --config.cmd postgres --config.stopsignal SIGINT \
    --config.volume /var/lib/postgresql/data --config.env PGDATA=/var/lib/postgresql/data \
    --config.env PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin
tar -C image -cf image.tar .
