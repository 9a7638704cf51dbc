#!/bin/bash
# One compose file runs under Debian's Docker and under ACP. Its programs must see the same, except for the listed differences.
# packages: docker.io docker-registry openssl libcap2-bin busybox zstd socat
. "$(dirname "$0")/lib.sh"

node=198.18.8.11
export DOCKER_HOST=unix://$work/docker.sock DOCKER_BUILDKIT=0
docker() { /usr/bin/docker "$@"; }
compose() { DOCKER_CONFIG=$work "$bin/docker-compose" --project-directory "$work/docker-files" "$@"; }
docker_id() { compose ps --all --quiet "$1" | sed -n 1p; }
. "$journeys/docker-contract/observe.sh"
stop_nodes() {
    compose down --volumes
    [ ! -e lab ] || lab down --purge
}

step "Docker builds the image. Both sides get it, with a network, a volume and an outdated image"
start_site --host-record=wiki.example.org,$router
start_registry
serve client unshare --mount --propagation slave dockerd --host "$DOCKER_HOST" --data-root "$work/docker" \
    --exec-root "$work/docker-run" --pidfile "$work/docker.pid" --config-file <(echo '{}') --insecure-registry "$registry"
. "$journeys/docker-contract/image.sh"
eventually docker version --format '{{.Server.Version}}'
run docker import base.tar base
run docker build --quiet --tag box .
run docker save --output box.tar box
run docker save --output base-image.tar base
publish() { printf 'FROM box\nENV VERSION=%s\n' "$1" | docker build --quiet --tag "$registry/fresh:1" - && docker push --quiet "$registry/fresh:1"; }
run publish old
start_nodes 1
run on n1 ip address add $node/24 dev eth1
run acpctl registry create site --host "$registry" --ca @trust/ca.crt
run acpctl image import box "$work/box.tar"
run acpctl image import base "$work/base-image.tar"
run acpctl image import fresh "docker://$registry/fresh:1"
old=$(docker images --quiet "$registry/fresh:1")
run publish new
run docker tag "$old" "$registry/fresh:1"
run docker network create --subnet 10.79.2.0/24 existing
run acpctl network create existing --address 10.79.2.1/24
run docker run --user root --volume older:/kept box touch /kept/old
run acpctl share create older
run acpctl system create filler --image box --share older,mount=/kept --start
run acpctl system exec filler --user root -- touch /kept/old

step "Docker runs the file"
observe docker $client at client >docker.txt
# Compose passes no MAC address to Docker 20.10, so these lines get the expected value.
sed --in-place 's/ mac: .*/ mac: 1 /' docker.txt

step "ACP runs the same"
observe acp $node on n1 >acp.txt
cat acp.txt
diff docker.txt acp.txt | tee differences || :
run diff <(listed docker-differences.toml) <(sed -n 's/^[<>] \([^:]*\):.*/\1/p' differences | sort --unique)

step "The health check of the image only reports. Each container has IDs of its own, and all share the layers"
run acpctl system create checked --image box --start
run acpctl system exec checked -- touch /tmp/ill
eventually prints 'health check fails' acpctl system show checked
run acpctl system exec checked -- rm /tmp/ill
run test "$(acpctl system exec checked -- cat /proc/self/uid_map)" != "$(acpctl system exec contract-root -- cat /proc/self/uid_map)"
skopeo --insecure-policy copy --quiet --dest-compress-format zstd docker-archive:box.tar oci-archive:zstd.tar
run acpctl image import zstd "$work/zstd.tar"
run acpctl system create zstd --image zstd --start
run test "$(find lab/n1/state/containers/images -name high | wc --lines)" = 1

step "Commands run as under Docker. The container survives the end of conmon"
run test "$(acpctl system exec contract-root --user app -- id)" = "$(docker exec --user app "$(docker_id root)" id)"
run prints '^create --bundle x$' acpctl system exec checked -- echo create --bundle x
run acpctl system exec zstd -- touch /tmp/kept
run kill -9 "$(cat "/proc/$(acpctl system show zstd --output json | jq .status.pid)/root/mnt/conmon.pid")"
eventually prints 'conmon was killed' acpctl logs zstd
eventually acpctl system exec zstd -- ls /tmp/kept
printf 'FROM base\nSTOPSIGNAL SIGRTMIN+3\n' | docker build --quiet --tag signal -
docker save --output signal.tar signal
run acpctl image import signal "$work/signal.tar"
run acpctl system create signal --image signal --command "sh -c 'trap \"echo caught; exit\" 37; sleep 99 & wait'" --start
run acpctl system stop signal
run prints '^caught' acpctl logs signal

step "An image whose /etc/passwd is a pipe fails at its import, and the others go on"
rm tree/etc/passwd && mkfifo tree/etc/passwd
tar -C tree -c . | docker import --change 'USER app' --change 'CMD ["sleep", "9"]' - pipe
docker save --output pipe.tar pipe
run prints '/etc/passwd is not a file' acpctl image import pipe "$work/pipe.tar"
run acpctl system restart zstd

step "A sender that keeps its socket follows a port from one container to the next"
serve client socat -u 'SYSTEM:while echo packet; do sleep 0.2; done' UDP-SENDTO:$node:5000
# The second one gets the address of the first, and the third one another.
for name in first second third; do
    [ $name != third ] || run acpctl system create spacer --image box
    run acpctl system create $name --image box --port 5000:5000/udp --start
    eventually prints '^Udp: 0 [1-9]' acpctl system exec $name -- grep ^Udp: /proc/net/snmp
    run acpctl --yes system delete --force --purge $name
done

step "A start, beside Podman's"
podman() { command podman --root "$work/podman" --runroot "$work/podman-run" --runtime runc --cgroup-manager cgroupfs "$@"; }
run podman load --quiet --input box.tar
time for _ in 1 2 3 4 5; do podman run --detach --network none --no-healthcheck --ulimit nofile=1024 --ulimit nproc=1024 box true >/dev/null; done
run podman rm --all --volumes --force >/dev/null
for number in 1 2 3 4 5; do acpctl system create quick$number --image zstd --command 'sleep 9' &>/dev/null; done
time on n1 sh -c 'for name in quick1 quick2 quick3 quick4 quick5; do
    acpctl system start $name --no-wait && until acpctl system exec $name -- true; do sleep 0.05; done
done' &>/dev/null

step "Each key of Compose's schema has a case, or is not the same as under Docker, or is listed with a reason"
. "$journeys/docker-contract/keys.sh"
