# Runs compose.yaml under Docker or ACP, and collects what its services see.
services='defaults root program hardened gateway sidecar terminal job server client replica fresh files'

docker_up() { compose up --detach; }
docker_logs() { docker logs "$(docker_id "$1")"; }
docker_has_failed() { prints exited docker inspect --format '{{.State.Status}}' "$(docker_id "$1")"; }
docker_stop() { compose stop "$1"; }

acp_up() { acpctl stack up --file "$work/acp-files" --grant; }
acp_logs() { acpctl logs "contract-$1"; }
acp_has_failed() { prints "^contract-$1 +failed" acpctl list; }
acp_stop() { acpctl system stop "contract-$1"; }

# listed FILE: prints the keys of a file in tests/contract.
listed() { sed -n 's/^"\([^"]*\)" = .*/\1/p' "$journeys/../contract/$1" | sort; }

# observe ENGINE ADDRESS PREFIX...: prints lines `SERVICE PROPERTY: VALUE`. The prefix runs a command on the engine's host.
observe() {
    local round service port files=$work/$1-files
    cp -r "$journeys/docker-contract" "$files"
    install -D -m 640 -o 3 -g 4 <(echo note) "$files/host/note"
    {
        for round in 1 2; do
            printf '%s\n' ROUND=$round WORD=word "REGISTRY=$registry" "FILES=$files" >"$files/.env"
            run "$1_up" 2>&1
            eventually prints '^end: yes' "$1_logs" client
        done
        eventually prints ^start-2 "$1_logs" client
        for service in $services; do eventually prints '^end: yes' "$1_logs" "$service"; done
        at router socat -u SYSTEM:echo "UDP-SENDTO:$2:8084"
        eventually prints ^datagram "$1_logs" server
        touch "$files/host/go"
        eventually prints ^start-2 "$1_logs" root
        eventually "$1_has_failed" sidecar
        run "$1_stop" terminal 2>&1
    } >"$1-observe.log"
    for port in {8080..8084}; do
        echo "lan $port: $(at router curl --silent --max-time 2 "http://$2:$port")"
        echo "host $port: $("${@:3}" curl --silent --max-time 2 "http://127.0.0.1:$port")"
    done
    for service in $services; do
        "$1_logs" "$service" 2>&1 | grep -vE '^(\[acp: |[0-9]+$)' | sed "s/^/$service /" | sort --unique
    done
}
