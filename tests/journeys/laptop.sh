#!/bin/bash
# A maintainer makes a release, which Debian's tools accept. Two colleagues get their tools from a node, and share a lock file. The clients for arm64 and Windows work.
# packages: jq lintian gpgv ansible-core qemu-user libc6-arm64-cross wine wine64 file
# fixtures: apt-13
# programs: release
. "$(dirname "$0")/lib.sh"

release() { (cd "$journeys/../.." && run "$xtask" release --no-tag --out "$work/site" --keys "$work/keys" "$@"); }
# apt_get RELEASE ARGUMENT...: runs the apt of Debian 12 or 13, with the release as its only source.
apt_get() {
    local root=/
    [ "$1" = 12 ] || root=$fixtures/apt-13/tree
    mkdir -p "$root$work" "apt-$1/lists/partial"
    at client unshare --mount sh -ec 'mount --bind "$PWD" "$0$PWD"; exec chroot "$0" env --chdir "$PWD/apt-$@"' "$root" "$1" apt-get -o Acquire::http::Proxy=DIRECT \
        -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/apt-$1/lists" -o Dir::Cache="$work/apt-$1" "${@:2}"
}
program=$(command -v tofu || command -v terraform) || { echo 'neither tofu nor terraform is in PATH'; exit 77; }
# as USER COMMAND...: Ansible refuses streams that do not block.
as() {
    show "${@:2}"
    on n1 env --ignore-environment --chdir "$work/$1" HOME="$work/$1" PATH="$work/$1:/usr/bin" LC_ALL=C.UTF-8 TF_CLI_ARGS=-no-color \
        CHECKPOINT_DISABLE=1 "${@:2}" 2> >(cat >&2) | cat
}

step "A release needs its keys"
run prints 'lacks the signing keys' release
run test ! -e site -a ! -e keys
release --new-keys
cp site/acp_*.deb first.deb
release
run cmp first.deb site/acp_*.deb

step "Debian's tools accept it, and reject a changed package"
run gpgv --keyring "$work/site/apt/acp.gpg" site/SHA256SUMS.asc site/SHA256SUMS
run env --chdir site sha256sum --check --quiet SHA256SUMS
dpkg-deb --extract site/acp_*.deb root
run test -z "$(grep --recursive --files-with-matches --fixed-strings -e "$(sed -n 2p keys/package.key)" -e 'PGP PRIVATE KEY BLOCK-----' site root 2>&1)"
run not prints secret gpg --homedir keys --list-packets site/apt/acp.gpg
rm -r root
run lintian --allow-root --fail-on error site/*.deb
python3 -m venv venv && venv/bin/pip install --quiet 'cyclonedx-python-lib[json-validation]'
run venv/bin/python -c 'import sys; from cyclonedx.validation.json import JsonStrictValidator; from cyclonedx.schema import SchemaVersion
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(sys.stdin.read()))' <site/sbom.cdx.json
start_site
serve router python3 -m http.server --directory site 80
eventually at client curl --fail --silent --output /dev/null http://$router/apt/InRelease
echo "deb [signed-by=$work/site/apt/acp.gpg] http://$router/apt ./" >sources.list
for debian in 12 13; do
    run apt_get $debian update --error-on=any
    run apt_get $debian download acp acp-witness
    rm apt-$debian/acp-witness_*.deb
done
printf x | dd of="$(echo site/apt/acp-witness_*.deb)" bs=1 seek=200 conv=notrunc status=none
for debian in 12 13; do run prints 'Hash Sum mismatch' apt_get $debian download acp-witness; done
run prints 'was changed, or has other keys' release

step "The client is no larger than that of Incus, which has 16.9 MB, and needs only the C library of RHEL 8"
run stat --format '%s %n' site/tools/acpctl/*/*
run not prints . find site/tools/acpctl -type f -size +16900000c
run not prints 'GLIBC_2\.(29|[3-9][0-9])' sh -c 'readelf --version-info site/tools/acpctl/linux*/acpctl | grep -o "GLIBC_[0-9.]*" | sort -uV | tail -n 1'

step "A node runs the programs of the package, and serves its tools"
dpkg-deb --extract apt-13/acp_*.deb root
ln -s ../../bin/acpctl root/usr/lib/acp/acpctl
rm root/usr/lib/acp/host
run lab up --nodes 1 --bin-dir "$work/root/usr/lib/acp"
fingerprint=$(acpctl -o json web | jq --exit-status --raw-output .fingerprint)
for user in anna ben; do
    mkdir $user
    install -m 600 <(acpctl key create $user --scope write) $user/key
    as $user curl --fail --silent --show-error --insecure --remote-name https://10.200.1.1:9943/tools/acpctl/linux_amd64/acpctl
    chmod +x $user/acpctl
    as $user acpctl --key-file key login 10.200.1.1 --fingerprint "$fingerprint"
    as $user acpctl -o json tools install | tee $user/installed.json
done

step "Ben uses the lock file of Anna"
cat >anna/main.tf <<END
terraform {
  required_providers {
    $(jq --raw-output .requirement anna/installed.json)
  }
}
resource "acp_firewall" "office" { name = "office" }
END
as anna "$program" init
as anna "$program" $(jq --raw-output '.lock | ltrimstr("tofu ")' anna/installed.json)
cp anna/main.tf anna/.terraform.lock.hcl ben
as ben "$program" init -lockfile=readonly
as ben "$program" apply -auto-approve
run acpctl firewall show office

step "The node is a network mirror with the same checksums"
mkdir carl && cp anna/main.tf anna/.terraform.lock.hcl carl
on n1 openssl s_client -connect 10.200.1.1:9943 2>/dev/null | openssl x509 >carl/node.pem
printf 'provider_installation {\n  network_mirror { url = "https://10.200.1.1:9943/tools/terraform/" }\n}\n' >carl/.terraformrc
as carl env SSL_CERT_FILE=node.pem "$program" init -lockfile=readonly

step "Debian's Ansible finds the collection"
as ben ansible localhost --module-name acp.cluster.object --args 'kind=firewall name=office state=absent'
run not acpctl firewall show office

# use_client USER PLATFORM/PROGRAM RUNNER...: a user of another platform does a day's work.
use_client() {
    local user=$1 client=("${@:3}" "./${2#*/}")
    mkdir -p "$user/site"
    install -m 600 <(acpctl key create "$user" --scope write) "$user/key"
    as "$user" curl --fail --silent --show-error --insecure --remote-name "https://10.200.1.1:9943/tools/acpctl/$2"
    chmod +x "$user/${2#*/}"
    as "$user" "${client[@]}" --key-file key login 10.200.1.1 --fingerprint "$fingerprint"
    cp root/usr/lib/acp/demo.tar "$user"
    as "$user" "${client[@]}" run ./demo.tar "$user" --network none --command '/bin/busybox sleep 3600'
    head -c 3M /dev/urandom >"$user/site/page"
    as "$user" "${client[@]}" cp site "$user:/"
    run prints "^$(md5sum <"$user/site/page" | cut -c -32)" as "$user" "${client[@]}" exec "$user" -- /bin/busybox md5sum /site/page
    run not as "$user" "${client[@]}" exec "$user" -- /bin/busybox false
    as "$user" "${client[@]}" cp "$user:/site" back
    run cmp "$user/site/page" "$user/back/page"
    printf 'kind: firewall\r\nname: %s\r\nspec: {}\r\n' "$user" >"$user/site.yaml"
    as "$user" "${client[@]}" apply --yes -f site.yaml
    run acpctl firewall show "$user"
}

step "The client for arm64"
use_client dora linux_arm64/acpctl qemu-aarch64 -L /usr/aarch64-linux-gnu

step "The client for Windows"
# Debian 12's Wine lacks this library of Windows 10.
mkdir emil
echo 'int SystemFunction036(void *, unsigned); __declspec(dllexport) int ProcessPrng(void *to, unsigned long long size) { return SystemFunction036(to, size) & 255; }' >random.c
"$target/cross/zig/bin/python" -m ziglang cc -target x86_64-windows-gnu -shared -o emil/bcryptprimitives.dll random.c -ladvapi32
use_client emil windows_amd64/acpctl.exe env WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml=' wine
run prints 'only the client for Linux' as emil env WINEDEBUG=-all wine ./acpctl.exe import site.yaml

step "The client for macOS is only linked"
run prints 'Mach-O 64-bit arm64 executable' file site/tools/acpctl/darwin_arm64/acpctl
