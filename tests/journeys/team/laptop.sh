# The laptop of the journey `team`: the site's client with OpenTofu, Ansible and acpctl, and a home directory.
program=$(command -v tofu || command -v terraform) || { echo 'Neither tofu nor terraform is in PATH'; exit 1; }
api=https://10.200.1.1:9943
environment=(env --ignore-environment --chdir "$work/home/team" HOME="$work/home" PATH="$bin:/usr/sbin:/usr/bin" LC_ALL=C.UTF-8
    TF_CLI_ARGS=-no-color CHECKPOINT_DISABLE=1 ANSIBLE_TIMEOUT=120 ANSIBLE_PRIVATE_KEY_FILE="$work/home/.ssh/id_ed25519")

# Ansible refuses streams that do not block, which those of a journey can be.
laptop() { at client "${environment[@]}" timeout --foreground $limit_s "$@" </dev/null 2> >(cat >&2) | cat; }
tofu() { laptop "$program" "$@"; }

# says PATTERN COMMAND...: like `prints`, for OpenTofu, which wraps its lines.
says() { ("${@:2}" 2>&1 || :) | tee said.log | tr -s ' \n' ' ' | grep --only-matching -- "$1" | cut -c 1-400 || { cat said.log; false; }; }

# refused PATTERN COMMAND...: succeeds if the command fails with this message.
refused() { not "${@:2}" >refusal.log 2>&1 && says "$1" cat refusal.log; }

# listen SYSTEM PORT LOCAL: opens a tunnel until the journey ends.
listen() {
    nsenter --net="/run/netns/${work##*/}-client" "${environment[@]}" acpctl tunnel "$1" "$2" --listen "$3" >"tunnel-$3.log" 2>&1 &
    servers+=($!)
    eventually grep 'leads to port' "tunnel-$3.log"
}

# connect HOST ADDRESS ROUTE: gives a host of the site a line to the nodes, on which they reach the address ROUTE.
connect() {
    local node
    at "$1" ip link add cluster up type bridge
    at "$1" ip address add "$2" peer 10.200.1.0/24 dev cluster
    for node in n1 n2 n3; do
        on $node ip link add "$1" up type veth peer name "to-$node" netns "${work##*/}-$1"
        at "$1" ip link set "to-$node" master cluster up
        on $node ip route add "$3" dev "$1"
    done
}

# Gives the client a line to the nodes, on which only port 9943 is open, and installs the tools.
connect_laptop() {
    local plugins=home/.terraform.d/plugins/acp.internal/acp/acp/0.1.0-rc.1/linux_$(dpkg --print-architecture)
    connect client 192.0.2.2 192.0.2.2
    at client nft 'table inet laptop { chain output { type filter hook output priority 0; oif cluster tcp dport != 9943 reject; }; }'
    fingerprint=$(acpctl -o json web | jq --exit-status --raw-output .fingerprint)
    mkdir -p home/.ssh home/team
    ssh-keygen -q -t ed25519 -N '' -f home/.ssh/id_ed25519
    install -D -t "$plugins" "$target/debug/terraform-provider-acp"
    laptop ansible-galaxy collection install "$journeys/../../tools/ansible" >galaxy.log
    # OpenSSH takes the home directory from the list of users, and would write to that of the machine's root.
    printf '[ssh_connection]\nssh_args = -o ControlMaster=auto -o ControlPersist=20s -o UserKnownHostsFile=%s\n' \
        "$work/home/.ssh/known_hosts" >home/.ansible.cfg
}
