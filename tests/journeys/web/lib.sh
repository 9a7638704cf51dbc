# Functions for journeys in a browser. It runs on the client of the site.

# start_hosts COUNT: starts newly installed hosts on a LAN that has a private registry. Each has a second card, eth2.
start_hosts() {
    local node
    start_site
    # The lab has no hosts. This program takes the request for a reboot, and the browser's part then ends and starts the node.
    mkdir bin && ln --symbolic "$bin"/acp* bin && touch booted
    [ ! -e "$bin/docker-compose" ] || cp "$bin/docker-compose" bin
    # Without its images, the button of the selftest is refused.
    cp "$bin"/demo.{qcow2,tar} bin
    install /dev/stdin bin/host <<END
#!/bin/sh
case \$1 in boot-id) echo boot \$(cat $work/booted) ;; version) echo 1.0 ;; reboot) touch $work/reboot ;; esac
END
    bin=$work/bin start_nodes "$1" --no-cluster
    for node in $(seq "$1"); do
        run on n$node ip address add 198.18.8.1$node/24 dev eth1
        on n$node sysctl --quiet net.ipv4.conf.all.arp_ignore=1
        on n$node ip link add eth2 up type veth peer name second$node netns "${work##*/}-router"
        at router ip link set second$node master switch up
    done
    start_registry
    # All nodes of the lab see this directory, like a mounted share. It does not exist yet.
    export BACKUPS=/srv/${work##*/}
    stop_nodes() { lab down --purge && rm -rf "$BACKUPS"; }
}

# publish FILE...: copies OCI archives to the registry.
publish() {
    local file
    for file; do
        run at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "oci-archive:$file" "docker://$registry/$(basename "$file" .tar):1"
    done
}

# browse FLOW: runs tests/journeys/web/FLOW.py. Its screenshots are in the journey's directory of logs.
browse() {
    mkdir -p "$logs"
    show browse "$1"
    PYTHONPATH=$journeys/../e2e/web PYTHONDONTWRITEBYTECODE=1 TEST_KEPT=$logs XTASK=$xtask FIXTURES=$fixtures REGISTRY=${registry:-} \
        CLIENT=${CLIENT:-/run/netns/${work##*/}-client} "$target/venv/bin/python3" -u "$journeys/web/$1.py"
}
