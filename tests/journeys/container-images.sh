#!/bin/bash
# Images are built from Dockerfiles, fetched over a line that breaks, and pruned. Hostile ones fail at their import.
# packages: busybox docker-registry jq libcap2-bin openssl python3
. "$(dirname "$0")/lib.sh"

podman() { command podman --root "$work/podman" --runroot "$work/podman-run" --runtime runc --cgroup-manager cgroupfs "$@"; }
push() { at client skopeo --insecure-policy copy --quiet --dest-cert-dir trust "$1" "docker://$registry/$2"; }
import() { skopeo --insecure-policy copy --quiet "tarball:$1.tar" "oci-archive:$1.oci" && acpctl image import "$1" "$work/$1.oci"; }
inside() { acpctl system exec "$1" -- "${@:2}"; }
downloads() { grep --count 'GET /v2/.*/blobs/.* 200 ' docker-registry.log || :; }
has_no_builder() { not prints '^build-' acpctl list && not prints 'build-' acpctl volume list; }

step "A registry has a base image, and the cluster another one"
start_site
start_registry
start_nodes 1
run on n1 ip address add 198.18.8.11/24 dev eth1
. "$journeys/docker-contract/image.sh"
run acpctl registry create work --host "$registry" --ca "@$work/trust/ca.crt"
run push tarball:base.tar tools:1
run import base
mkdir site && echo fetched >site/word
serve client python3 -m http.server --directory site 8000

step "A build has stages, arguments and a guest's network, and leaves out what .dockerignore names"
mkdir -p app/{src,secrets} && echo hello >app/src/index.html && echo key >app/secrets/key && ln -s index.html app/src/link
head -c 3000000 /dev/urandom >app/src/large
printf 'secrets\nDockerfile\n' >app/.dockerignore
cat >app/Dockerfile <<END
ARG TAG=0
FROM $registry/tools:\${TAG} AS first
ARG WORD
RUN echo \$WORD >/word && wget -q -O /fetched http://$client:8000/word
RUN ! unshare -U true && ! ip link add other type dummy && ! ls /mnt/images && ! grep cgroup /proc/mounts
FROM base
COPY --from=first /word /fetched /
COPY --from=$registry/tools:1 /etc/group /copied
ADD --chown=1000 http://$client:8000/word /added
COPY --chown=1000 . /app
USER app
HEALTHCHECK --interval=1s --retries=1 CMD test ! -e /tmp/ill
CMD ["httpd", "-f", "-h", "/app/src"]
END
run acpctl image build app "$work/app" --build-arg TAG=1 --build-arg WORD=built
run has_no_builder
run acpctl run app web -p 8080:80
run prints '^hello$' at client curl --silent http://198.18.8.11:8080/link
run cmp app/src/large <(at client curl --silent http://198.18.8.11:8080/large)
run test "$(inside web cat /word /fetched /added | xargs)" = 'built fetched fetched'
run test "$(inside web ls -A /app | xargs)" = '.dockerignore src'
run test "$(inside web stat -c %u /app/src/large /probe/high | xargs)" = '1000 197609'
run inside web touch /tmp/ill
eventually prints 'health check fails' acpctl system show web
run inside web rm /tmp/ill
uid=$(acpctl image show app --output json | jq --raw-output .uid)
run podman pull --quiet "oci-archive:$(find lab/n1/state -name "${uid//-/}.oci")" >id
run prints '^built$' podman run --rm --network none --no-healthcheck --ulimit nofile=1024 --ulimit nproc=1024 "$(tail -1 id)" cat /word

step "Further builds download nothing, and all images share the layer of their base"
before=$(downloads)
run acpctl image build stage "$work/app" --build-arg TAG=1 --target first
run test "$before" -gt 0 -a "$(downloads)" = "$before"
run test "$(find lab/n1/state/containers/images -name high | wc --lines)" = 1
printf 'FROM scratch\nCOPY src /\n' >other.Dockerfile
run acpctl image build bare "$work/app" --file "$work/other.Dockerfile"

step "A build that fails shows its log, and one that is cancelled or interrupted leaves nothing"
printf 'FROM base\nRUN echo no such $((40 + 2)) && false\n' >app/Dockerfile
run prints '^  no such 42$' acpctl image build broken "$work/app"
run has_no_builder
printf 'FROM base\nRUN sleep 600\n' >app/Dockerfile
job=$(acpctl image build slow "$work/app" --no-wait --output json | jq --raw-output .job)
eventually prints 'RUN sleep 600' acpctl job show "$job"
acpctl job cancel "$job"
eventually has_no_builder
printf 'FROM base\nRUN sleep 8\n' >app/Dockerfile
job=$(acpctl image build again "$work/app" --no-wait --output json | jq --raw-output .job)
eventually prints 'RUN sleep 8' acpctl job show "$job"
run acpctl service restart orchestrator
eventually prints '^again ' acpctl image list
eventually has_no_builder

step "An image that cannot run fails at its import"
cp -a tree hostile && rm hostile/etc/passwd && mkfifo hostile/etc/passwd && tar -C hostile -cf pipe.tar .
run prints '/etc/passwd is not a file' import pipe
tar -C tree --owner 2000000 --numeric-owner -cf owner.tar .
run push tarball:owner.tar owner:1
run prints 'owner above 1,048,575' acpctl image import owner "docker://$registry/owner:1"
run not prints '^(pipe|owner) ' acpctl image list

step "A download that is cut continues, and a container starts meanwhile"
head -c 60000000 /dev/urandom >tree/large && tar -C tree -cf large.tar .
run push tarball:large.tar large:1
run at router tc qdisc add dev n1 root tbf rate 40mbit burst 64kb latency 50ms
acpctl image import large "docker://$registry/large:1" >large.log 2>&1 &
fetching=$!
run acpctl system restart web
eventually prints 'bytes_sent:[0-9]{7}' at router ss --tcp --info sport = :5000
run at router ss --kill --tcp sport = :5000
run at router tc qdisc delete dev n1 root
run wait $fetching

step "Pruning keeps the images of systems, of rollbacks and of the recycle bin, and built ones"
run acpctl system create rolled --image base --command 'sleep 999' --start
run acpctl system update rolled --image stage
run acpctl system create binned --image again --command true
run acpctl --yes system delete binned
run prints '^image large is deleted' acpctl image prune --plan
run acpctl --yes image prune
run test "$(acpctl image list | awk 'NR > 1 { print $1 }' | sort | xargs)" = 'again app bare base demo stage'
eventually not prints large find lab/n1/state/containers/images -size +50M
run acpctl --yes system update rolled --rollback
