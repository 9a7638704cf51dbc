#!/bin/bash
# Three Debian servers go from the previous release to this one by apt, and back, while pgbench runs. A faulty package and a power cut do no harm.
# packages: systemd-container openssh-client jq git python3 postgresql-client
# fixtures: host-tree small-postgres
. "$(dirname "$0")/lib.sh"
. "$journeys/hosts/lib.sh"
limit_s=900 nodes=(n1 n2 n3)

# Makes the previous release with its own scripts, once.
make_previous() {
    local commit
    commit=$(tail --lines 1 "$checkout/tests/releases/commits.tsv" | cut --fields 2)
    previous=$target/previous/$commit
    [ ! -e "$previous/site" ] || return 0
    rm -rf "$target/previous"
    git clone --quiet --shared --no-checkout "$checkout" source
    git -C source checkout --quiet --detach "$commit"
    # The crates of others need not be compiled again.
    mkdir -p source/target/debug/build
    find "$target/debug/build" -mindepth 1 -maxdepth 1 ! -name 'acp*' -exec cp --archive --reflink=auto -t source/target/debug/build {} +
    [ ! -e "$target/tools" ] || cp --archive "$target/tools" source/target
    run env --chdir source --unset RUSTC_WORKSPACE_WRAPPER cargo xtask release --debug --out "$previous/site" --keys "$previous/keys" --new-keys
    rm -rf source
}
version_in() { dpkg-deb --field "$1"/acp_*.deb Version; }

# offer PACKAGE...: adds packages to a second repository, which needs no signature.
offer() { mv "$@" extra; (cd extra && apt-ftparchive packages . >Packages); }
extra_package() {
    install -d tree/DEBIAN
    printf 'Package: extra\nVersion: %s\nArchitecture: all\nMaintainer: a\nDescription: a\n' "$1" >tree/DEBIAN/control
    install <(printf '#!/bin/sh\n%s\n' "$2") tree/DEBIAN/postinst
    dpkg-deb --build tree "extra_$1.deb" && rm -r tree
}

database() { at client env PGHOST=198.18.8.11 PGUSER=postgres PGCONNECT_TIMEOUT=20 "$@"; }
ask() { database psql --no-align --tuples-only --command "$@"; }
transactions() { ask 'select count(*) from pgbench_history' "$@"; }
has_more_than() { test "$(transactions)" -gt "$1"; }
upgrade() { acpctl --yes upgrade start --watch 10s "$@"; }
is_done() { prints 'is done$' acpctl upgrade show; }

# all_run VERSION: checks the hosts, and that pgbench still has its first connections.
all_run() {
    local node
    for node in "${nodes[@]}"; do
        run test "$(on $node dpkg-query --show --showformat='${Version} ${db:Status-Status}' acp)" = "$1 installed"
        on $node acpctl service outdated >outdated
        run not grep --invert-match -e STAYS -e yes outdated
        run on $node grep --quiet mine /etc/acp/framework.toml
    done
    eventually has_more_than "$(transactions)"
    run kill -0 $pgbench
    run not grep -E 'error|abort' env.log
}

step "The previous release, and this one"
make_previous
old=$(version_in "$previous/site") new=$("$bin/acpctl" --version | cut -d ' ' -f 2 | tr - '~')+test
cp --recursive "$previous/site" site
dpkg-deb --extract site/acp_*.deb old
mkdir extra && : >extra/Packages

step "Three servers install the previous release by apt"
start_site
serve router python3 -m http.server 80
install -D -m 644 <(echo 'accelerator = "tcg"') package/etc/acp/hypervisor.toml
install -D -m 644 site/apt/acp.gpg package/etc/apt/keyrings/acp.gpg
printf '%s\n' "deb [signed-by=/etc/apt/keyrings/acp.gpg] http://$router/site/apt ./" "deb [trusted=yes] http://$router/extra ./" >package/etc/apt/sources.list
for node in "${nodes[@]}"; do
    install_host $node systemd-networkd
    printf '[Match]\nName=eth1\n[Network]\nAddress=198.18.8.1%s/24\nGateway=%s\n' ${node#n} $router >$node/etc/systemd/network/wire.network
    power_on $node "curl --fail --silent http://$router/extra/Packages"
    run on $node sh -ec 'apt-get --quiet=2 update; apt-get --quiet=2 --yes install acp; echo "# mine" >>/etc/acp/framework.toml'
    eventually on $node test -e /var/lib/acp/has-defaults
done
run acpctl cluster init site
for node in n2 n3; do
    install -m 600 <(acpctl -o json node token create | jq --exit-status --raw-output .join_code) $node/root/token
    run on $node acpctl --yes node join --token-file /root/token
done

step "PostgreSQL runs in a virtual machine, and has a backup"
# The installation of that package would start a server.
apt-get --quiet=2 download postgresql-15 && dpkg-deb --extract postgresql-15_*.deb postgresql
PATH=$work/postgresql/usr/lib/postgresql/15/bin:$PATH
cp "$fixtures/small-postgres/disk.qcow2" n1/var/tmp
run acpctl image import postgres /var/tmp/disk.qcow2
run acpctl system create db --on n1 --image postgres --memory 256MiB --port 5432:5432 --start
eventually ask 'select 1'
run database pgbench --initialize --quiet
run database pgbench --transactions 100
run on n1 install -d -o acp-backup /srv/backups
run acpctl --yes repository create nas --location /srv/backups --nodes n1 >/dev/null
run acpctl backup create nas/db
serve client env PGHOST=198.18.8.11 PGUSER=postgres pgbench --no-vacuum --client 2 --rate 5 --time 7200
pgbench=${servers[-1]}
eventually has_more_than 100

step "The upgrade"
(cd "$checkout" && run "$xtask" release --debug --version "$new" --out "$work/site" --keys "$previous/keys")
run upgrade
all_run "$new"

step "The old client works, and the old backup can be restored"
cp old/usr/bin/acpctl n1/root
run on n1 /root/acpctl snapshot create db after
run prints '^db .*running' on n1 /root/acpctl system list
run acpctl backup restore nas/db --as restored --on n1
run acpctl system set restored --port 5433:5432
run acpctl system start restored
eventually prints '^100$' transactions --port 5433
run acpctl --yes system delete --force --purge restored

step "The way back keeps what the new version has written"
run acpctl --yes upgrade rollback
all_run "$old"
run prints after acpctl snapshot list

step "A package whose guard does not start"
dpkg-deb --raw-extract site/acp_*.deb tree
cp /usr/bin/false tree/usr/lib/acp/acp-shim
sed -i 's/^Version: .*/&+faulty/' tree/DEBIAN/control
dpkg-deb --root-owner-group -Znone --build tree faulty.deb && rm -r tree
offer faulty.deb
run prints "version $old runs again" upgrade --first n1
run acpctl upgrade abort
all_run "$old"
rm extra/faulty.deb

step "A server loses power while dpkg unpacks the package"
extra_package 1 true
extra_package 2 'touch /run/reboot-required'
mv extra_1.deb n3/root
offer extra_2.deb
run upgrade --first n3 --no-wait
run timeout $limit_s sh -c 'until test -e n3/usr/lib/acp/acp.dpkg-new; do sleep 0.02; done'
power_cycle n3
eventually is_done
all_run "$new"

step "An update of Debian needs a reboot"
run on n3 dpkg --install /root/extra_1.deb
run upgrade --host --reboot needed --no-wait
eventually not init_of n3
power_cycle n3
eventually is_done
run prints '^extra\s2' on n3 dpkg-query --show extra
all_run "$new"
run prints '^t$' ask 'select sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history'
