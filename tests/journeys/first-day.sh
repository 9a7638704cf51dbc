#!/bin/bash
# A newcomer follows the README and the tutorial, and then works from a laptop with a Debian guest and nginx.
# packages: openssh-client docker-registry openssl python3 zsh
# fixtures: cloud-disk nginx-image
. "$(dirname "$0")/lib.sh"
. "$journeys/first-day/hosts.sh"
. "$journeys/first-day/examples.sh"

laptop() { on client "$@"; }

# Ordinary use raises no alarm, not even for a moment.
is_healthy() { prints '^100 of 100\. All is well\.$' on n1 acpctl health >health.log || { cat health.log; return 1; }; }

next_step() { is_healthy; step "$@"; }

# join_site NUMBER: connects a host to the LAN, with its address of the tutorial. Its catalogue has `debian-13` from the router.
join_site() {
    plug "n$1" on "n$1"
    on "n$1" ip address add "192.0.2.1$1/24" dev eth1
    on "n$1" ip route add default via 192.0.2.1
    cat >"lab/n$1/etc/images.toml" <<END
[debian-13]
url = "http://$router/debian.qcow2"
checksum = "http://$router/SHA512SUMS"
template = { login = "debian" }
END
}

# copies_and_runs DIRECTORY: copies `site` into this new directory of the guest and back, and runs commands there.
copies_and_runs() {
    local status=0
    run laptop acpctl exec web -- mkdir "/srv/$1"
    run laptop acpctl cp site "web:/srv/$1/"
    mkdir "$1"
    run laptop acpctl cp "web:/srv/$1/site" "$1/"
    run diff --recursive --no-dereference site "$1/site"
    run prints '^root ran "two words"$' laptop acpctl exec web -- "/srv/$1/site/bin/report" 'two words'
    run laptop acpctl exec web -- sh -c 'exit 7' || status=$?
    run test $status = 7
}

# has_site COMMAND...: compares /srv/site in a guest with the original. The command runs its arguments in the guest.
has_site() {
    rm -rf fetched && mkdir fetched
    run "$@" tar --create --directory /srv/site . | tar --extract --directory fetched
    run diff --recursive --no-dereference site fetched
}

# memory_limit PID: prints the kernel's limit for a process, with cgroups of version 1 or 2.
memory_limit() {
    cat "/sys/fs/cgroup/memory$(sed -n 's/^[0-9]*:memory://p' "/proc/$1/cgroup")/memory.limit_in_bytes" 2>/dev/null ||
        cat "/sys/fs/cgroup$(sed -n 's/^0:://p' "/proc/$1/cgroup")/memory.max"
}

# completes WORDS REST: in both shells, Tab after these words adds this rest.
completes() {
    local shell
    for shell in bash zsh; do
        # Completion gives up after 500 ms, so on a busy machine a user has to press Tab again.
        limit_s=60 eventually prints "^acpctl $1$2\$" laptop python3 "$journeys/first-day/tab.py" $shell "acpctl $1"
    done
}

step "README"
start_host n1
run_examples README.md
stop_host n1

step "Two empty hosts on a LAN that has a mirror of Debian's cloud image"
start_site
at router ip address add 192.0.2.1/24 dev switch
at client ip address add 192.0.2.2/24 dev eth1
mkdir -p mirror client/home
ln -s "$fixtures/cloud-disk/disk.qcow2" mirror/debian.qcow2
(cd mirror && sha512sum debian.qcow2 >SHA512SUMS)
serve router python3 -m http.server 80 --directory mirror
eventually laptop curl --fail --silent --show-error "http://$router/SHA512SUMS"
for number in 1 2; do
    start_host n$number --no-demo
    join_site $number
done

next_step "Tutorial"
run_examples docs/tutorial.md
run grep 'GET /debian.qcow2' python3.log
run on n1 acpctl unprotect web
run on n1 acpctl delete web --force

next_step "Sign in from a laptop with an empty home directory"
api=https://192.0.2.11:9943
link=$(run on n1 acpctl user create anna --may admin | sed -n 's/.*#setup=//p')
fingerprint=$(run on n1 acpctl web 2>&1 | sed -n 's/.*SHA-256 \([0-9a-f]*\).*/\1/p')
password=$(openssl rand -hex 12)
# This is the request of the page behind the link.
laptop curl --fail --silent --show-error --insecure --output /dev/null --header "Origin: $api" \
    --json "{\"link\": \"$link\", \"password\": \"$password\"}" $api/session/setup
run enter client acpctl login $api --fingerprint "$fingerprint" --password anna <<<"$password"

next_step "A new guest with the old name, on the other node: no warning about its host key, and none of the old files"
run laptop acpctl run debian-13 web --on n2
run laptop acpctl ssh web -- test ! -e /srv/site

next_step "cp and exec through the guest agent, while the SSH server is off"
mkdir -p site/{bin,empty,'two words'}
echo '<h1>Shop</h1>' >site/index.html
head --bytes 3M /dev/urandom >'site/two words/größe.bin'
printf '%s\n' '#!/bin/sh' 'echo "$(id -un) ran \"$1\""' >site/bin/report
chmod +x site/bin/report
ln -s index.html site/default.html
run laptop acpctl ssh web -- sudo systemctl stop ssh
copies_and_runs with-agent
run laptop acpctl exec web -- systemctl start ssh

next_step "cp and exec without a guest agent"
run laptop acpctl ssh web -- sudo systemctl mask --now qemu-guest-agent
copies_and_runs without-agent

next_step "scp with the block of ssh --config"
run laptop acpctl ssh web --config | tee ssh_config
run laptop scp -F ssh_config 'site/two words/größe.bin' web:upload
run laptop scp -F ssh_config web:upload download
run cmp 'site/two words/größe.bin' download

# Each boot of Debian is slow under emulation. So the guests from the export show whether the site has survived all three steps.
next_step "Somebody removes the site, and a snapshot brings it back"
run laptop acpctl cp site/ web:/srv/
run laptop acpctl ssh web -- sync
run prints '^Created snapshot web/snap1\.$' laptop acpctl snapshot create web
run laptop acpctl ssh web -- sudo rm -r /srv/site
run laptop acpctl ssh web -- sync
run laptop acpctl snapshot restore web snap1

next_step "Delete the running guest, get it back, export it, and protect it"
run laptop acpctl delete web --force
run laptop acpctl undelete web --start
run laptop acpctl export web web.tar
run laptop acpctl protect web
run prints '^error: cannot delete system web: it is protected' laptop acpctl delete web --force
run prints '^web +running' laptop acpctl list
run laptop acpctl stop web --force

next_step "Plain QEMU boots the exported disk, and ACP imports the archive"
mkdir exported
run tar --extract --file web.tar --directory exported
(cd exported && run sha256sum --check SHA256SUMS)
# The guest's network configuration names its MAC address.
mac=$(grep --only-matching --max-count 1 '52:54:00:[0-9a-f:]*' exported/system.yaml)
serve client qemu-system-x86_64 -m 1G -display none -serial stdio -drive file=exported/disks/root.qcow2,if=virtio \
    -nic "user,model=virtio,mac=$mac,restrict=on,hostfwd=tcp:127.0.0.1:2222-:22" </dev/null
qemu=$!
run laptop acpctl import web.tar copy
run laptop acpctl start copy
# With ACP's block, OpenSSH accepts only the host key of `web`.
plain=(laptop ssh -F ssh_config -o StrictHostKeyChecking=yes -o ProxyCommand=none -o HostName=127.0.0.1 -o ConnectTimeout=60 -p 2222 web)
eventually "${plain[@]}" true
has_site "${plain[@]}"
kill $qemu
has_site laptop acpctl ssh copy --
run laptop acpctl stop copy
run laptop acpctl delete copy --force

next_step "nginx from the site's registry"
start_registry
run laptop skopeo --insecure-policy copy --quiet --dest-cert-dir trust "oci-archive:$fixtures/nginx-image/nginx.tar" \
    "docker://$registry/nginx:1.22"
run laptop acpctl registry create site --host "$registry" --ca @trust/ca.crt
run laptop acpctl run "$registry/nginx:1.22" -p 8080:80 | tee nginx.log
node=$(sed -n 's/^nginx is running on n\([12]\) .*/\1/p' nginx.log)
page=(laptop curl --fail --silent --show-error --retry 10 --retry-connrefused "http://192.0.2.1$node:8080/")
run prints '<h1>Welcome to nginx!</h1>' "${page[@]}"
mark=${work##*.}
run enter client acpctl shell nginx <<<"echo $mark from bash \$BASH_VERSION >/var/www/html/index.html"
run prints "^$mark from bash [0-9]" "${page[@]}"

next_step "Change its memory while it runs: the same process has the new limit"
master=$(pgrep --full '^nginx: master' | while read -r pid; do
    ! grep --quiet --no-messages "$mark" "/proc/$pid/root/var/www/html/index.html" || echo "$pid"
done)
run laptop acpctl set nginx --memory 128M
run prints "^$((128 << 20))\$" memory_limit "$master"
run prints "^$mark from bash [0-9]" "${page[@]}"

next_step "Tab completes systems, images, networks and the recycle bin"
completes 'stop n' ginx
completes 'start w' eb
completes 'run ngi' nx-1.22
completes 'run ubuntu-24' .04
completes 'run debian-13 --network d' efault
completes 'undelete c' opy
is_healthy
