#!/bin/bash
# Compares containers with Podman alone, with the same image and a bridge each.
# packages: jq umoci
# fixtures: nginx-image
# programs: release
. "$(dirname "$0")/lib.sh"

start_site
start_node
# Without `lab exec`, whose own start would count for ACP only.
acpctl() { ACP_RUN_DIR=$work/lab/n1/run "$bin/acpctl" "$@" </dev/null; }
podman() { at client podman --root "$work/podman" --runroot "$work/podman-run" --runtime runc --cgroup-manager cgroupfs "$@"; }
stop_nodes() { podman rm --all --force --time 0; umount --recursive podman/overlay; lab down --purge; }
limits=(--ulimit nofile=1024 --ulimit nproc=1024)
quiet() { "$@" >/dev/null; }

run acpctl image import nginx "$fixtures/nginx-image/nginx.tar"
image=$(podman pull --quiet "oci-archive:$fixtures/nginx-image/nginx.tar")
run acpctl system create web --image nginx --network default
run podman create --name web "${limits[@]}" "$image"

step "Start until exec answers, and exec"
# Without `--no-wait`, the command also watches the container for two seconds.
our_start() { acpctl system start --no-wait web && for _ in {1..500}; do acpctl exec web -- true 2>/dev/null && break; done; }
peer_start() { podman start web && podman exec web true; }
for _ in {1..7}; do
    timed ours quiet our_start
    timed peer quiet peer_start
    timed ours.exec acpctl exec web -- true
    timed peer.exec podman exec web true
    quiet acpctl --yes system stop --force web
    quiet podman kill web
    quiet podman wait web
done
figure 'start until exec answers' ms '<=' 1.25
mv ours.exec ours && mv peer.exec peer
figure exec ms '<=' 1

step "A stack of ten, from nothing until each answers"
jq --null-input '{services: [range(10) | {key: "s\(.)", value: {image: "nginx"}}] | from_entries}' >compose.yaml
our_stack() {
    timed ours.command acpctl stack up ten -f compose.yaml &
    for number in {0..9}; do
        for attempt in {500..0}; do acpctl exec "ten-s$number" -- true 2>/dev/null && break; ((attempt > 0)) && sleep 0.05; done
    done
}
peer_stack() {
    podman network create ten
    for number in {0..9}; do podman run --detach --name "s$number" --network ten "${limits[@]}" "$image"; done
    for number in {0..9}; do podman exec "s$number" true; done
}
for _ in 1 2 3; do
    timed ours quiet our_stack
    wait $!
    quiet acpctl --yes stack down ten
    timed peer quiet peer_stack
    quiet podman network rm --force --time 0 ten
done
cp peer peer.command
figure 'stack of ten, until each answers' ms '<=' 1
mv ours.command ours && mv peer.command peer
figure 'stack of ten, until the command has also watched it' ms

step "An image whose top layer has changed"
mkdir oci top
tar --extract --file "$fixtures/nginx-image/nginx.tar" --directory oci
for round in 1 2 3; do
    head --bytes 1M /dev/urandom >top/data
    umoci insert --image oci:1 top /srv
    tar --create --file "$round.tar" --directory oci .
    # An import synchronises its file system, and must not pay for earlier writes.
    sync
    timed ours quiet acpctl image import "nginx-$round" "$work/$round.tar"
    timed peer quiet podman pull --quiet "oci-archive:$round.tar"
done
figure 'import of an image with a new top layer' ms '<=' 1
end_report
